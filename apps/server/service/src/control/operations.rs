//! Sends an operator's signals and files.

use hovercraft_client::Kind;

use super::{Control, ControlError, failed, foreign, result_of};
use crate::wire::Operation;

impl Control {
    /// Sends a signal from 1 to 64 to the server's first process, on all members at one log index.
    ///
    /// # Errors
    ///
    /// The server does not run, the key may not operate, or the cluster does not answer.
    pub fn signal(&mut self, signal: u8) -> Result<(), ControlError> {
        self.operate(&Operation::Signal(signal).to_request()).map(drop)
    }

    /// Creates or replaces a regular file in the server's data directory, on all members at one log index. `path` is
    /// relative to that directory, or absolute. Without `mode`, the file keeps its mode or gets 0600. Returns whether
    /// it existed.
    ///
    /// # Errors
    ///
    /// The path leaves the directory or has a symbolic link, the file does not fit in a request, the key may not
    /// operate, or the cluster does not answer.
    pub fn put(
        &mut self,
        path: &str,
        mode: Option<u32>,
        content: &[u8],
    ) -> Result<bool, ControlError> {
        let request = Operation::Put { path, mode, content }.to_request();
        if request.len() > self.request_max() {
            let max = self.request_max().saturating_sub(request.len() - content.len());
            return Err(failed(format!(
                "the file is longer than {max} bytes, and does not fit in one request. Raise limits.request_max, up to \
                 1440KiB. The server can read a longer file outside `data`, from its image or the hosts"
            )));
        }
        Ok(self.operate(&request)? == [1])
    }

    /// Returns the log index from which the members accept the trial with this token.
    pub(super) fn permit_trial(&mut self, token: u64) -> Result<u64, ControlError> {
        let answer = self.call(Kind::Write, &Operation::PermitTrial(token).to_request())?;
        result_of(&answer.body)?.map(|_| answer.index).ok_or_else(foreign)
    }

    fn operate(&mut self, request: &[u8]) -> Result<Vec<u8>, ControlError> {
        if !self.status()?.has_version_3() {
            return Err(failed(
                "this command needs version 3 of the service. Run `hovercraft-ctl upgrade`",
            ));
        }
        let answer = self.call(Kind::Write, request)?;
        result_of(&answer.body)?.map(<[u8]>::to_vec).ok_or_else(foreign)
    }
}
