//! Reads the syntax of redis.conf: one directive per line, quoted arguments, comments and includes.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use redis_machine::{glob, resp};

use crate::input::Scanner;

/// Deeper includes are taken for a cycle.
const DEPTH_MAX: usize = 16;

/// A line of a file.
#[derive(Clone, Debug)]
pub(super) struct Directive {
    /// The file and the line number.
    pub(super) place: String,
    /// In lower case.
    pub(super) name: String,
    pub(super) arguments: Vec<Vec<u8>>,
}

/// The directives of a file and of the files that it includes, in order.
pub(super) fn read(file: &Path) -> Result<Vec<Directive>> {
    let mut all = Vec::new();
    include(file, 0, &mut all)?;
    ensure!(!all.is_empty(), "{} has no directives. Check the path", file.display());
    Ok(all)
}

fn lines(file: &Path) -> Result<Vec<(String, Vec<u8>)>> {
    let name = file.display().to_string();
    let text = fs::read(file).with_context(|| format!("cannot read {name}"))?;
    split_lines(&name, &text)
}

/// The numbered lines of a file, except for comments and empty lines.
pub(super) fn split_lines(name: &str, text: &[u8]) -> Result<Vec<(String, Vec<u8>)>> {
    ensure!(!text.contains(&0), "{name} is not text, or is UTF-16. Save it as UTF-8");
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    let mut lines = Vec::new();
    for (number, line) in (1..).zip(text.split(|&byte| byte == b'\n').map(<[u8]>::trim_ascii)) {
        ensure!(
            !line.contains(&b'\r'),
            "{name}:{number}: a line ends with CR alone. Use LF or CR LF"
        );
        if !line.is_empty() && !line.starts_with(b"#") {
            lines.push((format!("{name}:{number}"), line.to_vec()));
        }
    }
    Ok(lines)
}

fn include(file: &Path, depth: usize, all: &mut Vec<Directive>) -> Result<()> {
    for (place, line) in lines(file)? {
        let directive = parse(&place, &line).context(place.clone())?;
        if directive.name != "include" {
            all.push(directive);
            continue;
        }
        ensure!(depth < DEPTH_MAX, "{place}: the includes form a cycle");
        for included in expand(&path_of(&directive, all)?).context(place)? {
            include(&included, depth + 1, all)?;
        }
    }
    Ok(())
}

pub(super) fn parse(place: &str, line: &[u8]) -> Result<Directive> {
    // The quoting is that of inline commands.
    let frame = Scanner::default().next(&[b" ", line, b"\n"].concat(), usize::MAX);
    let Some(command) = frame.ok().flatten().and_then(|frame| frame.typed) else {
        bail!("a quote is not closed, or no space follows it, or the line exceeds 64 KiB");
    };
    let mut words = Vec::new();
    resp::words(&mut &command[..], &mut words).context("the line has no directive")?;
    ensure!(
        words[0].iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(byte)),
        "the line must start with a directive's name and a space"
    );
    ensure!(words.len() > 1, "the directive has no value");
    Ok(Directive {
        place: place.to_owned(),
        name: String::from_utf8_lossy(words[0]).to_lowercase(),
        arguments: words[1..].iter().map(|word| word.to_vec()).collect(),
    })
}

impl Directive {
    /// The only argument.
    pub(super) fn value(&self) -> Result<String> {
        let Self { place, name, arguments } = self;
        let [value] = &arguments[..] else {
            bail!(
                "{place}: {name} takes one value. Quote a value with spaces, and put comments on their own lines"
            );
        };
        Ok(String::from_utf8_lossy(value).into())
    }
}

/// The file that a directive names. Redis resolves a relative path in its `dir`, or else in its working directory.
fn path_of(directive: &Directive, before: &[Directive]) -> Result<PathBuf> {
    let directory =
        before.iter().rfind(|one| one.name == "dir").map(Directive::value).transpose()?;
    Ok(Path::new(&directory.unwrap_or_default()).join(directive.value()?))
}

/// The files that match a path with wildcards, in alphabetical order.
fn expand(path: &Path) -> Result<Vec<PathBuf>> {
    let mut found = vec![PathBuf::new()];
    for part in path.iter().map(|part| part.to_string_lossy()) {
        if !part.contains(['*', '?', '[']) {
            found.iter_mut().for_each(|path| path.push(&*part));
            continue;
        }
        for directory in std::mem::take(&mut found) {
            let entries = fs::read_dir(Path::new(".").join(&directory));
            for entry in entries.with_context(|| format!("cannot list {}", directory.display()))? {
                let name = entry?.file_name();
                let bytes = name.as_encoded_bytes();
                if glob::matches(part.as_bytes(), bytes) && !bytes.starts_with(b".") {
                    found.push(directory.join(name));
                }
            }
        }
    }
    found.sort();
    Ok(found)
}

/// The `user` lines of the file that an `aclfile` directive names. That format has no quoting.
pub(super) fn read_users(directive: &Directive, all: &[Directive]) -> Result<Vec<Directive>> {
    let lines = lines(&path_of(directive, all)?).context(directive.place.clone())?;
    lines.into_iter().map(|(place, line)| parse_user(place, &line)).collect()
}

pub(super) fn parse_user(place: String, line: &[u8]) -> Result<Directive> {
    let mut words = line.split(|&byte| byte == b' ').filter(|word| !word.is_empty());
    ensure!(words.next() == Some(b"user"), "{place}: the line must start with `user` and a space");
    Ok(Directive { place, name: "user".to_owned(), arguments: words.map(<[u8]>::to_vec).collect() })
}
