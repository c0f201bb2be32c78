//! `hovercraft-ctl clients`: client authentication and permissions (design HC16).

mod keys;
mod list;

use core::net::SocketAddr;
use core::time::Duration;
use std::thread;
use std::time::Instant;

use clap::Subcommand;
use hovercraft::access::{AccessList, ListKey, Right};
use hovercraft::wire::{ClusterKeys, MacKey};
use hovercraft_config::Cluster;
use hovercraft_engine::admin_client::auth::{command_of_key, password};
use hovercraft_engine::admin_client::responses::{Grant, IssuedChallenge, KeyRecord, grants};
use hovercraft_engine::admin_client::survey::{Survey, survey};
use hovercraft_engine::admin_client::{get_json, hex};
use r2p2::signed::ClientKey;
use serde_json::json;
use stdio::eprintln;

use super::{AdminError, Context, LATE, REFUSED, Timeouts, WRONG, aligned, get, no_leader, say};

#[derive(Clone, Debug, Subcommand)]
pub(super) enum ClientsCommand {
    /// List the client keys and addresses that have access, and when each key was last used
    List,
    /// Create a key, save it in a file, and give it access
    Add(keys::AddArgs),
    /// End the access of a key
    Revoke(keys::RevokeArgs),
    /// Replace the cluster's access list with the one in cluster.ron, unless that would undo `add` or `revoke`
    Apply {
        /// Allow all clients. This is required when the file has no `clients`
        #[arg(long)]
        open: bool,
        #[command(flatten)]
        patience: Timeouts,
    },
    /// Print the password for read access to the admin endpoint from a browser or curl
    Password,
}

/// Exit code and reason.
type Failure = (u8, String);

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, what: &ClientsCommand) -> u8 {
    let keys = || {
        cli.keys
            .as_ref()
            .ok_or_else(|| (WRONG, format!("{} has no key_file", cli.cluster.file.display())))
    };
    let done = match *what {
        ClientsCommand::List => list::run(cli),
        ClientsCommand::Add(ref args) => keys().and_then(|keys| keys::add(cli, keys, args)),
        ClientsCommand::Revoke(ref args) => keys().and_then(|keys| keys::revoke(cli, keys, args)),
        ClientsCommand::Apply { open, patience } => {
            keys().and_then(|keys| apply(cli, keys, open, patience.or(Duration::from_secs(30))))
        }
        ClientsCommand::Password => keys().map(|keys| {
            let password = password(&keys.first_mac());
            if cli.json { format!("{}\n", json!({"password": password})) } else { password + "\n" }
        }),
    };
    match done {
        Ok(text) => {
            say(&text);
            0
        }
        Err((code, why)) => {
            eprintln!("{why}");
            code
        }
    }
}

/// Notes for `health` on how the file's access list differs from the cluster's. A file need not list added keys.
pub(super) fn notes(cli: &Context<'_>, seen: &Survey) -> Vec<String> {
    compare(cli, seen).unwrap_or_default()
}

/// Whether the file has clients, and `health` would have a note about them.
pub(super) fn differs_from_file(cli: &Context<'_>) -> bool {
    let has_clients = cli.cluster.load_access().is_ok_and(|list| !list.is_open());
    has_clients && !notes(cli, &survey(cli.group, cli.timeout)).is_empty()
}

/// `None` if either list cannot be read.
fn compare(cli: &Context<'_>, seen: &Survey) -> Option<Vec<String>> {
    let (at, file) = (seen.leader()?.0, cli.cluster.file.display());
    let (mut in_force, record) = (in_force(cli, at).ok()?, record(cli, at).unwrap_or_default());
    let cluster = Cluster::load(&cli.cluster.file).ok()?;
    let mut listed = grants(&cluster.load_access().ok()?);
    let is_revoked =
        |one: &mut Grant| record.revoked.iter().any(|it| one.key.as_ref() == Some(&it.key));
    let revoked = listed.extract_if(.., is_revoked);
    let mut notes = Vec::from_iter(revoked.map(|Grant { who, .. }| {
        format!(
            "the client key {who} is revoked. Remove its entry from {file} and the nodes' copies before you delete its \
             file, because a node needs every listed file when it starts without stored data"
        )
    }));
    let is_added = |one: &Grant| record.keys.iter().any(|it| it.added && it.who == one.who);
    in_force.retain(|one| !is_added(one) || listed.iter().any(|it| it.who == one.who));
    if in_force != listed {
        notes.push(format!(
            "the cluster's access list differs from the clients in {file}. A newly bootstrapped cluster would use \
             the file"
        ));
    }
    Some(notes)
}

fn record(cli: &Context<'_>, at: SocketAddr) -> Result<KeyRecord, AdminError> {
    get_json(at, "/clients/keys", cli.timeout)
}

fn of_file(cli: &Context<'_>) -> Result<AccessList, Failure> {
    let loaded = Cluster::load(&cli.cluster.file).and_then(|cluster| cluster.load_access());
    loaded.map_err(|error| (WRONG, error.to_string()))
}

fn in_force(cli: &Context<'_>, at: SocketAddr) -> Result<Vec<Grant>, AdminError> {
    serde_json::from_slice(&get(at, "/clients", cli.timeout)?)
        .map_err(|_| AdminError::Strange("the access list has an unknown format"))
}

fn leader(cli: &Context<'_>) -> Result<SocketAddr, Failure> {
    let seen = survey(cli.group, cli.timeout);
    seen.leader().map(|(at, _)| at).ok_or_else(|| no_leader(&seen))
}

fn refused(why: AdminError) -> Failure {
    match why {
        AdminError::Refused { status: 404, .. } => (
            REFUSED,
            "the leader runs an earlier release, which lacks this command. Upgrade all nodes"
                .to_owned(),
        ),
        AdminError::Refused { status: 409, text } => (REFUSED, text),
        why => (REFUSED, why.to_string()),
    }
}

fn apply(
    cli: &Context<'_>,
    keys: &ClusterKeys,
    open: bool,
    patience: Duration,
) -> Result<String, Failure> {
    let list = of_file(cli)?;
    if list.is_open() != open {
        let why = if open {
            "has `clients`. Remove that section before you use --open"
        } else {
            "has no `clients`. Pass --open to allow all clients"
        };
        return Err((WRONG, format!("{} {why}", cli.cluster.file.display())));
    }
    let send = |at, keys: &ClusterKeys| {
        let leader: IssuedChallenge = get_json(at, "/challenge", cli.timeout)?;
        command_of_key(at, cli.timeout, Some(keys), |key| sealed("apply", &list, key, leader.hkdf))
    };
    command(cli, keys, leader(cli)?, patience, send).map_err(|failed| failed.failure)?;
    if is_client_key(cli) && locks_out(&list, keys) {
        eprintln!(
            "warning: the key of this command may no longer operate. Further commands need the cluster key, or \
             another key with `may: operate`"
        );
    }
    Ok(table(cli, grants(&list)))
}

/// The path of a command that carries a list. Without `hkdf`, the list has the form that release 0.3.0 reads.
fn sealed(command: &str, list: &AccessList, key: Option<&MacKey>, hkdf: bool) -> String {
    let sealed = key.map(|key| match hkdf {
        true => list.encrypt(&ListKey::of_command(key), rand::random(), false),
        false => list.seal(key, rand::random()),
    });
    format!("/clients/{command}?list={}", hex::digits(&sealed.unwrap_or_default()))
}

/// A change that is not known to be in force.
struct Failed {
    failure: Failure,
    /// Whether it can still take effect.
    is_uncertain: bool,
}

/// Sends a change to the leader, first at `at`, until it is in force.
fn command(
    cli: &Context<'_>,
    keys: &ClusterKeys,
    mut at: SocketAddr,
    patience: Duration,
    send: impl Fn(SocketAddr, &ClusterKeys) -> Result<Vec<u8>, AdminError>,
) -> Result<(), Failed> {
    let (begin, keys, mut is_uncertain) = (Instant::now(), sealing(keys), false);
    loop {
        match send(at, &keys) {
            Ok(_) => return Ok(()),
            Err(AdminError::Refused { status: 503, .. } | AdminError::Silent(_)) => {}
            Err(why) => {
                is_uncertain |= !matches!(why, AdminError::Refused { .. });
                return Err(Failed { failure: refused(why), is_uncertain });
            }
        }
        if !core::mem::replace(&mut is_uncertain, true) && !cli.json {
            eprintln!("waiting for a leader to commit the change");
        }
        if begin.elapsed() > patience {
            let why = "timed out before the access list took effect. Run `hovercraft-ctl health`, and repeat this \
                       command";
            return Err(Failed { failure: (LATE, why.to_owned()), is_uncertain });
        }
        thread::sleep(Duration::from_millis(100));
        at = leader(cli).unwrap_or(at);
    }
}

/// The keys under which a list may be sent. Nothing authenticates the refusal of a TLS handshake, so the holder of a
/// leaked second key could otherwise make this program send it the new client keys.
fn sealing(keys: &ClusterKeys) -> ClusterKeys {
    match keys.first_mac().encrypts() {
        true => ClusterKeys::listed(Some(*keys.first()), None, keys.encryption()),
        false => keys.clone(),
    }
}

fn is_client_key(cli: &Context<'_>) -> bool {
    let loaded = Cluster::load(&cli.cluster.file).and_then(|cluster| cluster.load_keys());
    cli.keys != loaded.ok().flatten().map(|file| file.keys())
}

/// Whether this list denies commands to a client key.
fn locks_out(list: &AccessList, keys: &ClusterKeys) -> bool {
    let id = ClientKey::from(keys.first_mac()).id();
    !list.keys().iter().any(|grant| grant.key.id() == id && grant.may == Right::Operate)
}

fn table(cli: &Context<'_>, all: Vec<Grant>) -> String {
    if cli.json {
        return format!("{}\n", json!(all));
    }
    if all.is_empty() {
        return "no access list is in force\n".to_owned();
    }
    let mut lines = vec![["who", "key", "may"].map(str::to_owned).to_vec()];
    lines.extend(
        all.into_iter()
            .map(|one| vec![one.who, one.key.unwrap_or_else(|| "-".to_owned()), one.may]),
    );
    aligned(&lines)
}

#[cfg(test)]
mod tests {
    use hovercraft::access::KeyGrant;
    use hovercraft_config::Encryption;

    use super::*;

    #[test]
    fn an_encrypted_list_is_never_sent_under_the_second_key() {
        let both = |encryption| ClusterKeys::listed(Some([1; 32]), Some(Some([2; 32])), encryption);
        assert_eq!(sealing(&both(Encryption::Off)), both(Encryption::Off));
        let keys = sealing(&both(Encryption::Preferred));
        assert!(keys.first_mac().encrypts() && keys.first() == &[1; 32] && keys.second().is_none());
    }

    #[test]
    fn a_list_locks_out_a_key_that_may_not_operate() {
        let keys = |byte| ClusterKeys::new([byte; 32], None);
        let grant = |byte: u8, may| KeyGrant {
            name: byte.to_string(),
            key: keys(byte).first_mac().into(),
            may,
        };
        let list =
            AccessList::new(vec![grant(1, Right::Operate), grant(2, Right::Write)], Vec::new())
                .unwrap();
        assert_eq!([1, 2, 3].map(|byte| locks_out(&list, &keys(byte))), [false, true, true]);
    }
}
