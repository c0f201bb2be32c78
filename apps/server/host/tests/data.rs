//! The data directory: its import, its way through a restart, changes from outside, and its export.

use std::fs;
use std::io::Read as _;
use std::process::Command;
use std::time::{Duration, SystemTime};

use server_host::{Attributes, Instance, Keep, Manifest, Offline, Options, Program, Recording};

use crate::{Server, origin};

/// Prints the links, mode and time of the files that [`Site::new`] creates.
const SHOW: &str = "echo $(stat -c '%h %a %.1Y' a d/b; stat -c '%a %.1Y' d)";

const ALL: Option<Attributes> = Some(Attributes::ALL);

/// A directory with `data`, in which shell scripts run as servers.
struct Site {
    directory: tempfile::TempDir,
    options: Options,
}

impl Site {
    fn new() -> Self {
        let (directory, mut options) = (tempfile::tempdir().unwrap(), Options::default());
        options.directory = directory.path().to_owned();
        let site = Self { directory, options };
        site.host(
            "mkdir -p data/d; cd data; echo one >a; ln a d/b; chmod 640 a; touch -d @1000.5 a d",
        );
        site
    }

    #[track_caller]
    fn host(&self, script: &str) -> String {
        let mut shell = Command::new("sh");
        let output =
            shell.args(["-ec", script]).current_dir(self.directory.path()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    fn data(&self) -> String {
        self.directory.path().join("data").to_str().unwrap().to_owned()
    }

    fn program(&self, script: &str) -> Program {
        let mut program = Program::new(["sh", "-c", script].map(str::to_owned).to_vec(), vec![80]);
        program.data = Some(self.data());
        program
    }

    fn start(&self, script: &str, keeps: Option<Attributes>) -> Instance {
        let mut origin = origin(0);
        origin.keeps = keeps;
        settled(Instance::start(&self.program(script), &origin, &self.options).unwrap())
    }

    fn restart(&self, mut instance: Instance, script: &str, keeps: Option<Attributes>) -> Instance {
        let mut origin = origin(0);
        origin.keeps = keeps;
        instance.restart(&self.program(script), &origin, Keep::Data).unwrap();
        settled(instance)
    }

    fn copy(&self, instance: &mut Instance, may_run: bool) -> Offline {
        Offline::restore(&mut instance.checkpoint().unwrap(), &self.options, may_run).unwrap()
    }
}

/// Runs a script until it ends or sleeps.
fn settled(mut instance: Instance) -> Instance {
    while let Some(next_us) = instance.step().next_us.filter(|&it| it < 500_000) {
        instance.run(next_us).unwrap();
    }
    instance
}

fn printed(instance: &Instance) -> &str {
    instance.last_lines().last().unwrap()
}

#[test]
fn a_first_start_and_a_restart_keep_times_and_hard_links() {
    let site = Site::new();
    let instance = site.start(&format!("{SHOW}; chmod 444 a; chmod 550 d; touch -d @7.5 a"), ALL);
    assert_eq!(printed(&instance), "2 640 1000.0 2 640 1000.0 700 1000.0");
    let instance = site.restart(instance, SHOW, ALL);
    assert_eq!(printed(&instance), "2 444 7.5 2 444 7.5 550 1000.0");
}

#[test]
fn the_starts_of_an_earlier_log_keep_neither() {
    let site = Site::new();
    let show = "echo $(stat -c '%h %a %Y' a d/b)";
    let instance = site.start(&format!("{show}; ln -f a d/b; chmod 444 a; touch -d @7.5 a"), None);
    assert_eq!(printed(&instance), "1 640 1800000000 1 640 1800000000");
    assert_eq!(printed(&site.restart(instance, show, None)), "1 644 7 1 644 7");
}

#[test]
fn a_first_start_without_attributes_has_the_names_modes_and_contents() {
    let site = Site::new();
    site.host("cd data; ln -s d/b link; mkfifo pipe; truncate -s 100000 holes; chmod 444 holes");
    let show = "echo $(ls; cat link; stat -c '%h %a %s %Y' d/b holes)";
    let instance = site.start(show, Some(Attributes::default()));
    assert_eq!(printed(&instance), "a d holes link one 1 640 4 1800000000 1 444 100000 1800000000");
    site.host("rm -r data");
    let error = Manifest::probe_tree(&site.program(":"), &site.options).unwrap_err();
    assert!(error.to_string().contains("it does not exist. Create it"), "{error}");
}

#[test]
fn a_restart_leaves_the_files_of_an_open_checkpoint_alone() {
    let site = Site::new();
    let [mut first, second] = [(); 2].map(|()| site.start(":", ALL));
    let mut checkpoint = first.checkpoint().unwrap();
    let [first, second] = [first, second].map(|it| site.restart(it, "echo two 1<>a; cat d/b", ALL));
    assert_eq!((printed(&first), first.step()), ("two", second.step()));
    let mut bytes = Vec::new();
    checkpoint.read_to_end(&mut bytes).unwrap();
    let restored = Instance::restore(&mut &bytes[..], &site.options).unwrap();
    assert_eq!(printed(&site.restart(restored, "cat a", ALL)), "one");
}

#[test]
fn one_hash_covers_the_tree_and_only_equal_attributes_are_kept() {
    let (site, server) = (Site::new(), Server::start());
    let mut program = server.program.clone();
    program.data = Some(site.data());
    let probe = || Manifest::probe_tree(&program, &site.options).unwrap();
    let small = probe();
    site.host("cd data/d; touch $(seq 300); ln -s a link");
    let first = probe();
    assert_eq!((first.to_bytes().len(), first.attributes()), (small.to_bytes().len(), ALL));
    let mut copies = Recording::create(&site.directory.path().join("copies")).unwrap();
    first.copy(&[], &mut copies).unwrap();

    for (change, undo) in [
        ("echo two >a", "echo one >a"),
        ("chmod 600 d/7", "chmod --reference d/8 d/7"),
        ("mv d/7 d/7x", "mv d/7x d/7"),
        ("ln -sf b d/link", "ln -sf a d/link"),
    ] {
        site.host(&format!("cd data; {change}"));
        let error = first.check_host().unwrap_err().to_string();
        assert!(
            error.contains("differ in their names, permissions or contents"),
            "{change}: {error}"
        );
        site.host(&format!("cd data; {undo}"));
    }
    first.check(&copies).unwrap();

    let mut agreed = first.clone();
    assert_eq!((agreed.difference(&probe()), agreed.check_host().is_ok()), (None, false));
    assert_eq!(agreed.drop_attributes_unlike(&probe()), ["modification times"]);
    assert_eq!(agreed.attributes(), Some(Attributes::new(false, true)));
    site.host("cd data; cp -p a c; mv c a");
    assert_eq!(agreed.drop_attributes_unlike(&probe()), ["hard links"]);
    agreed.check_host().unwrap();
}

#[test]
fn a_file_is_put_as_by_a_rename_or_is_refused() {
    let site = Site::new();
    let mut instance = site.start("ln -s d inner; ln -s /etc outer; ln -s a link", ALL);
    let before = instance.step();
    for (names, cause) in [
        (&["inner", "b"][..], "inner is a symbolic link to d"),
        (&["outer", "passwd"], "outer is a symbolic link to /etc"),
        (&["link"], "link is a symbolic link to a"),
        (&["d"], "d is not a regular file"),
        (&["a", "x"], "has no directory a"),
        (&["d", "e", "x"], "has no directory d/e"),
        (&["..", "x"], "is not the name of a file"),
        (&["a\0"], "is not the name of a file"),
        (&[&"n".repeat(256)], "is not the name of a file"),
        (&[], "the path is empty"),
    ] {
        let refusal = instance.put_file(names, None, b"x", 0).unwrap().unwrap_err();
        assert!(refusal.contains(cause), "{refusal}");
    }
    assert_eq!(instance.step(), before);
    let mut put =
        |names, mode, content| instance.put_file(names, mode, content, 5_000_000).unwrap();
    assert_eq!(put(&["a"], None, b"new"), Ok(true));
    assert_eq!(put(&["d", "long"], None, &[7; 200_000]), Ok(false));
    assert_eq!(put(&["empty"], Some(0o755), b""), Ok(false));
    let show = "echo $(cat d/b a) $(stat -c '%a %s %Y' a d/long empty)";
    assert_eq!(printed(&site.restart(instance, show, ALL)), "one new 640 3 5 600 200000 5 755 0 5");
}

#[test]
fn an_export_is_an_ordinary_tree_of_the_running_or_the_stopped_server() {
    let site = Site::new();
    let script = "chmod 4555 a; ln -s ../a d/in; ln -s ../../x d/out; trap 'echo yes >clean; exit' INT; \
                  while :; do sleep 1; done";
    let (mut instance, path) = (site.start(script, ALL), |name| site.directory.path().join(name));
    assert_eq!(
        site.copy(&mut instance, false).export(&path("crashed")).unwrap(),
        [path("crashed/d/out")]
    );
    assert_eq!(
        site.host("cd crashed; echo * $(stat -c '%h %a %Y' a) $(cat d/in)"),
        "a d 2 555 1000 one"
    );

    let mut copy = site.copy(&mut instance, true);
    assert_eq!(copy.stop(1_000, 28, Duration::from_secs(3)).unwrap(), None);
    assert!(copy.stop(5_000_000, 2, Duration::from_secs(3)).unwrap().is_some());
    copy.export(&path("stopped")).unwrap();
    assert_eq!((site.host("cat stopped/clean"), instance.step().exit), ("yes".to_owned(), None));

    fs::create_dir(path("empty")).unwrap();
    assert!(site.copy(&mut instance, false).export(&path("empty")).is_err());
    assert_eq!(site.host("ls -A empty"), "");
}

#[test]
fn a_trial_restart_uses_the_current_data_and_finds_edits_on_the_host() {
    let (site, server) = (Site::new(), Server::start());
    let mut instance = site.start("echo two >a; echo same >same", ALL);
    site.host("cd data; echo same >same; echo edit >d/new");
    let mut probe = |content| {
        let program =
            site.program(&format!("grep -q {content} a && exec {}", server.program.command[0]));
        let since = SystemTime::UNIX_EPOCH + Duration::from_secs(2_000);
        site.copy(&mut instance, true).probe_restart(&program, Keep::Data, since)
    };
    assert!(probe("one").unwrap_err().to_string().contains("exited with status 1"));
    let (manifest, edited) = probe("two").unwrap();
    assert_eq!(edited, [site.directory.path().join("data/d/new")]);
    site.host("rm -r data");
    manifest.check_host().unwrap();
}
