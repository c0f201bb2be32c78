//! Tolerant reading of text files that were saved on Windows, pasted from a web page, or have other line endings.
//!
//! [`read`] reads every file that users write. RON files also pass through [`straight`]. Both keep every character in
//! its line and column, so that error positions match the file. A byte-order mark does not count as a character.
//!
//! Invariants:
//! - X1. Text that needs no normalization is returned unchanged.
//! - X2. In strings and comments, only the delimiters are changed.

use std::borrow::Cow;
use std::io::{self, Read as _};
use std::path::Path;

use encoding_rs::{Encoding, UTF_16BE, UTF_16LE, WINDOWS_1252};
use zeroize::Zeroizing;

/// The maximum file size, in bytes.
const LEN_MAX: u64 = 1 << 20;

/// Reads a text file in UTF-8, UTF-16 or Windows-1252, and converts line endings to `\n`.
///
/// # Errors
///
/// If the file cannot be read or is longer than 1 MiB.
pub fn read(path: &Path) -> io::Result<String> {
    // A key file fits, so no reallocation leaves a copy of it behind.
    let mut bytes = Zeroizing::new(Vec::with_capacity(4_096));
    std::fs::File::open(path)?.take(LEN_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > LEN_MAX {
        let why = "it is longer than 1 MiB, the limit for such a file";
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(decode(&bytes))
}

/// Decodes bytes as [`read`] does.
#[must_use]
pub fn decode(bytes: &[u8]) -> String {
    let marked = Encoding::for_bom(bytes);
    let text = match (marked, bytes) {
        (Some((encoding, length)), _) => encoding.decode_without_bom_handling(&bytes[length..]).0,
        // These files begin with ASCII characters.
        (None, [first, 0, ..]) if *first != 0 => UTF_16LE.decode_without_bom_handling(bytes).0,
        (None, [0, first, ..]) if *first != 0 => UTF_16BE.decode_without_bom_handling(bytes).0,
        _ => str::from_utf8(bytes)
            .map_or_else(|_| WINDOWS_1252.decode_without_bom_handling(bytes).0, Cow::Borrowed),
    };
    if text.contains('\r') {
        text.replace("\r\n", "\n").replace('\r', "\n")
    } else {
        text.into_owned()
    }
}

/// The lexical context of a character in a RON text.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Within {
    Nothing,
    /// A string that began with a straight quote.
    Quotes,
    /// A string that began with a curly quote.
    Curls,
    Line,
    Block,
    /// A comment that began with `#`.
    Hash,
}

/// Normalizes RON text. Unicode spaces and invisible characters become spaces, and curly quotes become straight quotes.
/// `#` begins a comment like `//`, and `hovercraft++` needs no quotes.
#[must_use]
pub fn straight(text: &str) -> Cow<'_, str> {
    let odd = |sign: char| !sign.is_ascii() || matches!(sign, '#' | '+');
    if !text.contains(odd) {
        return Cow::Borrowed(text);
    }
    let mut meant = String::with_capacity(text.len());
    let (mut within, mut before, mut escaped) = (Within::Nothing, '\n', false);
    let mut signs = text.chars().peekable();
    while let Some(sign) = signs.next() {
        let next = signs.peek().copied();
        let mut write = sign;
        match within {
            Within::Nothing => match sign {
                '"' => within = Within::Quotes,
                '“' | '”' | '„' | '‟' | '″' => (within, write) = (Within::Curls, '"'),
                '/' if next == Some('/') => within = Within::Line,
                '/' if next == Some('*') => within = Within::Block,
                // `#![enable(…)]` and raw strings are RON syntax.
                '#' if next != Some('!') && !matches!(before, 'r' | '#' | '"') => {
                    (within, write) = (Within::Hash, ' ');
                }
                '+' if before.is_ascii_alphabetic() || before == '+' => write = 'p',
                _ if sign.is_whitespace() && !sign.is_ascii() => write = ' ',
                '\u{200B}'..='\u{200D}' | '\u{2060}' | '\u{FEFF}' => write = ' ',
                _ => {}
            },
            Within::Quotes if sign == '"' && !escaped => within = Within::Nothing,
            Within::Curls if matches!(sign, '"' | '“' | '”') && !escaped => {
                (within, write) = (Within::Nothing, '"');
            }
            Within::Line | Within::Hash if sign == '\n' => within = Within::Nothing,
            Within::Block if sign == '/' && before == '*' => within = Within::Nothing,
            Within::Hash => write = ' ',
            _ => {}
        }
        escaped = sign == '\\' && !escaped && matches!(within, Within::Quotes | Within::Curls);
        before = sign;
        meant.push(write);
    }
    Cow::Owned(meant)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "(name: \"Grüße\")\n// „ä“ # +\n";

    #[test]
    fn every_encoding_that_editors_write_is_read() {
        let utf16 =
            |unit: fn(u16) -> [u8; 2]| -> Vec<u8> { TEXT.encode_utf16().flat_map(unit).collect() };
        let (little, big) = (utf16(u16::to_le_bytes), utf16(u16::to_be_bytes));
        for bytes in [
            TEXT.as_bytes(),
            &[b"\xEF\xBB\xBF", TEXT.as_bytes()].concat(),
            &little,
            &big,
            &[&[0xFF, 0xFE][..], &little].concat(),
            &[&[0xFE, 0xFF][..], &big].concat(),
            b"(name: \"Gr\xFC\xDFe\")\n// \x84\xE4\x93 # +\n",
            TEXT.replace('\n', "\r\n").as_bytes(),
            TEXT.replace('\n', "\r").as_bytes(),
        ] {
            assert_eq!(decode(bytes), TEXT, "{bytes:?}");
        }
        assert_eq!(decode(b""), "");
    }

    #[test]
    fn x1_what_is_plain_comes_back_as_it_was() {
        for text in [
            "(a: \"b\")",
            TEXT,
            "#![enable(implicit_some)]\n(a: r#\"x\"#)",
            "(a: \"x++ # “\\\" ”\")",
        ] {
            assert_eq!(straight(text), text);
        }
    }

    #[test]
    fn what_was_meant_is_found_where_it_stands() {
        for (typed, meant) in [
            ("(a:\u{A0}“b ü”,\u{200B}c: „d“)", "(a: \"b ü\", c: \"d\")"),
            ("# who\n(a: 1) # why: \"\n", "     \n(a: 1)         \n"),
            ("(mode: hovercraft++, x: 1)", "(mode: hovercraftpp, x: 1)"),
            ("/* “ # */ (a: 1)", "/* “ # */ (a: 1)"),
        ] {
            assert_eq!(straight(typed), meant);
            assert_eq!(typed.chars().count(), meant.chars().count());
        }
    }
}
