use tempfile::TempDir;

use super::step::{Mode, step};
use super::*;

/// A gate with its own directory of results.
struct Gate(Workspace, TempDir);

impl Gate {
    fn new() -> Self {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let directory = TempDir::new().unwrap();
        let results = directory.path().to_owned();
        Self(Workspace { root, results, revision: "1".to_owned(), is_ci: false }, directory)
    }

    /// Returns the verdict and the output.
    fn run(&self, table: &[Step], words: &str) -> (bool, String) {
        // A process that another test is starting may still hold the previous lock.
        let _ = fs::remove_file(self.1.path().join("lock"));
        let options = parse(words).unwrap();
        let mut out = Vec::new();
        match run(table, &options.select(table).unwrap(), &options, &self.0, &mut out) {
            Ok(passed) => (passed, String::from_utf8(out).unwrap()),
            Err(error) => (false, error.to_string()),
        }
    }

    /// Returns the verdict and the names of the steps that ran.
    fn steps(&self, table: &[Step], words: &str) -> (bool, String) {
        let (passed, output) = self.run(table, words);
        let lines = output.lines().filter(|line| line.ends_with("CPU-s"));
        let names: Vec<&str> = lines.filter_map(|line| line.split_whitespace().nth(1)).collect();
        (passed, names.join(" "))
    }
}

fn parse(words: &str) -> Result<Options, String> {
    Options::parse(words.split_whitespace().map(str::to_owned))
}

const WITH_FAILURE: &[Step] = &[
    step("build", "true").modes(&[]),
    step("bad", "two() { echo seed=$SEED; false; echo went$?on; }; two").after("build"),
    step("good", "true"),
];

#[test]
fn a_failure_ends_the_ordinary_run_and_shows_its_log() {
    let (passed, output) = Gate::new().run(WITH_FAILURE, "--seed 7");
    assert!(!passed && output.contains("seed=7") && !output.contains("went1on"), "{output}");
    assert!(output.contains("Not run because of a failure:\n  good\n"), "{output}");
    assert!(output.contains("deploy/test.sh --only bad --seed 7"), "{output}");
}

#[test]
fn the_summary_ends_with_the_failed_test_and_its_panic() {
    const TABLE: &[Step] = &[step(
        "tests",
        r#"verdict='  FAIL [1s] a::b'; echo "$verdict"
           printf "thread 'b' panicked at b.rs:1:\nwrong\n"; seq 500; echo "$verdict"; false"#,
    )];
    let (_, output) = Gate::new().run(TABLE, "--seed 7");
    let expected = "  thread 'b' panicked at b.rs:1:\n  wrong\n  1\n  FAIL [1s] a::b\n\nFAILED.";
    assert!(output.contains(expected), "{output}");
}

#[test]
fn a_long_run_continues_and_resumes_without_retrying_a_failure() {
    let mut gate = Gate::new();
    assert!(gate.run(WITH_FAILURE, "--long --resume").1.contains("cannot resume"));
    assert_eq!(gate.steps(WITH_FAILURE, "--long --seed 7"), (false, "build bad good".into()));
    assert_eq!(gate.steps(WITH_FAILURE, "--long --only g*"), (true, "good".into()));
    assert_eq!(gate.steps(WITH_FAILURE, "--long --resume"), (false, String::new()));
    assert_eq!(gate.steps(WITH_FAILURE, "--long --resume --only g*"), (true, String::new()));

    gate.0.revision = "2".to_owned();
    let mut fixed = WITH_FAILURE.to_vec();
    fixed[1].command = "[ $SEED = 7 ]";
    assert_eq!(gate.steps(&fixed, "--long --resume"), (true, "build bad".into()));
    let (_, output) = gate.run(&fixed, "--long --resume");
    assert!(output.contains("earlier revision of the source:\n  good\n"), "{output}");
}

#[test]
fn a_step_does_not_run_after_its_prerequisite_failed() {
    let table = [step("a", "false"), step("b", "true").after("a"), step("c", "true")];
    assert_eq!(Gate::new().steps(&table, "--long"), (false, "a c".into()));
}

#[test]
fn skips_are_listed_and_fail_ci_unless_expected() {
    let table = [
        step("whole", "false").only_with(&[("false", "no screen")]),
        step("dependent", "false").after("whole"),
        step("part", "skip chaos 'runs with --long'"),
    ];
    let mut gate = Gate::new();
    let (passed, output) = gate.run(&table, "");
    let listed = "Skipped:\n  whole: no screen\n  dependent: needs the step whole\n  chaos: runs with --long\n";
    assert!(passed && output.contains(listed), "{output}");
    assert!(output.contains("steps: 1 passed, 0 failed, 2 skipped"), "{output}");
    gate.0.is_ci = true;
    assert!(!gate.run(&table, "").0);
    assert!(gate.run(&table, "--only part").0);
}

#[test]
fn stopping_a_step_stops_its_children() {
    let gate = Gate::new();
    let _lock = gate.0.lock().unwrap();
    assert!(gate.0.lock().unwrap_err().to_string().contains("another run"));
    let sleeper = step("sleeper", "sleep 600 & echo $!; wait");
    let running = Running::start(sleeper, &gate.0, &Journal { seed: 0, records: vec![] }).unwrap();
    let sleeps = || {
        let log = fs::read_to_string(gate.0.log("sleeper")).unwrap();
        let pid = log.lines().nth(1).unwrap_or("none");
        fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.starts_with(b"sleep"))
    };
    let becomes = |wanted| {
        (0..3_000).any(|_| {
            thread::sleep(Duration::from_millis(10));
            sleeps() == wanted
        })
    };
    assert!(becomes(true));
    drop(running);
    assert!(becomes(false));
}

#[test]
fn lanes_limit_which_steps_run_together() {
    let waiting = [Lane::Alone, Lane::Main, Lane::Background].map(|lane| step("", "").lane(lane));
    let next =
        |running: &[Lane]| schedule::next(&waiting, running, &Journal { seed: 0, records: vec![] });
    assert_eq!([next(&[]), next(&[Lane::Lint]), next(&[Lane::Main])], [Some(0), Some(1), Some(2)]);
    assert_eq!(next(&[Lane::Alone]), None);
    assert_eq!(next(&[Lane::Main, Lane::Background, Lane::Background]), None);
}

#[test]
fn wrong_options_are_refused() {
    for (words, message) in [
        ("--only", "needs a value"),
        ("--only lint,nothing", "no step is named \"nothing\""),
        ("--only=", "no step is named"),
        ("--seed -1", "give a number"),
        ("--long=no", "takes no value"),
        ("--resume --seed 1", "omit --seed"),
        ("lint", "unknown option"),
    ] {
        let error = parse(words).and_then(|options| options.select(table::STEPS)).unwrap_err();
        assert!(error.contains(message), "{words}: {error}");
    }
}

#[test]
fn the_table_is_consistent() {
    for (position, step) in table::STEPS.iter().enumerate() {
        let is_earlier = |name| table::STEPS[..position].iter().any(|it| it.name == name);
        assert!(!is_earlier(step.name) && step.prerequisites().all(is_earlier), "{step:?}");
        let is_needed = table::STEPS.iter().flat_map(Step::prerequisites).any(|it| it == step.name);
        assert!(is_needed || !step.modes.is_empty(), "no mode runs {step:?}");
        let runs_in_ci = step.modes.contains(&Mode::Ordinary) || step.modes.contains(&Mode::Ci);
        assert!(step.modes.contains(&Mode::Long) || !runs_in_ci, "{step:?}");
    }
}

#[test]
fn the_ordinary_run_has_the_steps_of_the_short_tests_and_installs_no_tool() {
    let selected = parse("").unwrap().select(table::STEPS).unwrap();
    let journal = Journal { seed: 0, records: vec![] };
    let steps = schedule::pending(table::STEPS, &selected, &journal, "");
    assert!(steps.iter().all(|step| !step.command.contains("cargo_tool")), "{steps:?}");

    let lines = include_str!("../../../testing/short-tests.txt").lines();
    let names = lines.filter_map(|line| line.split_whitespace().next());
    for name in names.filter(|&name| name != "#" && name != "ci") {
        let runs_them = |step: &Step| step.name == name && step.command.starts_with("short_tests");
        assert!(steps.iter().any(runs_them), "no step runs the tests of {name}");
    }
}

#[test]
fn some_step_runs_each_test_script() {
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let entries =
        |name| fs::read_dir(deploy.join(name)).unwrap().map(|entry| entry.unwrap().path());
    let commands: String = table::STEPS.iter().map(|step| step.command).collect();
    for script in entries("tests").filter(|path| path.extension().is_some_and(|it| it == "sh")) {
        let name = format!("/{}", script.file_name().unwrap().display());
        let calls =
            |text: String| text.lines().any(|line| !line.starts_with('#') && line.contains(&name));
        let mut others = entries("tests").chain(entries("testing")).filter(|path| *path != script);
        assert!(
            commands.contains(&name) || others.any(|it| fs::read_to_string(it).is_ok_and(calls)),
            "{name}"
        );
    }
}

#[test]
fn the_nightly_workflow_runs_every_long_step() {
    let workflow = include_str!("../../../../.github/workflows/nightly.yml");
    let jobs = workflow
        .lines()
        .filter_map(|line| Some(line.split_once("- only: ").or(line.split_once("--only "))?.1));
    let words: String = jobs.flat_map(|names| [" --only ", names]).collect();
    let nightly = parse(&words).unwrap().select(table::STEPS).unwrap();
    for step in table::STEPS.iter().filter(|step| step.modes == [Mode::Long]) {
        let runs =
            |it: &Step| it.name == step.name || it.prerequisites().any(|name| name == step.name);
        assert!(nightly.iter().any(runs), "{}", step.name);
    }
}
