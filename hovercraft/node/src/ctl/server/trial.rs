//! `hovercraft-ctl server try`: runs a server three times on the same input, and reports the first differences.
//!
//! One thread serves the clients and runs the instances. The main thread runs the client command, waits for Ctrl-C, and
//! interrupts an entry that does not end.

use core::time::Duration;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;
use std::{fs, io, thread};

use app_common::directory::Directory;
use app_common::proxy::stop_flag;
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process_group, setrlimit};
use server_host::image::Image;
use server_host::{Exit, Output, Program, Rules};
use stdio::eprintln;

use super::clients::Clients;
use super::instances::{Instances, Watchdog};
use super::outcome::Outcome;
use super::{absolute, printable, printable_lines};
use crate::ctl::{REFUSED, say, span};

pub(super) const EXAMPLE: &str = "\
Example:
  hovercraft-ctl server try --client 'redis-benchmark -p $PORT -n 1000' -- redis-server --port 7000

Exit codes: 0 the instances stayed equal; 1 they differ, or the server or the client failed; 2 invalid command line.";

/// The longest wait before a thread checks whether the trial has ended.
const POLL: Duration = Duration::from_millis(10);

/// The shortest wait for the server's timers, as in a cluster.
const TICK_US: u64 = 1_000;

/// How long connections, the client command and an entry may take to end after the trial has ended.
const LINGER: Duration = Duration::from_secs(1);

const NOTICES_MAX: usize = 32;

#[derive(clap::Args, Clone, Debug)]
pub(in crate::ctl) struct TryArgs {
    /// A shell command to run once the server listens, with its address in $HOST and $PORT. Without it, the trial runs
    /// until Ctrl-C
    #[arg(long, value_name = "COMMAND")]
    client: Option<String>,
    /// The server's data directory, which is also its working directory. Each instance changes only its own copy
    #[arg(long, value_name = "DIRECTORY", value_parser = directory)]
    data: Option<String>,
    /// Run the server from this image of `server image`, instead of this machine's files
    #[arg(long, value_name = "FILE")]
    image: Option<PathBuf>,
    /// A further directory that a server on an image may write. Can be repeated
    #[arg(long, value_name = "PATH", value_parser = absolute, requires = "image")]
    scratch: Vec<String>,
    /// A variable of the server's environment. Can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = variable)]
    env: Vec<String>,
    /// The address for clients. Port 0 selects free ports. Default: 127.0.0.1 with the server's own ports
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// The port of the server that --listen and $PORT refer to. Default: the first one on which it listens
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// How long the server may take to listen, and to execute one entry
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = span)]
    time_limit: Duration,
    /// The server and its arguments
    #[arg(value_name = "COMMAND", last = true, required = true)]
    command: Vec<String>,
}

fn directory(text: &str) -> Result<String, String> {
    let path = fs::read_dir(text).and_then(|_| fs::canonicalize(text));
    let path = path.map_err(|error| format!("{error}. Name a readable directory"))?;
    path.into_os_string().into_string().map_err(|_| "its full path must be UTF-8".to_owned())
}

fn variable(text: &str) -> Result<String, String> {
    let is_valid = text.split_once('=').is_some_and(|(name, _)| !name.is_empty());
    is_valid.then(|| text.to_owned()).ok_or_else(|| "write it as NAME=VALUE".to_owned())
}

/// What the two threads share.
#[derive(Default)]
struct Shared {
    /// The address for the client command, once the server listens.
    address: OnceLock<SocketAddr>,
    /// When the client command ended, or Ctrl-C was pressed.
    ended: OnceLock<Instant>,
    watchdog: Watchdog,
}

/// Returns the exit code.
pub(in crate::ctl) fn run(args: &TryArgs, json: bool) -> u8 {
    let mut program = Program::new(args.command.clone(), Vec::new());
    (program.environment, program.data) = (args.env.clone(), args.data.clone());
    if args.image.is_some() {
        (program.platform.rules, program.scratch) = (Rules::Image, args.scratch.clone());
    }
    // Each client takes a descriptor.
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    match conduct(args, &program, json) {
        Ok(outcome) => {
            say(&if json { format!("{}\n", outcome.json()) } else { outcome.text(&program) });
            if outcome.is_success() { 0 } else { REFUSED }
        }
        Err(why) => {
            eprintln!("{}", printable(&why));
            REFUSED
        }
    }
}

/// The root image and the initial data, as `server start` would upload them.
fn images(args: &TryArgs) -> io::Result<[Option<Image>; 2]> {
    let Some(root) = &args.image else { return Ok([None, None]) };
    let pack = |data| {
        let temporary = Directory::new(&std::env::temp_dir(), "hovercraft-data-")?;
        Image::pack(data, temporary.path().join("data"))
    };
    Ok([Some(Image::open(root)?), args.data.as_ref().map(pack).transpose()?])
}

fn conduct(args: &TryArgs, program: &Program, json: bool) -> Result<Outcome, String> {
    let stop = stop_flag().map_err(|error| format!("cannot handle signals: {error}"))?;
    let shared = &Shared::default();
    let images = images(args).map_err(|error| error.to_string())?;
    let instances = Instances::start(program, images).map_err(|error| error.to_string())?;
    let trial =
        Trial { args, shared, instances, clients: Clients::default(), outcome: Outcome::default() };
    let (outcome, client) = thread::scope(|scope| {
        let serving = scope.spawn(|| trial.run());
        let client = supervise(args, shared, json, &stop, || serving.is_finished());
        (serving.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)), client)
    });
    let mut outcome = outcome;
    let problem = match client {
        // A trial that has ended early has cut the client off.
        _ if !outcome.problems.is_empty() || outcome.output.is_some() => None,
        Some(Err(error)) => Some(format!("cannot run the client command: {error}")),
        Some(Ok(status)) if !status.success() => {
            Some(format!("the client command has failed ({status})"))
        }
        Some(Ok(_)) if outcome.connections == 0 => {
            Some("the client command did not connect. Make it use $HOST and $PORT".to_owned())
        }
        _ => None,
    };
    outcome.problems.extend(problem);
    Ok(outcome)
}

/// Waits for the end of the trial. Returns the result of the client command, if that ended by itself.
fn supervise(
    args: &TryArgs,
    shared: &Shared,
    json: bool,
    stop: &AtomicBool,
    is_finished: impl Fn() -> bool,
) -> Option<io::Result<ExitStatus>> {
    let (mut script, mut client, mut result) = (args.client.as_deref(), None, None);
    while !is_finished() {
        if let Some(&address) = shared.address.get()
            && let Some(script) = script.take()
        {
            client = spawn(script, address, json).map_err(|error| result = Some(Err(error))).ok();
        }
        if let Some(ended) = client.as_mut().and_then(|it| it.try_wait().transpose()) {
            (client, result) = (None, Some(ended));
        }
        let is_stopped = stop.load(Relaxed);
        if is_stopped || result.is_some() {
            shared.ended.get_or_init(Instant::now);
        }
        shared.watchdog.check(if is_stopped { LINGER } else { args.time_limit });
        thread::sleep(POLL);
    }
    if let Some(mut client) = client {
        let began = Instant::now();
        while !stop.load(Relaxed) && began.elapsed() < LINGER {
            if let Some(ended) = client.try_wait().transpose() {
                return Some(ended);
            }
            thread::sleep(POLL);
        }
        let _ = kill_process_group(Pid::from_child(&client), Signal::KILL);
        let _ = client.wait();
    }
    result
}

fn spawn(script: &str, address: SocketAddr, json: bool) -> io::Result<Child> {
    let mut command = Command::new("sh");
    // In a process group of its own, the command can be killed with its children. It then cannot read the terminal.
    command.args(["-c", script]).process_group(0).stdin(Stdio::null());
    command.env("HOST", address.ip().to_string()).env("PORT", address.port().to_string());
    if json {
        command.stdout(io::stderr());
    }
    command.spawn()
}

struct Trial<'a> {
    args: &'a TryArgs,
    shared: &'a Shared,
    instances: Instances,
    clients: Clients,
    outcome: Outcome,
}

impl Trial<'_> {
    fn run(mut self) -> Outcome {
        let served = self.serve();
        self.clients.close();
        let began = Instant::now();
        while !self.clients.is_empty()
            && began.elapsed() < LINGER
            && self.clients.events(POLL).is_ok()
        {}
        let Self { mut instances, clients, mut outcome, .. } = self;
        outcome.connections = clients.opened;
        let is_log = |line: &String| !outcome.notices.contains(line);
        outcome.log =
            printable_lines(instances.first().last_lines()).into_iter().filter(is_log).collect();
        let compared = served.and_then(|()| match outcome.stuck_entry {
            None => instances.compare_states(&mut outcome).map_err(|error| error.to_string()),
            Some(_) => Ok(()),
        });
        outcome.problems.extend(compared.err().as_deref().map(printable));
        outcome
    }

    /// Executes entries until the trial ends. After an error, the instances may be unusable.
    fn serve(&mut self) -> Result<(), String> {
        let (began, mut due_us) = (Instant::now(), Some(0_u64));
        let now_us = || u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.collect_notices();
        while self.goes_on(began, due_us.is_some()) {
            let wait =
                due_us.map_or(POLL, |due| Duration::from_micros(due.saturating_sub(now_us())));
            let (events, time_us) = (self.clients.events(wait.min(POLL))?, now_us());
            if events.is_empty() && due_us.is_none_or(|due| due > time_us) {
                continue;
            }
            let executed =
                self.instances.execute(time_us, &events, &self.shared.watchdog, &mut self.outcome);
            executed.map_err(|error| error.to_string())?;
            if self.outcome.stuck_entry.is_some() {
                break;
            }
            self.instances.compare(&self.clients, &mut self.outcome);
            self.instances.first().outputs().for_each(|output| self.clients.deliver(output));
            self.collect_notices();
            self.listen()?;
            let paced =
                |next: u64| if next <= time_us { next } else { next.max(time_us + TICK_US) };
            due_us = self.instances.first().step().next_us.map(paced);
        }
        Ok(())
    }

    /// Whether more entries are needed. Otherwise it records any problem of the server.
    fn goes_on(&mut self, began: Instant, has_timer: bool) -> bool {
        let (has_listened, ended) = (self.shared.address.get().is_some(), self.shared.ended.get());
        let exit = self.instances.first().step().exit;
        self.outcome.exit = exit.map(|exit| exit.to_string());
        let port = || self.args.port.map_or("a TCP port".to_owned(), |port| format!("port {port}"));
        let problem = match exit {
            Some(exit) if !has_listened => format!(
                "the server {exit} before it listened. It must stay in the foreground. It starts in the directory of \
                 --data, and sees nothing else in /tmp, /var/tmp and /run"
            ),
            // The client has asked for a shutdown.
            Some(Exit::Status(0)) => return false,
            Some(exit) => format!("the server {exit} in entry {}", self.outcome.entries),
            None if has_listened => {
                let is_over = |at: &Instant| self.clients.is_empty() || at.elapsed() > LINGER;
                return self.outcome.output.is_none() && !ended.is_some_and(is_over);
            }
            None if !has_timer || ended.is_some() => {
                format!("the server does not listen on {}. Check its arguments", port())
            }
            None if began.elapsed() > self.args.time_limit => format!(
                "the server did not listen on {} within {:?}. Check its arguments, or raise --time-limit",
                port(),
                self.args.time_limit
            ),
            None => return true,
        };
        self.outcome.problems.push(problem);
        false
    }

    fn collect_notices(&mut self) {
        let notices = &mut self.outcome.notices;
        for output in self.instances.first().outputs() {
            if let Output::Notice(text) = output
                && let text = printable(text.trim_end())
                && notices.len() < NOTICES_MAX
                && !notices.contains(&text)
            {
                notices.push(text);
            }
        }
    }

    /// Listens for each new port of the server.
    fn listen(&mut self) -> Result<(), String> {
        for &port in self.instances.first().listening_ports() {
            if self.outcome.ports.contains(&port) {
                continue;
            }
            let is_main = self.args.port.map_or(self.outcome.ports.is_empty(), |main| main == port);
            self.outcome.ports.push(port);
            let address = match self.args.listen {
                Some(address) if is_main || address.port() == 0 => address,
                Some(address) => SocketAddr::new(address.ip(), port),
                None => (Ipv4Addr::LOCALHOST, port).into(),
            };
            let bound = self.clients.listen(address, port).map_err(|error| {
                format!("cannot listen at {address}: {error}. Use `--listen 127.0.0.1:0` for a free port")
            })?;
            eprintln!("listening at {bound} for the server's port {port}");
            if is_main && self.shared.address.set(bound).is_ok() && self.args.client.is_none() {
                eprintln!("Run your client, and then press Ctrl-C for the report");
            }
        }
        Ok(())
    }
}
