//! `hovercraft-ctl redis`: the members' Redis programs, and the switch to a patch release.

use core::net::SocketAddr;
use core::time::Duration;
use std::thread;
use std::time::Instant;

use clap::Subcommand;
use hovercraft_engine::admin_client::auth::command;
use hovercraft_engine::admin_client::responses::{MachineReport, Noticed, RedisProgram};
use hovercraft_engine::admin_client::survey::survey;
use hovercraft_engine::admin_client::{ask_each, get_json, hex};
use serde_json::{Value, json};
use stdio::eprintln;

use super::service::{Failure, ask_leader};
use super::{
    AdminError, Context, LATE, NO_LEADER, REFUSED, SOME_SILENT, WRONG, aligned, fail, no_leader,
    say, span,
};
use crate::report::{MemberReport, Members};

/// The first version of the service that can switch.
const SWITCHES_FROM: u16 = 3;
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Debug, Subcommand)]
pub(super) enum RedisCommand {
    /// Show the running and the installed release of each member
    Status,
    /// Switch all nodes to the installed patch release, at one log index. Clients wait while it loads the data
    Switch(SwitchArgs),
}

#[derive(clap::Args, Clone, Debug)]
pub(super) struct SwitchArgs {
    /// The version, such as 8.6.1. Each member must have it installed, or have a copy from an earlier run. Default: the
    /// installed one
    #[arg(long, value_name = "VERSION")]
    to: Option<String>,
    /// Only check that each member can load its data with that release, and print the expected pause
    #[arg(long)]
    check: bool,
    /// Do not check this member, for example because it is down. It stops unless it has the release
    #[arg(long, value_name = "N")]
    without: Vec<u8>,
    /// Refuse if a member's check takes longer. Keep it below the --timeout of the proxies
    #[arg(long, value_name = "TIME", value_parser = span, default_value = "2s")]
    max_pause: Duration,
    /// The timeout of the whole command
    #[arg(id = "patience", long = "timeout", value_name = "TIME", value_parser = span, default_value = "10min")]
    all: Duration,
    /// The timeout of each request to a member. The same as --timeout before the command
    #[arg(id = "timeout", long = "member-timeout", value_name = "TIME", value_parser = span)]
    each: Option<Duration>,
}

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, what: &RedisCommand) -> u8 {
    if cli.group.service != "redis" {
        let why = format!(
            "the group {} runs the service {}, not redis",
            cli.group.name, cli.group.service
        );
        return fail((WRONG, why));
    }
    match what {
        RedisCommand::Status => status(cli),
        RedisCommand::Switch(args) => switch(cli, args).map_or_else(fail, |()| 0),
    }
}

fn program_at(cli: &Context<'_>, at: SocketAddr) -> Result<RedisProgram, AdminError> {
    let program = get_json::<Noticed>(at, "/noticed", cli.timeout)?.redis_program;
    program.ok_or(AdminError::Strange("it is starting, or runs an earlier release of HovercRaft"))
}

fn status(cli: &Context<'_>) -> u8 {
    let members = survey(cli.group, cli.timeout).group(cli.group).members;
    let answers = ask_each(&members, |member| program_at(cli, member.admin));
    let mut lines = vec![["node", "running", "installed"].map(str::to_owned).to_vec()];
    let mut rows = Vec::new();
    for (member, answer) in members.iter().zip(&answers) {
        let node = member.id.number();
        rows.push(json!({"node": node, "program": answer.as_ref().ok()}));
        let Ok(program) = answer.as_ref().inspect_err(|error| eprintln!("node {node}: {error}"))
        else {
            continue;
        };
        let installed = match &program.installed {
            Some(name) if program.differs && *name == program.running => {
                format!("{name}, another build")
            }
            Some(name) => name.clone(),
            None => program.install_problem.clone().unwrap_or_default(),
        };
        lines.push(vec![node.to_string(), program.running.clone(), installed]);
    }
    say(&if cli.json { format!("{}\n", Value::from(rows)) } else { aligned(&lines) });
    match answers.iter().filter(|it| it.is_ok()).count() {
        0 => NO_LEADER,
        count if count < answers.len() => SOME_SILENT,
        _ => 0,
    }
}

/// A switch that all checked members can follow.
struct Checked {
    release: String,
    members: Vec<MemberReport>,
    /// The service's new settings. `None` if all members already run that program.
    settings: Option<String>,
    pause: Duration,
}

fn switch(cli: &Context<'_>, args: &SwitchArgs) -> Result<(), Failure> {
    let end = Instant::now() + args.all;
    let checked = check(cli, args, end);
    let Checked { release, members, settings, pause } =
        checked.map_err(|(code, why)| (code, format!("{why}. Nothing was changed")))?;
    let pause_ms = pause.as_millis();
    let text = match &settings {
        None => format!("nothing to do: the cluster already runs {release}"),
        Some(_) if args.check => {
            format!(
                "the members can switch to {release}. Clients would wait for about {pause_ms} ms"
            )
        }
        Some(settings) => {
            let path =
                format!("/service/apply?settings={}&skip-trial", hex::digits(settings.as_bytes()));
            let ask = |at| command(at, cli.timeout, cli.keys.as_ref(), &path);
            let advice = "`hovercraft-ctl redis status` shows whether the nodes have switched";
            ask_leader(cli, true, end, advice, &ask)?;
            members.iter().try_for_each(|member| await_switch(cli, member, settings, end))?;
            format!("the cluster now runs {release}")
        }
    };
    let changed = settings.is_some() && !args.check;
    let object = json!({"release": release, "changed": changed, "expected_pause_ms": pause_ms});
    say(&if cli.json { format!("{object}\n") } else { text + "\n" });
    Ok(())
}

/// The members to check, which must include a majority of the voters.
fn to_check(leader: &Members, without: &[u8]) -> Result<Vec<MemberReport>, Failure> {
    if let Some(id) = without.iter().find(|&&id| leader.members.iter().all(|it| it.id != id)) {
        return Err((WRONG, format!("--without {id}: there is no such member")));
    }
    let mut members = leader.members.clone();
    members.retain(|it| !without.contains(&it.id));
    for joint in ["entering", "leaving"] {
        let voters = |all: &[MemberReport]| {
            all.iter().filter(|it| it.standing == "voter" || it.standing == joint).count()
        };
        if !without.is_empty() && 2 * voters(&members) <= voters(&leader.members) {
            return Err((REFUSED, "--without must leave a majority of the voters".to_owned()));
        }
    }
    // A restarted node can have two incarnations.
    members.dedup_by_key(|it| it.admin);
    Ok(members)
}

fn check(cli: &Context<'_>, args: &SwitchArgs, end: Instant) -> Result<Checked, Failure> {
    let seen = survey(cli.group, cli.timeout);
    let (at, leader) = seen.leader().ok_or_else(|| no_leader(&seen))?;
    let machine = get_json::<MachineReport>(at, "/service", cli.timeout);
    let machine = machine.map_err(|error| (REFUSED, format!("node {}: {error}", leader.node)))?;
    if machine.version < SWITCHES_FROM {
        let why = format!(
            "a switch needs version {SWITCHES_FROM} of the service. Run `hovercraft-ctl upgrade` first"
        );
        return Err((REFUSED, why));
    }
    let members = to_check(leader, &args.without)?;
    let mut programs = Vec::new();
    for (MemberReport { id, .. }, answer) in
        members.iter().zip(ask_each(&members, |it| program_at(cli, it.admin)))
    {
        let silent =
            |error| (SOME_SILENT, format!("node {id}: {error}. Start it, or add --without {id}"));
        programs.push((*id, answer.map_err(silent)?));
    }
    let release = choose(&programs, args.to.as_deref()).map_err(|why| (REFUSED, why))?;
    let is_done = |it: &RedisProgram| {
        it.running == release && !(it.differs && it.installed.as_ref() == Some(&release))
    };
    if programs.iter().all(|(_, it)| is_done(it)) {
        return Ok(Checked { release, members, settings: None, pause: Duration::ZERO });
    }
    let settings = format!("{release}, checked at index {}", machine.applied);
    let mut pause = Duration::ZERO;
    for (member, took) in
        members.iter().zip(ask_each(&members, |it| trial(cli, it.admin, &settings, end)))
    {
        pause = pause.max(took.map_err(|error| match error {
            AdminError::Refused { status: 400, .. } => {
                (WRONG, format!("{release} is no version. Write it like --to 8.6.1"))
            }
            AdminError::Refused { text, .. } => (REFUSED, format!("node {}: {text}", member.id)),
            error => (SOME_SILENT, format!("node {}: {error}", member.id)),
        })?);
    }
    if pause > args.max_pause {
        return Err((
            REFUSED,
            format!(
                "clients would wait for about {} ms. A proxy fails their commands after its --timeout, by default \
                 2.5 s. Raise the clients' timeouts and that one if necessary, and then raise --max-pause",
                pause.as_millis()
            ),
        ));
    }
    if get_json::<Noticed>(at, "/noticed", cli.timeout).is_ok_and(|it| !it.observers.is_empty()) {
        eprintln!(
            "warning: observers are not checked. One that lacks {release} stops at the switch, until it has it"
        );
    }
    Ok(Checked { release, members, settings: Some(settings), pause })
}

/// The release of `--to`, or else the one that all members have installed.
fn choose(programs: &[(u8, RedisProgram)], to: Option<&str>) -> Result<String, String> {
    let Some((first, program)) = programs.first() else {
        return Err("there is no member".to_owned());
    };
    if let Some(version) = to {
        return Ok(format!("{} {version}", program.running.split(' ').next().unwrap_or_default()));
    }
    let installed = |id: u8, it: &RedisProgram| {
        let problem = it.install_problem.as_deref().unwrap_or_default();
        it.installed.clone().ok_or_else(|| format!("node {id}: {problem}"))
    };
    let release = installed(*first, program)?;
    for (id, program) in programs {
        let other = installed(*id, program)?;
        if other != release {
            return Err(format!(
                "node {first} has {release} installed, and node {id} has {other}. Install the same release on all hosts"
            ));
        }
    }
    Ok(release)
}

/// Lets a member load its data with the new release. Returns how long that took.
fn trial(
    cli: &Context<'_>,
    at: SocketAddr,
    settings: &str,
    end: Instant,
) -> Result<Duration, AdminError> {
    let path = format!("/service/try?settings={}", hex::digits(settings.as_bytes()));
    loop {
        let left = end.saturating_duration_since(Instant::now()).max(cli.timeout);
        match command(at, left, cli.keys.as_ref(), &path) {
            Err(AdminError::Refused { status: 503, .. }) if Instant::now() < end => {
                thread::sleep(PAUSE)
            }
            answer => {
                let took = serde_json::from_slice(&answer?).map(Duration::from_millis);
                return took.map_err(|_| AdminError::Strange("the response has an unknown format"));
            }
        }
    }
}

fn await_switch(
    cli: &Context<'_>,
    member: &MemberReport,
    settings: &str,
    end: Instant,
) -> Result<(), Failure> {
    loop {
        let why = match get_json::<MachineReport>(member.admin, "/service", cli.timeout) {
            Ok(report) if report.settings == settings => return Ok(()),
            Ok(_) => "it has not reached that entry".to_owned(),
            Err(error) => error.to_string(),
        };
        if Instant::now() >= end {
            let advice = "See its log, and `hovercraft-ctl redis status`";
            return Err((
                LATE,
                format!(
                    "the cluster has switched, but node {} has not: {why}. {advice}",
                    member.id
                ),
            ));
        }
        thread::sleep(PAUSE);
    }
}
