//! Internal steps: the commands of a proxy itself. They exist with rules 3.

use super::Machine;
use crate::Bytes;
use crate::memory::{LEDGER, MEASURE, NO_TOUCH, USED};
use crate::server::Server;
use crate::wire::{Mail, News, PROXY_ITSELF, Said};
use crate::{peers, resp, rules};

/// The length of a `DUMP` payload that has only its RDB version and its checksum.
const EMPTY_PAYLOAD: usize = 10;

impl Machine {
    /// A step in a proxy's own job writes exactly one reply.
    pub(super) fn internal(
        &mut self,
        server: &Server,
        words: &[&[u8]],
        out: &mut Bytes,
    ) -> Result<(), Said> {
        match words {
            [first, ..] if Self::is_users_step(first) => self.users_step(server, words, out)?,
            [b"tracking", words @ ..] => self.tracking_step(words)?,
            [b"import", rest @ ..] => self.import(server, rest, out)?,
            // Release 0.2.0 lacks this step, so a log entry with it must keep its error.
            [b"memory-limit"] if self.is_read => {
                let needed = super::memory::needed_limit(server, rules::in_force());
                let amounts = [LEDGER.with_borrow(|ledger| ledger.limit), needed];
                resp::put_strings(out, &amounts.map(|bytes| bytes.to_string()));
            }
            // The same holds for this step. The payload has no function, so the server only checks its RDB version.
            [b"rdb-version", payload] if self.is_read && payload.len() == EMPTY_PAYLOAD => {
                let is_readable = !server.ask(&[b"function", b"restore", payload]).is_error();
                resp::put_number(out, b':', usize::from(is_readable));
            }
            [name] if *name == rules::SETTING.as_bytes() && rules::at_least(5) => {
                resp::put_number(out, b':', rules::in_force())
            }
            [peers::REPORT | peers::HEARTBEAT | peers::ASK_PROXIES | peers::TELL_PROXY, ..] => {
                self.peer_step(server, words, out)?
            }
            [name, pairs @ ..] if *name == USED.as_bytes() => self.record_uses(pairs, out)?,
            [name, previous] if *name == MEASURE.as_bytes() && rules::at_least(4) => {
                self.exchange_measurement(server, previous, out)?
            }
            [name] if *name == NO_TOUCH.as_bytes() => super::memory::set_no_touch(true),
            _ => resp::put_error(out, "ERR unknown internal command"),
        }
        Ok(())
    }

    /// Sends a proxy a message, whose first word is its topic. Only a write may do this.
    pub(super) fn tell_proxy(&mut self, proxy: u64, words: &[&[u8]]) {
        let mut bytes = Vec::new();
        resp::put_strings(&mut bytes, words);
        bytes.remove(0);
        self.state
            .proxies
            .send(proxy, Mail { news: News::Message, clients: vec![PROXY_ITSELF], bytes });
    }
}
