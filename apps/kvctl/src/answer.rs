//! Converts a reply to text, JSON and an exit status.
//!
//! In text mode, standard output contains only values, so that scripts can use it. Everything else goes to standard
//! error. In JSON mode, standard output has one object with `ok`, then `value`, `number`, `pairs` or `error`, and the
//! log index at which the request was executed. Both modes show invalid UTF-8 as `U+FFFD`.

use kv::{Failure, Pairs, Response, ResponseError};
use serde_json::{Value, json};

/// The exit status.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
pub enum Status {
    /// Success.
    Done = 0,
    /// A negative result.
    No = 1,
    /// The command line or the configuration is invalid.
    Usage = 2,
    /// No reply arrived.
    Unknown = 3,
}

/// The output and exit status of a command.
#[derive(Clone, Debug, PartialEq)]
pub struct Outcome {
    /// The exit status.
    pub status: Status,
    /// Text for standard output, without the final newline. `None` prints nothing.
    pub output: Option<String>,
    /// Text for standard error.
    pub error: Option<String>,
    /// The outcome as JSON.
    pub json: Value,
    /// Raw bytes for standard output. They replace all other output.
    pub raw: Option<Vec<u8>>,
}

impl Outcome {
    /// The outcome for the store's reply to a request executed at `index` (0 if outside the log).
    ///
    /// # Errors
    ///
    /// [`ResponseError`] if the bytes are not a reply of the store.
    pub fn of_reply(reply: &[u8], index: u64) -> Result<Self, ResponseError> {
        let response = Response::parse(reply)?;
        let mut outcome = match response {
            Response::Done => Self::done(None, json!({"ok": true})),
            Response::Value(value) => {
                Self::done(Some(text(value)), with_bytes(json!({"ok": true}), "value", value))
            }
            Response::Integer(number) => {
                Self::done(Some(number.to_string()), json!({"ok": true, "number": number}))
            }
            Response::Pairs(pairs) => Self::pairs(&collected(pairs), pairs.more()),
            Response::Absent => Self::absent(),
            Response::Conflict(found) => Self::conflict(found),
            Response::Failed(failure) => {
                Self::no(&failure.to_string(), json!({"error": name(failure)}))
            }
        };
        outcome.json["index"] = json!(index);
        Ok(outcome)
    }

    /// The outcome of a scan, which may have needed several requests. `more` is set if the limit cut it short.
    #[must_use]
    pub fn pairs(pairs: &[(Vec<u8>, Vec<u8>)], more: bool) -> Self {
        let lines: Vec<String> =
            pairs.iter().map(|(key, value)| format!("{}\t{}", text(key), text(value))).collect();
        let list: Vec<Value> = pairs
            .iter()
            .map(|(key, value)| with_bytes(with_bytes(json!({}), "key", key), "value", value))
            .collect();
        let output = (!lines.is_empty()).then(|| lines.join("\n"));
        Self::done(output, json!({"ok": true, "pairs": list, "more": more}))
    }

    /// The cluster refused the request permanently.
    #[must_use]
    pub fn refused(why: &str) -> Self {
        Self::no(why, json!({"error": "refused", "message": why}))
    }

    /// The result of the request is unknown. `why` gives the cause.
    #[must_use]
    pub fn unknown(is_read: bool, why: &str) -> Self {
        let message = if is_read {
            why.to_owned()
        } else {
            format!("{why}; the write may have been applied, or may still be applied")
        };
        let json = json!({"ok": false, "error": "unknown", "message": message});
        Self { status: Status::Unknown, output: None, error: Some(message), json, raw: None }
    }

    /// The command failed with this status and message.
    #[must_use]
    pub fn failed(status: Status, message: &str) -> Self {
        let json = json!({"ok": false, "error": "failed", "message": message});
        Self { status, output: None, error: Some(message.to_owned()), json, raw: None }
    }

    pub(crate) fn done(output: Option<String>, json: Value) -> Self {
        Self { status: Status::Done, output, error: None, json, raw: None }
    }

    pub(crate) fn no(message: &str, mut json: Value) -> Self {
        json["ok"] = json!(false);
        json["message"] = json!(message);
        Self { status: Status::No, output: None, error: Some(message.to_owned()), json, raw: None }
    }

    /// Prints these bytes and nothing else.
    #[must_use]
    pub fn with_raw(self, bytes: &[u8]) -> Self {
        Self { raw: Some(bytes.to_vec()), ..self }
    }

    pub(crate) fn absent() -> Self {
        Self::no("no such key", json!({"error": "absent"}))
    }

    fn conflict(found: Option<&[u8]>) -> Self {
        let found = found.map(text);
        let message = match &found {
            None => "not swapped: there is no such key".to_owned(),
            Some(found) => format!("not swapped: the key has {found}"),
        };
        Self::no(&message, json!({"error": "conflict", "found": found}))
    }
}

/// Copies the pairs of one reply.
#[must_use]
pub fn collected(pairs: Pairs<'_>) -> Vec<(Vec<u8>, Vec<u8>)> {
    pairs.iter().map(|(key, value)| (key.to_vec(), value.to_vec())).collect()
}

/// Adds bytes as text. Bytes that are not UTF-8 are also added unchanged, in hex digits, as `<name>_hex`.
pub(crate) fn with_bytes(mut json: Value, name: &str, bytes: &[u8]) -> Value {
    json[name] = text(bytes).into();
    if str::from_utf8(bytes).is_err() {
        json[format!("{name}_hex")] = hex::encode(bytes).into();
    }
    json
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn name(failure: Failure) -> &'static str {
    match failure {
        Failure::Request => "request",
        Failure::KeyTooLong => "key_too_long",
        Failure::ValueTooLong => "value_too_long",
        Failure::Full => "full",
        Failure::NotANumber => "not_a_number",
        Failure::Overflow => "overflow",
        Failure::ReplyTooLong => "reply_too_long",
    }
}

#[cfg(test)]
mod tests {
    use kv::{Kv, Request};
    use r2p2::service::{Context, Reply, Service};

    use super::*;

    /// Executes the requests in order on a new store.
    fn outcomes(requests: &[Request<'_>]) -> Vec<Outcome> {
        let mut kv = Kv::default();
        let mut outcome = |index, request: &Request<'_>| {
            let (mut body, mut answer) = (Vec::new(), Vec::new());
            request.encode(&mut body).unwrap();
            let context = Context { index, log_time_us: 0 };
            kv.execute(&context, &body, &mut Reply::new(&mut answer, 4_096));
            Outcome::of_reply(&answer, index).unwrap()
        };
        (1..).zip(requests).map(|(index, request)| outcome(index, request)).collect()
    }

    #[test]
    fn answers_of_the_store_have_words_json_and_a_status() {
        let (key, value) = (&b"k"[..], &b"v"[..]);
        let found = outcomes(&[
            Request::Get { key },
            Request::Put { key, value },
            Request::Get { key },
            Request::CompareAndSwap { key, expected: Some(b"x"), value: b"w" },
            Request::CompareAndSwap { key: b"none", expected: Some(b"x"), value: b"w" },
            Request::Append { key, suffix: b"w" },
            Request::Increment { key, by: 1 },
            Request::Increment { key: b"n", by: -4 },
            Request::FULL_SCAN,
            Request::Delete { key },
        ]);
        let shown: Vec<_> = found
            .iter()
            .map(|o| (o.status as u8, o.output.as_deref(), o.error.as_deref()))
            .collect();
        assert_eq!(
            shown,
            [
                (1, None, Some("no such key")),
                (0, None, None),
                (0, Some("v"), None),
                (1, None, Some("not swapped: the key has v")),
                (1, None, Some("not swapped: there is no such key")),
                (0, Some("vw"), None),
                (1, None, Some("the value is not a number")),
                (0, Some("-4"), None),
                (0, Some("k\tvw\nn\t-4"), None),
                (0, None, None),
            ]
        );
        let json: Vec<String> = found.iter().map(|outcome| outcome.json.to_string()).collect();
        let absent = r#"{"error":"absent","index":1,"message":"no such key","ok":false}"#;
        assert_eq!(json[0], absent);
        assert_eq!(json[2], r#"{"index":3,"ok":true,"value":"v"}"#);
        assert!(json[3].starts_with(r#"{"error":"conflict","found":"v","index":4,"message":"not"#));
        assert_eq!(json[7], r#"{"index":8,"number":-4,"ok":true}"#);
        assert!(json[8].contains(r#""pairs":[{"key":"k","value":"vw"},{"key":"n","value":"-4"}]"#));
    }

    #[test]
    fn an_unknown_outcome_is_neither_yes_nor_no() {
        let unknown = Outcome::unknown(false, "no answer");
        assert_eq!(unknown.status as u8, 3);
        assert!(unknown.error.unwrap().contains("may have been applied"));
        assert_eq!(unknown.json["ok"], false);
    }

    #[test]
    fn strange_bytes_are_no_answer() {
        assert_eq!(Outcome::of_reply(b"what", 1), Err(ResponseError));
    }

    #[test]
    fn json_keeps_bytes_that_are_not_utf_8() {
        let outcome = Outcome::pairs(&[(b"k".to_vec(), vec![0xff, 1])], false);
        assert_eq!(
            outcome.json["pairs"],
            json!([{"key": "k", "value": "\u{fffd}\u{1}", "value_hex": "ff01"}])
        );
    }
}
