//! The seven operations of a [`Request`]. [`Kv`](crate::Kv) and [`Store`](crate::Store) share this code, so that their
//! replies are identical.

use r2p2::service::{ChangesState, Outcome, Reply};

use crate::request::{Request, RequestError};
use crate::response::{
    Failure, PAIR_OVERHEAD, PAIRS_HEADER_LEN, Response, write_pair, write_pairs_header,
};
use crate::{VALUE_MAX, response};

/// The reads, on top of two primitives.
pub(crate) trait ReadKeys {
    fn value(&self, key: &[u8]) -> Option<&[u8]>;

    fn pairs_from(&self, from: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])>;

    fn scan(&self, from: &[u8], limit: u32, reply: &mut Reply<'_>) -> Result<(), Failure> {
        let mut room = reply.room().checked_sub(PAIRS_HEADER_LEN).ok_or(Failure::ReplyTooLong)?;
        let pairs = || self.pairs_from(from);
        let mut count = 0;
        let mut more = false;
        for (key, value) in pairs() {
            let len = PAIR_OVERHEAD + key.len() + value.len();
            more = count == limit || len > room;
            if more {
                break;
            }
            room -= len;
            count += 1;
        }
        if more && count == 0 && limit > 0 {
            // An empty reply with "more" set would make the client retry forever.
            return Err(Failure::ReplyTooLong);
        }
        write_pairs_header(reply, more, count);
        for ((key, value), _) in pairs().zip(0..count) {
            write_pair(reply, key, value);
        }
        Ok(())
    }

    fn read(&self, request: &Request<'_>, reply: &mut Reply<'_>) -> Result<(), Failure> {
        match *request {
            Request::Get { key } => {
                answer(&self.value(key).map_or(Response::Absent, Response::Value), reply)
            }
            Request::Scan { from, limit } => self.scan(from, limit, reply),
            _ => Err(Failure::Request),
        }
    }

    fn query_request(
        &self,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        let result = match Request::parse(request) {
            Ok(request) if request.is_read() => self.read(&request, reply),
            Ok(_) => return Err(ChangesState),
            Err(error) => Err(error.into()),
        };
        Ok(conclude(result, reply))
    }
}

/// The writes, on top of four primitives.
pub(crate) trait WriteKeys: ReadKeys {
    /// Sets a key, and detaches it from its lease.
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Failure>;

    /// Sets a key, and keeps its lease.
    fn update(&mut self, key: &[u8], value: &[u8]) -> Result<(), Failure>;

    /// Returns whether the key existed.
    fn delete(&mut self, key: &[u8]) -> bool;

    /// Appends to a value, and replies with the result. The caller has checked its length.
    fn extend(&mut self, key: &[u8], suffix: &[u8], reply: &mut Reply<'_>) -> Result<(), Failure>;

    fn swap(
        &mut self,
        key: &[u8],
        expected: Option<&[u8]>,
        value: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<(), Failure> {
        let held = self.value(key);
        if held == expected {
            self.put(key, value)?;
            return answer(&Response::Done, reply);
        }
        answer(&Response::Conflict(held), reply)
    }

    fn append(&mut self, key: &[u8], suffix: &[u8], reply: &mut Reply<'_>) -> Result<(), Failure> {
        let len = self.value(key).map_or(0, <[u8]>::len) + suffix.len();
        if len > VALUE_MAX {
            return Err(Failure::ValueTooLong);
        }
        // K2: do not apply a write whose reply does not fit.
        if response::value_answer_len(len) > reply.room() {
            return Err(Failure::ReplyTooLong);
        }
        self.extend(key, suffix, reply)
    }

    fn increment(&mut self, key: &[u8], by: i64, reply: &mut Reply<'_>) -> Result<(), Failure> {
        let value = self.value(key).map_or(Some(0), parse_number).ok_or(Failure::NotANumber)?;
        let sum = value.checked_add(by).ok_or(Failure::Overflow)?;
        let response = Response::Integer(sum);
        if response.encoded_len() > reply.room() {
            return Err(Failure::ReplyTooLong);
        }
        let mut digits = [0; NUMBER_LEN_MAX];
        self.update(key, format_number(sum, &mut digits))?;
        answer(&response, reply)
    }

    fn write(&mut self, request: &Request<'_>, reply: &mut Reply<'_>) -> Result<(), Failure> {
        match *request {
            Request::Put { key, value } => {
                fits(&Response::Done, reply)?;
                self.put(key, value)?;
                answer(&Response::Done, reply)
            }
            Request::Delete { key } => {
                fits(&Response::Done, reply)?;
                answer(&if self.delete(key) { Response::Done } else { Response::Absent }, reply)
            }
            Request::CompareAndSwap { key, expected, value } => {
                fits(&Response::Done, reply)?;
                self.swap(key, expected, value, reply)
            }
            Request::Append { key, suffix } => self.append(key, suffix, reply),
            Request::Increment { key, by } => self.increment(key, by, reply),
            Request::Get { .. } | Request::Scan { .. } => self.read(request, reply),
        }
    }

    fn execute_request(&mut self, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        let result = match Request::parse(request) {
            Ok(request) => self.write(&request, reply),
            Err(error) => Err(error.into()),
        };
        conclude(result, reply)
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Key(_) => Self::KeyTooLong,
            RequestError::Value(_) => Self::ValueTooLong,
            _ => Self::Request,
        }
    }
}

#[inline(always)]
fn fits(response: &Response<'_>, reply: &Reply<'_>) -> Result<(), Failure> {
    if response.encoded_len() > reply.room() { Err(Failure::ReplyTooLong) } else { Ok(()) }
}

#[inline(always)]
pub(crate) fn answer(response: &Response<'_>, reply: &mut Reply<'_>) -> Result<(), Failure> {
    fits(response, reply)?;
    response.write(reply);
    Ok(())
}

fn conclude(result: Result<(), Failure>, reply: &mut Reply<'_>) -> Outcome {
    let Err(failure) = result else { return Outcome::Done };
    reply.clear();
    Response::Failed(failure).write(reply);
    Outcome::Failed
}

/// Maximum length of a 64-bit decimal number.
const NUMBER_LEN_MAX: usize = 20;

/// Parses a decimal number. Accepts only the canonical form that [`format_number`] writes.
fn parse_number(value: &[u8]) -> Option<i64> {
    let number = std::str::from_utf8(value).ok()?.parse().ok()?;
    let mut digits = [0; NUMBER_LEN_MAX];
    (format_number(number, &mut digits) == value).then_some(number)
}

fn format_number(number: i64, digits: &mut [u8; NUMBER_LEN_MAX]) -> &[u8] {
    let mut rest = number.unsigned_abs();
    let mut at = digits.len();
    loop {
        at -= 1;
        // The remainder is one digit.
        digits[at] = b'0' + u8::try_from(rest % 10).unwrap_or_default();
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    if number < 0 {
        at -= 1;
        digits[at] = b'-';
    }
    &digits[at..]
}
