//! `manual DIRECTORY` writes manual pages (`man1`) and completions (`bash`, `zsh`, `fish`) of the installed programs there, from the
//! same definitions that read their command lines.
#![forbid(unsafe_code)]

#[cfg(test)]
mod reference;

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Command, CommandFactory as _};
use clap_complete::{Shell, generate_to};

fn main() -> ExitCode {
    let Some(directory) = std::env::args_os().nth(1).map(PathBuf::from) else {
        eprintln!("manual: say where to: manual DIRECTORY");
        return ExitCode::from(2);
    };
    match write(&directory) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("manual: {}: {error}", directory.display());
            ExitCode::FAILURE
        }
    }
}

fn commands() -> Vec<Command> {
    let mut commands = hovercraft_node::commands();
    commands.push(lancet_rs::program::command());
    commands.push(hovercraft_redis::arguments::CommandLine::command());
    commands.push(hovercraft_proxy::arguments::Arguments::command());
    commands.push(hovercraft_host::Options::command());
    commands.push(kvctl::cli::command());
    commands
}

fn write(directory: &Path) -> Result<(), Box<dyn Error>> {
    let pages = directory.join("man1");
    fs::create_dir_all(&pages)?;
    for command in commands() {
        // A page for each command below it, too.
        clap_mangen::generate_to(command.clone(), &pages)?;
        for (shell, name) in [(Shell::Bash, "bash"), (Shell::Zsh, "zsh"), (Shell::Fish, "fish")] {
            let completions = directory.join(name);
            fs::create_dir_all(&completions)?;
            let program = command.get_name();
            let path = generate_to(shell, &mut command.clone(), program, completions)?;
            if shell == Shell::Bash {
                fs::write(&path, with_one_name(&fs::read_to_string(&path)?, program))?;
            }
        }
    }
    Ok(())
}

/// clap_complete calls a command by two names in its script for bash where the program's own has a hyphen, and finds it by neither.
fn with_one_name(script: &str, program: &str) -> String {
    script.replace(&program.replace('-', "__subcmd__"), &program.replace('-', "__"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_program_has_a_page_that_names_its_options_and_completions() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path().join("manual");
        write(&directory).unwrap();
        for program in [
            "hovercraft-node",
            "hovercraft-ctl",
            "hovercraft-switch",
            "hovercraft-redis",
            "hovercraft-proxy",
            "lancet",
            "kvctl",
        ] {
            let read = |place: String| fs::read_to_string(directory.join(place)).unwrap();
            let page = read(format!("man1/{program}.1"));
            assert!(page.contains("HOVERCRAFT_CONFIG"), "{program}: {page}");
            for place in [
                format!("bash/{program}.bash"),
                format!("zsh/_{program}"),
                format!("fish/{program}.fish"),
            ] {
                assert!(read(place).contains("config"), "{program}");
            }
        }
        for program in commands() {
            let name = program.get_name();
            let script = fs::read_to_string(directory.join(format!("zsh/_{name}"))).unwrap();
            for command in program.get_subcommands().map(Command::get_name) {
                let page = directory.join(format!("man1/{name}-{command}.1"));
                assert!(page.exists(), "{name} {command} has no page");
                assert!(script.contains(&format!("'{command}:")), "{name} {command}: {script}");
            }
        }
        assert!(directory.join("man1/hovercraft-host.1").exists());
        assert!(directory.join("man1/hovercraft-ctl-members-replace.1").exists());
        let script = fs::read_to_string(directory.join("bash/hovercraft-ctl.bash")).unwrap();
        let named: Vec<&str> =
            script.lines().filter_map(|line| line.trim().strip_prefix("cmd=\"")).collect();
        assert!(named.len() > 20, "{script}");
        for name in
            named.iter().map(|name| name.trim_end_matches('"')).filter(|name| !name.is_empty())
        {
            assert!(script.contains(&format!("        {name})\n")), "{name} is not completed");
        }
    }
}
