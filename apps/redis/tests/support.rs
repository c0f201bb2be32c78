//! Doors before one server, and a client that speaks in lines.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use hovercraft_client::test_server::TestServer;
use hovercraft_config::Mode;
use hovercraft_redis::arguments::ProxyOptions;
use hovercraft_redis::listener::Listeners;
use hovercraft_redis::{Door, Settings};
use r2p2::service::{ChangesState, Context, Outcome, Reply, RestoreError, Service, Snapshot};
use redis_machine::resp::{self, Value};
use redis_service::Redis;

const PATIENCE: Duration = Duration::from_secs(30);

pub(crate) fn server() -> TestServer {
    TestServer::start(Mode::Raft, Box::new(Redis::start().unwrap().into_machine()), 4_096)
}

pub(crate) fn metric(redis: &Redis, name: &str) -> u64 {
    let mut found = Vec::new();
    redis.export_metrics(&mut |it| found.extend((it.name == name).then_some(it.value)));
    found[0].to_string().parse().unwrap()
}

/// A server that a test can upgrade, restore or replace between two requests.
#[derive(Clone)]
pub(crate) struct SharedRedis(Arc<Mutex<Redis>>);

impl SharedRedis {
    /// It starts with version 0 of the service.
    pub(crate) fn serve() -> (Self, TestServer) {
        let redis = Self(Arc::new(Mutex::new(Redis::start().unwrap())));
        (redis.clone(), TestServer::start(Mode::Raft, Box::new(redis), 4_096))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Redis> {
        self.0.lock().unwrap()
    }

    /// Loses all state, as a restart of all nodes in memory mode does.
    pub(crate) fn restart(&self) {
        self.restart_with(1);
    }

    /// Like [`Self::restart`], with this version of the service.
    pub(crate) fn restart_with(&self, version: u16) {
        let mut empty = Redis::start().unwrap();
        empty.upgrade_to(version);
        *self.lock() = empty;
    }
}

impl Service for SharedRedis {
    fn execute(&mut self, context: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        self.lock().execute(context, request, reply)
    }

    fn query(
        &self,
        context: &Context,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        self.lock().query(context, request, reply)
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        self.lock().snapshot()
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        self.lock().restore(snapshot)
    }
}

pub(crate) struct Running(SocketAddr, Arc<AtomicBool>, Option<JoinHandle<()>>);

impl Running {
    pub(crate) fn before(server: &TestServer) -> Self {
        Self::with(server, Settings { timeout: PATIENCE, ..Settings::default() })
    }

    pub(crate) fn with(server: &TestServer, settings: Settings) -> Self {
        Self::try_with(server, settings, &ProxyOptions::default()).unwrap()
    }

    pub(crate) fn try_with(
        server: &TestServer,
        settings: Settings,
        options: &ProxyOptions,
    ) -> Result<Self, String> {
        Self::on(TcpListener::bind("127.0.0.1:0").unwrap().into(), server, settings, options)
    }

    pub(crate) fn on(
        listeners: Listeners,
        server: &TestServer,
        settings: Settings,
        options: &ProxyOptions,
    ) -> Result<Self, String> {
        let stop = Arc::default();
        let (address, stopped) = (listeners.plain_address().unwrap(), Arc::clone(&stop));
        let door = Door::open_with(listeners, &server.cluster(&[]), settings, options)
            .map_err(|error| format!("{error:#}"))?;
        Ok(Self(address, stop, Some(thread::spawn(move || door.run(&stopped).unwrap()))))
    }

    pub(crate) fn client(&self) -> Client<TcpStream> {
        let socket = TcpStream::connect(self.0).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket.set_nodelay(true).unwrap();
        Client(socket, Vec::new())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.1.store(true, Ordering::Relaxed);
        let ended = self.2.take().unwrap().join();
        assert!(ended.is_ok() || thread::panicking());
    }
}

/// Commands between `; `, of words between spaces; `~` is a space within a word.
pub(crate) fn encoded(commands: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for command in commands.split("; ") {
        resp::put_strings(
            &mut bytes,
            &command.split(' ').map(|word| word.replace('~', " ")).collect::<Vec<_>>(),
        );
    }
    bytes
}

pub(crate) fn shown(value: &Value) -> String {
    match value {
        Value::Null => "nil".to_owned(),
        Value::String(bytes) => String::from_utf8_lossy(bytes).into(),
        Value::Line(kind, text) => {
            format!("{}{}", char::from(*kind), String::from_utf8_lossy(text))
        }
        Value::Many(kind, values) => format!(
            "{}[{}]",
            char::from(*kind),
            values.iter().map(shown).collect::<Vec<_>>().join(" ")
        ),
    }
}

pub(crate) struct Client<S>(pub(crate) S, pub(crate) Vec<u8>);

impl<S: Read + Write> Client<S> {
    pub(crate) fn send(&mut self, commands: &str) {
        self.0.write_all(&encoded(commands)).unwrap();
    }

    /// The next reply, or `closed`.
    pub(crate) fn reply(&mut self) -> String {
        self.value().map_or("closed".to_owned(), |value| shown(&value))
    }

    pub(crate) fn value(&mut self) -> Option<Value> {
        loop {
            let mut rest = &self.1[..];
            if let Some(value) = Value::take(&mut rest) {
                self.1 = rest.to_vec();
                return Some(value);
            }
            let mut buffer = [0; 1 << 16];
            match self.0.read(&mut buffer) {
                // A read with a timeout is interrupted when a stopped process continues.
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Ok(0) => return None,
                read => self.1.extend_from_slice(&buffer[..read.unwrap()]),
            }
        }
    }

    /// A pipeline, and its replies.
    pub(crate) fn ask(&mut self, commands: &str) -> String {
        self.send(commands);
        commands.split("; ").map(|_| self.reply()).collect::<Vec<_>>().join("; ")
    }

    pub(crate) fn until(&mut self, command: &str, part: &str) {
        let mut last = String::new();
        eventually(|| {
            let reply = self.ask(command);
            if reply != last {
                println!("{command}: {reply:.200}");
            }
            last = reply;
            last.contains(part).then_some(())
        });
    }
}

#[track_caller]
pub(crate) fn eventually<T>(look: impl FnMut() -> Option<T>) -> T {
    hovercraft_testkit::os::wait_within(PATIENCE, "a condition", look)
}

/// An empty file, which is removed on drop.
pub(crate) fn new_file() -> tempfile::TempPath {
    tempfile::NamedTempFile::new().unwrap().into_temp_path()
}
