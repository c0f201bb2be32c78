//! `--cut-over`, `--stop-following`, `--reset-import` and `--follow-status`.
//!
//! A cut-over loses no acknowledged write, for three reasons:
//! 1. The source executes no write after its reply to `CLIENT PAUSE`.
//! 2. The offset that it reports afterwards therefore covers every write that it has acknowledged.
//! 3. The cluster accepts writes only if it has applied that offset of the same stream (I4).

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use stdio::{eprintln, println};

use super::session::{Session, Status};
use super::source::{Sample, Source};

/// Ten years. If the pause ended, the source would acknowledge writes that the cluster never gets.
const PAUSE_MS: &str = "315360000000";
const POLL: Duration = Duration::from_millis(2);

pub(super) fn run(source: &Source, session: &mut Session, timeout: Duration) -> Result<()> {
    let mut link = source.connect()?;
    let (before, status) = (link.sample()?, session.status()?);
    if status.phase == "finished" && status.source == source.address {
        println!("The cluster was already cut over, at offset {}.", status.offset);
        return Ok(());
    }
    let sentinels = link.sentinels()?;
    ensure!(
        sentinels == 0,
        "{sentinels} Sentinels monitor the source. They would replace a paused master, and writes to the new master \
         would be lost. Stop them first"
    );
    // Catching up first keeps the pause short.
    reach(session, &before, timeout).context("the source was not paused")?;
    let mut link = source.connect()?;
    let began = Instant::now();
    let paused = link.ask(&["client", "pause", PAUSE_MS, "write"]).and_then(|_| link.sample());
    let last = match paused.and_then(|last| reach(session, &last, timeout).map(|()| last)) {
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

pub(super) fn stop(session: &mut Session) -> Result<()> {
    let before = session.status()?;
    ensure!(before.is_active(), "{}", describe(&before));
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

pub(super) fn describe(status: &Status) -> String {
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
