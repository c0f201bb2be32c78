//! Keeps docs/reference/commands.md equal to the programs' help. `REWRITE=1` regenerates the page.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;

use clap::{Arg, Command};

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/commands.md");

const INTRODUCTION: &str = "\
# Commands

This page is generated from the programs' `--help`. The packages also have it as manual pages. A program's global
options stand only in its first section.
";

/// Appends a command and its subcommands. `globals` are the options that an earlier section has.
fn append(page: &mut String, command: &Command, path: &str, globals: &BTreeSet<String>) {
    let is_repeated =
        |option: &Arg| option.get_id() == "help" || globals.contains(option.get_id().as_str());
    let mut shown = command.clone().mut_args(|option| {
        let is_hidden = option.is_hide_set() || is_repeated(&option);
        option.hide(is_hidden)
    });
    let help = shown.render_long_help().to_string();
    let lines = Vec::from_iter(help.trim_end().lines().map(str::trim_end));
    let heading = if path.contains(' ') { "###" } else { "##" };
    writeln!(page, "\n{heading} {path}\n\n```text\n{}\n```", lines.join("\n")).unwrap();

    let mut globals = globals.clone();
    let own = command.get_arguments().filter(|option| option.is_global_set());
    globals.extend(own.map(|option| option.get_id().to_string()));
    for below in command.get_subcommands() {
        if !below.is_hide_set() && below.get_name() != "help" {
            append(page, below, &format!("{path} {}", below.get_name()), &globals);
        }
    }
}

#[test]
fn the_page_has_the_help_of_every_command() {
    let mut page = INTRODUCTION.to_owned();
    for program in crate::commands() {
        let mut program = program.term_width(stdio::help::WIDTH);
        program.build();
        append(&mut page, &program, program.get_name(), &BTreeSet::new());
    }
    assert!(page.contains("### hovercraft-ctl members replace\n"));
    if std::env::var_os("REWRITE").is_some() {
        fs::write(PATH, &page).unwrap();
    }
    let is_current = fs::read_to_string(PATH).unwrap() == page;
    assert!(is_current, "the page is outdated. Run `REWRITE=1 cargo test -p manual`");
}
