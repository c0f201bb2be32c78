//! Runs a server's clients, each on its own thread. A client checks its results and panics if a connection breaks.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use hovercraft_testkit::PATIENCE;
use hovercraft_testkit::os::{Process, wait_until};

use crate::site::{Site, local, shell, with_ports};

pub(crate) struct Client {
    /// Distinguishes the clients of one test.
    pub(crate) number: usize,
    ports: Vec<u16>,
    directory: PathBuf,
    rounds: AtomicU64,
    is_stopped: AtomicBool,
    is_eased: AtomicBool,
}

impl Client {
    /// Calls `round` with 1, 2, 3 and so on, until the test ends.
    pub(crate) fn repeat(&self, mut round: impl FnMut(u64)) {
        while !self.is_stopped.load(Relaxed) {
            let began = Instant::now();
            round(self.rounds.load(Relaxed) + 1);
            self.rounds.fetch_add(1, Relaxed);
            // Leaves CPU time for three replicas on a small machine.
            thread::sleep(Duration::from_millis(10));
            let rest_end = Instant::now() + 10 * began.elapsed();
            while self.is_eased.load(Relaxed) && Instant::now() < rest_end {
                thread::sleep(Duration::from_millis(10));
            }
        }
    }

    /// Runs a shell script again and again. It must succeed, and its output must contain `expected`.
    pub(crate) fn repeat_script(&self, script: &str, expected: &str) {
        let script = with_ports(script, &self.ports);
        self.repeat(|round| {
            let mut command = shell(&script);
            command.env("ROUND", round.to_string()).current_dir(&self.directory);
            let output = command.output().unwrap();
            let has_it = String::from_utf8_lossy(&output.stdout).contains(expected);
            assert!(output.status.success() && has_it, "{script}: {output:?}");
        });
    }

    pub(crate) fn connect(&self) -> Connection {
        Connection::to(self.ports[0])
    }

    /// Talks to the standard input and output of a client program.
    pub(crate) fn through(&self, script: &str) -> Connection {
        let (ours, theirs) = UnixStream::pair().unwrap();
        ours.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut command = shell(&with_ports(script, &self.ports));
        command.stdin(OwnedFd::from(theirs.try_clone().unwrap())).stdout(OwnedFd::from(theirs));
        Connection {
            reader: BufReader::new(Box::new(ours.try_clone().unwrap())),
            writer: Box::new(ours),
            _process: Some(Process::spawn(command.current_dir(&self.directory).process_group(0))),
        }
    }
}

pub(crate) struct Connection {
    reader: BufReader<Box<dyn Read>>,
    writer: Box<dyn Write>,
    _process: Option<Process>,
}

impl Connection {
    pub(crate) fn to(port: u16) -> Self {
        let stream = TcpStream::connect(local(port)).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.set_write_timeout(Some(PATIENCE)).unwrap();
        let reader: Box<dyn Read> = Box::new(stream.try_clone().unwrap());
        Self { reader: BufReader::new(reader), writer: Box::new(stream), _process: None }
    }

    #[track_caller]
    pub(crate) fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.writer.write_all(bytes.as_ref()).unwrap();
    }

    /// Reads a line, and drops its ending.
    #[track_caller]
    pub(crate) fn line(&mut self) -> String {
        let mut line = Vec::new();
        assert!(self.reader.read_until(b'\n', &mut line).unwrap() > 0, "the connection ended");
        String::from_utf8_lossy(&line).trim_end().to_owned()
    }

    #[track_caller]
    pub(crate) fn ask(&mut self, request: impl AsRef<[u8]>) -> String {
        self.send(request);
        self.line()
    }

    /// Returns the lines before the line `last`.
    pub(crate) fn lines_until(&mut self, last: &str) -> Vec<String> {
        std::iter::repeat_with(|| self.line()).take_while(|line| line != last).collect()
    }

    #[track_caller]
    pub(crate) fn text(&mut self, length: usize) -> String {
        let mut bytes = vec![0; length];
        self.reader.read_exact(&mut bytes).unwrap();
        String::from_utf8(bytes).unwrap()
    }
}

pub(crate) struct Load(Vec<(Arc<Client>, Option<JoinHandle<()>>)>);

impl Load {
    /// Runs the server's setup and starts its clients. `ports` lead to the server's ports.
    pub(crate) fn start(site: &Site, ports: &[u16]) -> Self {
        let setup = with_ports(site.server.setup, ports);
        wait_until("the setup script", || shell(&setup).status().unwrap().success());
        let start = |(number, &work): (usize, &fn(&Client))| {
            let client = Arc::new(Client {
                number,
                ports: ports.to_vec(),
                directory: site.directory.path().to_owned(),
                rounds: AtomicU64::new(0),
                is_stopped: AtomicBool::new(false),
                is_eased: AtomicBool::new(false),
            });
            (Arc::clone(&client), Some(thread::spawn(move || work(&client))))
        };
        Self(site.server.clients.iter().enumerate().map(start).collect())
    }

    /// Waits until each client has completed a round that began after this call.
    pub(crate) fn advance(&mut self) {
        let goals: Vec<u64> = self.0.iter().map(|it| it.0.rounds.load(Relaxed) + 2).collect();
        wait_until("a round of each client", || {
            let mut all_have = true;
            for ((client, thread), &goal) in self.0.iter().zip(&goals) {
                let has_failed = thread.as_ref().is_some_and(JoinHandle::is_finished);
                assert!(!has_failed, "client {} failed", client.number);
                all_have &= client.rounds.load(Relaxed) >= goal;
            }
            all_have
        });
    }

    /// While this is set, each client rests for ten times the duration of its last round.
    pub(crate) fn ease(&self, is_eased: bool) {
        self.0.iter().for_each(|(client, _)| client.is_eased.store(is_eased, Relaxed));
    }

    pub(crate) fn finish(mut self) {
        self.stop();
        for (client, thread) in &mut self.0 {
            let thread = thread.take().unwrap();
            wait_until("the end of a client", || thread.is_finished());
            assert!(thread.join().is_ok(), "client {} failed", client.number);
        }
    }

    fn stop(&self) {
        self.ease(false);
        self.0.iter().for_each(|(client, _)| client.is_stopped.store(true, Relaxed));
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop();
    }
}
