//! Starts the server process, reads its log, and describes its exit.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader, PipeReader, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{env, thread};

use redis_machine::setup;
use redis_machine::wire::{SOCKET, UNSUPPORTED_DATA};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::io::Errno;
use tracing::{debug, info};

use crate::programs::Program;
use crate::{ServerError, end, image};

const MACHINE: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/machine.so"));

/// The server receives the library as its standard input. It stays in memory, so no directory needs to allow execution.
const LIBRARY: &str = "/proc/self/fd/0";

const SETTINGS: [(&str, &str); 10] = [
    ("--port", "0"),
    ("--unixsocket", SOCKET),
    ("--save", ""),
    ("--loglevel", "warning"),
    // Active rehashing runs for a millisecond by the clock, but the clock does not advance between entries.
    ("--activerehashing", "no"),
    // That thread computes its deadlines from this clock. They are in the kernel's past, so it would spin.
    ("--jemalloc-bg-thread", "no"),
    // No node may answer BUSY where another one answers.
    ("--busy-reply-threshold", "0"),
    // A corrupt value for RESTORE would crash all servers.
    ("--sanitize-dump-payload", "clients"),
    // All durations are zero on this clock.
    ("--latency-tracking", "no"),
    ("--crash-memcheck-enabled", "no"),
];

/// Number of log lines included in the exit message.
const LAST_WORDS: usize = 3;

/// Whether a server executes the log, or only serves a trial restore or a backup.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Role {
    Live,
    Spare,
}

impl Role {
    /// The error for a failure that says nothing about the server's data.
    pub(crate) fn machine_error(self, program: &Path, why: String) -> ServerError {
        match self {
            Self::Live => ServerError::Failed(program.to_owned(), why),
            Self::Spare => ServerError::Obstacle(program.to_owned(), why),
        }
    }
}

#[derive(Debug)]
struct Running {
    child: Child,
    /// The node depends on this server.
    is_needed: bool,
}

fn lock(life: &Mutex<Running>) -> MutexGuard<'_, Running> {
    life.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Dropping this kills the process.
#[derive(Debug)]
pub(crate) struct Process {
    program: PathBuf,
    life: Arc<Mutex<Running>>,
    ended: Receiver<ServerError>,
}

type Order = (Command, Sender<io::Result<Child>>);

/// A child inherits the priority and CPU affinity of the thread that spawned it, and is killed when that thread exits.
/// Live servers are therefore spawned by one long-lived thread, created at node start, and not by background snapshot
/// threads.
static PARENT: LazyLock<Sender<Order>> = LazyLock::new(|| {
    let (orders, ordered) = mpsc::channel::<Order>();
    let body =
        move || ordered.into_iter().for_each(|(mut command, to)| drop(to.send(command.spawn())));
    // If the thread cannot be spawned, requests to start a server fail.
    let _ = thread::Builder::new().name("hc-redis-parent".to_owned()).spawn(body);
    orders
});

fn spawn(role: Role, mut command: Command) -> io::Result<Child> {
    if role == Role::Spare {
        let child = command.spawn()?;
        // If memory runs out, the kernel then kills this process first.
        let _ = std::fs::write(format!("/proc/{}/oom_score_adj", child.id()), "1000");
        return Ok(child);
    }
    let (to, started) = mpsc::channel();
    let _ = PARENT.send((command, to));
    started.recv().map_err(io::Error::other)?
}

/// The server loads only a module that is executable, which with `vm.memfd_noexec=1` a memfd is only on request.
fn executable_memfd<T>(create: impl Fn(MemfdFlags) -> Result<T, Errno>) -> io::Result<T> {
    match create(MemfdFlags::CLOEXEC | MemfdFlags::EXEC) {
        // Kernels before 6.3 do not know the flag.
        Err(Errno::INVAL) => Ok(create(MemfdFlags::CLOEXEC)?),
        Err(Errno::ACCESS) => Err(io::Error::other(
            "it needs an executable memfd, which the kernel denies; set the sysctl vm.memfd_noexec to 0 or 1",
        )),
        created => Ok(created?),
    }
}

impl Process {
    pub(crate) fn start(role: Role, program: &Program, folder: &Path) -> io::Result<Self> {
        // Settings that come later would not change how the RDB file's values are stored.
        let encodings = setup::server_arguments(&image::setup(folder)?);
        let mut library =
            File::from(executable_memfd(|flags| memfd_create("hovercraft-redis-machine", flags))?);
        library.write_all(MACHINE)?;
        let (log, output) = io::pipe()?;
        let mut command = Command::new(&program.path);
        command.args(SETTINGS.iter().flat_map(|(name, value)| [name, value]));
        command.args(encodings);
        command.args(["--loadmodule", LIBRARY, &std::process::id().to_string()]);
        // No locale, because it would affect sorting. No Ctrl-C, because the node still needs the server during
        // shutdown.
        command.env_clear().envs(env::var_os("PATH").map(|path| ("PATH", path)));
        command.envs(program.library_path());
        command.env("LD_PRELOAD", LIBRARY).current_dir(folder).process_group(0);
        command.stdin(library).stdout(output.try_clone()?).stderr(output);
        let child = spawn(role, command)?;
        let (life, (to, ended)) =
            (Arc::new(Mutex::new(Running { child, is_needed: false })), mpsc::channel());
        let program = program.path.clone();
        let process = Self { program: program.clone(), life: Arc::clone(&life), ended };
        thread::Builder::new().name("hc-redis-log".to_owned()).spawn(move || {
            let last_words = listen(log);
            let mut life = lock(&life);
            let status = life.child.wait().ok();
            let why = describe(status, &last_words);
            let error = if is_caused_by_machine(status, &last_words) {
                role.machine_error(&program, why)
            } else {
                ServerError::Failed(program, why)
            };
            if life.is_needed {
                end(&error);
            }
            let _ = to.send(error);
        })?;
        Ok(process)
    }

    /// From now on, the node exits if the server does (R1).
    pub(crate) fn rely(&self) -> Result<(), ServerError> {
        let mut life = lock(&self.life);
        life.is_needed = true;
        info!(program = %self.program.display(), pid = life.child.id(), "redis-server started");
        self.survives(Duration::ZERO)
    }

    /// Ends the server without ending the node.
    pub(crate) fn kill(&self) {
        let mut life = lock(&self.life);
        life.is_needed = false;
        let _ = life.child.kill();
        let _ = life.child.wait();
    }

    /// Waits for `time`, or until the server exits.
    pub(crate) fn survives(&self, time: Duration) -> Result<(), ServerError> {
        self.ended.recv_timeout(time).map_or(Ok(()), Err)
    }

    /// Explains a communication failure. The usual cause is the server's exit, which is detected a moment later.
    pub(crate) fn blame(&self, error: &io::Error) -> ServerError {
        if let Some(why) = error.to_string().strip_prefix(&format!("-{UNSUPPORTED_DATA} ")) {
            return ServerError::Failed(self.program.clone(), why.to_owned());
        }
        let patience = if error.kind() == io::ErrorKind::Other { 0 } else { 5 };
        let ended = self.survives(Duration::from_secs(patience)).err();
        ended.unwrap_or_else(|| {
            ServerError::Failed(
                self.program.clone(),
                format!("does not behave as required: {error}"),
            )
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Reads the log to its end. Returns the last lines, or the first lines of a crash report.
fn listen(log: PipeReader) -> String {
    let (mut last, mut to_keep) = (VecDeque::new(), usize::MAX);
    for line in BufReader::new(log).split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line);
        let line = line.split_once(" # ").map_or(&*line, |(_, text)| text).trim();
        debug!("redis-server: {line}");
        if line.contains("BUG REPORT START") {
            to_keep = LAST_WORDS;
        } else if to_keep > 0 && !line.is_empty() && !line.starts_with("WARNING") {
            to_keep -= 1;
            last.push_back(line.to_owned());
            last.drain(..last.len().saturating_sub(LAST_WORDS));
        }
    }
    Vec::from(last).join(" | ")
}

fn is_out_of_memory(last_words: &str) -> bool {
    let lower = last_words.to_lowercase();
    lower.contains("out of memory") || lower.contains("memory allocation of")
}

/// Whether SIGKILL, SIGTERM, the disk or a lack of resources has ended the server.
fn is_caused_by_machine(status: Option<ExitStatus>, last_words: &str) -> bool {
    let errors =
        ["No space left", "Disk quota exceeded", "Input/output error", "Too many open files"];
    status.is_some_and(|it| it.success() || matches!(it.signal(), Some(9 | 15)))
        || is_out_of_memory(last_words)
        || errors.iter().any(|it| last_words.contains(it))
}

fn describe(status: Option<ExitStatus>, last_words: &str) -> String {
    let how = match status {
        _ if is_out_of_memory(last_words) => "is out of memory".to_owned(),
        Some(status) if status.signal() == Some(9) => {
            return "was killed by signal 9 (SIGKILL), from another process or the kernel's OOM killer (see `dmesg`)".to_owned();
        }
        Some(status) if status.signal().is_some() => {
            format!("was killed by {status}").replace(':', "")
        }
        Some(status) if status.success() => "shut down on a signal (SIGTERM or SIGINT)".to_owned(),
        Some(status) => format!("exited with {status}"),
        None => "exited".to_owned(),
    };
    format!("{how}. Last log lines: {last_words}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memfd_is_executable_where_the_kernel_allows_the_flag() {
        assert_eq!(executable_memfd(Ok).unwrap(), MemfdFlags::CLOEXEC | MemfdFlags::EXEC);
        let rejecting = |error| {
            executable_memfd(
                |flags| if flags.contains(MemfdFlags::EXEC) { Err(error) } else { Ok(flags) },
            )
        };
        assert_eq!(rejecting(Errno::INVAL).unwrap(), MemfdFlags::CLOEXEC);
        assert!(rejecting(Errno::ACCESS).unwrap_err().to_string().contains("vm.memfd_noexec"));
        assert_eq!(
            rejecting(Errno::MFILE).unwrap_err().raw_os_error(),
            Some(Errno::MFILE.raw_os_error())
        );
    }
}
