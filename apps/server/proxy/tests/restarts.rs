//! What a restart does to the old server and its files.

use std::thread;
use std::time::Duration;

use hovercraft_client::Options;
use server_service::control::Control;
use server_service::wire::RestartOptions;

use crate::host_files::Shell;
use crate::support::*;

/// Restarts with SIGINT. The paths are relative to `$H`.
fn restart(shell: &Shell, discard: &[&str]) -> Result<Vec<String>, String> {
    let mut options = RestartOptions::default();
    options.signal = 2;
    options.discard.extend(discard.iter().map(|it| shell.host.join(it).display().to_string()));
    control(&shell.nodes)
        .restart_with(PATIENCE, &options, || Ok(()))
        .map_err(|error| error.to_string())
}

fn names_in(refusal: &str) -> Vec<&str> {
    refusal.lines().filter_map(|line| line.strip_prefix("  ")?.rsplit('/').next()).collect()
}

#[test]
fn files_outside_data_are_discarded_only_with_permission() {
    let shell = Shell::new([":"; 2], "");
    assert_eq!(
        shell.run("ln -s $H link; echo new >>link/file; echo 1 >a; mv a $H/moved; echo >/run/pid"),
        ""
    );
    assert_eq!(names_in(&restart(&shell, &[]).unwrap_err()), ["file", "moved"]);
    assert_eq!(names_in(&restart(&shell, &["moved", "fi"]).unwrap_err()), ["file"]);
    assert_eq!(control(&shell.nodes).status().unwrap().starts, 1);
    assert_eq!(shell.run("cat link/*"), "old new 1");
    assert_eq!(restart(&shell, &["."]), Ok(Vec::new()));
    assert_eq!(shell.run("cat link/*"), "old");
}

#[test]
fn a_file_that_the_server_saves_at_its_exit_cancels_the_restart() {
    let shell = Shell::new([":", "echo keys >$H/dump"], "");
    let error = restart(&shell, &[]).unwrap_err();
    assert!(error.contains("cancelled") && names_in(&error) == ["dump"], "{error}");
    assert_eq!(shell.run("cat $H/dump"), "keys");
    assert_eq!(restart(&shell, &["dump"]), Ok(Vec::new()));
}

#[test]
fn a_kill_is_reported_and_the_right_signal_avoids_it() {
    let shell = Shell::new([":", "echo clean >>exits"], "");
    let warnings = control(&shell.nodes).restart(Duration::ZERO).unwrap();
    assert!(matches!(&warnings[..], [one] if one.contains("was killed")), "{warnings:?}");
    assert_eq!(restart(&shell, &[]), Ok(Vec::new()));
    assert_eq!(shell.run("cat exits"), "clean");
}

#[test]
fn a_second_restart_replaces_the_first_without_repeating_its_signal() {
    let shell = Shell::new([":"; 2], "");
    shell.run("echo kept >file");
    let restart = |grace| {
        let (mut control, mut options) = (control(&shell.nodes), RestartOptions::default());
        options.signal = 1;
        thread::spawn(move || control.restart_with(grace, &options, || Ok(())).unwrap())
    };
    let signals = || shell.nodes.log(1).matches("hangup").count();
    let first = restart(10 * PATIENCE);
    wait_until("signal", || signals() == 1);
    let warnings = restart(Duration::ZERO).join().unwrap();
    assert_eq!(first.join().unwrap(), warnings);
    assert_eq!(shell.run("cat file"), "kept");
    assert_eq!((signals(), control(&shell.nodes).status().unwrap().starts), (1, 2));
}

#[test]
fn a_command_without_an_answer_says_that_it_may_still_happen() {
    let shell = Shell::new([":"; 2], "");
    let options = Options { request_timeout: Duration::from_secs(5), ..Options::default() };
    let mut control = Control::new(&shell.nodes.config(), &options).unwrap();
    // Input for a suspended server would block its node before the command is sent.
    let _connection = shell.quiesce();
    let servers = [1, 2, 3].map(|id| shell.suspend(id));
    let error = control.signal(2).unwrap_err().to_string();
    drop(servers);
    assert!(error.contains("may still take effect"), "{error}");
    wait_for("restart", || control.status().ok().filter(|it| it.starts == 2));
}
