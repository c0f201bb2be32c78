//! Encodes reads, writes and scans of records for each protocol, and checks their replies.
//!
//! A record is one value under one key. Redis has no ordered keys, so a workload with scans also keeps its keys in a
//! sorted set. A script makes such an insert or scan a single command.

use std::io::Write as _;

use kv::{Request, Response};

use super::mix::Judgement;

const INDEX: &[u8] = b"lancet:index";
const INSERT: &[u8] =
    b"redis.call('zadd',KEYS[1],0,KEYS[2]) return redis.call('set',KEYS[2],ARGV[1])";
const SCAN: &[u8] =
    b"local k=redis.call('zrangebylex',KEYS[1],'['..ARGV[1],'+','limit',0,ARGV[2]) \
    if #k==0 then return k end return redis.call('mget',unpack(k))";

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Encoding {
    /// The `kv` service.
    Kv,
    Resp,
    Memcached,
}

/// An operation on one key.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Operation<'a> {
    Get,
    Put(&'a [u8]),
    /// A put that later scans must find.
    PutOrdered(&'a [u8]),
    /// Reads up to this many records.
    Scan(u32),
}

impl Encoding {
    /// Replaces `body` with a request.
    pub(crate) fn encode(self, key: &[u8], operation: Operation<'_>, body: &mut Vec<u8>) {
        use Operation::{Get, Put, PutOrdered, Scan};
        body.clear();
        match (self, operation) {
            (Self::Kv, Get) => kv_request(Request::Get { key }, body),
            (Self::Kv, Put(value) | PutOrdered(value)) => {
                kv_request(Request::Put { key, value }, body);
            }
            (Self::Kv, Scan(limit)) => kv_request(Request::Scan { from: key, limit }, body),
            (Self::Resp, Get) => resp_command(&[b"GET", key], body),
            (Self::Resp, Put(value)) => resp_command(&[b"SET", key, value], body),
            (Self::Resp, PutOrdered(value)) => {
                resp_command(&[b"EVAL", INSERT, b"2", INDEX, key, value], body);
            }
            (Self::Resp, Scan(limit)) => {
                let (mut digits, len) = ([0; 10], limit.max(1).ilog10() as usize + 1);
                let _ = write!(&mut digits[..], "{limit}");
                resp_command(&[b"EVAL_RO", SCAN, b"1", INDEX, key, &digits[..len]], body);
            }
            (Self::Memcached, Get) => append(&[b"get ", key, b"\r\n"], body),
            (Self::Memcached, Put(value) | PutOrdered(value)) => {
                append(&[b"set ", key], body);
                let _ = write!(body, " 0 0 {}\r\n", value.len());
                append(&[value, b"\r\n"], body);
            }
            (Self::Memcached, Scan(_)) => unreachable!("a workload with scans refuses Memcached"),
        }
    }

    /// Judges the reply to a get.
    pub(crate) fn judge_get(self, reply: &[u8]) -> Judgement {
        match (self, reply) {
            (Self::Kv, _) => match Response::parse(reply) {
                Ok(Response::Value(_)) => Judgement::Good,
                Ok(Response::Absent) => Judgement::Miss,
                other => is_kv_failure(other.ok()),
            },
            (Self::Resp, b"$-1\r\n") | (Self::Memcached, b"END\r\n") => Judgement::Miss,
            (Self::Resp, _) => reply.starts_with(b"$").into(),
            (Self::Memcached, _) => reply.starts_with(b"VALUE ").into(),
        }
    }

    /// Judges the reply to a put.
    pub(crate) fn judge_put(self, reply: &[u8]) -> Judgement {
        match self {
            Self::Kv => match Response::parse(reply) {
                Ok(Response::Done) => Judgement::Good,
                other => is_kv_failure(other.ok()),
            },
            Self::Resp => reply.starts_with(b"+OK\r\n").into(),
            Self::Memcached => (reply == b"STORED\r\n").into(),
        }
    }

    /// Judges the reply to a scan, which starts at an existing record.
    pub(crate) fn judge_scan(self, reply: &[u8]) -> Judgement {
        match (self, reply) {
            (Self::Kv, _) => match Response::parse(reply) {
                Ok(Response::Pairs(pairs)) if pairs.is_empty() => Judgement::Miss,
                Ok(Response::Pairs(_)) => Judgement::Good,
                other => is_kv_failure(other.ok()),
            },
            (_, b"*0\r\n") => Judgement::Miss,
            _ => reply.starts_with(b"*").into(),
        }
    }
}

/// A failure of the `kv` service is a valid reply, and is counted as a failure.
fn is_kv_failure(response: Option<Response<'_>>) -> Judgement {
    matches!(response, Some(Response::Failed(_))).into()
}

/// Appends a Redis command.
pub(crate) fn resp_command(words: &[&[u8]], out: &mut Vec<u8>) {
    // Writing to a vector cannot fail.
    let _ = write!(out, "*{}\r\n", words.len());
    for word in words {
        let _ = write!(out, "${}\r\n", word.len());
        append(&[word, b"\r\n"], out);
    }
}

fn append(parts: &[&[u8]], out: &mut Vec<u8>) {
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

fn kv_request(request: Request<'_>, body: &mut Vec<u8>) {
    assert!(request.encode(body).is_ok(), "--value is within the service's limit");
}
