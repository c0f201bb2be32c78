//! `hovercraft-ctl init`: writes the files of a new cluster, with authentication, encryption and a log on disk.
//!
//! It overwrites nothing, and a failure leaves nothing behind.

mod dpdk;
mod hosts;
pub(super) mod newcomer;
mod server;
mod steps;

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{self, Path, PathBuf};

use hovercraft::wire::MacKey;
use hovercraft_config::{CLUSTER_FILE, Cluster, Problem};
use hovercraft_engine::admin_client::hex;
use r2p2::signed::ClientKey;
use serde_json::json;
use stdio::eprintln;

use self::hosts::Host;
use self::server::ServerArgs;
use super::{REFUSED, WRONG, fail, say};

const CONFIG: &str = "cluster.ron";
const KEY_FILES: [&str; 3] = ["cluster.key", "app.key", "operator.key"];

/// The password of the Redis proxies.
const REDIS_PASSWORD: &str = "redis.password";

/// The directory of a local cluster's data, beside its cluster.ron.
const LOCAL_DATA: &str = "data";

#[derive(clap::Args, Clone, Debug)]
pub(super) struct InitArgs {
    /// One name or IP address for each node, usually three. Repeat a host to run several nodes on it. HOST:PORT or
    /// [IPV6]:PORT chooses the UDP port instead of 8000. The admin port is 1000 higher
    #[arg(required = true, value_name = "HOST")]
    hosts: Vec<String>,
    /// The nodes run on DPDK. Each HOST is then ADMIN=DATA/PREFIX or ADMIN=DATA/PREFIX,GATEWAY, such as
    /// 10.1.0.1=10.0.1.5/24,10.0.1.1. ADMIN is the host's kernel address or name. A name must not resolve to
    /// loopback, as a host's own name does in Debian's /etc/hosts. DATA or DATA:PORT is an unused address
    /// for its second NIC. For a ConnectX that the kernel shares, give only the host's IP address
    #[arg(long)]
    dpdk: bool,
    /// Where to write the files. It is created if necessary
    #[arg(long, value_name = "DIR", default_value = ".")]
    directory: PathBuf,
    /// The service that the nodes run: kv, redis, server, synthetic, or the name of your own
    #[arg(long, value_name = "NAME", default_value = "kv", value_parser = label)]
    service: String,
    /// The cluster's name in logs, metrics and tools
    #[arg(long, value_name = "NAME", default_value = "hovercraft", value_parser = label)]
    name: String,
    #[command(flatten)]
    server: ServerArgs,
}

fn label(text: &str) -> Result<String, &'static str> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let is_valid = (1..=63).contains(&text.len()) && text.chars().all(is_allowed);
    is_valid.then(|| text.to_owned()).ok_or("must be 1 to 63 letters, digits, `-` or `_`")
}

/// Exit code and reason.
type Failure = (u8, String);

/// How the nodes will run.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Setup {
    /// On this machine, from a shell.
    Local,
    /// As the packages' systemd units, after the files have been installed.
    Units,
    /// As those units, and the files are in their directory already.
    UnitsInPlace,
}

/// Returns the exit code.
pub(super) fn run(args: &InitArgs, json: bool) -> u8 {
    init(args, json).map_or_else(fail, |text| {
        say(&text);
        0
    })
}

fn init(args: &InitArgs, json: bool) -> Result<String, Failure> {
    args.server.check(&args.service).map_err(|why| (WRONG, why))?;
    let parse = if args.dpdk { dpdk::parse } else { hosts::parse };
    let hosts = parse(&args.hosts).map_err(|why| (WRONG, why))?;
    let directory = path::absolute(&args.directory)
        .map_err(|error| (WRONG, format!("--directory {:?}: {error}", args.directory)))?;
    let check = |setup| {
        let text = config(args, &hosts, setup);
        let cluster = Cluster::from_str_at(&directory.join(CONFIG), &text);
        Ok((cluster.map_err(|error| (WRONG, explain(&error.problem, args)))?, text))
    };
    let (resolved, _) = check(Setup::Units)?;
    if args.dpdk {
        dpdk::check(&hosts, &resolved.groups[0].members).map_err(|why| (WRONG, why))?;
    }
    let setup = setup_of(&resolved)?;
    let (cluster, text) = check(setup)?;
    let keys = KEY_FILES.into_iter().zip(new_keys());
    let keys = keys.map(|(name, key)| (name, hex::digits(&key) + "\n", 0o600));
    let password = (REDIS_PASSWORD, hex::digits(&rand::random::<[u8; 32]>()) + "\n", 0o600);
    let secrets = keys.chain((args.service == "redis").then_some(password));
    let files = Vec::from_iter([(CONFIG, text, 0o644)].into_iter().chain(secrets));
    let names = Vec::from_iter(files.iter().map(|(name, ..)| *name));
    let data = (setup == Setup::Local).then_some(LOCAL_DATA);
    let mut paths = names.iter().copied().chain(data).map(|name| directory.join(name));
    if let Some(path) = paths.find(|path| path.symlink_metadata().is_ok()) {
        let remedy = "and init overwrites nothing. Choose another place with --directory";
        return Err((REFUSED, format!("{} exists, {remedy}", path.display())));
    }
    write_all(&directory, &files).map_err(|why| (REFUSED, why))?;
    cluster.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    dpdk::warnings(&hosts).iter().for_each(|warning| eprintln!("warning: {warning}"));
    if let Some(host) = hosts::shared(&hosts).filter(|_| setup != Setup::Local) {
        eprintln!("warning: several nodes run on {host}, so they fail together");
    }
    let steps = steps::after(setup, &directory, &hosts, args);
    Ok(if json {
        let directory = directory.to_string_lossy();
        format!("{}\n", json!({"directory": directory, "files": names, "steps": steps}))
    } else {
        let steps: String = steps.iter().map(ToString::to_string).collect();
        format!(
            "Wrote {} to {}. Keep the keys secret.\n{steps}",
            names.join(", "),
            directory.display()
        )
    })
}

/// The text of a problem in a file that was never written.
fn explain(problem: &Problem, args: &InitArgs) -> String {
    match problem {
        Problem::Duplicate { found, .. } if args.dpdk => dpdk::repeated(found),
        Problem::Duplicate { found, .. } => {
            format!("two hosts have the address {found}. To repeat a host, spell it the same way")
        }
        problem => format!("these hosts cannot form a cluster: {problem}"),
    }
}

fn setup_of(cluster: &Cluster) -> Result<Setup, Failure> {
    let members = &cluster.groups[0].members;
    let local = members.iter().filter(|member| member.data.ip().is_loopback()).count();
    if local > 0 && local < members.len() {
        let why =
            "the other hosts cannot reach a loopback address. Use this machine's network address";
        return Err((WRONG, why.to_owned()));
    }
    Ok(match local {
        _ if cluster.file == Path::new(CLUSTER_FILE) => Setup::UnitsInPlace,
        0 => Setup::Units,
        _ => Setup::Local,
    })
}

/// The keys for [`KEY_FILES`].
fn new_keys() -> [[u8; 32]; 3] {
    loop {
        let keys: [[u8; 32]; 3] = rand::random();
        // An access list needs distinct IDs, which have only 16 bits.
        let [_, app, operator] = keys.map(|key| ClientKey::from(MacKey::derive(&key)).id());
        if app != operator {
            return keys;
        }
    }
}

/// The text of cluster.ron.
fn config(args: &InitArgs, hosts: &[Host], setup: Setup) -> String {
    let (InitArgs { name, service, .. }, server) = (args, args.server.section(args.dpdk));
    let setting = |host: &Host| host.network.map(|network| network.setting());
    // The group's setting also applies to `lancet --dpdk`, and to members that are added later.
    let is_common = hosts.iter().all(|host| setting(host) == setting(&hosts[0]));
    let common = setting(&hosts[0]).filter(|_| is_common);
    let common = common.map(|it| format!("    {it},\n")).unwrap_or_default();
    let member = |(id, host): (u8, &Host)| format!("      {},\n", host.entry(id, !is_common));
    let members: String = (1..).zip(hosts).map(member).collect();
    let data = if setup == Setup::Local { LOCAL_DATA } else { "/var/lib/hovercraft" };
    let [cluster, app, operator] = KEY_FILES;
    let redis = match service.as_str() {
        "redis" => format!("    redis: (password_file: \"{REDIS_PASSWORD}\"),\n"),
        _ => String::new(),
    };
    format!(
        r#"// Nodes, clients and tools all read this file. Paths are relative to it.
// docs/reference/configuration.md lists all settings.
(
  name: "{name}",

  // Nodes need all three key files. A client needs only its own.
  key_file: "{cluster}",
  clients: (keys: [
    (name: "app", may: write, file: "{app}"),
    (name: "operator", may: operate, file: "{operator}"),
  ]),
  encryption: required,

  groups: [(
    service: "{service}",
{server}{redis}    durability: disk,
    data_dir: "{data}/{{id}}",
{common}
    // Clients send a copy of each long request to every node. If the network has multicast, this saves the copies:
    // multicast: "239.10.1.1:8000",

    // `data` is the UDP address for requests and replication. `admin` is the TCP address for tools and metrics.
    members: [
{members}    ],
  )],
)
"#
    )
}

/// Creates the directory, and in it files with these names, contents and modes. A failure removes what was created.
fn write_all(directory: &Path, files: &[(&str, String, u32)]) -> Result<(), String> {
    let missing = directory.ancestors().take_while(|path| path.symlink_metadata().is_err());
    let (missing, mut created) = (Vec::from_iter(missing), Vec::new());
    let mut write = |path: &Path, text: &str, mode| {
        let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
        created.push(path.to_owned());
        // The umask must not hide cluster.ron from the nodes' user.
        file.set_permissions(fs::Permissions::from_mode(mode))?;
        file.write_all(text.as_bytes()).and_then(|()| file.sync_all())
    };
    let failed = |path: &Path, error: io::Error| {
        format!("cannot create {}: {error}. Choose another place with --directory", path.display())
    };
    let written = fs::create_dir_all(directory).map_err(|error| failed(directory, error));
    let written = written.and_then(|()| {
        files.iter().try_for_each(|(name, text, mode)| {
            let path = directory.join(name);
            write(&path, text, *mode).map_err(|error| failed(&path, error))
        })
    });
    if written.is_err() {
        // The first error is the one to report.
        created.iter().for_each(|path| _ = fs::remove_file(path));
        missing.iter().for_each(|path| _ = fs::remove_dir(path));
    }
    written
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn init_in(directory: &Path, hosts: &str) -> Result<String, Failure> {
        let dpdk = hosts.starts_with("--dpdk ");
        let hosts = hosts.split(' ').skip(dpdk.into()).map(str::to_owned).collect();
        let (service, name) = ("kv".to_owned(), "orders".to_owned());
        let (directory, server) = (directory.to_owned(), ServerArgs::default());
        init(&InitArgs { hosts, dpdk, directory, service, name, server }, false)
    }

    #[test]
    fn a_cluster_for_the_units_is_secure_and_keeps_its_data_in_their_directory() {
        use hovercraft_config::{Durability, Encryption};

        let temporary = tempfile::tempdir().unwrap();
        let steps = init_in(temporary.path(), "fd00::1 [fd00::2] [fd00::3]:7000").unwrap();
        assert!(steps.contains("enable --now hovercraft-node@3"), "{steps}");
        let installs = Vec::from_iter(steps.lines().filter(|it| it.contains("sudo install")));
        let guard = "  sudo test ! -e /etc/hovercraft/cluster.ron && ";
        assert!(installs.iter().all(|it| it.starts_with(guard)) && installs[1].contains("644"));
        let cluster = Cluster::load(&temporary.path().join(CONFIG)).unwrap();
        let group = &cluster.groups[0];
        assert_eq!(
            (cluster.encryption, group.durability),
            (Encryption::Required, Durability::Disk)
        );
        assert_eq!((group.multicast, &cluster.warnings[..]), (None, &[][..]));
        let third = group.members[2];
        assert_eq!(cluster.data_dir(group, third.id).unwrap(), Path::new("/var/lib/hovercraft/3"));
        assert_eq!(third.admin.to_string(), "[fd00::3]:8000");
        assert_eq!(cluster.load_access().unwrap().keys().len(), 2);
        for name in KEY_FILES {
            let mode = fs::metadata(temporary.path().join(name)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{name}");
        }
    }

    #[test]
    fn a_dpdk_cluster_gets_both_addresses_and_its_routes() {
        for (hosts, written, second) in [
            (
                "10.1.0.1=10.0.0.1/20 10.1.0.2=10.0.5.2:7000/20",
                ["\n    dpdk: (prefix: 20),\n", r#""10.0.5.2:7000", admin: "10.1.0.2:8000"),"#],
                "10.0.5.2",
            ),
            (
                "10.1.0.1=10.0.1.5/32,10.0.1.1 10.0.2.5",
                [r#"9000", dpdk: (prefix: 32, gateway: "10.0.1.1")),"#, r#""10.0.2.5:9000"),"#],
                "10.0.2.5",
            ),
            (
                "10.1.0.1=fd00::5/64,fe80::1 [fd00:0:2::5]",
                [r#"(ipv6_prefix: 64, ipv6_gateway: "fe80::1")),"#, r#"data: "[fd00::5]:8000""#],
                "fd00:0:2::5",
            ),
        ] {
            let temporary = tempfile::tempdir().unwrap();
            let steps = init_in(temporary.path(), &format!("--dpdk {hosts}")).unwrap();
            let text = fs::read_to_string(temporary.path().join(CONFIG)).unwrap();
            assert!(written.iter().all(|part| text.contains(part)), "{text}");
            let start = format!("{second} && sudo systemctl enable --now hovercraft-node-dpdk@2\n");
            assert!(steps.contains(&start), "{steps}");
        }
    }

    #[test]
    fn the_umask_does_not_change_a_mode() {
        let temporary = tempfile::tempdir().unwrap();
        write_all(temporary.path(), &[("file", String::new(), 0o666)]).unwrap();
        let mode = fs::metadata(temporary.path().join("file")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o666);
    }

    #[test]
    fn a_refusal_leaves_nothing_behind() {
        let temporary = tempfile::tempdir().unwrap();
        let count = || fs::read_dir(temporary.path()).unwrap().count();
        for (hosts, said) in [
            ("127.0.0.1 10.0.0.2 10.0.0.3", "cannot reach a loopback address"),
            ("0.0.0.0", "wildcard"),
            ("127.0.0.1 localhost", "spell it the same way"),
            ("10.0.0.1 fd00::1", "cannot form a cluster"),
            ("--dpdk a=10.0.1.5/24 A=10.0.1.6/24", "a is listed twice"),
            ("--dpdk db1", "is not an IP address"),
            ("--dpdk 127.0.0.1", "cannot reach a loopback"),
            ("--dpdk 10.1.0.1=10.0.0.1", "the prefix is missing"),
            ("--dpdk 10.1.0.1:9=10.0.0.1/8", "without a port"),
            ("--dpdk 10.1.0.1=10.0.0.1:65000/8", "must be 1 to 64535"),
            ("--dpdk 10.1.0.1=10.0.0.1/33", "must be 1 to 32"),
            ("--dpdk 10.1.0.1=10.0.0.1/32", "add `,GATEWAY`"),
            ("--dpdk 10.1.0.1=10.0.0.0/24", "cannot have the address"),
            ("--dpdk 10.1.0.1=10.0.0.1/24,10.0.1.1", "another host in 10.0.0.1/24"),
            ("--dpdk 10.1.0.1=10.0.0.1/24,fe80::1", "another host in"),
            ("--dpdk 10.0.0.1=10.0.0.1/24", "both the kernel and DPDK"),
            ("--dpdk 10.1.0.1=10.0.0.1/24 10.1.0.2=10.0.0.1:7000/24", "listed twice"),
            ("--dpdk 10.1.0.1=10.0.0.1/24 10.1.0.1=10.0.0.2/24", "listed twice"),
            ("--dpdk 10.1.0.1=10.0.0.1/16 10.1.0.2=10.0.1.2/24", "=10.0.1.2/24,GATEWAY"),
            ("--dpdk 10.1.0.1=10.0.0.1/24 10.0.0.255", "broadcast address"),
            ("--dpdk 10.1.0.1=10.0.0.1/24,10.0.0.2 10.0.0.2", "also given as the gateway"),
            ("--dpdk 10.1.0.1=10.0.0.1/24 10.1.0.2=fd00::2/64", "cannot form a cluster"),
        ] {
            let (code, why) = init_in(&temporary.path().join("new"), hosts).unwrap_err();
            assert!(code == WRONG && why.contains(said) && count() == 0, "{why}");
        }
        for name in ["operator.key", LOCAL_DATA] {
            let path = temporary.path().join(name);
            std::os::unix::fs::symlink("nowhere", &path).unwrap();
            let (code, why) = init_in(temporary.path(), "127.0.0.1").unwrap_err();
            assert!(code == REFUSED && why.contains(name) && count() == 1, "{why}");
            fs::remove_file(path).unwrap();
        }
        let files = ["first", "no/second"].map(|name| (name, String::new(), 0o600));
        write_all(&temporary.path().join("a/b"), &files).unwrap_err();
        assert_eq!(count(), 0);
    }
}
