//! `--cut-over`, `--stop-following`, `--reset-import` and `--follow-status`.
//!
//! A cut-over loses no acknowledged write, for three reasons:
//! 1. The source executes no write after its reply to `CLIENT PAUSE`.
//! 2. The offset that it reports afterwards therefore covers every write that it has acknowledged.
//! 3. The cluster accepts writes only if it has applied that offset of the same stream (I4).

use std::io::Read;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use redis_machine::resp;
use stdio::{eprintln, println};

use super::session::{Session, Status};
use super::source::{Sample, Source};
use crate::words::is;

/// Ten years. If the pause ended, the source would acknowledge writes that the cluster never gets.
const PAUSE_MS: &str = "315360000000";
const POLL: Duration = Duration::from_millis(2);
/// How much of the stream is searched for writes. The pings of an idle source fill this in 139 days.
const SEARCHED_BYTES_MAX: u64 = 16 << 20;

pub(super) fn run(
    source: &Source,
    session: &mut Session,
    timeout: Duration,
    allows_eviction: bool,
) -> Result<()> {
    let mut link = source.connect()?;
    let (before, status) = (link.sample()?, session.status()?);
    let sentinels = link.sentinels()?;
    ensure!(
        sentinels == 0,
        "{sentinels} Sentinels monitor the source. They would replace a paused master, and writes to the new master \
         would be lost. Stop them first"
    );
    if status.phase == "finished"
        && (status.source == source.address || status.replication_id == before.replication_id)
    {
        return repeat(source, &status);
    }
    let prepare = |session: &mut Session, sample: &Sample| {
        reach(session, sample, timeout).and_then(|()| check_memory(session, allows_eviction))
    };
    // Catching up first keeps the pause short.
    prepare(session, &before).context("the source was not paused")?;
    let mut link = source.connect()?;
    let began = Instant::now();
    let paused = link.ask(&["client", "pause", PAUSE_MS, "write"]).and_then(|_| link.sample());
    let last = match paused.and_then(|last| prepare(session, &last).map(|()| last)) {
        Ok(last) => last,
        Err(error) if session.status().is_ok_and(|status| !status.is_active()) => {
            return Err(
                error.context("another command has ended the import, and the source stays paused")
            );
        }
        Err(error) => {
            let resumed = source.connect().and_then(|mut link| link.ask(&["client", "unpause"]));
            return Err(error.context(match resumed {
                Ok(_) => "the cut-over was cancelled, and the source accepts writes",
                Err(_) => {
                    "the cut-over was cancelled. If the source is paused, send it CLIENT UNPAUSE"
                }
            }));
        }
    };
    let offset = last.offset.to_string();
    session.import(&[b"finish", last.replication_id.as_bytes(), offset.as_bytes()]).context(
        "the source stays paused, because the cluster may already accept writes. Run --cut-over again",
    )?;
    println!(
        "The cluster has every write up to offset {offset}, and accepts writes. That took {:.1?} after the pause.\n\
         The source stays paused. Point the clients at the proxies, and shut the source down.",
        began.elapsed()
    );
    Ok(())
}

/// The cluster enforces `maxmemory` as soon as the import ends.
fn check_memory(session: &mut Session, allows_eviction: bool) -> Result<()> {
    if allows_eviction {
        return Ok(());
    }
    let Some((limit, used)) = session.memory()? else {
        eprintln!(
            "hovercraft-redis: warning: a node of release 0.2.0 cannot report whether the data fits maxmemory. Check \
             evicted_keys in INFO"
        );
        return Ok(());
    };
    ensure!(
        limit == 0 || used <= limit,
        "the data counts as {used} bytes in the cluster, and its maxmemory is {limit}. The cluster would evict {} % of \
         the data or refuse writes. Send a proxy `CONFIG SET maxmemory {}mb` or more, or add --allow-eviction",
        ((used - limit) * 100).div_ceil(used),
        (used + used / 10).div_ceil(1 << 20)
    );
    Ok(())
}

/// The cluster was cut over before. The source may have been resumed since.
fn repeat(source: &Source, status: &Status) -> Result<()> {
    let check = || {
        ensure!(
            is_unchanged(source, status)?,
            "the source may have accepted writes since the cut-over at offset {}. The cluster lacks them. To replace \
             the cluster's data with the source's, run --reset-import, and then --follow with --overwrite",
            status.offset
        );
        Ok(())
    };
    check()?;
    source.connect()?.ask(&["client", "pause", PAUSE_MS, "write"])?;
    check().context("the source is paused, and CLIENT UNPAUSE resumes it")?;
    println!(
        "The cluster was already cut over, at offset {}. The source is paused.",
        status.offset
    );
    Ok(())
}

/// Whether the source's stream has no write after the cluster's offset. Pings to other replicas advance it too.
fn is_unchanged(source: &Source, status: &Status) -> Result<bool> {
    let mut link = source.connect()?;
    let (now, next) = (link.sample()?, status.offset + 1);
    if !now.includes(&status.replication_id, status.offset) {
        return Ok(false);
    }
    let len = now.offset.saturating_sub(status.offset);
    if len == 0 {
        return Ok(true);
    }
    if len > SEARCHED_BYTES_MAX
        || now.backlog_start.is_none_or(|start| start > next)
        || !link.ask(&["psync", &status.replication_id, &next.to_string()])?.starts_with("CONTINUE")
    {
        return Ok(false);
    }
    let mut bytes = vec![0; usize::try_from(len)?];
    link.stream.read_exact(&mut bytes)?;
    let (mut rest, mut words) = (&bytes[..], Vec::new());
    let keeps_data =
        |command| ["ping", "publish", "replconf", "select"].iter().any(|name| is(command, name));
    while !rest.is_empty() {
        if resp::words(&mut rest, &mut words).is_none() || !keeps_data(words[0]) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Waits until the cluster has applied the sample's offset.
fn reach(session: &mut Session, sample: &Sample, timeout: Duration) -> Result<()> {
    let deadline = Instant::now() + timeout;
    loop {
        let status = session.status()?;
        // Another cut-over has finished, so the source must stay paused.
        if status.phase == "finished" && status.replication_id == sample.replication_id {
            return Ok(());
        }
        ensure!(status.phase == "streaming", "{}", describe(&status));
        ensure!(
            status.replication_id == sample.replication_id,
            "the cluster follows another replication stream, from {}. Check the address, and that --follow is running",
            status.source
        );
        if status.offset >= sample.offset {
            return Ok(());
        }
        if Instant::now() > deadline {
            bail!(
                "the cluster is still {} bytes behind after {timeout:?}. Check that --follow is running, or raise \
                 --timeout",
                sample.offset - status.offset
            );
        }
        sleep(POLL);
    }
}

pub(super) fn stop(session: &mut Session, allows_eviction: bool) -> Result<()> {
    let before = session.status()?;
    ensure!(before.is_active(), "{}", describe(&before));
    check_memory(session, allows_eviction)?;
    let status = session.import(&[b"stop"])?;
    if before.phase != "streaming" {
        eprintln!("hovercraft-redis: warning: the copy is incomplete");
    }
    println!(
        "The cluster accepts writes. It lacks the writes of {} after offset {}.",
        status.source, status.offset
    );
    Ok(())
}

pub(super) fn reset(session: &mut Session) -> Result<()> {
    let status = session.import(&[b"reset"])?;
    ensure!(
        !status.is_active(),
        "the cluster still follows {}. Run --stop-following first",
        status.source
    );
    println!("The cluster may follow its previous source again.");
    Ok(())
}

pub(super) fn print_status(session: &mut Session) -> Result<()> {
    let status = session.status()?;
    println!("{}", describe(&status));
    ensure!(status.phase != "failed", "remove the cause at the source, and run --follow again");
    Ok(())
}

fn describe(status: &Status) -> String {
    let Status { source, offset, source_offset, lag_ms, error, .. } = status;
    match status.phase.as_str() {
        "loading" => format!("loading: the copy of {source} is incomplete"),
        "streaming" => format!(
            "following {source}: offset {offset}, {} bytes and {lag_ms} ms behind",
            source_offset.saturating_sub(*offset)
        ),
        "failed" => format!("failed: the cluster cannot apply the data of {source}: {error}"),
        "finished" => format!("not following: cut over from {source} at offset {offset}"),
        "stopped" => format!("not following: stopped following {source} at offset {offset}"),
        _ => "not following: start an import with --follow".to_owned(),
    }
}
