//! Lexical ranges of a sorted set whose scores are unequal (M1).
//!
//! Redis leaves the result unspecified. A small set (a listpack) is scanned from one end, which gives the same result everywhere. In a
//! large one the result depends on the random levels of each server's skip list. This module does the listpack's scan for every set, and
//! executes the command by rank. A result that did not depend on chance before stays as it was, so old logs and old nodes agree with it.

use std::ops::Range;

use crate::commands::is_option;
use crate::resp::{Value, integer};
use crate::server::{Server, Type};
use crate::{budget, hooks};

/// Members that are read from the server at a time.
const PAGE: usize = 512;

/// One end of a range.
#[derive(Clone, Copy)]
enum Bound<'a> {
    Lowest,
    Highest,
    Included(&'a [u8]),
    Excluded(&'a [u8]),
}

impl<'a> Bound<'a> {
    fn parse(word: &'a [u8]) -> Option<Self> {
        match word {
            [b'[', member @ ..] => Some(Self::Included(member)),
            [b'(', member @ ..] => Some(Self::Excluded(member)),
            _ if is_option(word, "-") => Some(Self::Lowest),
            _ if is_option(word, "+") => Some(Self::Highest),
            _ => None,
        }
    }

    /// Whether `member` is on the inner side of this bound, which is the range's maximum or its minimum.
    fn admits(self, member: &[u8], is_max: bool) -> bool {
        match self {
            Self::Lowest => !is_max,
            Self::Highest => is_max,
            Self::Included(bound) if member == bound => true,
            Self::Excluded(bound) if member == bound => false,
            Self::Included(bound) | Self::Excluded(bound) => (member < bound) == is_max,
        }
    }
}

struct Query<'a> {
    key: &'a [u8],
    /// The minimum, or the maximum of a reversed range.
    from: Bound<'a>,
    to: Bound<'a>,
    is_reversed: bool,
    offset: usize,
    limit: usize,
}

impl<'a> Query<'a> {
    /// `None` when the command has no lexical range, or the server will reject its syntax.
    fn parse(name: &str, words: &[&'a [u8]]) -> Option<Self> {
        let first = 1 + usize::from(name == "zrangestore");
        let (&[key, from, to], mut options) = words.get(first..)?.split_first_chunk()?;
        let is_general = matches!(name, "zrange" | "zrangestore");
        let (mut is_lexical, mut is_reversed) = (!is_general, name == "zrevrangebylex");
        let (mut offset, mut limit) = (0, usize::MAX);
        while let Some(&option) = options.split_off_first() {
            if is_option(option, "limit") {
                // A negative offset is left to the server. A negative count is no limit.
                offset = integer(options.split_off_first()?)?.try_into().ok()?;
                limit = integer(options.split_off_first()?)?.try_into().unwrap_or(usize::MAX);
            } else if is_option(option, "bylex") && !is_lexical {
                is_lexical = true;
            } else if is_option(option, "rev") && is_general && !is_reversed {
                is_reversed = true;
            } else {
                return None;
            }
        }
        let (from, to) = (Bound::parse(from)?, Bound::parse(to)?);
        is_lexical.then_some(Self { key, from, to, is_reversed, offset, limit })
    }

    /// Members by rank, in the direction of the range.
    fn slice(&self, server: &Server, first: &str, last: &str, options: &[&[u8]]) -> Value {
        let name: &[u8] = if self.is_reversed { b"zrevrange" } else { b"zrange" };
        server.ask(&[&[name, self.key, first.as_bytes(), last.as_bytes()], options].concat())
    }

    /// The ranks of the result. `None` when the server's own result is the same on every node.
    fn ranks(&self, server: &Server) -> Option<Range<usize>> {
        if server.look(self.key).0 != Type::SortedSet {
            return None;
        }
        let [first, last] =
            ["0", "-1"].map(|rank| self.slice(server, rank, rank, &[b"withscores"]));
        (first.at(1) != last.at(1))
            .then(|| self.scan(server, first.at(0), last.at(0)).unwrap_or(0..0))
    }

    fn scan(&self, server: &Server, first: &Value, last: &Value) -> Option<Range<usize>> {
        let has_begun = |member: &Value| self.from.admits(member.bytes(), self.is_reversed);
        let goes_on = |member: &Value| self.to.admits(member.bytes(), !self.is_reversed);
        if !has_begun(last) || !goes_on(first) {
            return None;
        }
        let pages = (0_usize..).step_by(PAGE).map_while(|rank| {
            match self.slice(server, &rank.to_string(), &(rank + PAGE - 1).to_string(), &[]) {
                Value::Many(_, members) if !members.is_empty() => Some(members),
                _ => None,
            }
        });
        let scanned = pages.flatten().inspect(|member| {
            budget::spend_on_value(member.bytes().len());
        });
        let mut members =
            scanned.enumerate().skip_while(|(_, member)| !has_begun(member)).peekable();
        members.peek().filter(|(_, member)| goes_on(member))?;
        let mut found =
            members.skip(self.offset).take(self.limit).take_while(|(_, member)| goes_on(member));
        let (start, _) = found.next()?;
        Some(start..start + 1 + found.count())
    }
}

/// Whether a command may have a lexical range.
pub(crate) fn has_range<'a>(name: &str, words: impl Iterator<Item = &'a [u8]>) -> bool {
    match name {
        "zremrangebylex" | "zlexcount" | "zrangebylex" | "zrevrangebylex" => true,
        "zrange" | "zrangestore" => words.skip(4).any(|word| is_option(word, "bylex")),
        _ => false,
    }
}

/// Executes such a command, with the same result on every node.
pub(crate) fn execute(server: &Server, name: &str, words: &[&[u8]], resp3: bool) -> Value {
    let found = Query::parse(name, words).and_then(|query| Some((query.ranks(server)?, query)));
    let Some((ranks, query)) = found else { return server.value(words, resp3) };
    let (first, last) = if ranks.is_empty() { (1, 0) } else { (ranks.start, ranks.end - 1) };
    let (first, last) = (first.to_string(), last.to_string());
    let by_rank = [query.key, first.as_bytes(), last.as_bytes()];
    match name {
        "zlexcount" => Value::number(ranks.len()),
        "zremrangebylex" => hooks::renaming_event("zremrangebyrank", "zremrangebylex", || {
            server.ask(&[&[&b"zremrangebyrank"[..]], &by_rank[..]].concat())
        }),
        "zrangestore" => {
            let direction: &[&[u8]] = if query.is_reversed { &[b"rev"] } else { &[] };
            server.ask(&[&words[..2], &by_rank, direction].concat())
        }
        _ => query.slice(server, &first, &last, &[]),
    }
}
