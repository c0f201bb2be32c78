//! The known differences from Linux. The grammar avoids them, and docs/reference/server-runtime.md describes them.

use super::script::Sequence;
use super::{Interpreter, Kernel, runtime};

/// Calls that show a difference, and the runtime's result for the last of them.
type Probe = (&'static str, &'static str);

/// The names are those in the manual. A difference without a probe needs threads, or depends on the host.
const DIFFERENCES: &[(&str, Option<Probe>)] = &[
    ("permissions", Some((r#"mknod "a S_IFREG; open "a O_RDWR"#, "3"))),
    ("owners", Some((r#"chown ". 0 0"#, "0"))),
    ("directories", Some((r#"mkdir "d 0o755; stat ". >144 #links"#, "1 links, 4096 bytes"))),
    ("access times", None),
    (
        "holes",
        Some((r#"open "a O_RDWR|O_CREAT 0o600; ftruncate 3 0x100000; lseek 3 0 4"#, "1048576")),
    ),
    ("`sendfile`", None),
    ("extended attributes", None),
    ("locks", Some((r#"open ". O_RDONLY; fcntl 3 F_SETLK [ F_RDLCK 0 0 0 ]"#, "EBADF"))),
    ("/dev/fd", Some((r#"pipe2 >8 0; open "/dev/fd/3 O_WRONLY"#, "ENXIO"))),
    ("buffers", Some(("pipe2 >8 0; fcntl 3 F_GETPIPE_SZ", "262144"))),
    ("closed descriptors", None),
    ("edge-triggered epoll", None),
    (
        "`connect`",
        Some((
            concat!(
                "socket AF_INET SOCK_STREAM; bind 3 [ AF_INET,0,0x7f,0x100 0 ] 16; listen 3 1; getsockname 3 $0 [ 16 ]; ",
                "socket AF_INET SOCK_STREAM|SOCK_NONBLOCK; connect 4 $0 16"
            ),
            "0",
        )),
    ),
    (
        "`bind`",
        Some((
            concat!(
                "socket AF_INET SOCK_STREAM; bind 3 [ AF_INET,0,0x7f,0x100 0 ] 16; getsockname 3 $0 [ 16 ]; ",
                "socket AF_INET SOCK_STREAM; bind 4 $0 16"
            ),
            "0",
        )),
    ),
    (
        "datagrams",
        Some((
            r#"socket AF_UNIX SOCK_DGRAM; bind 3 "%1%0a 4; socket AF_UNIX SOCK_DGRAM; connect 4 "%1%0a 4"#,
            "ECONNREFUSED",
        )),
    ),
    (
        "socket options",
        Some((
            "socketpair AF_UNIX SOCK_STREAM 0 >8; getsockopt 3 SOL_SOCKET SO_PEERCRED >12 [ 12 ] #peer",
            "another process",
        )),
    ),
    ("`SHUT_RD`", None),
    ("network interfaces", Some(("socket AF_NETLINK SOCK_DGRAM", "EAFNOSUPPORT"))),
    (
        "resource limits",
        Some((
            r#"{; open "a O_RDWR|O_CREAT 0o600; rt_sigaction 25 [ 1 0 0 0 ] 0 8; setrlimit RLIMIT_FSIZE [ 0x100000 0x100000 ]; ftruncate 3 0x200000; } 0"#,
            "0",
        )),
    ),
    ("priorities", Some(("setpriority 0 0 19; getpriority 0 0", "20"))),
    ("process names", Some((r#"prctl 15 "name; prctl 16 >16"#, r#"0 "server""#))),
    (
        "stopped processes",
        Some((
            "{; } stay; kill c0 SIGSTOP; nanosleep [ 0 200000000 ]; wait4 c0 >4 WNOHANG|WSTOPPED; kill c0 SIGKILL #hidden",
            "no process, status 0x0",
        )),
    ),
    ("CPU time", Some(("setitimer 1 [ 0 0 1000 0 ] 0; getitimer 1 >32", "every 0 s, in 0 s"))),
    ("`vfork`", None),
    ("robust mutexes", None),
    ("missing calls", Some(("inotify_init", "ENOSYS"))),
];

/// The result of each probe's last call that is not hidden.
fn results(interpreter: &Interpreter, kernel: Kernel) -> Vec<(&'static str, String, &'static str)> {
    let probes: Vec<_> =
        DIFFERENCES.iter().filter_map(|&(name, probe)| Some((name, probe?))).collect();
    let sequences: Vec<_> =
        probes.iter().map(|(_, (calls, _))| Sequence(vec![(*calls).to_owned()])).collect();
    let last = |lines: Vec<String>| {
        let line = lines.iter().rev().skip(1).find(|line| !line.ends_with('_')).unwrap();
        line.split_once(" -> ").unwrap().1.to_owned()
    };
    let found = interpreter.run(kernel, &sequences).into_iter().map(last);
    probes.into_iter().zip(found).map(|((name, (_, ours)), found)| (name, found, ours)).collect()
}

pub(super) fn differ_from_the_host(interpreter: &Interpreter) {
    for (name, theirs, ours) in results(interpreter, Kernel::Host) {
        assert_ne!(theirs, ours, "{name}");
    }
}

#[test]
fn the_manual_lists_them_and_the_runtime_has_them() {
    let page = include_str!("../../../../../docs/reference/server-runtime.md");
    let section =
        page.split_once("\n## Differences from Linux\n").unwrap().1.split("\n#").next().unwrap();
    let rows = section.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next());
    assert_eq!(
        rows.skip(1).collect::<Vec<_>>(),
        DIFFERENCES.iter().map(|it| it.0).collect::<Vec<_>>()
    );
    let Some(interpreter) = Interpreter::build() else { return };
    for (name, found, expected) in results(&interpreter, runtime(server_host::Rules::Corrected)) {
        assert_eq!(found, expected, "{name}");
    }
}
