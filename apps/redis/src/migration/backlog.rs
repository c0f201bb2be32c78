//! Splits the source's replication stream into batches of whole commands and transactions.

use std::io::{self, BufRead, ErrorKind};

use anyhow::{Context, Result, anyhow, ensure};
use redis_machine::resp;
use redis_machine::wire::COMMAND_MAX;

use super::clock::Clock;
use super::source::{Connection, closed};
use super::translate::client_form;
use crate::input::Scanner;

/// The received part of the stream that is not applied.
#[derive(Default)]
pub(super) struct Backlog {
    bytes: Vec<u8>,
    scanner: Scanner,
    /// The commands of an incomplete transaction, and the length of their part of the stream.
    transaction: Option<(Vec<u8>, u64)>,
}

impl Backlog {
    /// Waits briefly for input, and then reads about `wanted` bytes if they are available. Returns whether any came.
    pub(super) fn receive(&mut self, link: &mut Connection, wanted: usize) -> io::Result<bool> {
        let before = self.bytes.len();
        let result = loop {
            match link.stream.fill_buf() {
                // The bytes before the end are applied first.
                Ok([]) if self.bytes.len() > before => break Ok(()),
                Ok([]) => break Err(closed()),
                Ok(bytes) => {
                    let len = bytes.len();
                    self.bytes.extend_from_slice(bytes);
                    link.stream.consume(len);
                }
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) =>
                {
                    break Ok(());
                }
                Err(error) => break Err(error),
            }
            if self.bytes.len() - before >= wanted {
                break Ok(());
            }
            link.socket.set_nonblocking(true)?;
        };
        link.socket.set_nonblocking(false)?;
        result.map(|()| self.bytes.len() > before)
    }

    /// Removes the complete commands and transactions. Returns their writes, and their length in the stream.
    pub(super) fn take(&mut self, clock: &Clock, expires_fields: bool) -> Result<(Vec<u8>, u64)> {
        const TOO_LONG: &str = "Start the follower again. It makes a new copy once that write has left the source's backlog";
        let (mut batch, mut batch_len, mut at, mut words) = (Vec::new(), 0, 0, Vec::new());
        while let Some(frame) = (self.scanner.next(&self.bytes[at..], COMMAND_MAX))
            .map_err(|why| anyhow!("cannot read the source's next write: {why}. {TOO_LONG}"))?
        {
            let frame = &self.bytes[at..at + frame.len];
            at += frame.len();
            resp::words(&mut &*frame, &mut words).context("the source's stream is corrupt")?;
            let is = |name: &str| words[0].eq_ignore_ascii_case(name.as_bytes());
            if is("multi") {
                self.transaction.get_or_insert_default();
            }
            let (commands, len) = match &mut self.transaction {
                Some((commands, len)) => (commands, len),
                None => (&mut batch, &mut batch_len),
            };
            *len += frame.len() as u64;
            if let Some(translated) = client_form(&words, expires_fields) {
                resp::put_strings(commands, &translated);
            } else if !["multi", "exec", "ping", "replconf"].into_iter().any(is) {
                clock.put_command(&words, frame, commands);
            }
            if let Some((commands, len)) = self.transaction.take_if(|_| is("exec")) {
                batch.extend_from_slice(&commands);
                batch_len += len;
            }
            ensure!(
                self.transaction.as_ref().is_none_or(|(commands, _)| commands.len() <= COMMAND_MAX),
                "a transaction of the source exceeds {COMMAND_MAX} bytes. {TOO_LONG}"
            );
        }
        if at > 0 {
            self.bytes.drain(..at);
            self.bytes.shrink_to(1 << 20);
        }
        Ok((batch, batch_len))
    }
}
