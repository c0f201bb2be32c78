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
const KEEP_DATA: [&str; 7] = ["exec", "multi", "ping", "publish", "replconf", "select", "spublish"];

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
    // Catching up first keeps the pause short.
    let has_limit = reach(session, &before, timeout)
        .and_then(|()| check_memory(session, allows_eviction))
        .context("this command has not paused the source. If an interrupted one has, CLIENT UNPAUSE resumes it")?;
    let mut link = source.connect()?;
    let began = Instant::now();
    let mut pause = || -> Result<Sample> {
        link.ask(&["client", "pause", PAUSE_MS, "write"])?;
        let last = link.sample()?;
        reach(session, &last, timeout)?;
        if has_limit {
            check_memory(session, false)?;
        }
        // A restart ends the pause, and also this connection.
        link.sample().context("the source may have restarted")?;
        Ok(last)
    };
    let last = match pause() {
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
    link.sample().context(
        "the cluster accepts writes, but the source may have restarted and accept them too. Run --cut-over again",
    )?;
    println!(
        "The cluster has every write up to offset {offset}, and accepts writes. That took {:.1?} after the pause.\n\
         The source stays paused. Point the clients at the proxies, and shut the source down.",
        began.elapsed()
    );
    Ok(())
}

/// The cluster enforces `maxmemory` as soon as the import ends. Returns whether a limit was checked.
fn check_memory(session: &mut Session, allows_eviction: bool) -> Result<bool> {
    if allows_eviction {
        return Ok(false);
    }
    let Some((limit, used)) = session.memory()? else {
        eprintln!(
            "hovercraft-redis: warning: a node of release 0.2.0 cannot report whether the data fits maxmemory. Check \
             evicted_keys in INFO"
        );
        return Ok(false);
    };
    ensure!(
        limit == 0 || used <= limit,
        "the data counts as {used} bytes in the cluster, and its maxmemory is {limit}. The cluster would evict {} % of \
         the data or refuse writes. Send a proxy `CONFIG SET maxmemory {}mb` or more, or add --allow-eviction",
        ((used - limit) * 100).div_ceil(used),
        (used + used / 10).div_ceil(1 << 20)
    );
    Ok(limit > 0)
}

/// The cluster was cut over before. The source may have been resumed since.
fn repeat(source: &Source, status: &Status) -> Result<()> {
    let check = || match has_later_writes(source, status)? {
        Some(false) => Ok(()),
        Some(true) => bail!(
            "the source has accepted writes since the cut-over. The cluster lacks them. If the cluster's own writes \
             since then can be discarded, run --reset-import, and then --follow with --overwrite"
        ),
        None => bail!(
            "the cluster was already cut over, but the source no longer has that part of its replication stream. So \
             this command cannot tell whether the source has accepted writes since"
        ),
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

/// Whether the source's stream has a write after the cluster's offset, if that is known. Pings to other replicas
/// advance the offset too.
fn has_later_writes(source: &Source, status: &Status) -> Result<Option<bool>> {
    let mut link = source.connect()?;
    let (now, Status { replication_id, offset, .. }) = (link.sample()?, status);
    if now.offset == *offset && now.includes(replication_id, *offset) {
        return Ok(Some(false));
    }
    let next = (offset + 1).to_string();
    if !now.can_resume(replication_id, *offset)
        || !link.ask(&["psync", replication_id, &next])?.starts_with("CONTINUE")
    {
        return Ok(None);
    }
    let len = now.offset.saturating_sub(*offset);
    let mut bytes = vec![0; usize::try_from(len.min(SEARCHED_BYTES_MAX))?];
    link.stream.read_exact(&mut bytes)?;
    let (mut rest, mut words, mut is_complete) = (&bytes[..], Vec::new(), false);
    while resp::words(&mut rest, &mut words).is_some() {
        if !KEEP_DATA.iter().any(|name| is(words[0], name)) {
            return Ok(Some(true));
        }
        is_complete = rest.is_empty() && len <= SEARCHED_BYTES_MAX;
    }
    Ok(is_complete.then_some(false))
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

pub(super) fn stop(
    session: &mut Session,
    allows_eviction: bool,
    allows_incomplete: bool,
) -> Result<()> {
    let before = session.status()?;
    ensure!(before.is_active(), "{}", describe(&before));
    ensure!(
        before.phase == "streaming" || allows_incomplete,
        "{}. Any key may be missing or incomplete. Let --follow complete the copy, or add --allow-incomplete",
        describe(&before)
    );
    check_memory(session, allows_eviction)?;
    let Status { source, offset, replication_id, error, .. } = session.import(&[b"stop"])?;
    // The follower may have failed or begun a new copy since the check.
    if !replication_id.is_empty() && error.is_empty() {
        println!(
            "The cluster accepts writes. It lacks the writes of {source} after offset {offset}."
        );
    } else {
        eprintln!("hovercraft-redis: warning: the copy is incomplete");
        println!("The cluster accepts writes. Any key of {source} may be missing or incomplete.");
        ensure!(
            allows_incomplete,
            "the copy became incomplete while this command ran. For a new copy, run --reset-import, and then --follow \
             with --overwrite"
        );
    }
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
