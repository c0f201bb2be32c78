//! `hovercraft-ctl clients add` and `clients revoke` (design HC16h).
//!
//! Invariants:
//! - C1. A new secret is durable in its file before it is sent. The file appears complete or not at all, and replaces
//!   no other.
//! - C2. An existing file is used only if this command has written it for the same name, and it is private to
//!   the caller. A repeated command then sends the same key, and no other user can supply or know it.
//! - C3. A new file is removed only if the cluster has certainly refused its key.

use core::net::SocketAddr;
use core::time::Duration;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{self, Path, PathBuf};

use clap::{Args, ValueEnum};
use hovercraft::access::{
    AccessList, ClientKey, KeyGrant, ListChangeError, Right, check_added_name,
};
use hovercraft::wire::{ClusterKeys, MacKey};
use hovercraft_config::{Durability, KEY_VARIABLE, KeyFile};
use hovercraft_engine::admin_client::auth::{self, command_of_key};
use hovercraft_engine::admin_client::hex;
use hovercraft_engine::admin_client::responses::KeyRecord;
use rustix::fs::{Mode, OFlags};
use rustix::process::geteuid;
use serde_json::json;
use stdio::eprintln;

use super::{Failure, command, leader, record, refused, sealed};
use crate::ctl::{Context, REFUSED, Timeouts, WRONG};

const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Args, Clone, Debug)]
pub(in crate::ctl) struct AddArgs {
    /// The key's name, such as that of its application
    name: String,
    /// The key's permission
    #[arg(long, value_enum, default_value = "write")]
    may: May,
    /// The file for the key. Default: NAME.key in the current directory
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    patience: Timeouts,
}

#[derive(Args, Clone, Debug)]
pub(in crate::ctl) struct RevokeArgs {
    /// The key's name, as `clients list` shows it
    name: String,
    #[command(flatten)]
    patience: Timeouts,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum May {
    Read,
    Write,
    Operate,
}

pub(super) fn add(
    cli: &Context<'_>,
    keys: &ClusterKeys,
    args: &AddArgs,
) -> Result<String, Failure> {
    let name = &args.name;
    check_added_name(name).map_err(|why| (WRONG, why.to_string()))?;
    let may = match args.may {
        May::Read => Right::Read,
        May::Write => Right::Write,
        May::Operate => Right::Operate,
    };
    let path = args.output.clone().unwrap_or_else(|| format!("{name}.key").into());
    let path = path::absolute(&path).map_err(|error| (WRONG, format!("--output: {error}")))?;
    let file = path.display().to_string();
    let unusable = |error| (REFUSED, format!("{file}: {error}. Choose another file with --output"));
    let (at, before) = leader_record(cli)?;
    let saved = saved_key(&path, name).map_err(unusable)?;
    let key = match &saved {
        Some(key) => key.clone(),
        None if before.keys.iter().any(|it| it.who == *name) => {
            return Err((REFUSED, ListChangeError::NameInUse(name.clone()).to_string()));
        }
        None => save_new_key(&path, name, &before).map_err(unusable)?,
    };
    if saved.is_some() {
        eprintln!("using the key in {file}, which already exists");
    } else if !cli.json {
        eprintln!("saved the key in {file}");
    }
    let id = key.id().to_string();
    let list = AccessList::new(vec![KeyGrant { name: name.clone(), key, may }], Vec::new());
    let list = list.map_err(|why| (WRONG, why.to_string()))?;
    let patience = args.patience.or(PATIENCE);
    let sent = command(cli, keys, at, patience, |at, keys| {
        command_of_key(at, cli.timeout, Some(keys), |key| sealed("add", &list, key, true))
    });
    if let Err(failed) = sent {
        // Another command may have added the key of this file.
        let is_unused = record(cli, at).is_ok_and(|it| it.keys.iter().all(|it| it.key != id));
        let is_refused = saved.is_none() && !failed.is_uncertain && is_unused;
        if is_refused && fs::remove_file(&path).is_ok() && !cli.json {
            eprintln!("removed {file}");
        }
        return Err(failed.failure);
    }
    warn_if_volatile(cli, &format!("list {name} in"));
    if cli.json {
        return Ok(format!(
            "{}\n",
            json!({"who": name, "key": id, "may": may.to_string(), "file": file})
        ));
    }
    Ok(format!(
        "Key {name} ({id}) may {may}. Keep its file secret, because the cluster never returns a key.\n\
         Give the application that file and cluster.ron, and start it with the file's path:\n  \
         {KEY_VARIABLE}={file}\n"
    ))
}

pub(super) fn revoke(
    cli: &Context<'_>,
    keys: &ClusterKeys,
    args: &RevokeArgs,
) -> Result<String, Failure> {
    let (name, (at, before)) = (&args.name, leader_record(cli)?);
    let in_force = before.keys.iter().find(|it| it.who == *name).map(|it| &it.key);
    let revoked = before.revoked.iter().rfind(|it| it.who == *name).map(|it| &it.key);
    // The ID keeps a retry from revoking a later key with this name.
    let id = in_force.or(revoked).ok_or_else(|| {
        (REFUSED, format!("the cluster has no key named {name}. Run `hovercraft-ctl clients list`"))
    })?;
    let path = format!("/clients/revoke?key={id}");
    let send = |at, keys: &ClusterKeys| auth::command(at, cli.timeout, Some(keys), &path);
    command(cli, keys, at, args.patience.or(PATIENCE), send).map_err(|failed| failed.failure)?;
    // The record came from a leader that may not have applied the last list yet.
    let has_name = |(_, now): (_, KeyRecord)| now.keys.iter().any(|it| it.who == *name);
    if in_force.is_none() && leader_record(cli).map(has_name)? {
        return Err((
            REFUSED,
            format!("a new key has the name {name}. To revoke it, repeat this command"),
        ));
    }
    let after = record(cli, at).ok();
    let is_forgotten = |it: &&_| after.as_ref().is_some_and(|after| !after.revoked.contains(it));
    for old in before.revoked.iter().filter(is_forgotten) {
        eprintln!(
            "warning: the record is full, and no longer has the revocation of key {}. Remove that key from every \
             cluster.ron",
            old.who
        );
    }
    warn_if_volatile(cli, &format!("remove {name} from"));
    if cli.json {
        return Ok(format!("{}\n", json!({"who": name, "key": id})));
    }
    Ok(format!(
        "Key {name} ({id}) is revoked. Save a new backup, because earlier ones do not record that.\n\
         If a cluster.ron lists the key, remove that entry before you delete the key's file. A node needs every \
         listed file when it starts without stored data.\n"
    ))
}

/// The leader's address and its record.
fn leader_record(cli: &Context<'_>) -> Result<(SocketAddr, KeyRecord), Failure> {
    let at = leader(cli)?;
    Ok((at, record(cli, at).map_err(refused)?))
}

fn warn_if_volatile(cli: &Context<'_>, edit: &str) {
    if cli.group.durability == Durability::Memory {
        eprintln!(
            "warning: this cluster keeps its log in memory, so a stop of all nodes undoes this change. To keep it, \
             also {edit} the nodes' cluster.ron"
        );
    }
}

/// The first line of the file of an added key.
fn heading(name: &str) -> String {
    format!("# Written by `hovercraft-ctl clients add {name}`. Keep it secret.\n")
}

/// The key that an earlier run has saved (C2). `None` if there is no file.
fn saved_key(path: &Path, name: &str) -> io::Result<Option<ClientKey>> {
    let Ok(metadata) = path.symlink_metadata() else { return Ok(None) };
    let exists = || io::Error::other("it exists, and is never overwritten");
    if !metadata.is_file() {
        return Err(exists());
    }
    // The checks apply to the open file, because the path can be replaced.
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let opened = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    let (metadata, text) = (opened.metadata()?, io::read_to_string(&opened)?);
    let file = KeyFile::from_text(&text).ok().filter(|_| text.starts_with(&heading(name)));
    let file = file.ok_or_else(exists)?;
    if metadata.uid() != geteuid().as_raw() || metadata.mode() & 0o077 != 0 {
        return Err(io::Error::other(
            "another user owns it or has access to it, so its key is not used",
        ));
    }
    sync_directory(path)?;
    Ok(Some(file.keys().first_mac().into()))
}

/// Generates a key with an unused ID, and saves it (C1).
fn save_new_key(path: &Path, name: &str, record: &KeyRecord) -> io::Result<ClientKey> {
    let taken = record.keys.iter().map(|it| &it.key).chain(record.revoked.iter().map(|it| &it.key));
    let taken = Vec::from_iter(taken);
    let (secret, key) = loop {
        let secret: [u8; 32] = rand::random();
        let key = ClientKey::from(MacKey::derive(&secret));
        if !taken.contains(&&key.id().to_string()) {
            break (secret, key);
        }
    };
    let temporary = path.with_added_extension(format!("{:08x}.new", rand::random::<u32>()));
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let text = heading(name) + &hex::digits(&secret) + "\n";
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    let linked = written.and_then(|()| fs::hard_link(&temporary, path));
    linked.and(fs::remove_file(&temporary))?;
    sync_directory(path)?;
    Ok(key)
}

fn sync_directory(file: &Path) -> io::Result<()> {
    File::open(file.parent().unwrap_or(file))?.sync_all()
}
