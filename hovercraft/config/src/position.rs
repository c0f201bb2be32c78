//! Maps the fields of a RON value to their positions in the text.
//!
//! ron reports positions only for syntax errors. For validation errors, [`Positions`] scans the text once and records
//! the position of every value under its path, such as `groups[0].limits.request_max`.
//!
//! Invariants:
//! 1. Scanning stops at the end of the text or at the first invalid token. It never panics or loops forever, and it
//!    keeps the positions found so far.
//! 2. Paths are in the order of the text, a parent before its children.

use core::fmt;
use core::ops::Range;

/// A line and a column, both from 1. The column counts characters.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Position {
    /// Line, from 1.
    pub line: usize,
    /// Column, from 1.
    pub column: usize,
}

/// The path and position of every value in a text.
#[derive(Clone, Debug, Default)]
pub struct Positions {
    values: Vec<Value>,
    is_whole: bool,
}

#[derive(Clone, Debug)]
struct Value {
    path: String,
    start: Position,
    end: Position,
    /// Its byte range, including the field name and the trailing comma.
    extent: Range<usize>,
}

/// The maximum nesting depth. ron rejects deeper nesting too.
const DEPTH_MAX: usize = 64;

impl Positions {
    /// Scans `text`.
    #[must_use]
    pub fn of(text: &str) -> Self {
        let mut scanner = Scanner::new(text);
        // Invalid syntax ends the scan. ron reports the error.
        let is_whole = scanner.document().is_ok();
        Self { values: scanner.values, is_whole }
    }

    /// The path of the innermost value that continues after `position`.
    pub(crate) fn around(&self, position: Position) -> &str {
        let goes_on = |value: &&Value| value.start <= position && position < value.end;
        self.values.iter().rev().find(goes_on).map_or("", |value| &value.path)
    }

    /// Whether the scan reached the end of the text.
    pub(crate) fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// The byte range of `path`, including the field name and the trailing comma.
    pub(crate) fn extent(&self, path: &str) -> Option<Range<usize>> {
        self.values.iter().find(|value| value.path == path).map(|value| value.extent.clone())
    }

    /// The end of the last value within `path`, including its trailing comma.
    pub(crate) fn last_within(&self, path: &str) -> Option<usize> {
        let within = self.values.iter().filter(|value| parent(&value.path) == path);
        within.map(|value| value.extent.end).max()
    }

    /// The path of the value at `position` that has the same depth as `path`. Falls back to `path`.
    pub(crate) fn starting_at<'a>(&'a self, position: Position, path: &'a str) -> &'a str {
        let depth = |path: &str| path.matches(['.', '[']).count();
        let is_it = |value: &&Value| value.start == position && depth(&value.path) == depth(path);
        self.values.iter().find(is_it).map_or(path, |value| &value.path)
    }

    /// The position of `path`. Falls back to its nearest parent in the text, then to the start of the text.
    #[must_use]
    pub fn find(&self, path: &str) -> Position {
        let mut path = path;
        loop {
            if let Some(value) = self.values.iter().find(|value| value.path == path) {
                return value.start;
            }
            if path.is_empty() {
                return Position { line: 1, column: 1 };
            }
            path = parent(path);
        }
    }

    /// Whether the text has a value of `path`.
    #[must_use]
    pub fn has(&self, path: &str) -> bool {
        self.values.iter().any(|value| value.path == path)
    }

    /// The path of the innermost value that contains `position`. It is empty for the top-level value.
    #[must_use]
    pub fn path_at(&self, position: Position) -> &str {
        let holds = |value: &&Value| value.start <= position && position <= value.end;
        self.values.iter().rev().find(holds).map_or("", |value| &value.path)
    }
}

/// Path of the value that holds the value of `path`.
pub(crate) fn parent(path: &str) -> &str {
    path.rfind(['.', '[']).map_or("", |end| &path[..end])
}

/// The first position at or after `position` that is not whitespace.
pub(crate) fn after_blanks(text: &str, position: Position) -> Position {
    let mut scanner = Scanner::new(text);
    while scanner.at < position
        && let Some(c) = scanner.rest.chars().next()
    {
        scanner.advance(c.len_utf8());
    }
    scanner.skip_blank();
    scanner.at
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.line, self.column)
    }
}

struct Scanner<'a> {
    rest: &'a str,
    /// Bytes of the whole text.
    len: usize,
    at: Position,
    path: String,
    values: Vec<Value>,
}

/// The text is not RON from here on.
struct NotRon;

impl<'a> Scanner<'a> {
    fn new(text: &'a str) -> Self {
        let at = Position { line: 1, column: 1 };
        Self { rest: text, len: text.len(), at, path: String::new(), values: Vec::new() }
    }

    fn document(&mut self) -> Result<(), NotRon> {
        self.skip_blank();
        while self.rest.starts_with("#!") {
            self.skip_past(']')?;
            self.skip_blank();
        }
        self.value(0)
    }

    fn advance(&mut self, bytes: usize) {
        let (passed, rest) = self.rest.split_at(bytes);
        for c in passed.chars() {
            if c == '\n' {
                self.at = Position { line: self.at.line + 1, column: 1 };
            } else {
                self.at.column += 1;
            }
        }
        self.rest = rest;
    }

    /// Whitespace and comments, block comments nested.
    fn skip_blank(&mut self) {
        loop {
            let blank = self.rest.len() - self.rest.trim_start().len();
            self.advance(blank);
            if self.rest.starts_with("//") {
                self.advance(self.rest.find('\n').unwrap_or(self.rest.len()));
            } else if self.rest.starts_with("/*") {
                self.skip_block_comment();
            } else {
                return;
            }
        }
    }

    fn skip_block_comment(&mut self) {
        let mut depth = 0_usize;
        loop {
            if self.rest.starts_with("/*") {
                depth += 1;
                self.advance(2);
            } else if self.rest.starts_with("*/") {
                depth -= 1;
                self.advance(2);
                if depth == 0 {
                    return;
                }
            } else {
                let Some(c) = self.rest.chars().next() else { return };
                self.advance(c.len_utf8());
            }
        }
    }

    fn skip_past(&mut self, last: char) -> Result<(), NotRon> {
        let at = self.rest.find(last).ok_or(NotRon)?;
        self.advance(at + last.len_utf8());
        Ok(())
    }

    /// One value, remembered under the present path.
    fn value(&mut self, depth: usize) -> Result<(), NotRon> {
        if depth > DEPTH_MAX {
            return Err(NotRon);
        }
        self.skip_blank();
        let place = self.values.len();
        let (path, start, end) = (self.path.clone(), self.at, self.at);
        self.values.push(Value { path, start, end, extent: self.passed()..self.passed() });
        let result = self.value_itself(depth);
        self.values[place].end = self.at;
        self.values[place].extent.end = self.passed();
        result
    }

    /// The number of bytes scanned so far.
    fn passed(&self) -> usize {
        self.len - self.rest.len()
    }

    fn value_itself(&mut self, depth: usize) -> Result<(), NotRon> {
        match self.rest.chars().next().ok_or(NotRon)? {
            '"' => self.string(),
            '\'' => self.character(),
            '[' => self.list(depth),
            '{' => self.map(depth),
            '(' => self.fields(depth),
            _ => {
                if let Some(hashes) = raw_string_hashes(self.rest) {
                    return self.raw_string(hashes);
                }
                self.word()?;
                self.skip_blank();
                if self.rest.starts_with('(') { self.fields(depth) } else { Ok(()) }
            }
        }
    }

    /// A name, number or anything else without blanks and brackets.
    fn word(&mut self) -> Result<usize, NotRon> {
        let ends = |c: char| {
            c.is_whitespace()
                || matches!(c, ',' | ':' | '(' | ')' | '[' | ']' | '{' | '}' | '"' | '/')
        };
        let len = self.rest.find(ends).unwrap_or(self.rest.len());
        if len == 0 {
            return Err(NotRon);
        }
        self.advance(len);
        Ok(len)
    }

    fn string(&mut self) -> Result<(), NotRon> {
        self.advance(1);
        loop {
            match self.rest.chars().next().ok_or(NotRon)? {
                '"' => {
                    self.advance(1);
                    return Ok(());
                }
                '\\' => {
                    let escaped = self.rest.chars().nth(1).ok_or(NotRon)?;
                    self.advance(1 + escaped.len_utf8());
                }
                c => self.advance(c.len_utf8()),
            }
        }
    }

    fn character(&mut self) -> Result<(), NotRon> {
        self.advance(1);
        if self.rest.starts_with('\\') {
            let escaped = self.rest.chars().nth(1).ok_or(NotRon)?;
            self.advance(1 + escaped.len_utf8());
        }
        self.skip_past('\'')
    }

    fn raw_string(&mut self, hashes: usize) -> Result<(), NotRon> {
        let open = self.rest.find('"').ok_or(NotRon)?;
        self.advance(open + 1);
        let close = format!("\"{}", "#".repeat(hashes));
        let end = self.rest.find(&close).ok_or(NotRon)?;
        self.advance(end + close.len());
        Ok(())
    }

    fn list(&mut self, depth: usize) -> Result<(), NotRon> {
        self.advance(1);
        let mut place = 0_usize;
        while !self.closes(']')? {
            let (value, start) = (self.values.len(), self.passed());
            self.within(&format!("[{place}]"), depth)?;
            place += 1;
            self.comma();
            self.values[value].extent = start..self.passed();
        }
        Ok(())
    }

    fn map(&mut self, depth: usize) -> Result<(), NotRon> {
        self.advance(1);
        let mut place = 0_usize;
        while !self.closes('}')? {
            self.within(&format!("{{{place}}}"), depth)?;
            self.colon()?;
            self.within(&format!("[{place}]"), depth)?;
            place += 1;
            self.comma();
        }
        Ok(())
    }

    /// Scans `( name: value, … )` or `( value, … )`. A single value, as in `Some(x)`, keeps its parent's path.
    fn fields(&mut self, depth: usize) -> Result<(), NotRon> {
        self.advance(1);
        let mut place = 0_usize;
        while !self.closes(')')? {
            let (value, start) = (self.values.len(), self.passed());
            match self.field_name() {
                Some(name) => {
                    let step = if self.path.is_empty() { name } else { format!(".{name}") };
                    self.within(&step, depth)?;
                }
                None if place == 0 => self.within("", depth)?,
                None => self.within(&format!("[{place}]"), depth)?,
            }
            place += 1;
            self.comma();
            self.values[value].extent = start..self.passed();
        }
        Ok(())
    }

    /// A name and its colon, when they come next.
    fn field_name(&mut self) -> Option<String> {
        let (rest, at) = (self.rest, self.at);
        if let Ok(len) = self.word() {
            let name = &rest[..len];
            if self.colon().is_ok() {
                return Some(name.strip_prefix("r#").unwrap_or(name).to_owned());
            }
        }
        (self.rest, self.at) = (rest, at);
        None
    }

    fn within(&mut self, step: &str, depth: usize) -> Result<(), NotRon> {
        let outer = self.path.len();
        self.path.push_str(step);
        let result = self.value(depth + 1);
        self.path.truncate(outer);
        result
    }

    fn closes(&mut self, bracket: char) -> Result<bool, NotRon> {
        self.skip_blank();
        let next = self.rest.chars().next().ok_or(NotRon)?;
        if next == bracket {
            self.advance(bracket.len_utf8());
        }
        Ok(next == bracket)
    }

    fn colon(&mut self) -> Result<(), NotRon> {
        self.skip_blank();
        if !self.rest.starts_with(':') {
            return Err(NotRon);
        }
        self.advance(1);
        Ok(())
    }

    fn comma(&mut self) {
        self.skip_blank();
        if self.rest.starts_with(',') {
            self.advance(1);
        }
    }
}

/// Number of `#` when a raw string `r#"…"#` begins here.
fn raw_string_hashes(text: &str) -> Option<usize> {
    let after = text.strip_prefix('r')?;
    let quote = after.trim_start_matches('#');
    quote.starts_with('"').then(|| after.len() - quote.len())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TEXT: &str = r##"#![enable(implicit_some)]
// (a: 1)
Cluster(
    name: "a \" ) b", /* x: 1 /* nested */ */ key: Some("k"),
    raw: r#"( " ] "#, letter: ')',
    groups: [
        (mode: raft, members: [(id: 1, data: "x"), (id: 2,
            data: "y")]),
        ( /* empty */ ),
        (limits: (n: 1_0), pair: (3, 4)),
    ],
    map: { "k": (v: 1) },
)"##;

    fn at(line: usize, column: usize) -> Position {
        Position { line, column }
    }

    #[test]
    fn nested_members_are_found() {
        let positions = Positions::of(TEXT);
        for (path, line, column) in [
            ("", 3, 1),
            ("name", 4, 11),
            ("key", 4, 52),
            ("raw", 5, 10),
            ("letter", 5, 31),
            ("groups", 6, 13),
            ("groups[0]", 7, 9),
            ("groups[0].mode", 7, 16),
            ("groups[0].members[1].id", 7, 57),
            ("groups[0].members[1].data", 8, 19),
            ("groups[1]", 9, 9),
            ("groups[2].limits.n", 10, 22),
            ("groups[2].pair[1]", 10, 38),
            ("map[0].v", 12, 21),
        ] {
            assert_eq!(positions.find(path), at(line, column), "{path}");
        }
    }

    #[test]
    fn what_is_left_out_is_placed_at_its_parent() {
        let positions = Positions::of(TEXT);
        assert_eq!(positions.find("groups[0].limits.n"), at(7, 9));
        assert_eq!(positions.find("groups[7]"), at(6, 13));
        assert_eq!(positions.find("unroutable"), at(3, 1));
        assert_eq!(Positions::of("").find("a.b[0]"), at(1, 1));
    }

    #[test]
    fn a_place_has_a_path() {
        let positions = Positions::of(TEXT);
        assert_eq!(positions.path_at(at(8, 19)), "groups[0].members[1].data");
        assert_eq!(positions.path_at(at(10, 22)), "groups[2].limits.n");
        assert_eq!(positions.path_at(at(1, 1)), "");
    }

    #[test]
    fn a_broken_text_keeps_what_came_before() {
        let positions = Positions::of("(a: 1, b: (c: 2, d: \"open");
        assert_eq!(positions.find("b.d"), at(1, 21));
    }

    #[test]
    fn deep_nesting_ends_the_walk() {
        let positions = Positions::of(&"[".repeat(100_000));
        assert!(positions.values.len() <= DEPTH_MAX + 1);
    }

    proptest! {
        #[test]
        fn any_text_is_walked(text in "[(){}\\[\\]:,\"'a-z0-9/*#r\\\\ \n\u{e9}]{0,200}") {
            let positions = Positions::of(&text);
            prop_assert!(positions.values.len() <= text.len() + 1);
        }

        #[test]
        fn any_unicode_is_walked(text in any::<String>()) {
            let positions = Positions::of(&text);
            prop_assert!(positions.values.len() <= text.len() + 1);
        }
    }
}
