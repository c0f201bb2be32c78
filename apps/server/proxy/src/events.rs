//! Receives the proxy's event stream: from any node, or from all members with `check: before`.

use std::os::fd::{AsFd, BorrowedFd};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use hovercraft_client::{Listen, ListenError, Listener, Notification, Options, Sources, Start};
use hovercraft_config::{Cluster, Group};
use server_service::wire::Attached;

use crate::votes::Votes;

/// The most events that one listener passes on in a turn.
const BURST: usize = 64;

/// A node's difference is logged at most this often.
const REPORT_EVERY: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Source {
    listener: Listener,
    /// The member's ID, with `check: before`.
    node: Option<u8>,
    due: Instant,
    /// Why it has no node.
    trouble: Option<ListenError>,
    reported_at: Option<Instant>,
}

#[derive(Debug)]
pub(crate) struct Events {
    sources: Vec<Source>,
    votes: Option<Votes>,
}

impl Events {
    /// Waits until one node serves the stream, or a majority with `check: before`.
    pub(crate) fn open(
        cluster: &Cluster,
        group: &Group,
        options: &Options,
        attached: &Attached,
    ) -> anyhow::Result<Self> {
        let began = Instant::now();
        let source = |node, sources| {
            let listen = Listen::stream(attached.stream).start(Start::Oldest);
            let listener = Listener::connect_lazily(cluster, options, listen, &sources)?;
            anyhow::Ok(Source { listener, node, due: began, trouble: None, reported_at: None })
        };
        let mut events = if attached.checks_before {
            let members = group.members.iter();
            let sources =
                members.map(|it| source(Some(it.id.number()), Sources::only(vec![it.admin])));
            let votes = Votes::new(group.members.len(), group.limits.session_expiry);
            Self { sources: sources.collect::<Result<_, _>>()?, votes: Some(votes) }
        } else {
            Self { sources: vec![source(None, Sources::default())?], votes: None }
        };
        // The stream is empty, because the proxy has no connection yet.
        while events.sources.iter().filter(|it| it.listener.node().is_some()).count()
            <= events.sources.len() / 2
        {
            let is_late = began.elapsed() > options.connect_timeout;
            if let Some(why) =
                events.sources.iter().find_map(|it| it.trouble.as_ref()).filter(|_| is_late)
            {
                bail!(
                    "cannot receive the server's output: {why}. Check that this host reaches the nodes' admin ports"
                );
            }
            thread::sleep(Duration::from_millis(1));
            let now = Instant::now();
            events.sources.iter_mut().for_each(|source| source.due = now);
            events.receive(now, |_, _| Ok(()))?;
        }
        Ok(events)
    }

    pub(crate) fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.sources.iter().map(|source| source.listener.as_fd())
    }

    /// Notes that the descriptor at this position is readable.
    pub(crate) fn wake(&mut self, place: usize, now: Instant) {
        self.sources[place].due = now;
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.sources.iter().map(|source| source.due).min().unwrap_or_else(Instant::now)
    }

    /// Passes each event's number and frame to `release`, in order.
    pub(crate) fn receive(
        &mut self,
        now: Instant,
        mut release: impl FnMut(u64, &[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        for (place, source) in self.sources.iter_mut().enumerate().filter(|(_, it)| it.due <= now) {
            for _ in 0..BURST {
                match (source.next()?, &mut self.votes) {
                    (Some(Notification::Event(event)), Some(votes)) => {
                        votes.add(place, event.cursor.number(), (event.index, event.body));
                    }
                    (Some(Notification::Event(event)), None) => {
                        release(event.cursor.number(), &event.body)?
                    }
                    // A gap holds only events that this proxy has acknowledged.
                    (Some(_), _) => {}
                    (None, _) => break,
                }
            }
            source.due = now + source.listener.timeout().min(REPORT_EVERY);
        }
        let Some(votes) = &mut self.votes else { return Ok(()) };
        let disputed = |index| {
            anyhow!(
                "no majority of the nodes agrees on the server's output at log index {index}. Check the server with \
                 `hovercraft-ctl server try`"
            )
        };
        while let Some((number, frame)) = votes.release(now).map_err(disputed)? {
            release(number, &frame)?;
        }
        for (place, index) in votes.dissent.drain(..) {
            let source = &mut self.sources[place];
            if source.reported_at.is_none_or(|at| now >= at + REPORT_EVERY) {
                source.reported_at = Some(now);
                let node = source.node.unwrap_or(0);
                log!(
                    "node {node} differs from the majority at log index {index}. Clients get the majority's output"
                );
            }
        }
        Ok(())
    }
}

impl Source {
    /// Only the end of the stream is an error. After any other failure the listener keeps trying.
    fn next(&mut self) -> anyhow::Result<Option<Notification>> {
        match self.listener.next(Duration::ZERO) {
            Ok(next) => {
                self.trouble.take_if(|_| next.is_some());
                Ok(next)
            }
            Err(ListenError::Closed) => {
                bail!("the cluster has dropped this proxy and its connections")
            }
            Err(error) => {
                if self.trouble.is_none() {
                    let from =
                        self.node.map(|node| format!(" from node {node}")).unwrap_or_default();
                    log!("warning: cannot receive the server's output{from}: {error}");
                }
                self.trouble = Some(error);
                Ok(None)
            }
        }
    }
}
