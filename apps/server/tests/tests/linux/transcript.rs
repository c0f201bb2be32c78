//! Turns the output of programs/calls.c into lines that do not depend on the machine, the time or the process IDs.

use std::collections::BTreeMap;

use super::script::ERRORS;

/// An output buffer without its trailing zeros.
struct Buffer(Vec<u8>);

impl Buffer {
    fn parse(word: &str) -> Self {
        Self(
            word.as_bytes()[1..].chunks(2).map(|it| (it[0] - b'a') * 16 + (it[1] - b'a')).collect(),
        )
    }

    /// The unsigned little-endian number of `len` bytes.
    fn at(&self, start: usize, len: usize) -> i64 {
        (start..start + len)
            .rev()
            .fold(0, |all, at| all << 8 | i64::from(*self.0.get(at).unwrap_or(&0)))
    }

    fn text_at(&self, start: usize) -> String {
        self.0[start..].split(|&byte| byte == 0).next().unwrap().escape_ascii().to_string()
    }
}

#[derive(Default)]
struct Viewer {
    /// The processes of the sequence, in the order of their creation.
    processes: BTreeMap<i64, usize>,
    last_ctime: [i64; 2],
    first_reading: Option<i64>,
}

impl Viewer {
    fn process(&self, id: i64) -> String {
        match self.processes.get(&id) {
            Some(number) => format!("process {number}"),
            None if id == 0 || id == 0xffff_ffff => "no process".to_owned(),
            None => "another process".to_owned(),
        }
    }

    fn stat(&mut self, stat: &Buffer, mark: &str) -> String {
        let time = |at| match stat.at(at, 8) {
            seconds @ ..1_000_000 => format!("{seconds}.{:09}", stat.at(at + 8, 8)),
            _ => "recent".to_owned(),
        };
        let (mode, ctime) = (stat.at(24, 4), [stat.at(104, 8), stat.at(112, 8)]);
        let has_changed = std::mem::replace(&mut self.last_ctime, ctime) != ctime;
        let (links, size) = (stat.at(16, 8), stat.at(48, 8));
        match (mark, mode >> 12) {
            ("ctime", _) => format!("the ctime has changed: {has_changed}"),
            ("atime", _) => format!("atime {}", time(72)),
            ("links", _) => format!("{links} links, {size} bytes"),
            (_, 0o10 | 0o12) => {
                format!("mode {mode:o}, {links} links, {size} bytes, mtime {}", time(88))
            }
            _ => format!("mode {mode:o}"),
        }
    }

    fn signal(&self, [signal, code, sender, value]: [i64; 4]) -> String {
        // A timer has its ID in place of a sender.
        let sender = if code == 0xffff_fffe { String::new() } else { self.process(sender) };
        format!("signal {signal}, code {code:x}, {sender}, value {value}")
    }

    /// What a successful call has returned.
    fn result(&mut self, name: &str, mark: &str, result: i64, buffers: &[Buffer]) -> String {
        let (none, len) = (Buffer(Vec::new()), usize::try_from(result).unwrap_or(0));
        let out = buffers.first().unwrap_or(&none);
        // The remaining time of a timer depends on the machine's speed.
        let rounded = |seconds: i64| (seconds + 100) / 500 * 500;
        let sorted = |mut items: Vec<String>| {
            items.sort();
            items.join(", ")
        };
        match (name, mark) {
            (_, "ok") => "ok".to_owned(),
            ("stat" | "fstat" | "newfstatat", _) => self.stat(out, mark),
            ("begin" | "{" | "{&", _) => {
                self.processes.insert(result, self.processes.len());
                self.process(result)
            }
            ("getpgid" | "getsid" | "getppid" | "setsid", _) => self.process(result),
            ("wait4", _) => format!("{}, status {:#x}", self.process(result), out.at(0, 4)),
            ("waitid" | "rt_sigtimedwait", _) => {
                self.signal([0, 8, 16, 24].map(|at| out.at(at, 4)))
            }
            (_, "signalfd") => {
                let each = |start| self.signal([0, 8, 12, 44].map(|at| out.at(start + at, 4)));
                (0..len).step_by(128).map(each).collect::<Vec<_>>().join(" and ")
            }
            (_, "lock") => {
                let [kind, start, len] = [out.at(0, 2), out.at(8, 8), out.at(16, 8)];
                format!("type {kind}, {len} bytes from {start}, {}", self.process(out.at(24, 4)))
            }
            (_, "peer") => self.process(out.at(0, 4)),
            ("getdents64", _) => {
                let next = |&at: &usize| Some(at + usize::try_from(out.at(at + 16, 2)).unwrap());
                let starts = std::iter::successors(Some(0), next).take_while(|&at| at < len);
                sorted(
                    starts
                        .map(|at| format!("{} ({})", out.text_at(at + 19), out.at(at + 18, 1)))
                        .collect(),
                )
            }
            ("epoll_wait", _) => {
                let each = |index| {
                    format!("{:#x} for {}", out.at(12 * index, 4), out.at(12 * index + 4, 8))
                };
                sorted((0..len).map(each).collect())
            }
            ("getcwd" | "readlink", _) => {
                // A pipe has its inode number in brackets.
                let path = out.text_at(0).split('[').next().unwrap().to_owned();
                path.rsplit_once("/sequence").map_or(path.clone(), |it| format!("~{}", it.1))
            }
            ("alarm", _) => rounded(result).to_string(),
            ("getitimer" | "timer_gettime" | "timerfd_gettime" | "timerfd_settime", _) => {
                format!("every {} s, in {} s", out.at(0, 8), rounded(out.at(16, 8)))
            }
            ("clock_gettime", _) => {
                let now = out.at(0, 8) * 1_000_000_000 + out.at(8, 8);
                format!("{} ns later", now - *self.first_reading.get_or_insert(now))
            }
            // These have addresses too.
            ("rt_sigaction", _) => {
                format!("handler {}, mask {:#x}", out.at(0, 8).min(2), out.at(24, 8))
            }
            ("recvmsg", _) => {
                let parts: Vec<_> =
                    buffers[1..].iter().map(|it| it.0.escape_ascii().to_string()).collect();
                format!(
                    "{result}, flags {:#x}, {} control bytes, {parts:?}",
                    out.at(48, 4),
                    out.at(40, 8)
                )
            }
            _ => buffers
                .iter()
                .fold(result.to_string(), |text, it| format!("{text} \"{}\"", it.0.escape_ascii())),
        }
    }

    fn line(&mut self, call: &str, result: i64, buffers: &[Buffer]) -> String {
        let (name, mark) =
            (call.split(' ').next().unwrap(), call.split_once(" #").map_or("", |it| it.1));
        let text = if result < 0 {
            let error = ERRORS.iter().find(|it| *it.1 == -result);
            error.map_or(result.to_string(), |it| (*it.0).to_owned())
        } else {
            self.result(name.trim_start_matches('='), mark, result, buffers)
        };
        format!("{call} -> {}", if mark == "hidden" { "_" } else { &text })
    }
}

/// The transcript of each sequence. `script` has the lines before their translation.
pub(super) fn parse(script: &[&str], output: &str) -> Vec<Vec<String>> {
    let (mut all, mut lines, mut viewer) = (Vec::new(), Vec::new(), Viewer::default());
    for line in output.lines() {
        match *line.split(' ').collect::<Vec<_>>() {
            ["r", index, result, ref buffers @ ..] => {
                let buffers: Vec<Buffer> = buffers.iter().map(|it| Buffer::parse(it)).collect();
                lines.push(viewer.line(
                    script[index.parse::<usize>().unwrap()],
                    result.parse().unwrap(),
                    &buffers,
                ));
            }
            ["s", signal, code, value] => {
                lines.push(format!("  handler: signal {signal}, code {code}, value {value}"))
            }
            ["e", status] => {
                lines.push(format!("end -> status {status}"));
                all.push(std::mem::take(&mut lines));
                viewer = Viewer::default();
            }
            _ => panic!("unexpected output: {line}"),
        }
    }
    all
}
