use clap::CommandFactory as _;

use super::*;

fn parse(line: &str) -> Result<Cli, String> {
    Cli::try_parse_from(line.split(' ')).map_err(|error| error.to_string())
}

#[test]
fn the_command_line_is_sound() {
    Cli::command().debug_assert();
}

#[test]
fn a_run_has_the_options_of_the_quickstart() {
    let line = "lab run --mode raft --nodes 5 --service synthetic --rate 9000 --seconds 30 --keep --json o.json";
    let Command::Run(run) = parse(line).unwrap().command else { panic!("no run") };
    assert_eq!((run.cluster.mode, run.cluster.nodes), (ModeName::Raft, Some(5)));
    assert_eq!(
        (run.cluster.service.as_str(), run.rate, run.seconds),
        ("synthetic", Some(9_000), Some(30))
    );
    assert!(run.keep && run.json == Some("o.json".into()));
}

#[test]
fn a_bench_measures_all_unless_told_otherwise() {
    let Command::Bench(all) = parse("lab bench").unwrap().command else { panic!("no bench") };
    assert_eq!(
        (all.open.as_slice(), all.modes.len(), all.places.len()),
        (&[1, 16, 64, 256][..], 3, 2)
    );
    assert_eq!((all.request, all.reply, all.nodes), (24, 8, 3));
    let line =
        "lab bench --open 1,8 --modes raft --where loopback --rounds 2 --seconds 0.5 --json o.json";
    let Command::Bench(bench) = parse(line).unwrap().command else { panic!("no bench") };
    assert_eq!((bench.open, bench.modes), (vec![1, 8], vec![ModeName::Raft]));
    assert_eq!((bench.places, bench.rounds, bench.seconds), (vec![WhereName::Loopback], 2, 0.5));
    assert!(parse("lab bench --seconds 0").unwrap_err().contains("must be 0.1 to 60"));
}

#[test]
fn chaos_keeps_its_released_name() {
    for name in ["chaos", "torment"] {
        let command = parse(&format!("lab {name} --minutes 7 --seed 9")).unwrap().command;
        let Command::Torment(options) = command else { panic!("{name} is another command") };
        assert_eq!((options.minutes, options.seed), (7, 9));
    }
}

#[test]
fn bounds_are_named() {
    let text = parse("lab run --seconds 2").unwrap_err();
    assert!(text.contains("2 is not in 3..=3600"), "{text}");
    let text = parse("lab up --mode raftt").unwrap_err();
    assert!(
        text.contains("[possible values: unreplicated, raft, hovercraft, hovercraft++]"),
        "{text}"
    );
}

#[test]
fn a_node_is_a_number_or_the_leader() {
    let target = |line: &str| match parse(line).map(|cli| cli.command) {
        Ok(Command::Kill { node, signal }) => Ok((node, signal)),
        Ok(other) => Err(format!("{other:?}")),
        Err(error) => Err(error),
    };
    assert_eq!(target("lab kill --node leader"), Ok((Target::Leader, libc::SIGKILL)));
    assert_eq!(target("lab kill --node switch"), Ok((Target::Switch, libc::SIGKILL)));
    let wanted = Ok((Target::Node(3), libc::SIGSTOP));
    assert_eq!(target("lab kill --node 3 --signal sigstop --name x"), wanted);
    assert_eq!(target("lab kill --node 3 --signal 19"), wanted);
    assert!(target("lab kill --node x").unwrap_err().contains("a node ID or `leader`"));
    assert!(target("lab kill --node 1 --signal 0").unwrap_err().contains("from 1 to 64"));
}
