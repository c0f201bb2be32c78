//! The one connection to a server.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use r2p2::service::Upcoming;
use redis_machine::codec::Coded;
use redis_machine::resp;
use redis_machine::wire::{BEGIN, CLOCK, ENTRY, Place};

use crate::folder::Folder;
use crate::process::{Process, Role};
use crate::programs::Program;
use crate::{ServerError, end};

const LOOK_EVERY: Duration = Duration::from_millis(2);

/// Timeout for the server to start listening. Loading an RDB file happens later and has no timeout.
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) program: Program,
    process: Process,
    socket: BufReader<UnixStream>,
    /// Entries that were sent, and whose replies are not read.
    begun: usize,
    /// What is being sent, or the first line of an answer.
    bytes: Vec<u8>,
    /// Begins with the last answer. It keeps its length, so that it is not filled with zeros again.
    answer: Vec<u8>,
    place: Vec<u8>,
}

impl Server {
    /// Starts a server with the data in `folder`.
    pub(crate) fn start(
        role: Role,
        program: &Program,
        folder: Folder,
    ) -> Result<Self, ServerError> {
        let process = Process::start(role, program, folder.path());
        let process = process.map_err(|error| {
            let why = format!("cannot be started: {error}");
            match error.kind() {
                // The settings in the snapshot are damaged.
                io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                    ServerError::Failed(program.path.clone(), why)
                }
                _ => role.machine_error(&program.path, why),
            }
        })?;
        if program.is_replaced() {
            let why = "was replaced while it started, so its version is unknown. Try again";
            return Err(role.machine_error(&program.path, why.to_owned())); // R4
        }
        let began = Instant::now();
        let socket = loop {
            match UnixStream::connect(folder.socket()) {
                Ok(socket) => break BufReader::with_capacity(64 << 10, socket),
                Err(error) if began.elapsed() > PATIENCE => return Err(process.blame(&error)),
                Err(_) => process.survives(LOOK_EVERY)?,
            }
        };
        let mut server = Self {
            program: program.clone(),
            process,
            socket,
            begun: 0,
            bytes: Vec::new(),
            answer: Vec::new(),
            place: Vec::new(),
        };
        server.prepare().map_err(|error| server.process.blame(&error))?;
        drop(folder); // R2
        if role == Role::Live {
            server.process.rely()?;
        }
        Ok(server)
    }

    /// Kills the server, which the caller is about to replace.
    pub(crate) fn stop(&self) {
        self.process.kill();
    }

    fn prepare(&mut self) -> io::Result<()> {
        let name = self.program.name.clone();
        while let Err(error) = self.ask(BEGIN, name.as_bytes()) {
            if !error.to_string().starts_with("-LOADING") {
                return Err(error);
            }
            std::thread::sleep(LOOK_EVERY);
        }
        // Send them in one write, like real entries. A server might read its clock only once for all of them, or
        // estimate it in between.
        let times = ["100001", "100002", "100002", "300000", "300007"];
        self.bytes.clear();
        times
            .iter()
            .for_each(|time| resp::put_strings(&mut self.bytes, &[CLOCK, &format!("1{time}")]));
        self.socket.get_ref().write_all(&self.bytes)?;
        for time in times {
            if self.receive()? != time.as_bytes() {
                return Err(io::Error::other(
                    "its clock does not follow the replicated log. See docs/guide/redis.md for supported servers",
                ));
            }
        }
        Ok(())
    }

    /// A command outside of any batch.
    pub(crate) fn ask(&mut self, command: &str, argument: &[u8]) -> io::Result<()> {
        self.send(command, argument)?;
        self.receive().map(drop)
    }

    fn send(&mut self, command: &str, argument: &[u8]) -> io::Result<()> {
        assert_eq!(self.begun, 0, "a batch is completed before anything else is asked");
        self.bytes.clear();
        resp::put_strings(&mut self.bytes, &[command.as_bytes(), argument]);
        self.socket.get_ref().write_all(&self.bytes)
    }

    /// A command that cannot fail while the server works.
    pub(crate) fn command(&mut self, command: &str, argument: &[u8]) -> &[u8] {
        self.send(command, argument).unwrap_or_else(|error| end(&self.process.blame(&error)));
        self.receive_or_end()
    }

    /// Whether the server has entries whose replies are not read.
    pub(crate) fn is_in_batch(&self) -> bool {
        self.begun > 0
    }

    fn receive_or_end(&mut self) -> &[u8] {
        let len = self.receive().map(<[u8]>::len);
        &self.answer[..len.unwrap_or_else(|error| end(&self.process.blame(&error)))]
    }

    /// Reads a string.
    fn receive(&mut self) -> io::Result<&[u8]> {
        self.bytes.clear();
        if self.socket.read_until(b'\n', &mut self.bytes)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let len = resp::length(&mut &self.bytes[..], b'$');
        let len =
            len.ok_or_else(|| io::Error::other(String::from_utf8_lossy(&self.bytes).trim()))?;
        self.answer.resize(self.answer.len().max(len + 2), 0);
        self.socket.read_exact(&mut self.answer[..len + 2])?;
        Ok(&self.answer[..len])
    }

    /// Sends entries. The server keeps reading while its replies are pending.
    pub(crate) fn begin<'a>(&mut self, entries: impl Iterator<Item = Upcoming<'a>>) {
        self.bytes.clear();
        for Upcoming { context, request, is_read } in entries {
            self.place.clear();
            Place { log_us: context.log_time_us, index: context.index, is_read }
                .put(&mut self.place);
            resp::put_strings(&mut self.bytes, &[ENTRY.as_bytes(), &self.place, request]);
            self.begun += 1;
        }
        self.socket
            .get_ref()
            .write_all(&self.bytes)
            .unwrap_or_else(|error| end(&self.process.blame(&error)));
    }

    /// The reply to `entry`, which is either the next entry of the batch or a single entry.
    pub(crate) fn complete(&mut self, entry: Upcoming<'_>) -> &[u8] {
        if self.begun == 0 {
            self.begin([entry].into_iter());
        }
        self.begun -= 1;
        self.receive_or_end()
    }
}
