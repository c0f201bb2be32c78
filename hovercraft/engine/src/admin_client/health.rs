//! Gathers the facts about a cluster's health. `hovercraft-health` judges them.

use core::ops::ControlFlow;
use core::time::Duration;
use std::net::SocketAddr;
use std::thread;
use std::time::Instant;

use hovercraft::wire::MemberAddress;
use hovercraft_config::{Durability, Group, Member};
use hovercraft_health::diagnosis::{Health, ServiceCheck, diagnose};
use hovercraft_health::facts::{ClusterFile, Facts, MemberFacts};
use hovercraft_health::failed_checks;
use hovercraft_health::paths::{PathTest, Paths, Response};
use hovercraft_health::probe::{CHARGED_MAX, Measurement, Probe};
use hovercraft_health::readiness::Fault;
use hovercraft_health::survey::RequestError as _;

use super::limits::difference;
use super::survey::{Survey, survey};
use super::{AdminError, ask_each, get, get_json};

/// Queries all members, and sends a probe through the log. Renews `seen` if a member delays that, or has
/// begun to respond since.
pub fn gather(group: &Group, timeout: Duration, seen: &mut Survey) -> Facts {
    let mut members = ask_members(group, timeout, seen);
    // Without the member list of a node that has just started or resumed, its cluster would seem to have no leader.
    if members.iter().any(|member| member.status.is_ok() && seen.error_at(member.admin).is_some()) {
        *seen = survey(group, timeout);
        members = ask_members(group, timeout, seen);
    }
    if members.iter().any(|member| member.status.is_err()) {
        let silent = members.iter().filter(|member| !member.answers).map(|member| member.admin);
        seen.renew(&Vec::from_iter(silent), timeout);
    }
    let mut facts = Facts::new(file_of(group), seen.facts(), members);
    facts.probe = Probe::new(&facts, timeout).map(|probe| measure(probe, timeout));
    // `/noticed` lacks what the service `redis` knows about its proxies.
    let source = facts.newest(|member| member.noticed.as_ref()?.redis.map(|_| member.admin));
    let metrics = source.and_then(|admin| get(admin, "/metrics", timeout).ok());
    facts.metrics = String::from_utf8_lossy(&metrics.unwrap_or_default()).into();
    facts
}

/// Like [`gather`], and also tests the paths between the followers.
pub fn gather_with_paths(group: &Group, timeout: Duration, seen: &mut Survey) -> Facts {
    let mut facts = gather(group, timeout, seen);
    if let Some(test) = PathTest::new(&facts, timeout) {
        facts.paths = test_paths(test, timeout);
    }
    facts
}

/// The diagnosis, with a note if the limits in force are not those of the file.
pub fn report(group: &Group, facts: &Facts, check_service: ServiceCheck) -> Health {
    let mut health = diagnose(facts, check_service);
    let in_force = facts.leading_member().and_then(|leader| leader.noticed.as_ref()?.limits);
    health.notes.extend(in_force.and_then(|limits| difference(&limits.into(), &group.limits)));
    health
}

fn file_of(group: &Group) -> ClusterFile {
    let address = |it: &Member| MemberAddress { id: it.id, data: it.data, admin: it.admin };
    let mut file = ClusterFile::default();
    file.name = group.name.clone();
    file.members = group.members.iter().map(address).collect();
    file.is_on_disk = group.durability == Durability::Disk;
    file.sessions_max = group.limits.sessions_max;
    file.settings = group.load_settings().ok().map(Option::unwrap_or_default);
    file.election_max = group.timing.election_max;
    file
}

fn ask_members(group: &Group, timeout: Duration, seen: &Survey) -> Vec<MemberFacts> {
    let asked = ask_each(&seen.all_nodes(group), |&(id, admin)| Ok(ask(id, admin, timeout)));
    asked.into_iter().flatten().collect()
}

fn ask(id: u8, admin: SocketAddr, timeout: Duration) -> MemberFacts {
    let live = get(admin, "/livez?json", timeout);
    // An unreachable member should not cost a timeout for every route.
    if let Some(error) = live.as_ref().err().filter(|error| error.is_silent()) {
        return MemberFacts::silent(id, admin, error.failure());
    }
    let status = get_json(admin, "/status", timeout).map_err(|error| error.failure());
    let mut member = MemberFacts::new(id, admin, status);
    if !member.status.as_ref().is_err_and(|failure| failure.is_silent()) {
        member.noticed = get_json(admin, "/noticed", timeout).ok();
    }
    for fault in [get(admin, "/readyz?json", timeout), live].iter().flat_map(faults) {
        if member.faults.iter().all(|known| known.name() != fault.name()) {
            member.faults.push(fault);
        }
    }
    member
}

/// The failed checks in a response of `/livez?json` or `/readyz?json`.
fn faults(response: &Result<Vec<u8>, AdminError>) -> Vec<Fault> {
    let Err(AdminError::Refused { text, .. }) = response else { return Vec::new() };
    failed_checks::parse(text)
}

/// `timeout` applies to each request.
fn measure(mut probe: Probe, timeout: Duration) -> Measurement {
    // `/members` needs the network thread, and every release has it.
    let is_running = |admin| get(admin, "/members", CHARGED_MAX).is_ok();
    let began = Instant::now();
    loop {
        let asked = began.elapsed();
        let through = probe.through().map(|index| format!("&through={index}")).unwrap_or_default();
        let ask = || get_json(probe.leader(), &format!("/progress?probe{through}"), timeout);
        // On a lossy network, one connection can time out although the cluster commits.
        let response = ask().or_else(|error| if error.is_silent() { ask() } else { Err(error) });
        match probe.on_response(asked, response.map_err(|error| error.failure()), is_running) {
            ControlFlow::Continue(pause) => thread::sleep(pause),
            ControlFlow::Break(measurement) => return measurement,
        }
    }
}

/// `timeout` applies to each request.
fn test_paths(mut test: PathTest, timeout: Duration) -> Paths {
    let ask = |admin| match get_json(admin, "/paths", timeout) {
        Ok(echoes) => Response::Echoes(echoes),
        Err(AdminError::Refused { status: 404, .. }) if get(admin, "/members", timeout).is_ok() => {
            Response::EarlierRelease
        }
        Err(_) => Response::Failed,
    };
    let began = Instant::now();
    loop {
        let elapsed = began.elapsed();
        let responses = ask_each(&test.followers(), |&(id, admin)| Ok((id, ask(admin))));
        match test.on_round(elapsed, &responses.into_iter().flatten().collect()) {
            ControlFlow::Continue(pause) => thread::sleep(pause),
            ControlFlow::Break(paths) => return paths,
        }
    }
}

#[cfg(test)]
mod tests {
    use hovercraft_health::advice;

    #[test]
    fn health_and_clients_give_the_same_advice_on_networks() {
        assert_eq!(advice::MULTICAST, hovercraft_config::advice::MULTICAST);
        assert_eq!(advice::MTU, hovercraft_config::advice::MTU);
    }
}
