//! Receives the proxy's event stream: from any node, or from all voters with `check: before`.

use std::os::fd::{AsFd, BorrowedFd};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use hovercraft_client::{
    ClientBuilder, Listen, ListenError, Listener, Notification, Sources, Start,
};
use hovercraft_config::Group;
use server_service::members::Members;
use server_service::wire::Attached;

use crate::votes::Votes;

/// The most events that one listener passes on in a turn.
const BURST: usize = 64;

/// A node's difference is logged at most this often.
const REPORT_EVERY: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Source {
    listener: Listener,
    /// The member's name, with `check: before`.
    node: Option<String>,
    due: Instant,
    /// Why it has no node.
    trouble: Option<ListenError>,
    reported_at: Option<Instant>,
}

#[derive(Debug)]
pub(crate) struct Events {
    sources: Vec<Source>,
    votes: Option<Votes>,
    builder: ClientBuilder,
    stream: u64,
}

impl Events {
    /// Waits until one node serves the stream, or a majority with `check: before`.
    pub(crate) fn open(
        builder: &ClientBuilder,
        group: &Group,
        attached: &Attached,
        members: &Members,
    ) -> anyhow::Result<Self> {
        let began = Instant::now();
        let mut events = Self {
            sources: Vec::new(),
            votes: None,
            builder: builder.clone().lazy(),
            stream: attached.stream,
        };
        if attached.checks_before {
            events.votes = Some(Votes::new(0, group.limits.session_expiry));
            events.listen_to(members)?;
        } else {
            events.sources.push(events.source(None, &Sources::default())?);
        }
        // The stream is empty, because the proxy has no connection yet.
        while events.sources.iter().filter(|it| it.listener.node().is_some()).count()
            <= events.sources.len() / 2
        {
            let is_late = began.elapsed() > builder.get_connect_timeout();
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
            events.receive(now, false, |_, _| Ok(()))?;
        }
        Ok(events)
    }

    fn source(&self, node: Option<String>, sources: &Sources) -> anyhow::Result<Source> {
        let listen = Listen::stream(self.stream).start(Start::Oldest);
        let listener = self.builder.listen(listen, sources)?;
        Ok(Source { listener, node, due: Instant::now(), trouble: None, reported_at: None })
    }

    /// For `check: before`. All descriptors are new afterwards.
    pub(crate) fn listen_to(&mut self, members: &Members) -> anyhow::Result<()> {
        let source = |&admin| self.source(Some(members.name(admin)), &Sources::only(vec![admin]));
        self.sources = members.voters().iter().map(source).collect::<Result<_, _>>()?;
        self.votes.iter_mut().for_each(|votes| votes.set_members(self.sources.len()));
        Ok(())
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

    /// Passes each event's number and frame to `release`, in order. With `is_explained`, the log already says why nodes
    /// do not answer.
    pub(crate) fn receive(
        &mut self,
        now: Instant,
        is_explained: bool,
        mut release: impl FnMut(u64, &[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        for (place, source) in self.sources.iter_mut().enumerate().filter(|(_, it)| it.due <= now) {
            for _ in 0..BURST {
                match (source.next(is_explained)?, &mut self.votes) {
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
                let node = source.node.as_deref().unwrap_or_default();
                log!(
                    "{node} differs from the majority at log index {index}. Clients get the majority's output"
                );
            }
        }
        Ok(())
    }
}

impl Source {
    /// Only the end of the stream is an error. After any other failure the listener keeps trying.
    fn next(&mut self, is_explained: bool) -> anyhow::Result<Option<Notification>> {
        match self.listener.next(Duration::ZERO) {
            Ok(next) => {
                self.trouble.take_if(|_| next.is_some());
                Ok(next)
            }
            Err(ListenError::Closed) => {
                bail!("the cluster has dropped this proxy and its connections")
            }
            Err(error) => {
                if self.trouble.is_none() && !is_explained {
                    let from =
                        self.node.as_ref().map(|node| format!(" from {node}")).unwrap_or_default();
                    log!("warning: cannot receive the server's output{from}: {error}");
                }
                self.trouble = Some(error);
                Ok(None)
            }
        }
    }
}
