//! Images: their format, their answers, and the selection of their files.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::{FileExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use server_host::image::{Image, Recipe};
use server_host::{Answer, Attributes, Host, Instance, Options, Output, Program, Query};
use sha2::{Digest, Sha256};
use tempfile::TempDir;

/// A directory `tree`, and space for images beside it.
struct Site(TempDir);

impl Site {
    fn new(script: &str) -> Self {
        let site = Self(TempDir::new().unwrap());
        fs::create_dir(site.path("tree")).unwrap();
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("umask 022; {script}")]).current_dir(site.path("tree"));
        assert!(shell.status().unwrap().success());
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().canonicalize().unwrap().join(name)
    }

    fn pack(&self, name: &str) -> Image {
        Image::pack(self.path("tree"), self.path(name)).unwrap()
    }

    fn open(&self, bytes: &[u8]) -> io::Result<Image> {
        fs::write(self.path("bytes"), bytes).unwrap();
        Image::open(self.path("bytes"))
    }

    /// Runs a script in the runtime, and returns its output.
    fn run(&self, script: &str, host: impl Host + 'static) -> io::Result<String> {
        let mut program = Program::new(["sh", "-c", script].map(String::from).to_vec(), Vec::new());
        program.data = Some(self.path("tree").to_str().unwrap().to_owned());
        let (mut options, mut origin) = (Options::default(), crate::origin(0));
        options.host = Some(Arc::new(Mutex::new(host)));
        origin.keeps = Some(Attributes::ALL);
        let (mut instance, mut log) = (Instance::start(&program, &origin, &options)?, Vec::new());
        while instance.step().exit.is_none() {
            instance.run(instance.step().next_us.unwrap())?;
            for output in instance.outputs() {
                if let Output::Log(bytes) = output {
                    log.extend_from_slice(bytes);
                }
            }
        }
        Ok(String::from_utf8(log).unwrap())
    }
}

fn paths(image: &Image) -> Vec<&str> {
    image.entries().map(|entry| entry.path.to_str().unwrap()).collect()
}

fn entry(mode: u64, modified: u64, size: u64, path: &str, extra: &[u8]) -> Vec<u8> {
    let numbers = [mode, modified, size, path.len() as u64, extra.len() as u64];
    [numbers.map(u64::to_le_bytes).as_flattened(), path.as_bytes(), extra].concat()
}

/// An image with a correct checksum.
fn sealed(contents: &[u8], index: &[u8]) -> Vec<u8> {
    let len = (index.len() as u64).to_le_bytes();
    let bytes = [b"hovercraft-image\x01\0\0\0\0\0\0\0", contents, index, &len].concat();
    [&bytes[..], &Sha256::digest(&bytes)].concat()
}

const SMALL: &str =
    "mkdir d; printf abc >d/f; ln d/f g; ln -s d/f d.link; truncate -s 65536 z; printf y >>z
                     touch -d @7 d d/f z";

fn small_index() -> Vec<u8> {
    let entries = [
        entry(0o40_755, 7, 0, "/d", b""),
        entry(0o120_777, 0, 0, "/d.link", b"d/f"),
        entry(0o100_644, 7, 3, "/d/f", &[1]),
        entry(0, 0, 0, "/g", b"/d/f"),
        entry(0o100_644, 7, 65_537, "/z", &[2]),
    ];
    entries.concat()
}

#[test]
fn an_image_has_the_documented_bytes() {
    let (site, expected) = (Site::new(SMALL), sealed(b"abcy", &small_index()));
    let image = site.pack("image");
    assert_eq!(fs::read(site.path("image")).unwrap(), expected);
    assert_eq!(image.hash()[..], Sha256::digest(&expected)[..]);
    assert_eq!(fs::metadata(site.path("image")).unwrap().permissions().mode() & 0o777, 0o600);

    let error = Image::pack(site.path("tree/d"), site.path("image")).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::AlreadyExists);
    assert_eq!(fs::read(site.path("image")).unwrap(), expected);
    assert_eq!(fs::read_dir(site.path("")).unwrap().count(), 2, "a partial file remains");
}

#[test]
fn every_truncation_and_every_changed_byte_is_refused() {
    let (site, bytes) = (Site::new(""), sealed(b"abcy", &small_index()));
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 0x81;
        for damaged in [&changed, &bytes[..at]] {
            assert_eq!(site.open(damaged).unwrap_err().kind(), ErrorKind::InvalidData, "{at}");
        }
    }
    let later = [&bytes[..16], &[2], &bytes[17..]].concat();
    assert!(site.open(&later).unwrap_err().to_string().contains("it has format 2"));
    assert!(Image::open(site.path("tree")).unwrap_err().to_string().contains("not an image"));
}

#[test]
fn an_invalid_index_is_refused_despite_its_checksum() {
    let (site, directory) = (Site::new(""), |path| entry(0o40_755, 0, 0, path, b""));
    let link = entry(0o120_777, 0, 0, "/a", b"/etc");
    for (index, cause) in [
        (directory("/.."), "a path is invalid"),
        (directory("a"), "a path is invalid"),
        (directory("/a\0"), "a path is invalid"),
        (directory("/a/b"), "a directory is missing"),
        ([directory("/a"), directory("/a")].concat(), "not sorted"),
        ([link, directory("/a/b")].concat(), "leads through a file or a link"),
        ([directory("/a"), entry(0, 0, 0, "/b", b"/a")].concat(), "an entry is invalid"),
        (entry(0o20_666, 0, 0, "/a", b""), "an entry is invalid"),
        (entry(0o40_755, u64::MAX, 0, "/a", b""), "an entry is invalid"),
        (entry(0o100_644, 0, u64::MAX, "/a", &[0]), "an entry is invalid"),
        (entry(0o100_644, 0, 1, "/a", &[2]), "an entry is invalid"),
        (entry(0o100_644, 0, 1, "/a", &[1]), "does not match its contents"),
    ] {
        let error = site.open(&sealed(b"", &index)).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}, and not {cause}");
    }
    let index = small_index();
    for (at, byte) in (0..index.len()).flat_map(|at| [0, 1, b'/', 0xff].map(|byte| (at, byte))) {
        let changed = [&index[..at], &[byte], &index[at + 1..]].concat();
        if let Ok(image) = site.open(&sealed(b"abcy", &changed)) {
            assert!(image.entries().all(|it| it.target.is_some() || image.find(it.path).is_some()));
        }
    }
}

#[test]
fn symbolic_links_resolve_inside_the_image() {
    let site = Site::new(
        "mkdir -p etc a/b; echo x >etc/own; ln -s /etc/own absolute; ln -s ../../../../etc a/b/up
         ln -s /etc/passwd host; ln -s loop loop; ln -s a/b deep",
    );
    let image = site.pack("image");
    let found = |path| image.find(Path::new(path)).map(|it| it.path.to_str().unwrap());
    for path in ["/absolute", "/a/b/up/own", "/deep/../b/./up//own", "/../etc/own"] {
        assert_eq!(found(path), Some("/etc/own"), "{path}");
    }
    for path in ["/host", "/a/b/up/passwd", "/loop", "/etc/own/", "/etc/own/..", "etc/own"] {
        assert_eq!(found(path), None, "{path}");
    }
}

/// Answers from the image of a data directory, and compares each answer with the host's.
#[derive(Debug)]
struct Compared(Image, PathBuf);

impl Host for Compared {
    fn answer(&mut self, query: &Query) -> io::Result<Answer> {
        if !query.path().starts_with(&self.1) {
            return query.read_host();
        }
        let [ours, hosts] = [self.0.answer_at(&self.1, query), query.read_host()?].map(|answer| {
            let mut bytes = Vec::new();
            answer.map(|mut it| it.read_to_end(&mut bytes).map(|_| bytes)).transpose()
        });
        let [mut ours, mut hosts] = [ours?, hosts?];
        if query.path().is_dir() && !query.path().is_symlink() {
            // The size of a directory depends on the file system, and the runtime ignores it.
            let metadata = [&mut ours, &mut hosts].into_iter().flatten();
            metadata.filter(|it| it.len() == 16 && it[1] >> 4 == 4).for_each(|it| it.truncate(8));
        }
        assert!(ours == hosts, "{query:?}");
        Ok(self.0.answer_at(&self.1, query))
    }
}

const DATA: &str = "mkdir -p a/empty a.b b; seq 40000 >a/long; : >none; echo x >a.b/one; ln a.b/one b/two; ln b/two z
                    ln -s a/long link; ln -s /nowhere dangling; chmod 400 a/long; chmod 755 z
                    truncate -s 700000 sparse; echo middle >>sparse; truncate -s 1500000 sparse
                    touch -d @1000 a/long a/empty; touch -d @2000 z";

#[test]
fn a_data_directory_starts_from_its_image_as_from_the_host() {
    let site = Site::new(DATA);
    let host = Compared(site.pack("image"), site.path("tree"));
    assert!(host.0.size() < 320_000, "zeros are stored");
    let script =
        "stat -c '%n %a %h %Y' a/long b/two; stat -c %Y a/empty; tail -1 link; tr -d '\\0' <sparse";
    let output = site.run(script, host).unwrap();
    assert_eq!(output, "a/long 400 1 1000\nb/two 755 3 2000\n1000\n40000\nmiddle\n");
}

#[test]
fn a_change_of_an_open_image_is_an_error() {
    let site = Site::new(DATA);
    let host = Compared(site.pack("image"), site.path("tree"));
    let file = File::options().write(true).open(site.path("image")).unwrap();
    file.write_all_at(b"!", 100_000).unwrap();
    let error = site.run("true", host).unwrap_err().to_string();
    assert!(error.contains("has changed since it was opened"), "{error}");
}

#[test]
fn a_root_directory_loses_its_secrets_documentation_and_times() {
    let site = Site::new(
        "mkdir -p etc/ssl/private usr/share/doc usr/lib opt/.ssh proc/1; ln -s usr/lib lib
         touch etc/shadow etc/ssl/private/a etc/ssl/private/b usr/share/doc/a usr/lib/big opt/cluster.key etc/closed
         echo '-----BEGIN EC PRIVATE KEY-----' >opt/tls.pem; echo '-----BEGIN CERTIFICATE-----' >opt/ca.pem
         printf '%064d\n' 0 >opt/token; chmod 600 etc/closed opt/token; ln -s /etc/shadow opt/link",
    );
    let mut recipe = Recipe::default();
    recipe.from = Some(site.path("tree"));
    recipe.add = vec!["/etc/ssl/private/a".into(), "/opt".into()];
    recipe.exclude = vec!["/lib/big".into(), "/misspelled".into()];
    let (image, warnings) = recipe.write(&site.path("image")).unwrap();
    let expected = "/etc /etc/ssl /etc/ssl/private /etc/ssl/private/a /lib /opt /opt/ca.pem /opt/link /usr /usr/lib \
                    /usr/share";
    assert_eq!(paths(&image).join(" "), expected);
    let named =
        warnings.iter().map(|it| it.split([' ', ',']).find(|it| it.starts_with('/')).unwrap());
    let expected = "/misspelled /etc/closed /etc/shadow /etc/ssl/private/b /opt/.ssh /opt/cluster.key /opt/tls.pem \
                    /opt/token";
    assert_eq!(named.collect::<Vec<_>>().join(" "), expected);

    let file = File::open(site.path("tree/opt/ca.pem")).unwrap();
    file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(9)).unwrap();
    assert_eq!(recipe.write(&site.path("again")).unwrap().0.hash(), image.hash());

    recipe.add.push("/missing".into());
    let error = recipe.write(&site.path("third")).unwrap_err().to_string();
    assert_eq!(error, "cannot add /missing: it does not exist");
    assert!(!site.path("third").exists());
}

/// Only the data directory comes from the host.
#[derive(Debug)]
struct Rooted(Image, PathBuf);

impl Host for Rooted {
    fn answer(&mut self, query: &Query) -> io::Result<Answer> {
        if query.path().starts_with(&self.1) { query.read_host() } else { Ok(self.0.answer(query)) }
    }
}

#[test]
fn a_script_brings_its_interpreter_and_its_libraries() {
    let site = Site::new("");
    fs::write(site.path("script"), "#!/usr/bin/env -S sed -n 2p\nfrom the image\n").unwrap();
    fs::set_permissions(site.path("script"), Permissions::from_mode(0o755)).unwrap();
    symlink("script", site.path("link")).unwrap();
    let mut recipe = Recipe::default();
    recipe.programs = vec![site.path("link")];
    let (image, _) = recipe.write(&site.path("image")).unwrap();
    let script = format!("{}; command -v cat || echo no cat", site.path("link").display());
    let output = site.run(&script, Rooted(image, site.path("tree"))).unwrap();
    assert_eq!(output, "from the image\nno cat\n");
}
