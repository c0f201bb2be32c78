//! The runtime's work directory and processes, and the socket and the pipe to them.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, PipeReader, Read, Write};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Child, Command};
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use app_common::directory::Directory;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::{Errno, retry_on_intr};
use rustix::process::{Pid, Signal, getpriority_process, kill_process_group, setpriority_process};

use crate::protocol::{self as p, records};
use crate::query::read_chunks;
use crate::{Answer, Error, Host, Query};

/// The runtime of this build. It is empty on other architectures than x86-64.
pub(crate) const RUNTIME: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/runtime"));

const PREFIX: &str = "hovercraft-server-";
const SIGSYS: i32 = 31;

/// The exit status of a runtime that cannot continue.
const FATAL: i32 = 70;

/// The longest pause between two looks of a [`Watch`], unless its interval is longer.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// A private directory with the runtime's program, the server's files and open checkpoints. Dropping it removes it.
#[derive(Debug)]
pub(crate) struct WorkDirectory(Directory);

impl WorkDirectory {
    pub(crate) fn new(parent: &Path) -> Result<Self, Error> {
        Self::create(parent).map_err(|error| {
            let parent = parent.display();
            Error::environmental(format!(
                "cannot create the server's work directory in {parent}: {error}"
            ))
        })
    }

    fn create(parent: &Path) -> io::Result<Self> {
        Directory::remove_abandoned(parent, PREFIX);
        let directory = Directory::new(parent, PREFIX)?;
        fs::create_dir(directory.path().join("files"))?;
        Ok(Self(directory))
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// Creates a file that only this user can use.
    pub(crate) fn create_file(&self, name: &str) -> io::Result<File> {
        File::options().write(true).create_new(true).mode(0o700).open(self.path().join(name))
    }

    pub(crate) fn describe(&self, error: &io::Error) -> Error {
        Error::environmental(format!(
            "cannot use the server's work directory {}: {error}",
            self.path().display()
        ))
    }
}

type Spawn = (Command, Sender<io::Result<Child>>);

/// A child inherits the priority of the thread that spawns it. Checkpoints are restored on background threads, so one
/// ordinary thread spawns all runtimes.
static SPAWNER: LazyLock<Sender<Spawn>> = LazyLock::new(|| {
    let (sender, requests) = mpsc::channel::<Spawn>();
    let _ = thread::Builder::new().name("hc-server-spawn".to_owned()).spawn(move || {
        for (mut command, reply) in requests {
            let mut child = command.spawn();
            // Another thread's child can hold the program open for writing, between its fork and its exec.
            while child.as_ref().is_err_and(|it| it.kind() == io::ErrorKind::ExecutableFileBusy) {
                thread::yield_now();
                child = command.spawn();
            }
            let _ = reply.send(child);
        }
    });
    sender
});

pub(crate) fn prepare_spawner() {
    LazyLock::force(&SPAWNER);
}

/// Ends an instance's processes from another thread. It stays valid across restarts.
#[derive(Clone, Debug, Default)]
pub struct Interrupter(Arc<Mutex<Option<Arc<UnixStream>>>>);

impl Interrupter {
    /// Ends the processes. A blocked [`Instance::run`](crate::Instance::run) then returns an error.
    pub fn interrupt(&self) {
        if let Some(socket) = &*self.0.lock().unwrap_or_else(PoisonError::into_inner) {
            let _ = socket.shutdown(Shutdown::Both);
        }
    }

    pub(crate) fn attach(&self, process: &Process) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(&process.socket));
    }
}

/// Where the runtime's replies arrive.
///
/// A thread that waits on the socket is also woken when the runtime takes the command from it. The pipe saves those two
/// context switches.
#[derive(Debug)]
enum Replies {
    /// The first reply decides.
    Unknown(PipeReader),
    Pipe(PipeReader),
    /// The runtime comes from the checkpoint of an earlier node.
    Socket,
}

/// Is called at an interval while a command runs, and returns whether to interrupt the server.
pub(crate) struct Watch<'a> {
    interval: Duration,
    due: Instant,
    look: &'a mut dyn FnMut() -> bool,
}

impl<'a> Watch<'a> {
    pub(crate) fn new(interval: Duration, look: &'a mut dyn FnMut() -> bool) -> Self {
        Self { interval, due: Instant::now() + interval, look }
    }
}

const _: () = assert!(Signal::USR2.as_raw() == p::INTERRUPT as i32);

/// The runtime's supervisor, which kills the server's processes when the socket closes (H2).
#[derive(Debug)]
pub(crate) struct Process {
    child: Child,
    socket: Arc<UnixStream>,
    replies: Replies,
    /// The last reply and its length prefix, followed by unused bytes.
    buffer: Vec<u8>,
    reply_end: usize,
    pub(crate) directory: Arc<WorkDirectory>,
}

impl Process {
    /// Starts the program `runtime` in the directory.
    pub(crate) fn spawn(directory: WorkDirectory) -> Result<Self, Error> {
        let spawn = || {
            let ((socket, theirs), (pipe, output)) = (UnixStream::pair()?, io::pipe()?);
            let mut command = Command::new(directory.path().join("runtime"));
            // Its own process group keeps Ctrl-C away from the server.
            command
                .arg0("hovercraft-server")
                .env_clear()
                .current_dir(directory.path())
                .process_group(0);
            command.stdin(OwnedFd::from(theirs)).stdout(output);
            command.stderr(directory.create_file("errors")?);
            let (reply, child) = mpsc::channel();
            let _ = SPAWNER.send((command, reply));
            io::Result::Ok((
                child.recv().map_err(io::Error::other)??,
                socket,
                Replies::Unknown(pipe),
            ))
        };
        let (child, socket, replies) = spawn().map_err(|error| {
            let remedy = match Errno::from_io_error(&error) {
                Some(Errno::ACCESS | Errno::PERM) => {
                    ". The file system must not be mounted with noexec"
                }
                Some(Errno::NOEXEC) => {
                    ". This machine must run programs for x86-64 without an emulator"
                }
                _ => "",
            };
            let path = directory.path().display();
            let text = format!("cannot start the server's runtime in {path}: {error}{remedy}");
            match Errno::from_io_error(&error) {
                // The program may come from a checkpoint.
                Some(Errno::NOENT | Errno::NOEXEC) => Error::new(text),
                _ => Error::environmental(text),
            }
        })?;
        let (socket, directory) = (Arc::new(socket), Arc::new(directory));
        Ok(Self { child, socket, replies, buffer: vec![0; 64 << 10], reply_end: 4, directory })
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// See [`Options::is_spare`](crate::Options::is_spare). The server's processes inherit both settings.
    pub(crate) fn make_expendable(&self) {
        let child = Some(Pid::from_child(&self.child));
        let _ = getpriority_process(None).and_then(|own| setpriority_process(child, own));
        let _ = fs::write(format!("/proc/{}/oom_score_adj", self.id()), "1000");
    }

    /// The records of the last reply.
    pub(crate) fn reply(&self) -> &[u8] {
        &self.buffer[4..self.reply_end]
    }

    /// Sends a message, whose first four bytes are room for its length, and waits for the reply.
    /// `host` answers the queries that precede it.
    pub(crate) fn exchange(
        &mut self,
        message: &mut [u8],
        host: Option<&Mutex<dyn Host>>,
        mut watch: Option<Watch<'_>>,
    ) -> Result<(), Error> {
        self.reply_end = 4;
        self.send(message).map_err(|_| self.cause_of_death())?;
        loop {
            if let Some(watch) = &mut watch {
                self.await_reply(watch).map_err(|_| self.cause_of_death())?;
            }
            self.receive().map_err(|_| self.cause_of_death())?;
            let asked = records(self.reply()).next().filter(|it| it.kind == p::QUERY);
            let Some((asked, host)) = asked.zip(host) else { return Ok(()) };
            let query = Query { path: OsStr::from_bytes(asked.bytes).into(), kind: asked.a };
            let answer = host.lock().unwrap_or_else(PoisonError::into_inner).answer(&query);
            answer.and_then(|it| self.send_answer(it)).map_err(|error| match error.kind() {
                io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset => self.cause_of_death(),
                _ => Error::copying(&query, &error),
            })?;
        }
    }

    fn send(&self, message: &mut [u8]) -> io::Result<()> {
        let len = u32::try_from(message.len() - 4).map_err(io::Error::other)?;
        message[..4].copy_from_slice(&len.to_le_bytes());
        (&*self.socket).write_all(message)
    }

    fn send_answer(&self, answer: Answer) -> io::Result<()> {
        let mut socket = &*self.socket;
        let Some(answer) = answer else { return socket.write_all(&p::UNREADABLE.to_le_bytes()) };
        read_chunks(answer, |chunk| {
            socket.write_all(&(chunk.len() as u64).to_le_bytes())?;
            socket.write_all(chunk)
        })?;
        socket.write_all(&[0; 8])
    }

    /// An earlier command has shown where replies arrive.
    fn await_reply(&self, watch: &mut Watch<'_>) -> io::Result<()> {
        let mut source = [match &self.replies {
            Replies::Pipe(pipe) => PollFd::new(pipe, PollFlags::IN),
            _ => PollFd::new(&*self.socket, PollFlags::IN),
        }];
        loop {
            let now = Instant::now();
            if now >= watch.due {
                if (watch.look)() {
                    kill_process_group(Pid::from_child(&self.child), Signal::USR2)?;
                }
                // The server's queries wait during a look, so looks must stay a small part of the time.
                let pause = (10 * now.elapsed()).min(PAUSE_MAX).max(watch.interval);
                watch.due = Instant::now() + pause;
            }
            let timeout =
                watch.due.saturating_duration_since(now).min(watch.interval).try_into().ok();
            if retry_on_intr(|| poll(&mut source, timeout.as_ref()))? > 0 {
                return Ok(());
            }
        }
    }

    fn receive(&mut self) -> io::Result<()> {
        let mut socket = &*self.socket;
        if let Replies::Unknown(pipe) = &self.replies {
            let mut both = [PollFd::new(socket, PollFlags::IN), PollFd::new(pipe, PollFlags::IN)];
            retry_on_intr(|| poll(&mut both, None))?;
            let uses_pipe = both[0].revents().is_empty();
            self.replies =
                if uses_pipe { Replies::Pipe(pipe.try_clone()?) } else { Replies::Socket };
        }
        let source: &mut dyn Read = match &mut self.replies {
            Replies::Pipe(pipe) => pipe,
            _ => &mut socket,
        };
        let (mut filled, mut end) = (0, 4);
        while filled < end {
            filled += match source.read(&mut self.buffer[filled..]) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => 0,
                result => result?,
            };
            if let Some(&prefix) = self.buffer[..filled].first_chunk() {
                end = 4 + u32::from_le_bytes(prefix) as usize;
                self.buffer.resize(end.max(self.buffer.len()), 0);
            }
        }
        self.reply_end = end;
        Ok(())
    }

    fn stop(&mut self) -> io::Result<std::process::ExitStatus> {
        let _ = self.socket.shutdown(Shutdown::Both);
        self.child.wait()
    }

    fn cause_of_death(&mut self) -> Error {
        let exit = self.stop();
        let status = match &exit {
            Ok(status) if status.signal() == Some(SIGSYS) => {
                "a system call filter killed it. Under systemd, install the drop-in /usr/share/hovercraft/server.conf"
                    .to_owned()
            }
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };
        let errors = fs::read_to_string(self.directory.path().join("errors")).unwrap_or_default();
        let (cause, path) =
            (errors.lines().next().unwrap_or(&status), self.directory.path().display());
        let text = format!("the server's runtime in {path} has stopped: {cause}");
        let is_environmental = exit.is_ok_and(|it| is_environmental(it, errors.lines().next()));
        Error { is_environmental, ..Error::new(text) }
    }
}

/// See [`Error::is_environmental`]. A checkpoint brings the runtime of its own release, which gives its cause as text.
fn is_environmental(status: std::process::ExitStatus, cause: Option<&str>) -> bool {
    const SIGNALS: [i32; 3] = [Signal::KILL.as_raw(), Signal::TERM.as_raw(), SIGSYS];
    const ERRORS: [Errno; 9] = [
        Errno::ACCESS,
        Errno::AGAIN,
        Errno::DQUOT,
        Errno::IO,
        Errno::MFILE,
        Errno::NFILE,
        Errno::NOMEM,
        Errno::NOSPC,
        Errno::PERM,
    ];
    if status.signal().is_some_and(|it| SIGNALS.contains(&it)) {
        return true;
    }
    // On a full disk, the runtime cannot write its cause.
    let Some(cause) = cause else { return status.code() == Some(FATAL) };
    SIGNALS.iter().any(|it| cause.starts_with(&format!("signal {it} from outside")))
        || ERRORS.iter().any(|it| cause.ends_with(&format!("(errno {})", it.raw_os_error())))
        || cause.ends_with("The disk may be full")
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.stop();
    }
}
