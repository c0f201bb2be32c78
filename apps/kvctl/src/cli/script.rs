//! Parses the input of `kvctl txn`, which has the format of `etcdctl txn`.

use std::io::BufRead;

use kv::{Compare, Op, Relation};
use stdio::eprintln;

/// The format, for help.
pub(super) const FORMAT: &str = r#"The input has three parts, and an empty line ends each:
  1. Compares: value("KEY"), mod("KEY"), create("KEY") or lease("KEY"), then =, !=, < or >,
     and a value. create("KEY") = "0" holds if the key does not exist.
     lock("NAME") = "TOKEN" holds while that token holds the lock.
  2. The requests to run if all compares hold: get KEY [--prefix] [--keys-only] [--limit N],
     put KEY VALUE [--lease ID], or del KEY [--prefix].
  3. The requests to run otherwise.

Example:
  printf 'value("a") = "1"\n\nput a 2\nput b 2\n\nget a\n' | kvctl txn"#;

const PROMPTS: [&str; 3] =
    ["compares:", "success requests (get, put, del):", "failure requests (get, put, del):"];

/// The maximum size of the input in bytes. It exceeds any request that a cluster accepts.
const INPUT_MAX: u64 = 64 << 20;

const COMPARE_FORM: &str =
    r#"expected a compare such as value("KEY") = "VALUE". An empty line must precede the requests"#;

/// A transaction that owns its keys and values.
#[derive(Debug, Default)]
pub(super) struct Script {
    pub(super) conditions: Vec<Condition>,
    pub(super) branches: [Vec<Statement>; 2],
}

#[derive(Debug)]
pub(super) struct Condition {
    key: Vec<u8>,
    relation: Relation,
    test: Test,
}

#[derive(Debug)]
enum Test {
    Value(Vec<u8>),
    Modified(u64),
    Created(u64),
    Lease(u64),
    Lock(u64),
}

#[derive(Debug, Default)]
pub(super) struct Statement {
    key: Vec<u8>,
    verb: Verb,
    is_prefix: bool,
    keys_only: bool,
    limit: u32,
    lease: u64,
}

#[derive(Debug, Default)]
enum Verb {
    #[default]
    Get,
    Put(Vec<u8>),
    Delete,
}

impl Script {
    /// Reads to the end of the input. With prompts, it stops at the third empty line.
    pub(super) fn read(input: impl BufRead, prompts: bool) -> Result<Self, String> {
        let (mut script, mut part, mut input) = (Self::default(), 0, input.take(INPUT_MAX));
        if prompts {
            eprintln!("{}", PROMPTS[0]);
        }
        // A carriage return alone also ends a line.
        let lines = (&mut input).lines().flat_map(|line| match line {
            Ok(line) => line.split('\r').map(|line| Ok(line.to_owned())).collect(),
            Err(error) => vec![Err(error)],
        });
        for (number, line) in (1_u64..).zip(lines) {
            let at_line = |why: String| format!("standard input, line {number}: {why}");
            let line = line.map_err(|error| at_line(error.to_string()))?;
            match (line.trim_start_matches('\u{feff}').trim(), part) {
                ("", 2) if prompts => break,
                ("", _) => {
                    part += 1;
                    PROMPTS.get(part).filter(|_| prompts).inspect(|prompt| eprintln!("{prompt}"));
                }
                (line, 0) => script.conditions.push(Condition::parse(line).map_err(at_line)?),
                (line, 1 | 2) => {
                    script.branches[part - 1].push(Statement::parse(line).map_err(at_line)?)
                }
                _ => {
                    return Err(at_line(
                        "the transaction has ended at the third empty line".to_owned(),
                    ));
                }
            }
        }
        if input.limit() == 0 {
            return Err(format!("standard input must be shorter than {INPUT_MAX} bytes"));
        }
        if script.conditions.is_empty() && script.branches.iter().all(Vec::is_empty) {
            return Err(
                "standard input has no transaction. `kvctl txn --help` shows the format".to_owned()
            );
        }
        Ok(script)
    }
}

impl Condition {
    fn parse(line: &str) -> Result<Self, String> {
        let (target, mut rest) = line.split_once('(').ok_or(COMPARE_FORM)?;
        let key = word(&mut rest, |next| next == ')')?;
        let rest = rest.trim_start().strip_prefix(')').ok_or(COMPARE_FORM)?.trim_start();
        let operators = [
            ("!=", Relation::NotEqual),
            ("==", Relation::Equal),
            ("=", Relation::Equal),
            ("<", Relation::Less),
            (">", Relation::Greater),
        ];
        let operator =
            operators.iter().find_map(|&(text, it)| Some((rest.strip_prefix(text)?, it)));
        let (mut rest, relation) = operator
            .filter(|it| !it.0.starts_with('='))
            .ok_or("the operator must be =, !=, < or >")?;
        let has_operand = !rest.trim().is_empty();
        let operand = word(&mut rest, char::is_whitespace)?;
        if !has_operand || !rest.trim().is_empty() {
            return Err(
                "expected one value after the operator. Quote it if it is empty or has spaces"
                    .to_owned(),
            );
        }
        let test = match target.trim() {
            "val" | "value" => Test::Value(operand),
            "m" | "mod" => Test::Modified(number(&operand)?),
            "c" | "create" => Test::Created(number(&operand)?),
            "lease" => Test::Lease(number(&operand)?),
            "lock" if relation == Relation::Equal => Test::Lock(number(&operand)?),
            "lock" => return Err("lock() takes only the operator =".to_owned()),
            // Both are 0 exactly if the key does not exist.
            "ver" | "version" if operand == b"0" => Test::Created(0),
            "ver" | "version" => return Err(
                "keys have no version counter, so version() can only be compared with 0. Use mod()"
                    .to_owned(),
            ),
            _ => return Err(COMPARE_FORM.to_owned()),
        };
        Ok(Self { key, relation, test })
    }

    pub(super) fn compare(&self) -> Compare<'_> {
        let (key, relation) = (&self.key[..], self.relation);
        match self.test {
            Test::Value(ref value) => Compare::Value { key, relation, value },
            Test::Modified(revision) => Compare::ModRevision { key, relation, revision },
            Test::Created(revision) => Compare::CreateRevision { key, relation, revision },
            Test::Lease(lease) => Compare::Lease { key, relation, lease },
            Test::Lock(token) => Compare::LockHeld { name: key, token },
        }
    }
}

impl Statement {
    fn parse(mut rest: &str) -> Result<Self, String> {
        let (mut statement, mut words) = (Self::default(), Vec::new());
        let verb = String::from_utf8_lossy(&word(&mut rest, char::is_whitespace)?).into_owned();
        while !rest.trim().is_empty() {
            let Some(option) = rest.trim_start().strip_prefix("--") else {
                words.push(word(&mut rest, char::is_whitespace)?);
                continue;
            };
            let end = option.find(|next: char| next == '=' || next.is_whitespace());
            let name;
            (name, rest) = option.split_at(end.unwrap_or(option.len()));
            let mut argument = || {
                rest = rest.strip_prefix('=').unwrap_or(rest);
                word(&mut rest, char::is_whitespace)
            };
            match (&*verb, name) {
                ("get" | "del" | "delete", "prefix") => statement.is_prefix = true,
                ("get", "keys-only") => statement.keys_only = true,
                ("get", "limit") => statement.limit = number(&argument()?)?,
                ("put", "lease") => statement.lease = number(&argument()?)?,
                _ => {
                    return Err(format!(
                        "{verb} has no option --{name}. Quote it if it is a key or value"
                    ));
                }
            }
        }
        if !statement.is_prefix && (statement.keys_only || statement.limit > 0) {
            return Err("--keys-only and --limit need --prefix".to_owned());
        }
        (statement.key, statement.verb) = match (&*verb, &words[..]) {
            ("get", [key]) => (key.clone(), Verb::Get),
            ("put", [key, value]) => (key.clone(), Verb::Put(value.clone())),
            ("del" | "delete", [key]) => (key.clone(), Verb::Delete),
            _ => return Err("expected `get KEY`, `put KEY VALUE` or `del KEY`. Quote a key or value that has spaces".to_owned()),
        };
        Ok(statement)
    }

    pub(super) fn op(&self) -> Op<'_> {
        let (key, limit) = (&self.key[..], if self.limit == 0 { u32::MAX } else { self.limit });
        match (&self.verb, self.is_prefix) {
            (Verb::Get, false) => Op::Get { key },
            (Verb::Get, true) => {
                Op::GetPrefix { prefix: key, from: b"", limit, keys_only: self.keys_only }
            }
            (Verb::Put(value), _) => Op::Put { key, value, lease: self.lease },
            (Verb::Delete, false) => Op::Delete { key },
            (Verb::Delete, true) => Op::DeletePrefix { prefix: key },
        }
    }
}

fn number<T: std::str::FromStr>(word: &[u8]) -> Result<T, String> {
    let text = String::from_utf8_lossy(word);
    text.parse().map_err(|_| format!("expected a decimal number, not {text:?}"))
}

/// Takes the next word: in double quotes with escapes, in single quotes, or bare up to a character that `ends` it.
fn word(rest: &mut &str, ends: fn(char) -> bool) -> Result<Vec<u8>, String> {
    let text = rest.trim_start();
    let Some(quote) = text.chars().next().filter(|first| ['"', '\''].contains(first)) else {
        let word;
        (word, *rest) = text.split_at(text.find(ends).unwrap_or(text.len()));
        return Ok(word.trim_end().into());
    };
    let (mut word, mut chars) = (Vec::new(), text[1..].chars());
    loop {
        match chars.next().ok_or("a closing quote is missing")? {
            next if next == quote => break,
            '\\' if quote == '"' => word
                .push(escape(&mut chars).ok_or(r#"the escapes are \\, \", \n, \r, \t and \xNN"#)?),
            next => word.extend(next.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    *rest = chars.as_str();
    Ok(word)
}

fn escape(chars: &mut std::str::Chars<'_>) -> Option<u8> {
    match chars.next()? {
        'n' => Some(b'\n'),
        'r' => Some(b'\r'),
        't' => Some(b'\t'),
        '\\' => Some(b'\\'),
        '"' => Some(b'"'),
        'x' => u8::try_from(chars.next()?.to_digit(16)? * 16 + chars.next()?.to_digit(16)?).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_endings_and_a_byte_order_mark_do_not_matter() {
        let text = "mod(\"a) b\") > \"0\"\nvalue(k)!='x y'\nversion(\"n\") = \"0\"\nlock(\"l\") = 7\n\n\
                    put k \"é\\x00\\\"\" --lease=5\nput '--k' -1\n\nget k --prefix --limit 2\ndel --prefix \"\"";
        let of_windows = format!("\u{feff}{}\r\n\r\n\r\n", text.replace('\n', "\r\n"));
        for text in [text.to_owned(), of_windows, text.replace('\n', "\r")] {
            let script = Script::read(text.as_bytes(), false).unwrap();
            let compares = [
                Compare::ModRevision { key: b"a) b", relation: Relation::Greater, revision: 0 },
                Compare::Value { key: b"k", relation: Relation::NotEqual, value: b"x y" },
                Compare::CreateRevision { key: b"n", relation: Relation::Equal, revision: 0 },
                Compare::LockHeld { name: b"l", token: 7 },
            ];
            assert!(script.conditions.iter().map(Condition::compare).eq(compares));
            let then = [
                Op::Put { key: b"k", value: "é\0\"".as_bytes(), lease: 5 },
                Op::Put { key: b"--k", value: b"-1", lease: 0 },
            ];
            assert!(script.branches[0].iter().map(Statement::op).eq(then));
            let otherwise = [
                Op::GetPrefix { prefix: b"k", from: b"", limit: 2, keys_only: false },
                Op::DeletePrefix { prefix: b"" },
            ];
            assert!(script.branches[1].iter().map(Statement::op).eq(otherwise));
        }
    }

    #[test]
    fn an_error_names_its_line_and_cause() {
        for (text, wanted) in [
            ("", "no transaction"),
            ("put k v", "line 1: expected a compare"),
            ("mod(k) >= 1", "the operator must be"),
            ("value(k) =", "expected one value"),
            ("mod(k) = one", "decimal number"),
            ("version(k) = 2", "Use mod()"),
            ("\nput k two words", "line 2: expected `get KEY`"),
            ("\nput k \"v", "closing quote"),
            ("\nput k \"\\q\"", "the escapes are"),
            ("\nput k v --prefix", "no option --prefix"),
            ("\ndel k --prefix=false", "expected `get KEY`"),
            ("\n\n\nget k", "line 4: the transaction has ended"),
        ] {
            let error = Script::read(text.as_bytes(), false).unwrap_err();
            assert!(error.contains(wanted), "{text:?}: {error}");
        }
    }
}
