//! Finds the files that a program needs to start.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{self, Path, PathBuf};
use std::process::Command;

use super::failed;

/// The limit of Linux for scripts whose interpreter is a script.
const INTERPRETERS_MAX: usize = 4;

/// The absolute path of a program.
pub(super) fn find(name: &Path) -> io::Result<PathBuf> {
    if name.as_os_str().as_bytes().contains(&b'/') {
        return path::absolute(name);
    }
    let directories = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&directories).map(|it| it.join(name)).find(|it| it.is_file());
    let cause = || io::Error::other("it is not in $PATH. Give its path");
    path::absolute(found.ok_or_else(|| failed("add the program", name, &cause()))?)
}

/// The interpreters and shared libraries of a program.
pub(super) fn needs(program: &Path) -> io::Result<Vec<PathBuf>> {
    let (mut paths, mut pending) = (Vec::new(), vec![(program.to_owned(), 0)]);
    while let Some((program, depth)) = pending.pop() {
        let refusal = |error| failed("add the program", &program, &error);
        let start = first_bytes(&program).map_err(refusal)?;
        if start.starts_with(b"\x7fELF") {
            paths.extend(libraries(&program).map_err(refusal)?);
            continue;
        }
        let Some(script) = start.strip_prefix(b"#!").filter(|_| depth < INTERPRETERS_MAX) else {
            return Err(refusal(io::Error::other("it is no program. Use --add for other files")));
        };
        let line = script.split(|&byte| byte == b'\n').next().unwrap_or_default();
        let words = line.split(u8::is_ascii_whitespace);
        let words = words.filter(|it| !it.is_empty() && it[0] != b'-' && !it.contains(&b'='));
        let words: Vec<_> = words.map(|it| Path::new(OsStr::from_bytes(it))).collect();
        let count = if words.first().is_some_and(|it| it.ends_with("env")) { 2 } else { 1 };
        for name in words.into_iter().take(count) {
            let interpreter = find(name)?;
            paths.push(interpreter.clone());
            pending.push((interpreter, depth + 1));
        }
    }
    Ok(paths)
}

fn first_bytes(program: &Path) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    if program.metadata()?.is_file() {
        File::open(program)?.take(256).read_to_end(&mut start)?;
    }
    Ok(start)
}

/// Asks the dynamic linker, which knows the search paths.
fn libraries(program: &Path) -> io::Result<Vec<PathBuf>> {
    let output =
        Command::new("ldd").arg(program).env("LC_ALL", "C").env_remove("LD_PRELOAD").output();
    let output = output.map_err(|error| failed("run", Path::new("ldd"), &error))?;
    let [listing, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    if [&listing, &errors].iter().any(|it| it.contains("not a dynamic executable")) {
        return Ok(Vec::new());
    } else if !output.status.success() {
        return Err(io::Error::other(format!("ldd has failed: {}", errors.trim())));
    }
    let mut paths = Vec::new();
    for line in listing.lines().map(str::trim) {
        if let Some(name) = line.strip_suffix(" => not found") {
            return Err(io::Error::other(format!(
                "its library {name} is missing. Install it, or set LD_LIBRARY_PATH"
            )));
        }
        let names = line.rsplit_once(" (0x").map_or("", |(names, _)| names);
        for path in names.split(" => ").filter(|it| it.contains('/')) {
            let path = path::absolute(path)?;
            // glibc loads this library when a thread exits.
            paths.extend(path.ends_with("libc.so.6").then(|| path.with_file_name("libgcc_s.so.1")));
            paths.push(path);
        }
    }
    Ok(paths)
}
