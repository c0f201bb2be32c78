//! Runs the C preprocessor on a P4 file, as p4c does, and splits the result into tokens.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::rc::Rc;

use anyhow::{Context as _, Result, ensure};

const INCLUDES: [(&str, &str); 4] = [
    ("core.p4", include_str!("include/core.p4")),
    ("v1model.p4", include_str!("include/v1model.p4")),
    ("tna.p4", include_str!("include/tna.p4")),
    ("t2na.p4", include_str!("include/tna.p4")),
];

/// `>>` is two tokens, because it also closes nested type arguments.
const OPERATORS: [&str; 10] = ["&&&", "|-|", "++", "<<", "<=", ">=", "==", "!=", "&&", "||"];

#[derive(Debug)]
struct Token {
    text: Rc<str>,
    file: Rc<str>,
    line: u32,
}

/// The tokens of a program, and a position in them.
#[derive(Debug)]
pub(super) struct Tokens {
    all: Vec<Token>,
    pub(super) at: usize,
}

impl Tokens {
    /// `defines` are the preprocessor's `-D` options.
    pub(super) fn read(source: &Path, defines: &[String]) -> Result<Self> {
        let (mut all, mut file, mut line) = (Vec::new(), Rc::from(""), 0);
        for text in preprocess(source, defines)?.lines() {
            if let Some((number, name)) = text.strip_prefix("# ").and_then(|at| at.split_once(' '))
            {
                (line, file) = (number.parse()?, name.split('"').nth(1).unwrap_or(name).into());
                continue;
            }
            let mut rest = text.trim_start();
            while !rest.is_empty() {
                let (text, after) = rest.split_at(token_len(rest));
                all.push(Token { text: text.into(), file: Rc::clone(&file), line });
                rest = after.trim_start();
            }
            line += 1;
        }
        Ok(Self { all, at: 0 })
    }

    /// The file and line of the token that was read last.
    pub(super) fn location(&self) -> String {
        let token = self.all.get(self.at.saturating_sub(1));
        token.map_or_else(String::new, |token| format!("{}:{}", token.file, token.line))
    }

    /// The token `ahead` places after the next one. Empty at the end.
    pub(super) fn peek(&self, ahead: usize) -> &str {
        self.all.get(self.at + ahead).map_or("", |token| &token.text)
    }

    pub(super) fn next(&mut self) -> Result<Rc<str>> {
        let token = self.all.get(self.at).context("the program ends too early")?;
        self.at += 1;
        Ok(Rc::clone(&token.text))
    }

    pub(super) fn identifier(&mut self) -> Result<Rc<str>> {
        let text = self.next()?;
        ensure!(text.starts_with(char::is_alphabetic), "expected a name, found `{text}`");
        Ok(text)
    }

    /// Skips the next token if it is this one.
    pub(super) fn accept(&mut self, text: &str) -> bool {
        let found = self.peek(0) == text;
        self.at += usize::from(found);
        found
    }

    pub(super) fn expect(&mut self, text: &str) -> Result<()> {
        let found = self.next()?;
        ensure!(*found == *text, "expected `{text}`, found `{found}`");
        Ok(())
    }

    /// Skips everything up to the end of the next block in braces.
    pub(super) fn skip_block(&mut self) -> Result<()> {
        let mut depth = 0;
        loop {
            match &*self.next()? {
                "{" => depth += 1,
                "}" if depth == 1 => return Ok(()),
                "}" => depth -= 1,
                _ => {}
            }
        }
    }
}

fn token_len(text: &str) -> usize {
    let is_word = |letter: char| letter.is_ascii_alphanumeric() || letter == '_' || letter == '@';
    if text.starts_with(is_word) {
        return text.find(|letter| !is_word(letter)).unwrap_or(text.len());
    }
    if let Some(end) = text.strip_prefix('"').and_then(|rest| rest.find('"')) {
        return end + 2;
    }
    let operator = OPERATORS.iter().find(|operator| text.starts_with(**operator));
    operator.map_or_else(|| text.ceil_char_boundary(1), |operator| operator.len())
}

fn preprocess(source: &Path, defines: &[String]) -> Result<String> {
    let includes = tempfile::tempdir()?;
    for (name, text) in INCLUDES {
        fs::write(includes.path().join(name), text)?;
    }
    let mut command = Command::new("cc");
    command.args(["-E", "-undef", "-nostdinc", "-x", "c", "-I"]).arg(includes.path());
    let output = command.args(defines).arg(source).output();
    let output = output.context("cannot run the preprocessor `cc -E`. Install a C compiler")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim_end());
    Ok(String::from_utf8(output.stdout)?)
}
