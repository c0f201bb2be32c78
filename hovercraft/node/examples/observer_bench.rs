//! Measures an observer behind a slow link: its lag, its recovery from an outage, and the members' latency.
//!
//! It runs three members, `lancet` and one observer on loopback. The observer reaches the members through TCP proxies
//! that delay each direction. It needs `hovercraft-node` and `lancet` of the same build:
//!
//! ```text
//! cargo build --release -p hovercraft-node -p lancet-rs --bins --example observer_bench
//! target/release/examples/observer_bench
//! ```

use core::time::Duration;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{self, Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use clap::Parser;
use hovercraft_config::ClusterKey;
use hovercraft_node::ctl::get;
use serde_json::Value;
use stdio::println;

/// Measure an observer behind a slow link
#[derive(Parser)]
struct Args {
    /// Writes per second
    #[arg(long, default_value_t = 50_000)]
    rate: u32,
    /// The workload of lancet for the service `synthetic`
    #[arg(long, default_value = "stss_1_0_0")]
    workload: String,
    /// The delay of each direction, in milliseconds
    #[arg(long, default_value_t = 100)]
    delay_ms: u64,
    /// The duration of each measured phase, in seconds
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// The duration of the outage, in seconds
    #[arg(long, default_value_t = 5)]
    outage: u64,
    /// Let the observer store its state on disk
    #[arg(long)]
    disk: bool,
}

/// How often the applied indexes are sampled. That happens in all phases.
const SAMPLE_EVERY: Duration = Duration::from_millis(50);

const TIMEOUT: Duration = Duration::from_secs(1);

/// The window of a proxy: this many reads of up to 64 KiB.
const WINDOW: usize = 4_096;

/// While it is set, the proxies deliver nothing. Connections that had data in flight stay silent for good.
static IS_CUT: AtomicBool = AtomicBool::new(false);

/// A process that is killed when it is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// The files and addresses of one run.
struct Site {
    directory: PathBuf,
    programs: PathBuf,
    /// The network is 127.201.X.0.
    network: u8,
}

/// The leader's commit index and the observer's applied index, at a time in seconds since the load began.
struct Sample {
    at: f64,
    commit: f64,
    applied: f64,
}

impl Site {
    fn create() -> anyhow::Result<Self> {
        let directory = std::env::temp_dir().join(format!("hovercraft-observer-{}", process::id()));
        fs::create_dir(&directory)?;
        let own = std::env::current_exe()?;
        let programs = own.ancestors().nth(2).context("the build directory")?.to_owned();
        let site = Self { directory, programs, network: u8::try_from(process::id() % 251)? };
        let members = [1, 2, 3].map(|id| {
            let (data, admin) = (site.address(id, 8_200), site.address(id, 9_200));
            format!("(id: {id}, data: \"{data}\", admin: \"{admin}\")")
        });
        let text = format!(
            "(key_file: \"cluster.key\", groups: [(service: synthetic, members: [{}], multicast: \
             \"239.201.{}.7:8200\", timing: (heartbeat: \"20ms\", election_min: \"600ms\", election_max: \"800ms\"))])",
            members.join(", "),
            site.network
        );
        fs::write(site.directory.join("cluster.ron"), text)?;
        ClusterKey::new(rand::random()).save_new(&site.directory.join("cluster.key"))?;
        Ok(site)
    }

    fn address(&self, host: u8, port: u16) -> SocketAddr {
        SocketAddr::from(([127, 201, self.network, host], port))
    }

    fn start(&self, program: &str, name: &str, args: &[&str]) -> anyhow::Result<Running> {
        let program = self.programs.join(program);
        let mut command = Command::new(&program);
        command.current_dir(&self.directory).args(["--config", "cluster.ron"]).args(args);
        command.stderr(File::create(self.directory.join(format!("{name}.log")))?);
        let child = command.stdout(Stdio::piped()).spawn();
        child.map(Running).with_context(|| format!("{}: build it first", program.display()))
    }

    fn status(&self, host: u8) -> Option<Value> {
        serde_json::from_slice(&get(self.address(host, 9_200), "/status", TIMEOUT).ok()?).ok()
    }

    fn leader(&self) -> anyhow::Result<u8> {
        let began = Instant::now();
        loop {
            if let Some(leader) = self.status(1).and_then(|status| status["leader"].as_u64()) {
                return Ok(u8::try_from(leader)?);
            }
            ensure!(began.elapsed() < 30 * TIMEOUT, "no leader. See {}", self.directory.display());
            thread::sleep(SAMPLE_EVERY);
        }
    }
}

/// The host number of the observer.
const OBSERVER: u8 = 9;

/// Forwards connections to `to`. Opening one takes a round trip, as TCP's handshake does.
fn proxy(listener: TcpListener, to: SocketAddr, delay: Duration) {
    for near in listener.incoming().flatten() {
        thread::spawn(move || -> std::io::Result<()> {
            thread::sleep(2 * delay);
            let far = TcpStream::connect(to)?;
            let (near_copy, far_copy) = (near.try_clone()?, far.try_clone()?);
            thread::spawn(move || forward(near_copy, far_copy, delay));
            forward(far, near, delay)
        });
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> std::io::Result<()> {
    to.set_nodelay(true)?;
    let (in_flight, arriving) = mpsc::sync_channel(WINDOW);
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(len @ 1..) = from.read(&mut buffer)
            && in_flight.send((Instant::now() + delay, buffer[..len].to_vec())).is_ok()
        {}
    });
    let mut is_lost = false;
    for (due, bytes) in arriving {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        is_lost |= IS_CUT.load(Ordering::Relaxed);
        if !is_lost {
            to.write_all(&bytes)?;
        }
    }
    if is_lost { Ok(()) } else { to.shutdown(Shutdown::Write) }
}

/// The age of the oldest entry that the observer lacks at this sample, in milliseconds.
fn lag_ms(samples: &[Sample], sample: &Sample) -> f64 {
    let after = samples.partition_point(|one| one.commit <= sample.applied);
    let (Some(low), Some(high)) = (samples.get(after.saturating_sub(1)), samples.get(after)) else {
        return 0.0;
    };
    let share = ((sample.applied - low.commit) / (high.commit - low.commit).max(1.0)).max(0.0);
    1e3 * (sample.at - low.at - share * (high.at - low.at)).max(0.0)
}

fn report(file: &Path, samples: &[Sample], ends: [f64; 7]) -> anyhow::Result<()> {
    let report: Value = serde_json::from_slice(&fs::read(file)?)?;
    println!("{:<18}{:>10}{:>10}{:>10}", "members", "writes/s", "p50 us", "p99 us");
    for phase in report["phases"].as_array().into_iter().flatten().skip(1) {
        let name = phase["name"].as_str().unwrap_or_default();
        let [rate, p50, p99] =
            ["achieved_rps", "p50_us", "p99_us"].map(|it| phase[it].as_f64().unwrap_or(f64::NAN));
        println!("{name:<18}{rate:>10.0}{p50:>10.0}{p99:>10.0}");
    }
    let [_, _, following, cut, healed, stopped, _] = ends;
    let during = |from, to| samples.iter().filter(move |one| from <= one.at && one.at < to);
    ensure!(during(following, cut).all(|one| one.applied > 0.0), "the observer started too late");
    let mut lags: Vec<f64> = during(following, cut).map(|one| lag_ms(samples, one)).collect();
    lags.sort_by(f64::total_cmp);
    let (median, max) = lags.get(lags.len() / 2).zip(lags.last()).context("no samples")?;
    println!("\nobserver lag: p50 {median:.0} ms, max {max:.0} ms");
    let recovered = during(healed, stopped).find(|one| lag_ms(samples, one) <= 1.5 * median + 10.0);
    let recovered = recovered.context("the observer has not recovered from the outage")?;
    println!("back at its usual lag {:.2} s after the outage", recovered.at - healed);
    Ok(())
}

fn main() -> anyhow::Result<()> {
    let (args, site) = (Args::parse(), Site::create()?);
    let (mut members, mut proxies) = (Vec::new(), Vec::new());
    for id in 1..=3 {
        members.push(site.start(
            "hovercraft-node",
            &format!("node-{id}"),
            &["--id", &id.to_string()],
        )?);
        let (listener, to) = (TcpListener::bind(site.address(id, 9_400))?, site.address(id, 9_200));
        proxies.push(listener.local_addr()?.to_string());
        thread::spawn(move || proxy(listener, to, Duration::from_millis(args.delay_ms)));
    }
    let leader = site.leader()?;
    let phases = [
        ("warm-up", 2),
        ("no observer", args.seconds),
        ("observer starts", 3 + args.delay_ms / 30),
        ("observer follows", args.seconds),
        ("outage", args.outage),
        ("recovery", args.seconds),
        ("observer stopped", args.seconds),
    ];
    let mut total = Duration::ZERO;
    let ends = phases.map(|(_, seconds)| {
        total += Duration::from_secs(seconds);
        total.as_secs_f64()
    });
    let phases = phases.map(|(name, seconds)| format!("{name}:{seconds}s")).join(",");
    let (rate, own) = (args.rate.to_string(), site.address(OBSERVER, 9_200).to_string());
    let load = ["--rate", &rate, "--workload", &args.workload, "--phases", &phases];
    let more = ["--idle", "sleep", "--json", "load.json", "--progress", "json"];
    let mut lancet = site.start("lancet", "lancet", &[load.as_slice(), &more].concat())?;
    let mut progress = BufReader::new(lancet.0.stdout.take().context("a pipe")?).lines();
    progress
        .next()
        .with_context(|| format!("lancet failed. See {}", site.directory.display()))??;
    thread::spawn(move || progress.count());
    let (began, mut samples) = (Instant::now(), Vec::new());
    let (proxies, mut observer, mut last) = (proxies.join(","), None, Value::Null);
    let options = ["--observe", &own, "--from", &proxies, "--data-dir", "observer"];
    while began.elapsed() < total {
        let phase = ends.partition_point(|&end| end <= began.elapsed().as_secs_f64());
        IS_CUT.store(phase == 4, Ordering::Relaxed);
        if !(2..6).contains(&phase) {
            observer = None;
        } else if observer.is_none() {
            let options = &options[..if args.disk { 6 } else { 4 }];
            observer = Some(site.start("hovercraft-node", "observer", options)?);
        }
        last = observer.as_ref().and_then(|_| site.status(OBSERVER)).unwrap_or(last);
        if let Some(commit) = site.status(leader).and_then(|status| status["commit"].as_f64()) {
            let applied = last["applied"].as_f64().unwrap_or(0.0);
            samples.push(Sample { at: began.elapsed().as_secs_f64(), commit, applied });
        }
        thread::sleep(SAMPLE_EVERY);
    }
    ensure!(lancet.0.wait()?.success(), "lancet failed. See {}", site.directory.display());
    let reported = report(&site.directory.join("load.json"), &samples, ends);
    reported.with_context(|| format!("see {}", site.directory.display()))?;
    println!("snapshots received, including the first: {}", last["snapshots_received"]);
    drop(members);
    Ok(fs::remove_dir_all(&site.directory)?)
}
