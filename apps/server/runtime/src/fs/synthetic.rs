//! The files that describe the machine. The host's would differ between nodes.

use alloc::format;
use alloc::vec::Vec;

use super::{Body, InodeId, Lower, MISSING, ROOT};
use crate::abi::{AT_FDCWD, Result, S_IFCHR, S_IFLNK, S_IFREG};
use crate::descriptors::Device;
use crate::kernel::Kernel;
use crate::loader::STACK_SIZE;
use crate::process::FIRST_ID;
use crate::sys::ffi::USER_END;

const EMPTY_DIRECTORIES: [&str; 6] = ["/dev", "/dev/shm", "/proc", "/sys", "/tmp", "/var/tmp"];
/// These show the host's subdirectories, such as /run/postgresql, and none of its files.
const SKELETONS: [&str; 3] = ["/run", "/var/log", "/var/cache"];
/// Without its cache, the dynamic linker searches the standard directories. The time zone is UTC.
const HIDDEN: [&str; 7] = [
    "/etc/ld.so.cache",
    "/etc/ld.so.preload",
    "/etc/localtime",
    "/etc/timezone",
    "/etc/resolv.conf",
    "/etc/shadow",
    "/etc/mtab",
];
/// An image is equal on all nodes, and no other server uses it. It therefore shows these parts of the lists above.
const SHOWN_FROM_IMAGE: [&str; 3] = ["/var/log", "/var/cache", "/etc/ld.so.cache"];
const DEVICES: [(&str, Device); 6] = [
    ("/dev/null", Device::Null),
    ("/dev/zero", Device::Zero),
    ("/dev/random", Device::Random),
    ("/dev/urandom", Device::Random),
    ("/dev/stdout", Device::Log),
    ("/dev/stderr", Device::Log),
];
const TEXTS: [(&str, &str); 11] = [
    ("/etc/group", "root:x:0:\nserver:x:1000:\nnogroup:x:65534:\n"),
    ("/etc/hostname", "localhost\n"),
    ("/etc/hosts", "127.0.0.1 localhost\n"),
    ("/etc/machine-id", "00000000000000000000000000000001\n"),
    ("/etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files\n"),
    (
        "/proc/cpuinfo",
        "processor\t: 0\nmodel name\t: HovercRaft virtual CPU\ncpu MHz\t\t: 1000.000\nflags\t\t: fpu\n\n",
    ),
    ("/proc/self/statm", "25000 10000 0 0 0 0 0\n"),
    ("/proc/sys/net/core/somaxconn", "4096\n"),
    ("/proc/sys/vm/overcommit_memory", "1\n"),
    ("/sys/devices/system/cpu/online", "0\n"),
    ("/sys/devices/system/cpu/possible", "0\n"),
];

/// The end of a time zone file (RFC 8536), from its count of types on: one type, with the offset 0 and this name.
const UTC: &[u8] = b"\x01\0\0\0\x04\0\0\0\0\0\0UTC\0";

impl Kernel {
    /// Resolves a directory, and creates what is missing of its path.
    pub(super) fn make_directories(&mut self, path: &[u8]) -> Result<InodeId> {
        let ends =
            path.iter().enumerate().filter(|&(at, &byte)| at > 0 && byte == b'/').map(|(at, _)| at);
        for end in ends.chain([path.len()]) {
            let place = self.place(AT_FDCWD, &path[..end], true)?;
            let _ = self.link_new(&place, |fs, now| fs.create_directory(0o755, None, now));
        }
        let id = self.resolve(AT_FDCWD, path, true)?;
        self.fs.directory(id).map(|_| id)
    }

    /// Gives an inode a name, without asking the host what it has there.
    fn put_at(&mut self, path: &str, id: InodeId) {
        let (parent, name) = path.rsplit_once('/').unwrap_or_default();
        let parent =
            if parent.is_empty() { Ok(ROOT) } else { self.make_directories(parent.as_bytes()) };
        let _ = parent.and_then(|parent| self.fs.cover(parent, name.as_bytes(), id));
    }

    fn put_text(&mut self, path: &str, text: &[u8]) {
        let id = self.fs.create(S_IFREG | 0o644, Body::File { hash: 0 }, self.fs.started);
        let _ = self.fs.write(id, 0, text, self.fs.started);
        self.put_at(path, id);
    }

    pub(super) fn build_synthetic_files(&mut self) {
        let now = self.fs.started;
        let root = self.fs.create_directory(
            0o755,
            Some(Lower { path: Vec::new(), hides_files: false }),
            now,
        );
        self.fs[root].links = 1;
        let has_image = self.has_image;
        let is_replaced = |path: &&str| !(has_image && SHOWN_FROM_IMAGE.contains(path));
        for path in EMPTY_DIRECTORIES.into_iter().chain(SKELETONS).filter(is_replaced) {
            let lower =
                SKELETONS.contains(&path).then(|| Lower { path: path.into(), hides_files: true });
            let id = self.fs.create_directory(
                if path.ends_with("tmp") { 0o1777 } else { 0o755 },
                lower,
                now,
            );
            self.put_at(path, id);
        }
        HIDDEN.into_iter().filter(is_replaced).for_each(|path| self.put_at(path, MISSING));
        TEXTS.into_iter().for_each(|(path, text)| self.put_text(path, text.as_bytes()));
        for (path, device) in DEVICES {
            let id = self.fs.create(S_IFCHR | 0o666, Body::Device(device), now);
            self.put_at(path, id);
        }
        let first = format!("/proc/{FIRST_ID}");
        for (path, body) in
            [("/proc/self/exe", Body::Executable), (&first, Body::Symlink("self".into()))]
        {
            let id = self.fs.create(S_IFLNK | 0o777, body, now);
            self.put_at(path, id);
        }
        let users =
            b"root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\nserver:x:1000:1000::";
        self.put_text("/etc/passwd", &[&users[..], &self.program.data, b":/bin/sh\n"].concat());
        let ([total, free], stack) =
            (self.reported_memory().map(|it| it >> 10), USER_END - STACK_SIZE);
        let times = "0 0 0 0 0 0 0 0 20 0 1 0 1 102400000 10000 0 0 0";
        for (path, text) in [
            (
                "/proc/meminfo",
                format!("MemTotal: {total} kB\nMemFree: {free} kB\nMemAvailable: {free} kB\n"),
            ),
            // libc finds the first thread's stack here.
            ("/proc/self/maps", format!("{stack:x}-{USER_END:x} rw-p 00000000 00:00 0 [stack]\n")),
            (
                "/proc/self/stat",
                format!(
                    "{FIRST_ID} (server) R 1 {FIRST_ID} {FIRST_ID} 0 -1 0 {times} {}{}\n",
                    USER_END - 4_096,
                    " 0".repeat(24)
                ),
            ),
        ] {
            self.put_text(path, text.as_bytes());
        }
        if self.is_corrected {
            self.build_corrected_files();
        }
        self.show_named_temporary_files();
    }

    fn build_corrected_files(&mut self) {
        let now = self.fs.started;
        let links = self.fs.create_directory(0o500, None, now);
        self.put_at("/proc/self/fd", links);
        self.fs.descriptor_links = links;
        for (path, target) in [("/dev/fd", "/proc/self/fd"), ("/dev/stdin", "/proc/self/fd/0")] {
            let id = self.fs.create(S_IFLNK | 0o777, Body::Symlink(target.into()), now);
            self.put_at(path, id);
        }
        // /usr/share/zoneinfo has a link to this file, and PostgreSQL lists no zones if that is broken.
        self.put_text("/etc/localtime", &[&b"TZif"[..], &[0; 35], UTC].concat());
        self.put_text("/etc/timezone", b"Etc/UTC\n");
        // The host's users differ between nodes. These names are the server's own user, so it can switch to them.
        let named = self.program.environment.iter().filter_map(|it| it.strip_prefix(b"USER="));
        let named =
            named.filter(|it| !it.is_empty() && !it.contains(&b':') && !it.contains(&b'\n'));
        let aliases: Vec<Vec<u8>> = named.chain([&b"www-data"[..]]).map(<[u8]>::to_vec).collect();
        let user = [b":x:1000:1000::", &self.program.data[..], b":/bin/sh\n"].concat();
        for (path, rest) in [("/etc/passwd", &user[..]), ("/etc/group", b":x:1000:\n")] {
            let lines: Vec<u8> = aliases.iter().flat_map(|name| [name, rest].concat()).collect();
            if let Ok(id) = self.resolve(AT_FDCWD, path.as_bytes(), true) {
                let _ = self.fs.write(id, self.fs[id].size, &lines, now);
            }
        }
    }

    /// The host's temporary files are hidden, except for those that the server's description names.
    fn show_named_temporary_files(&mut self) {
        let (program, hidden) = (&self.program, self.hidden_data_path());
        let texts: Vec<Vec<u8>> = program
            .arguments
            .iter()
            .chain(&program.environment)
            .chain([&program.data])
            .cloned()
            .collect();
        for word in texts.iter().flat_map(|text| text.split(|byte| b" =:,;\"'".contains(byte))) {
            for directory in ["/tmp/", "/var/tmp/", "/dev/shm/", "/run/"] {
                let name = word
                    .strip_prefix(directory.as_bytes())
                    .and_then(|rest| rest.split(|&byte| byte == b'/').next());
                let (Some(name @ [_, ..]), Ok(parent)) =
                    (name, self.resolve(AT_FDCWD, directory.as_bytes(), true))
                else {
                    continue;
                };
                if name != b"."
                    && name != b".."
                    && hidden != Some([directory.as_bytes(), name].concat())
                    && self.fs.directory(parent).is_ok_and(|it| !it.entries.contains_key(name))
                {
                    let lower =
                        Lower { path: directory.trim_end_matches('/').into(), hides_files: false };
                    let id = self.look_up_on_host(&lower, name);
                    let _ = self.fs.cover(parent, name, id);
                }
            }
        }
    }
}
