//! Creates snapshots and digests in a fork while the server continues, and restores from a snapshot.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::path::Path;

use super::{Machine, fields};
use crate::channels::CHANNELS;
use crate::codec::{Coded, put_bytes};
use crate::hooks::{self, EVENTS};
use crate::memory::{LEDGER, arrays};
use crate::resp::{OK, Value, integer};
use crate::server::{Server, Type};
use crate::wire::{DIGEST, MAGIC, RDB_FILE, SOCKET, STATE_FILE, UNSUPPORTED_DATA};
use crate::{
    Bytes, DATABASES, Key, acl, budget, chance, extension, preload, rules, siphash, users,
};

const NOT_UNDERSTOOD: &str = "the snapshot's state is not understood";

fn must(server: &Server, words: &[&[u8]]) -> Result<Value, String> {
    let reply = server.ask(words);
    if reply.is_error() {
        Err(format!("{}: {}", words[0].escape_ascii(), reply.bytes().escape_ascii()))
    } else {
        Ok(reply)
    }
}

/// The keys in an RDB file that belong to modules, such as vector sets, or have an unknown type.
#[derive(Debug, Default)]
pub(super) struct Loaded {
    unsupported: u64,
    first_unsupported: Option<Key>,
}

impl Loaded {
    pub(super) fn add(&mut self, key: &[u8], kind: Type) {
        if kind == Type::Other {
            self.unsupported += 1;
            self.first_unsupported.get_or_insert_with(|| key.to_vec());
        }
    }
}

/// Validates an RDB file from outside a cluster. Snapshots are not validated, because they must load whatever an older
/// release accepted.
fn check_import(server: &Server, loaded: &Loaded) -> Result<(), String> {
    let Some(key) = &loaded.first_unsupported else { return Ok(()) };
    server.select(key[0]);
    Err(format!(
        "{UNSUPPORTED_DATA} cannot serve {} of the RDB file's keys, because the cluster runs no commands for their types. \
         The first is \"{}\" in database {}, of the type {}. Load the file into a standalone server, delete such keys, \
         and save it again",
        loaded.unsupported,
        key[1..key.len().min(200)].escape_ascii(),
        key[0],
        server.ask(&[b"type", &key[1..]]).bytes().escape_ascii()
    ))
}

fn has_expiring_fields(server: &Server) -> bool {
    let keyspace = server.ask(&[b"info", b"keyspace"]);
    rules::expiring_hashes(&String::from_utf8_lossy(keyspace.bytes())) > 0
}

pub(super) fn load_expiring_fields(server: &Server) {
    if has_expiring_fields(server) {
        for db in 0..DATABASES {
            server.select(db);
            fields::load(server, scan(server, b"hash").at(1).elements());
        }
    }
}

/// One page of `SCAN` with all keys of a type in the selected database, sorted.
fn scan(server: &Server, kind: &[u8]) -> Value {
    chance::steady(server, "scan", &[b"scan", b"0", b"type", kind, b"count", b"1000"], false)
}

/// Replaces each score of -0 with 0, in a fork. Loading a snapshot does the same to a sorted set that has shrunk, so
/// the sign must not affect the digest.
fn drop_signs_of_zero(server: &Server) -> Result<(), String> {
    for db in 0..DATABASES {
        server.select(db);
        for key in scan(server, b"zset").at(1).elements().iter().map(Value::bytes) {
            let zeros = must(server, &[b"zrangebyscore", key, b"0", b"0", b"withscores"])?;
            for pair in
                zeros.elements().as_chunks::<2>().0.iter().filter(|pair| pair[1].bytes() == b"-0")
            {
                // The server ignores a new score that equals the old one.
                must(server, &[b"zadd", key, b"1", pair[0].bytes(), b"0", pair[0].bytes()])?;
            }
        }
    }
    Ok(())
}

/// Replaces each array with its hash, in a fork. The server's digest visits every index up to the highest, which can
/// be 2^64 - 2.
fn replace_arrays(server: &Server) -> Result<(), String> {
    for db in 0..DATABASES {
        server.select(db);
        for key in scan(server, b"array").at(1).elements().iter().map(Value::bytes) {
            let mut hash = 0;
            let mut add = |bytes: &[u8]| hash = siphash::hash::<1, 2>([hash, 0], bytes);
            add(server.ask(&[b"arnext", key]).bytes());
            arrays::for_each(server, key, arrays::ALL, |index, value| {
                add(index);
                add(value);
            });
            must(server, &[b"set", key, format!("array {hash}").as_bytes(), b"keepttl"])?;
        }
    }
    Ok(())
}

impl Machine {
    /// The server has read its RDB file, if there is one.
    pub(crate) fn begin(&mut self, server: &Server, name: &[u8]) -> Result<(), String> {
        self.own_server = name.to_vec();
        must(server, &[b"debug", b"set-active-expire", b"0"])?;
        hooks::commands(server);
        budget::begin_anew(server);
        acl::install(server, users::DEFAULT.as_bytes(), &acl::Profile::initial())?;
        EVENTS.take();
        let bytes = match fs::read(STATE_FILE) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                check_import(server, &self.loaded)?;
                if has_expiring_fields(server) {
                    // A new cluster gets these rules anyway, and releases without them refuse the file.
                    self.upgrade(server, b"3-new");
                }
                return self.set_up(server);
            }
            read => read.map_err(|error| error.to_string())?,
        };
        let mut rest = &bytes[..];
        let channels;
        (self.state, (channels, self.kept)) = Coded::take(&mut rest).ok_or(NOT_UNDERSTOOD)?;
        CHANNELS.set(channels);
        if let Some(value) = self.state.settings.get(rules::SETTING.as_bytes()) {
            let known = integer(value).and_then(|it| u8::try_from(it).ok());
            rules::raise(known.filter(|&it| it <= rules::OF_VERSION_3).ok_or(NOT_UNDERSTOOD)?);
        }
        if rules::at_least(3) {
            self.extended = Coded::take(&mut rest).ok_or(NOT_UNDERSTOOD)?;
        }
        if rules::at_least(4) {
            let saved = Coded::take(&mut rest).ok_or(NOT_UNDERSTOOD)?;
            LEDGER.with_borrow_mut(|ledger| (ledger.measurement, ledger.has_old_limit) = saved);
            self.extended.users.lost.0 = Coded::take(&mut rest).ok_or(NOT_UNDERSTOOD)?;
        }
        if rules::at_least(5) {
            load_expiring_fields(server);
        }
        self.count_scripts();
        self.recorded_server = extension::recorded_server(rest).map(<[u8]>::to_vec);
        self.install_users(server)?;
        for script in &self.state.scripts {
            must(server, &[b"script", b"load", script])?;
        }
        for (name, value) in self.state.settings.clone() {
            if name == rules::SETTING.as_bytes() {
                continue;
            }
            let mut reply = Vec::new();
            self.configure(server, &[&name, &value], &mut reply);
            if reply != OK {
                return Err(reply.escape_ascii().to_string());
            }
        }
        Ok(())
    }

    /// See [`crate::wire::FORK`]. The child removes the directory.
    pub(crate) fn fork(&self, server: &Server, folder: &[u8]) -> io::Result<()> {
        let folder = Path::new(OsStr::from_bytes(folder));
        std::env::set_current_dir(folder)?;
        let socket = UnixStream::connect(SOCKET)?;
        preload::in_copy(socket.as_fd(), || {
            let (mut node, mut wanted) = (&socket, [0]);
            let made =
                node.read_exact(&mut wanted).map_err(|error| error.to_string()).and_then(|()| {
                    match wanted {
                        [DIGEST] => Ok((self.digest(server)?, None)),
                        _ => self.save(server).map_err(|why| {
                            format!(
                                "no RDB file was written in {}: is there room? ({why})",
                                folder.display()
                            )
                        }),
                    }
                });
            let _ = fs::remove_dir_all(folder);
            let failed = made.is_err();
            let (front, file) = made.unwrap_or_else(|why| (why.into(), None));
            // Ignore errors. Either the node has exited, or it detects the truncation from the length.
            let _ = send(node, failed, &front, file);
        })
    }

    fn equal_state(&self) -> Bytes {
        let mut bytes = Vec::new();
        self.state.put(&mut bytes);
        CHANNELS.with_borrow(|channels| channels.put(&mut bytes));
        bytes
    }

    fn put_extended(&self, out: &mut Bytes) {
        if rules::at_least(3) {
            self.extended.put(out);
        }
        if rules::at_least(4) {
            LEDGER.with_borrow(|ledger| (ledger.measurement, ledger.has_old_limit).put(out));
            self.extended.users.lost.0.put(out);
        }
    }

    fn save(&self, server: &Server) -> Result<(Bytes, Option<File>), String> {
        must(server, &[b"save"])?;
        let file = File::open(RDB_FILE).map_err(|error| error.to_string())?;
        let mut state = self.equal_state();
        self.kept.put(&mut state);
        self.put_extended(&mut state);
        if let Some(name) = &self.recorded_server {
            extension::put_recorded_server(name, &mut state);
        }
        Ok(([&MAGIC[..], &(state.len() as u64).to_be_bytes(), &state].concat(), Some(file)))
    }

    /// The server's own digest, plus what that omits: expiry times, functions and stream readers.
    fn digest(&self, server: &Server) -> Result<Bytes, String> {
        let mut out = self.equal_state();
        self.put_extended(&mut out);
        // Nodes of release 0.2.0 must get the same digest.
        if rules::at_least(4) {
            drop_signs_of_zero(server)?;
        }
        if rules::at_least(5) && hooks::commands(server).find(&[b"arscan"]).is_some() {
            replace_arrays(server)?;
        }
        must(server, &[b"debug", b"digest"])?.put(&mut out, false);
        for (when, key) in self.expiry.iter() {
            when.put(&mut out);
            put_bytes(&mut out, key);
        }
        fields::put_digest(&mut out);
        let libraries = must(server, &[b"function", b"list", b"withcode"])?;
        let mut codes: Vec<&[u8]> =
            libraries.elements().iter().map(|one| one.field("library_code").bytes()).collect();
        codes.sort_unstable();
        codes.into_iter().for_each(|code| put_bytes(&mut out, code));
        for db in 0..DATABASES {
            server.select(db);
            for stream in scan(server, b"stream").at(1).elements() {
                let groups = server.ask(&[b"xinfo", b"groups", stream.bytes()]);
                groups.put(&mut out, false);
                for group in groups.elements() {
                    let name = group.field("name").bytes();
                    server.ask(&[b"xpending", stream.bytes(), name]).put(&mut out, false);
                }
            }
        }
        Ok(out)
    }
}

fn send(mut node: &UnixStream, failed: bool, front: &[u8], file: Option<File>) -> io::Result<()> {
    let len = front.len() as u64
        + file.as_ref().map(File::metadata).transpose()?.map_or(0, |file| file.len());
    node.write_all(&[&[u8::from(failed)][..], &len.to_be_bytes()].concat())?;
    node.write_all(front)?;
    file.map_or(Ok(0), |mut file| io::copy(&mut file, &mut node)).map(drop)
}
