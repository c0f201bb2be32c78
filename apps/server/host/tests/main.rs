//! Runs the small server in `server.c`, which misbehaves on request. Real servers are tested in `apps/server/tests`.
#![cfg(target_arch = "x86_64")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod aborts;
mod data;
mod images;
mod runtime_sources;

use core::assert_matches;
use std::fs;
use std::io::Read as _;
use std::process::Command;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};
use server_host::{Cpu, Exit, Input, Instance, Keep, Manifest, Options, Origin, Output, Program};

/// An instance, and the directory with its program and its work directory.
struct Server {
    instance: Instance,
    program: Program,
    options: Options,
    time_us: u64,
    directory: tempfile::TempDir,
}

fn origin(time_us: u64) -> Origin {
    Origin::new([7; 32], 1_800_000_000_000_000, time_us, Cpu::of_host())
}

fn failure(error: Errno) -> i64 {
    -i64::from(error.raw_os_error())
}

impl Server {
    /// Connection 0 carries the requests.
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (source, path) = (directory.path().join("server.c"), directory.path().join("server"));
        fs::write(&source, include_str!("server.c")).unwrap();
        let mut compiler = Command::new("cc");
        assert!(
            compiler.arg("-pthread").arg(source).arg("-o").arg(&path).status().unwrap().success()
        );
        let program = Program::new(vec![path.to_str().unwrap().to_owned()], vec![80]);
        let mut options = Options::default();
        options.directory = directory.path().to_owned();
        let instance = Instance::start(&program, &origin(0), &options).unwrap();
        let mut server = Self { instance, program, options, time_us: 0, directory };
        server.open(0);
        server
    }

    fn open(&mut self, connection: u64) {
        self.instance.push(Input::Open { connection, port: 80, peer: ([127, 0, 0, 1], 9).into() });
    }

    fn run(&mut self) {
        self.time_us += 1_000;
        self.instance.run(self.time_us).unwrap();
    }

    /// Runs until the server replies or exits.
    fn try_ask(&mut self, name: &str) -> Result<i64, Exit> {
        self.instance.push(Input::Data { connection: 0, bytes: format!("{name}\n").as_bytes() });
        loop {
            self.run();
            for output in self.instance.outputs() {
                if let Output::Data { connection: 0, bytes } = output {
                    return Ok(str::from_utf8(bytes).unwrap().parse().unwrap());
                }
            }
            let step = self.instance.step();
            step.exit.map_or(Ok(()), Err)?;
            assert!(step.next_us.is_some(), "{name} is blocked");
        }
    }

    fn ask(&mut self, name: &str) -> i64 {
        self.try_ask(name).unwrap()
    }

    fn restart(&mut self, keep: Keep) {
        self.instance.restart(&self.program, &origin(self.time_us), keep).unwrap();
        self.open(0);
    }

    fn save(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.instance.checkpoint().unwrap().read_to_end(&mut bytes).unwrap();
        bytes
    }

    /// Replaces the instance by its checkpoint.
    fn restore(&mut self) {
        let mut restored = Instance::restore(&mut &self.save()[..], &self.options).unwrap();
        assert_eq!(restored.step(), self.instance.step());
        let [ours, theirs] = [&mut self.instance, &mut restored]
            .map(|it| it.checkpoint().unwrap().digest().unwrap());
        assert_eq!(ours, theirs);
        self.instance = restored;
    }

    fn notices(&self) -> Vec<&str> {
        let notice = |output| if let Output::Notice(text) = output { Some(text) } else { None };
        self.instance.outputs().filter_map(notice).collect()
    }
}

#[test]
fn an_unsupported_call_is_named_once_per_start() {
    let mut server = Server::start();
    for _ in 0..2 {
        assert_eq!(server.ask("unsupported"), failure(Errno::NOSYS));
        assert_matches!(server.notices()[..], [text] if text.ends_with("system call swapoff"));
        assert_eq!(server.ask("unsupported"), failure(Errno::NOSYS));
        assert!(server.notices().is_empty());
        server.restart(Keep::Everything);
    }
}

#[test]
fn other_files_and_another_cpu_are_refused() {
    let server = Server::start();
    let manifest = Manifest::probe(&server.program, &server.options).unwrap();
    assert_eq!(Manifest::from_bytes(&manifest.to_bytes()).as_ref(), Some(&manifest));
    manifest.check_host().unwrap();
    let path = server.directory.path().join("server");
    let mut bytes = fs::read(&path).unwrap();
    bytes[100] ^= 1;
    fs::write(&path, bytes).unwrap();
    let error = manifest.check_host().unwrap_err();
    let expected = format!("{} differs in its content", path.display());
    assert!(error.is_incompatible() && error.to_string().contains(&expected), "{error}");

    let mut origin = origin(0);
    origin.cpu = Cpu::from_bytes(&[&[0; 24][..], b"Other\nOther CPU"].concat()).unwrap();
    let error = Instance::start(&server.program, &origin, &server.options).unwrap_err();
    assert!(error.is_incompatible() && error.to_string().contains("instead of Other"), "{error}");
}

#[test]
fn damaged_and_truncated_checkpoints_are_refused() {
    let mut server = Server::start();
    server.ask("count");
    let bytes = server.save();
    let refusal = |mut bytes: &[u8]| {
        let error = Instance::restore(&mut bytes, &server.options).unwrap_err();
        assert!(!error.is_environmental(), "{error}");
        error.to_string()
    };
    let mut unusable = server.options.clone();
    unusable.directory = "/dev/null".into();
    assert!(Instance::restore(&mut &bytes[..], &unusable).unwrap_err().is_environmental());
    for len in [0, 7, 30, bytes.len() / 2, bytes.len() - 21, bytes.len() - 1] {
        assert_eq!(refusal(&bytes[..len]), "the server's checkpoint is incomplete");
    }
    // The first file's size ends five bytes before its name. The trailer has 21 bytes.
    let size = bytes.windows(7).position(|it| it == b"memory-").unwrap() - 5;
    for at in [0, 8, size, bytes.len() / 2, bytes.len() - 20, bytes.len() - 10] {
        let mut damaged = bytes.clone();
        damaged[at] ^= 0x80;
        let text = refusal(&damaged);
        assert!(text.starts_with("the server's checkpoint "), "byte {at}: {text}");
    }
}

#[test]
fn a_checkpoint_restores_before_the_first_step_with_children_and_after_an_exit() {
    let mut server = Server::start();
    server.restore();
    server.open(0);
    assert_eq!(["count", "append_data", "child"].map(|name| server.ask(name)), [1, 1, 0]);
    server.restore();
    assert_eq!(["count", "append_data"].map(|name| server.ask(name)), [2, 2]);
    assert_eq!(server.try_ask("quit"), Err(Exit::Status(3)));
    assert_eq!(server.instance.last_lines().last(), Some("last words"));
    server.restore();
    server.restart(Keep::Everything);
    assert_eq!(["count", "append_data"].map(|name| server.ask(name)), [1, 3]);
}

#[test]
fn a_restart_keeps_all_files_or_only_the_data_directory() {
    let mut server = Server::start();
    let names = ["count", "append_data", "append_temporary", "child"];
    assert_eq!(names.map(|name| server.ask(name)), [1, 1, 1, 0]);
    for (keep, expected) in [(Keep::Everything, [1, 2, 2, 0]), (Keep::Data, [1, 3, 1, 0])] {
        let before = server.instance.step();
        server.restart(keep);
        let step = server.instance.step();
        assert_eq!((step.exit, step.is_listening), (None, false));
        assert_eq!(
            (step.next_us, step.output_hash),
            (Some(server.time_us + 1), before.output_hash)
        );
        assert_eq!(names.map(|name| server.ask(name)), expected);
        assert!(server.instance.step().is_listening);
    }
}

#[test]
fn an_upgrade_does_not_depend_on_the_data_directory_of_the_host() {
    let mut server = Server::start();
    let data = server.directory.path().join("data");
    server.program.data = Some(data.to_str().unwrap().to_owned());
    let checkpoint = server.save();
    let upgrade = || {
        let mut instance = Instance::restore(&mut &checkpoint[..], &server.options).unwrap();
        instance.restart(&server.program, &origin(0), Keep::Data).unwrap();
        instance.run(1).unwrap()
    };
    let without = upgrade();
    fs::create_dir(data).unwrap();
    assert!(without.is_listening);
    assert_eq!(upgrade(), without);
}

#[test]
fn a_signal_from_outside_is_a_local_failure() {
    for signal in [Signal::KILL, Signal::SEGV] {
        let mut server = Server::start();
        server.ask("child");
        let process = Pid::from_raw(server.instance.process_id().cast_signed()).unwrap();
        kill_process(process, signal).unwrap();
        server.instance.push(Input::Data { connection: 0, bytes: b"count\n" });
        let error = server.instance.run(1_000_000).unwrap_err();
        assert_eq!(error.is_environmental(), signal == Signal::KILL, "{error}");
        let error = error.to_string();
        assert!(error.contains(&format!("signal {} from outside", signal.as_raw())), "{error}");
    }
}

#[test]
fn a_crash_ends_the_server_and_not_the_runtime() {
    let mut server = Server::start();
    for (name, signal) in
        [("read_beyond_file", 7), ("bad_stack", 7), ("bad_handler", 11), ("bad_jump", 11)]
    {
        assert_eq!(server.try_ask(name), Err(Exit::Signal(signal)), "{name}");
        server.restart(Keep::Everything);
    }
}

#[test]
fn bad_arguments_fail_the_call() {
    let mut server = Server::start();
    assert_eq!(server.ask("pass_beyond_file"), failure(Errno::FAULT));
    assert_eq!(server.ask("long_control"), failure(Errno::INVAL));
    assert_eq!(server.ask("many_holes"), failure(Errno::NOMEM));
}

#[test]
fn rare_calls_work_as_on_linux() {
    let mut server = Server::start();
    assert_eq!(server.ask("grow_joined"), 21);
    // The process is 100, and the user 1000.
    assert_eq!(server.ask("shared_call"), 2_200);
    assert_eq!(server.ask("lowest_descriptor"), 1);
    assert_eq!(server.ask("no_zombie"), failure(Errno::CHILD));
}

#[test]
fn ready_descriptors_take_turns_after_many_others_were_closed() {
    assert_eq!(Server::start().ask("close_ready"), 12_345_612);
}

#[test]
fn a_blocked_transfer_moves_no_foreign_bytes() {
    let mut server = Server::start();
    assert_eq!(server.ask("reuse_descriptor"), failure(Errno::BADF));
    assert_eq!(server.ask("shrink_source"), 0);
}

#[test]
fn absent_names_and_connections_that_were_never_accepted_leave_nothing() {
    let mut server = Server::start();
    server.ask("count");
    let before = server.save().len();
    assert_eq!(server.ask("many_names"), 1);
    for connection in 1..4_000 {
        server.open(connection);
        server.instance.push(Input::Data { connection, bytes: &[1; 1_000] });
        server.instance.push(Input::Reset { connection });
        if connection % 20 == 0 {
            server.run();
        }
    }
    let growth = server.save().len() - before;
    assert!(growth < 1 << 20, "the checkpoint has grown by {growth} bytes");
}

#[test]
fn much_output_is_spread_over_steps() {
    let mut server = Server::start();
    server.instance.push(Input::Data { connection: 0, bytes: b"flood\n" });
    (1..=100).for_each(|connection| server.open(connection));
    let mut sent = Vec::new();
    while server.instance.step().next_us.is_some() {
        server.run();
        let len = |output| if let Output::Data { bytes, .. } = output { bytes.len() } else { 0 };
        sent.push(server.instance.outputs().map(len).sum::<usize>());
    }
    assert!(matches!(sent[..], [first, second] if first + second == 20_000_000), "{sent:?}");
}
