//! The `clients` section: access rights (design HC16), and the choice of the key that a program authenticates with.

use core::net::Ipv4Addr;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use hovercraft_types::access::{
    ADDRESSES_MAX, AccessList, AddressGrant, KEYS_MAX, KeyGrant, Right,
};
use hovercraft_types::keys::Encryption;
use serde::{Deserialize, Serialize};

use crate::bounds::Check;
use crate::cluster::{Cluster, Mode};
use crate::error::{ConfigError, Problem};
use crate::key::KeyFile;
use crate::keywords::Keywords;
use crate::settings::Name;

/// The environment variable that selects a program's client key. It holds a key name from cluster.ron, a file path,
/// or `none`.
pub const KEY_VARIABLE: &str = "HOVERCRAFT_KEY";

/// The name that selects no key, unless a key has that name.
const NO_KEY: &str = "none";

/// The rights of a default key, in the order of preference. A revocation of an application's key must lock it out.
const DEFAULT_RIGHTS: [Right; 3] = [Right::Write, Right::Operate, Right::Read];

const RIGHTS: Keywords<Right> = Keywords {
    keywords: &[("read", Right::Read), ("write", Right::Write), ("operate", Right::Operate)],
    choices: "read, write or operate",
};

const WITHOUT_KEY: Keywords<Right> = Keywords {
    keywords: &[("read", Right::Read), ("write", Right::Write)],
    choices: "read or write (operate requires a key)",
};

/// [`Clients`] as written.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ClientsSettings {
    /// Keys, each in a file of its own.
    keys: Vec<ClientKeySettings>,
    /// Addresses that are admitted without a key.
    addresses: Vec<ClientAddressSettings>,
}

/// One key as written.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
struct ClientKeySettings {
    /// The key's name.
    name: String,
    /// `read`, `write` or `operate`.
    may: Name,
    /// The file with the key's 64 hex digits, relative to this file.
    file: String,
}

/// One address or network as written.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
struct ClientAddressSettings {
    /// For example `10.0.0.7` or `10.0.0.0/24`.
    from: String,
    /// `read` or `write`.
    may: Name,
}

/// The clients that are admitted. [`Cluster::load_access`] loads their keys.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Clients {
    pub(crate) written: ClientsSettings,
    /// The right of each key, in the same order.
    rights: Vec<Right>,
    addresses: Vec<AddressGrant>,
}

impl Clients {
    /// The networks that are admitted without a key.
    #[must_use]
    pub fn addresses(&self) -> &[AddressGrant] {
        &self.addresses
    }

    /// Whether any client is admitted without a key.
    pub(crate) fn has_addresses(&self) -> bool {
        !self.addresses.is_empty()
    }
}

impl Check<'_> {
    pub(crate) fn clients(
        &self,
        written: ClientsSettings,
        cluster: &Cluster,
    ) -> Result<Clients, ConfigError> {
        let refused =
            |field: &str, found, remedy| self.error(field, Problem::NotServed { found, remedy });
        if cluster.key_file.is_none() {
            let remedy = "`clients` needs it, because nodes forward requests to each other and forwarded requests could \
                 otherwise be forged";
            return Err(self.error("key_file", Problem::Missing { remedy }));
        }
        if cluster.groups.iter().any(|group| group.mode == Mode::Unreplicated) {
            let remedy = "client keys are stored in the log, and this mode has none; use mode raft with one member";
            return Err(refused("clients", "mode unreplicated".to_owned(), remedy));
        }
        if written == ClientsSettings::default() {
            let remedy = "add a key or an address, or replace `clients` with `authentication: off`";
            return Err(self.error("clients.keys", Problem::Missing { remedy }));
        }
        let lists = [
            ("clients.keys", written.keys.len(), KEYS_MAX),
            ("clients.addresses", written.addresses.len(), ADDRESSES_MAX),
        ];
        for (field, count, most) in lists {
            let _: u64 =
                self.count(field, count as u64, 0..=most as u64, ["", "let clients share them"])?;
        }
        if !written.keys.is_empty() {
            cluster.groups.iter().try_for_each(|group| self.common_prefix(group))?;
        }
        let (mut rights, mut names) = (Vec::new(), Vec::new());
        for (place, key) in written.keys.iter().enumerate() {
            let [name, may] = ["name", "may"].map(|field| format!("clients.keys[{place}].{field}"));
            self.label(&name, &key.name)?;
            self.differs(&name, key.name.clone(), &mut names, "give each key a unique name")?;
            rights.push(self.choice(&may, &key.may, &RIGHTS)?);
        }
        let (mut addresses, mut networks) = (Vec::new(), Vec::new());
        for (place, one) in written.addresses.iter().enumerate() {
            let [from, may] =
                ["from", "may"].map(|field| format!("clients.addresses[{place}].{field}"));
            let remedy = "write an IPv4 address as \"10.0.0.7\", or a network by its first address as \"10.0.0.0/24\"";
            let (network, prefix) = network(&one.from)
                .ok_or_else(|| refused(&from, format!("{:?}", one.from), remedy))?;
            self.differs(
                &from,
                format!("{network}/{prefix}"),
                &mut networks,
                "remove one of them",
            )?;
            addresses.push(AddressGrant {
                network,
                prefix,
                may: self.choice(&may, &one.may, &WITHOUT_KEY)?,
            });
        }
        Ok(Clients { written, rights, addresses })
    }
}

/// Parses an address or a network. `10.0.0.7/24` is rejected because it could mean the host or the network.
fn network(text: &str) -> Option<(Ipv4Addr, u8)> {
    let (ip, prefix) = text.split_once('/').unwrap_or((text, "32"));
    let (ip, prefix): (Ipv4Addr, u8) = (ip.trim().parse().ok()?, prefix.trim().parse().ok()?);
    (ip.to_bits().trailing_zeros() >= 32_u32.checked_sub(prefix.into())?).then_some((ip, prefix))
}

impl Cluster {
    /// Loads the access list from this file and its key files.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] naming a key.
    pub fn load_access(&self) -> Result<AccessList, ConfigError> {
        let Some(clients) = &self.clients else { return Ok(AccessList::default()) };
        // An operator may have no cluster key.
        let of_nodes = self.load_keys().ok().flatten();
        let mut keys = Vec::new();
        for (place, (key, &may)) in clients.written.keys.iter().zip(&clients.rights).enumerate() {
            let (field, path) = (format!("clients.keys[{place}].file"), self.beside(&key.file));
            let file = self.read_key(&field, &path)?;
            let is_it = |nodes: &KeyFile| {
                nodes.first == file.first || nodes.second.as_ref() == Some(&file.first)
            };
            if of_nodes.as_ref().is_some_and(is_it) {
                let remedy = "it contains the cluster key, which would give a client full control; generate a separate key \
                     with `(umask 077; openssl rand -hex 32 > FILE)`";
                return Err(self.refused(&field, path.display().to_string(), remedy));
            }
            keys.push(KeyGrant {
                name: key.name.clone(),
                key: file.keys().first_mac().into(),
                may,
            });
        }
        AccessList::new(keys, clients.addresses.clone()).map_err(|error| {
            self.refused(
                "clients.keys",
                format!("a list whose {error}"),
                "regenerate one of them with `(umask 077; openssl rand -hex 32 > FILE)`",
            )
        })
    }

    /// Loads the key that this program authenticates with. Returns `None` if it can connect without a key.
    ///
    /// [`Self::own_key`] has priority, then `HOVERCRAFT_KEY`. The name `none` selects no key. Without a name, the key
    /// is the weakest one that may write and whose file is readable on this host, or else one that may read.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the selected key cannot be read, or if no key is readable and the client cannot do without
    /// one. It can if some address is admitted, and `encryption` is off.
    pub fn load_own_key(&self) -> Result<Option<KeyFile>, ConfigError> {
        let mut keys = self.clients.iter().flat_map(|all| all.written.keys.iter().zip(&all.rights));
        let (field, path) = match (self.own_key_name(), &self.clients) {
            (Some(name), _) => {
                let path =
                    keys.find(|(key, _)| name == *key.name).map(|(key, _)| self.beside(&key.file));
                // The error omits the value, because it might be the secret itself.
                let choices = "a name from clients.keys, or the path of a key file";
                let unknown = Problem::Choice { found: "(not shown)".to_owned(), choices };
                let path = path.or_else(|| Some(PathBuf::from(&name)).filter(|path| path.exists()));
                if path.is_none() && name == NO_KEY {
                    return Ok(None);
                }
                let field = if self.own_key.is_some() { "the client's key" } else { KEY_VARIABLE };
                (field, path.ok_or_else(|| self.error_of(field, unknown))?)
            }
            (None, None) => return Ok(None),
            (None, Some(clients)) => match self.first_readable_key(&DEFAULT_RIGHTS) {
                Some(key) => ("clients.keys", self.beside(&key.file)),
                None if clients.has_addresses()
                    && (self.encryption == Encryption::Off || clients.rights.is_empty()) =>
                {
                    return Ok(None);
                }
                None => return Err(self.no_readable_key(clients)),
            },
        };
        self.read_key(field, &path).map(Some)
    }

    /// Selects a readable key that may operate, for a program that needs that right. A key that is named stays.
    pub fn prefer_operator_key(&mut self) {
        if self.own_key_name().is_none()
            && let Some(key) = self.first_readable_key(&[Right::Operate])
        {
            self.own_key = Some(key.name.clone());
        }
    }

    /// The first key whose file is readable, with the first of these rights that such a key has.
    fn first_readable_key(&self, rights: &[Right]) -> Option<&ClientKeySettings> {
        let clients = self.clients.as_ref()?;
        let keys = || clients.written.keys.iter().zip(&clients.rights);
        let ranked = rights.iter().flat_map(|right| keys().filter(move |(_, may)| *may == right));
        ranked.map(|(key, _)| key).find(|key| fs::File::open(self.beside(&key.file)).is_ok())
    }

    /// Like [`Self::load_own_key`], for a client that sends requests or receives events (HC30).
    ///
    /// # Errors
    ///
    /// Also if this file sets `encryption` and the client has no key. With `preferred`, the name `none` allows that.
    pub fn load_client_key(&self) -> Result<Option<KeyFile>, ConfigError> {
        let key = self.load_own_key()?;
        let remedy = match self.encryption {
            _ if key.is_some() => return Ok(key),
            Encryption::Off => return Ok(None),
            Encryption::Preferred if self.own_key_name().is_some() => return Ok(None),
            Encryption::Preferred => {
                "the file sets `encryption`, but a client without a key would send clear text. Add `clients.keys`, or \
                 set HOVERCRAFT_KEY to a key file. To allow clear text, set HOVERCRAFT_KEY=none"
            }
            _ => {
                "`encryption: required` does not allow the key `none`. Choose a key from `clients.keys`"
            }
        };
        Err(self.error_of("the client's key", Problem::Missing { remedy }))
    }

    fn own_key_name(&self) -> Option<OsString> {
        let named = self.own_key.clone().map(OsString::from).or_else(|| env::var_os(KEY_VARIABLE));
        named.filter(|name| !name.is_empty())
    }

    /// Names a key file that exists but cannot be opened, or else all the missing ones.
    fn no_readable_key(&self, clients: &Clients) -> ConfigError {
        let paths = Vec::from_iter(clients.written.keys.iter().map(|key| self.beside(&key.file)));
        let unreadable = paths.iter().find_map(|path| {
            let error =
                fs::File::open(path).err().filter(|it| it.kind() != io::ErrorKind::NotFound)?;
            Some(Problem::Key { path: path.clone(), error: error.into() })
        });
        if let Some(problem) = unreadable {
            return self.error_of("clients.keys", problem);
        }
        let paths = Vec::from_iter(paths.iter().map(|path| path.display().to_string()));
        let remedy =
            "a client needs one key file. Copy it to that path, or set HOVERCRAFT_KEY to its path";
        self.error_of(&format!("clients.keys: {}", paths.join(" or ")), Problem::Missing { remedy })
    }

    /// The paths of all key files that a node reads.
    #[must_use]
    pub fn key_paths(&self) -> Vec<PathBuf> {
        let keys = self.clients.iter().flat_map(|all| &all.written.keys);
        self.key_path().into_iter().chain(keys.map(|key| self.beside(&key.file))).collect()
    }

    fn beside(&self, file: &str) -> PathBuf {
        self.file.parent().unwrap_or(Path::new("")).join(file)
    }

    fn read_key(&self, field: &str, path: &Path) -> Result<KeyFile, ConfigError> {
        let problem = |error| self.error_of(field, Problem::Key { path: path.to_owned(), error });
        let file = KeyFile::load(path).map_err(problem)?;
        if file.second.is_some() {
            let remedy = "it contains two keys; give a client's next key its own name and file";
            return Err(self.refused(field, path.display().to_string(), remedy));
        }
        Ok(file.used_with(self.encryption))
    }

    fn refused(&self, field: &str, found: String, remedy: &'static str) -> ConfigError {
        self.error_of(field, Problem::NotServed { found, remedy })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(fields: &str) -> Result<Cluster, String> {
        let group = r#"(mode: raft, members: [(id: 1, data: "10.0.0.1:1", admin: "10.0.0.1:2")])"#;
        let text = format!("({fields}, groups: [{group}])");
        Cluster::from_str_at(Path::new("c.ron"), &text).map_err(|error| error.to_string())
    }

    #[test]
    fn what_is_printed_reads_back() {
        let clients = r#"(keys: [(name: "a", may: Write, file: "a.key")], addresses: [(from: "0.0.0.0/0", may: "read")])"#;
        let cluster = read(&format!("key_file: \"k\", clients: {clients}")).unwrap();
        assert_eq!(Cluster::from_str_at(&cluster.file, &cluster.to_ron()).unwrap(), cluster);
        let missing = cluster.load_access().unwrap_err().to_string();
        assert!(missing.contains("clients.keys[0].file: a.key: cannot be read"), "{missing}");
    }

    #[test]
    fn a_missing_key_file_differs_from_one_that_cannot_be_opened() {
        let said = |second: &str| {
            let keys = format!(
                r#"[(name: "a", may: read, file: "a.key"), (name: "b", may: write, file: "{second}")]"#
            );
            let cluster = read(&format!("key_file: \"k\", clients: (keys: {keys})")).unwrap();
            cluster.no_readable_key(cluster.clients.as_ref().unwrap()).to_string()
        };
        assert!(said("b.key").contains("clients.keys: a.key or b.key: is missing; a client needs"));
        // Even root cannot open this path.
        assert!(said("/dev/null/b").contains("clients.keys: /dev/null/b: cannot be read"));
    }

    #[test]
    fn the_default_key_is_the_weakest_that_may_write() {
        let directory = tempfile::tempdir().unwrap();
        let mut entries = String::new();
        for (byte, may) in [(1, "operate"), (2, "read"), (3, "write"), (4, "write")] {
            let file = directory.path().join(byte.to_string());
            crate::ClusterKey::new([byte; 32]).save_new(&file).unwrap();
            entries += &format!("(name: \"k{byte}\", may: {may}, file: {file:?}),");
        }
        let mut cluster = read(&format!("key_file: \"k\", clients: (keys: [{entries}])")).unwrap();
        cluster.own_key = Some(String::new());
        let chosen = |cluster: &Cluster| cluster.load_own_key().unwrap().unwrap().first.bytes()[0];
        for (named, expected) in [("", 1), ("k2", 2)] {
            let mut tool = Cluster { own_key: Some(named.to_owned()), ..cluster.clone() };
            tool.prefer_operator_key();
            assert_eq!(chosen(&tool), expected);
        }
        for expected in [3, 4, 1, 2] {
            assert_eq!(chosen(&cluster), expected);
            fs::remove_file(directory.path().join(expected.to_string())).unwrap();
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (clients, said) in [
            ("()", "replace `clients` with `authentication: off`"),
            (r#"(keys: [(name: "a", may: all, file: "a")])"#, "choose read, write or operate"),
            (r#"(addresses: [(from: "10.0.0.7/24", may: read)])"#, "by its first address"),
            (r#"(addresses: [(from: "10.0.0.0/33", may: read)])"#, "by its first address"),
            (r#"(addresses: [(from: "10.0.0.7", may: operate)])"#, "operate requires a key"),
        ] {
            let error = read(&format!("key_file: \"k\", clients: {clients}")).unwrap_err();
            assert!(error.contains(said), "{error}");
        }
        assert!(
            read("clients: ()").unwrap_err().contains("key_file: is missing; `clients` needs it")
        );
    }
}
