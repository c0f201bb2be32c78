//! The layout that all `--help` texts share.

use core::fmt::Write as _;

use clap::Command;

/// The maximum width of a help text, for clap's `max_term_width`. A narrower terminal gets shorter lines.
pub const WIDTH: usize = 100;

/// Lists the subcommands under headings. Each group is a heading and the names of its commands.
///
/// clap has headings only for options. Only the help's template changes, so manual pages and completions keep all
/// commands. `help`, and any command that no group names, appears under "Other commands".
#[must_use]
pub fn group_commands(command: Command, groups: &[(&str, &[&str])]) -> Command {
    let position = |entry: &Command| {
        groups.iter().enumerate().find_map(|(group, (_, names))| {
            Some((group, names.iter().position(|name| *name == entry.get_name())?))
        })
    };
    let help = Command::new("help").about("Print this text, or the help of a command");
    let mut entries: Vec<&Command> =
        command.get_subcommands().filter(|entry| !entry.is_hide_set()).chain([&help]).collect();
    entries.sort_by_key(|entry| position(entry).unwrap_or((groups.len(), 0)));
    let mut headings = entries
        .iter()
        .map(|entry| position(entry).map_or("Other commands", |(group, _)| groups[group].0));

    let style = *command.get_styles().get_header();
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    let mut current = "";
    for line in table(&entries).lines() {
        let continues_entry = line.is_empty() || line.starts_with("   ");
        if !continues_entry && let Some(heading) = headings.next().filter(|next| *next != current) {
            let _ = writeln!(template, "\n{style}{heading}:{style:#}");
            current = heading;
        }
        let _ = writeln!(template, "{line}");
    }
    let _ = write!(template, "\n{style}Options:{style:#}\n{{options}}{{after-help}}");
    command.help_template(template)
}

/// Lets clap align, wrap and style the commands as one table, in the given order.
fn table(entries: &[&Command]) -> String {
    let ordered =
        entries.iter().enumerate().map(|(order, &entry)| entry.clone().display_order(order));
    let mut list = Command::new("list")
        .subcommands(ordered)
        .disable_help_subcommand(true)
        .max_term_width(WIDTH)
        .help_template("{subcommands}");
    list.render_help().ansi().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_visible_command_is_listed_once_under_its_heading() {
        let commands =
            ["put", "get", "watch", "new"].map(|name| Command::new(name).about("word ".repeat(30)));
        let command = Command::new("tool")
            .subcommands(commands)
            .subcommand(Command::new("secret").hide(true));
        let groups: &[(&str, &[&str])] =
            &[("Read", &["watch", "get"]), ("Absent", &["none"]), ("Write", &["put"])];
        let help = group_commands(command, groups).render_help().to_string();
        let starts = help.lines().filter_map(|line| line.split_whitespace().next());
        let starts: Vec<&str> = starts.filter(|start| *start != "word").take(9).collect();
        assert_eq!(starts.join(" "), "Usage: Read: watch get Write: put Other new help", "{help}");
    }
}
