//! Steps that are interrupted and undone, and a wait that must not need that.

use std::process::Command;
use std::time::Duration;

use server_host::{CpuMeter, Digest, Exit, Input, Instance, Keep, Options, Output, Program, Rules};

use crate::origin;

struct Server {
    instance: Instance,
    program: Program,
    time_us: u64,
}

/// Returns equal servers that run aborts.c, and their directory.
fn start<const N: usize>() -> ([Server; N], tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let (source, path) =
        (concat!(env!("CARGO_MANIFEST_DIR"), "/tests/aborts.c"), directory.path().join("server"));
    assert!(
        Command::new("cc").args(["-O", "-w", source, "-o"]).arg(&path).status().unwrap().success()
    );
    let (mut program, mut options) =
        (Program::new(vec![path.display().to_string()], vec![80]), Options::default());
    program.platform.rules = Rules::Corrected;
    options.directory = directory.path().to_owned();
    let servers = [(); N].map(|()| {
        let instance = Instance::start(&program, &origin(0), &options).unwrap();
        let mut server = Server { instance, program: program.clone(), time_us: 0 };
        server.connect();
        server
    });
    (servers, directory)
}

impl Server {
    fn connect(&mut self) {
        self.instance.push(Input::Open {
            connection: 0,
            port: 80,
            peer: ([127, 0, 0, 1], 9).into(),
        });
        self.ask("?");
    }

    fn send(&mut self, line: &str) {
        self.instance.push(Input::Data { connection: 0, bytes: line.as_bytes() });
    }

    /// Runs one step, and returns its reply.
    fn run(&mut self, mut interrupts: impl FnMut() -> bool) -> Option<i64> {
        self.time_us += 1_000;
        let step = self.instance.run_watched(
            self.time_us,
            true,
            Duration::from_millis(5),
            &mut interrupts,
        );
        assert_eq!(step.unwrap().exit, None);
        self.instance.outputs().find_map(|output| match output {
            Output::Data { bytes, .. } => str::from_utf8(bytes).ok()?.parse().ok(),
            _ => None,
        })
    }

    fn ask(&mut self, line: &str) -> i64 {
        self.send(line);
        std::iter::repeat_with(|| self.run(|| false)).flatten().next().unwrap()
    }

    /// Starts the server again, and returns the hash of its files and a digest of its state.
    fn restart(&mut self) -> (i64, Digest) {
        assert_eq!(self.instance.step().exit, Some(Exit::Signal(9)));
        self.instance.restart(&self.program, &origin(self.time_us), Keep::Everything).unwrap();
        self.connect();
        (self.ask("h"), self.instance.checkpoint().unwrap().digest().unwrap())
    }
}

#[test]
fn hc29_an_aborted_step_has_one_result_wherever_it_was_stopped() {
    let ([mut skips, mut ends, mut spins, mut stops_early], _directory) = start();
    for seed in 0..8 {
        for server in [&mut skips, &mut ends, &mut spins, &mut stops_early] {
            server.ask(&format!("c{seed}"));
            assert!(server.instance.can_undo());
        }
        // A checkpoint that is being read must not see the step or its undo.
        let [before, open] = [(); 2].map(|()| ends.instance.checkpoint().unwrap());
        let before = before.digest().unwrap();
        skips.send("s100");
        skips.time_us += 1_000;
        let skipped = skips.instance.skip().unwrap();
        ends.send(&format!("c{}", 100 + seed));
        assert_eq!(ends.run(|| false), Some(0));
        let mut meter = CpuMeter::new(spins.instance.process_group());
        assert_eq!(meter.read(), Duration::ZERO, "earlier steps do not count");
        spins.send(&format!("s{}", 200 + seed));
        assert_eq!(spins.run(|| meter.read() >= Duration::from_millis(30)), None);
        stops_early.send(&format!("s{}", 300 + seed));
        assert_eq!(stops_early.run(|| true), None);
        let wanted = skips.restart();
        for server in [&mut ends, &mut spins, &mut stops_early] {
            assert_eq!(server.instance.undo().unwrap(), skipped, "seed {seed}");
            assert_eq!(server.restart(), wanted, "seed {seed}");
        }
        assert_eq!(open.digest().unwrap(), before, "seed {seed}");
    }
}

#[test]
fn a_step_cannot_be_undone_while_a_large_file_is_mapped_for_writing() {
    let ([mut server], _directory) = start();
    assert_eq!(server.ask("m"), 1);
    assert!(!server.instance.can_undo());
    assert_eq!(server.ask("u"), 0);
    assert!(server.instance.can_undo());
    server.send("m");
    assert_eq!(server.run(|| false), None, "the step ends before the server can write");
    server.instance.undo().unwrap();
    server.restart();
    assert_eq!(server.ask("m"), 2);
}

#[test]
fn a_new_process_runs_before_one_that_waits_for_it_also_at_the_end_of_a_step() {
    let ([mut server], _directory) = start();
    let before = server.time_us;
    assert_eq!(server.ask("w60"), 60);
    assert!(server.time_us > before + 3_000, "it took too few steps");
}
