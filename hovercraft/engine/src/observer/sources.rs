//! Asks the sources of an observer for their positions, and performs the steps of its [`Standby`].

use core::net::SocketAddr;
use core::time::Duration;
use std::thread;
use std::time::Instant;

use hovercraft_config::Move;
use hovercraft_health::observer::{Answer, HEARTBEAT, Standby, Survey};
use tracing::info;

use super::Observer;
use super::connection::Connection;
use crate::admin_client::ask_each;

/// Asks all sources at once. Host names are resolved again while none is useful.
pub(super) fn probe(observer: &Observer, timeout: Duration) -> Survey {
    // A lookup may have ended since the last probe, which then found no source.
    if observer.state().problem.is_some() {
        follow_names(observer, false);
    }
    let began = Instant::now();
    let answers = ask_each(&addresses(observer), |&address| {
        let opened = Connection::open(observer, address, "", timeout);
        Ok(Answer::new(address, opened.map(|connection| connection.position), began.elapsed()))
    });
    let survey = Survey::new(answers.into_iter().flatten().collect());
    let has_source = survey.has_source(observer.state().feed.received());
    follow_names(observer, has_source);
    survey
}

fn follow_names(observer: &Observer, has_source: bool) {
    let moves = observer.finder().poll(observer.now(), has_source);
    for Move { from, to, .. } in moves {
        info!(%from, %to, "a member's host name resolves to a new address");
    }
}

/// The addresses of `--from`, or else the members of the last configuration and those of the file.
pub(super) fn addresses(observer: &Observer) -> Vec<SocketAddr> {
    if !observer.options.from.is_empty() {
        return observer.options.from.clone();
    }
    let reported = observer.state().members.clone();
    let mut finder = observer.finder();
    finder.set_reported(reported);
    finder.addresses()
}

/// The standby thread.
pub(super) fn keep_standby(observer: &Observer) {
    let mut standby = Standby::default();
    while !observer.is_stopped() {
        thread::sleep(HEARTBEAT);
        let Some(timeout) = standby.poll(observer.now(), &observer.state().feed) else { continue };
        let survey = probe(observer, timeout);
        let candidates = standby.on_survey(&observer.state().feed, &survey);
        let chosen = candidates
            .into_iter()
            .find(|it| Connection::open(observer, it.address, "&retain", it.timeout).is_ok());
        standby.on_choice(observer.now(), &mut observer.state().feed, chosen);
    }
}
