//! `--apply-to`: sends the settings and users of a redis.conf to a proxy.
//!
//! A refusal changes nothing. The users and the limit are checked first, and all settings are one `CONFIG SET`. Each
//! command can be repeated.

use std::io;

use anyhow::{Context, Result, bail, ensure};

use super::settings::Change;
use super::source::{Connection, field, has_keys};

/// `ACL SETUSER` stops at the first invalid rule, names it, and changes nothing. So this last rule makes it a dry run.
const INVALID_RULE: &str = "hovercraft-dry-run";

const INTERRUPTED: &str =
    "only a part of the file may be applied. Remove the cause, and run the command again";

fn settings_and_users(changes: &[Change]) -> (Vec<&Change>, Vec<&Change>) {
    changes.iter().partition(|change| change.words[0] == b"config")
}

fn ask(proxy: &mut Connection, words: &[Vec<u8>]) -> Result<String> {
    proxy.send(words)?;
    proxy.reply(&String::from_utf8_lossy(&words[0]).to_uppercase())
}

pub(super) fn check(
    proxy: &mut Connection,
    changes: &[Change],
    allows_eviction: bool,
) -> Result<()> {
    let (settings, users) = settings_and_users(changes);
    for Change { place, words } in users {
        if let Err(error) = ask(proxy, &[&words[..], &[INVALID_RULE.into()]].concat())
            && !error.to_string().contains(&format!("modifier '{INVALID_RULE}'"))
        {
            return Err(error.context(place.clone()));
        }
    }
    if allows_eviction { Ok(()) } else { check_limit(proxy, &settings) }
}

fn check_limit(proxy: &mut Connection, settings: &[&Change]) -> Result<()> {
    let [limit, policy] = ["maxmemory", "maxmemory-policy"].map(|name| {
        let change = settings.iter().find(|change| change.words[2] == name.as_bytes())?;
        Some(String::from_utf8_lossy(&change.words[3]).to_lowercase())
    });
    if limit.is_none() && policy.is_none() {
        return Ok(());
    }
    let info = proxy.ask(&["info"])?;
    let old = ["maxmemory", "maxmemory_policy"].map(|name| field(&info, name));
    // The cluster refuses a negative limit.
    let limit = limit.as_deref().unwrap_or(old[0]).parse::<u64>().unwrap_or(0);
    if limit == 0 || policy.as_deref().unwrap_or(old[1]) == "noeviction" || !has_keys(&info) {
        return Ok(());
    }
    ensure!(
        old != ["0", "noeviction"],
        "the limit may evict keys, and the cluster has not measured them yet. Send a proxy `CONFIG SET maxmemory \
         1000gb` and run this command again, or add --allow-eviction"
    );
    let used: u64 = field(&info, "used_memory").parse().context("INFO lacks used_memory")?;
    ensure!(
        used <= limit,
        "the data counts as {used} bytes, so a maxmemory of {limit} would evict up to {} % of it. Write `maxmemory \
         {}mb` into the file, or add --allow-eviction",
        ((used - limit) * 100).div_ceil(used),
        (used + used / 10).div_ceil(1 << 20)
    );
    Ok(())
}

pub(super) fn run(proxy: &mut Connection, changes: &[Change]) -> Result<()> {
    let (settings, users) = settings_and_users(changes);
    let mut words = vec![b"config".to_vec(), b"set".to_vec()];
    words.extend(settings.iter().flat_map(|change| change.words[2..].iter().cloned()));
    if !settings.is_empty()
        && let Err(error) = ask(proxy, &words)
    {
        let text = error.to_string();
        if error.is::<io::Error>() || text.contains("CLUSTERDOWN") || text.contains("INDOUBT") {
            return Err(error.context(INTERRUPTED));
        }
        let named = |word: &str| settings.iter().find(|it| it.words[2] == word.as_bytes());
        let place =
            text.split([' ', '\'', ':']).find_map(named).map(|it| format!("{}: ", it.place));
        bail!("nothing was applied: {}{text}", place.unwrap_or_default());
    }
    for Change { place, words } in users {
        ask(proxy, words).context(place.clone()).context(INTERRUPTED)?;
    }
    Ok(())
}
