//! A replica, and beside it one that takes every request by the long way: fed alike, both must say the same and be in the same state (U2 of
//! `hovercraft::replica`'s `intake/mod.rs`).
//!
//! What is fed to one alone, by way of [`DerefMut`], ends the comparison for that life of the node.

use core::net::SocketAddr;
use core::ops::{Deref, DerefMut};
use core::time::Duration;

use hovercraft::command::{Command, Completion};
use hovercraft::outbox::Output;
use hovercraft::replica::{Arrival, Replica, Settings};
use hovercraft::snapshot::{Built, Part};
use hovercraft::wire::ClusterKeys;
use raft_core::ids::LogIndex;

/// After each burst all is compared that it can have changed; after every so manieth, what is older as well.
const WHOLE_EVERY: u32 = 512;

/// Both of them.
pub struct Beside {
    replica: Replica,
    general_path: Option<Box<Replica>>,
    bursts: u32,
    /// What was decided when they were last found equal.
    equal_to: LogIndex,
    /// Whatever tells the replica anything recalls its deputy first (HC17a).
    pub(crate) kernel: Option<Box<crate::kernel::Kernel>>,
}

impl Beside {
    /// A fresh life.
    #[must_use]
    pub fn new(settings: Settings, now: Duration) -> Self {
        let mut other = Box::new(Replica::new(settings.clone(), now));
        other.take_no_short_way();
        Self { general_path: Some(other), ..Self::single(settings, now) }
    }

    /// A replica without a twin, which costs half as much.
    #[must_use]
    pub fn single(settings: Settings, now: Duration) -> Self {
        let replica = Replica::new(settings, now);
        Self { replica, general_path: None, bursts: 0, equal_to: LogIndex::ZERO, kernel: None }
    }

    /// Does the same to both.
    pub fn both<T>(&mut self, act: impl FnMut(&mut Replica) -> T) -> T {
        self.recall();
        self.each(act)
    }

    /// A turn begins.
    pub(crate) fn recall(&mut self) {
        let Some(mut kernel) = self.kernel.take() else { return };
        kernel.recall(|now, kept| self.each(|replica| replica.receive_kept(now, kept)));
        self.kernel = Some(kernel);
    }

    /// A turn has ended.
    pub(crate) fn lend(&mut self, now: Duration) {
        if let Some(kernel) = &mut self.kernel {
            kernel.lend(now, &self.replica);
        }
    }

    /// What is no input, and so no turn.
    pub(crate) fn each<T>(&mut self, mut act: impl FnMut(&mut Replica) -> T) -> T {
        if let Some(other) = &mut self.general_path {
            let _ = act(other);
        }
        act(&mut self.replica)
    }

    /// As [`Replica::set_middleboxes`].
    pub fn set_middleboxes(&mut self, boxes: &[SocketAddr], every: Duration) {
        self.both(|replica| replica.set_middleboxes(boxes.to_vec(), every));
    }

    /// As [`Replica::set_keys`].
    pub fn set_keys(&mut self, now: Duration, keys: &ClusterKeys) {
        self.both(|replica| replica.set_keys(now, keys.clone()));
    }

    /// As [`Replica::receive`].
    pub fn receive(&mut self, now: Duration, arrival: &Arrival<'_>) {
        self.both(|replica| replica.receive(now, arrival));
    }

    /// As [`Replica::end_burst`].
    ///
    /// # Panics
    ///
    /// When the two differ.
    pub fn end_burst(&mut self, now: Duration) {
        self.both(|replica| replica.end_burst(now));
        let Some(other) = &self.general_path else { return };
        self.bursts = (self.bursts + 1) % WHOLE_EVERY;
        let [one, other] = [&self.replica, other].map(|replica| match self.bursts {
            0 => replica.protocol_state(),
            _ => replica.protocol_state_after(self.equal_to),
        });
        assert!(one == other, "U2: {one:?}\nthe long way {other:?}");
        self.equal_to = one.decided();
    }

    /// As [`Replica::tick`].
    pub fn tick(&mut self, now: Duration) {
        self.both(|replica| replica.tick(now));
    }

    /// As [`Replica::completed`].
    pub fn completed(&mut self, now: Duration, completion: Completion) {
        self.both(|replica| replica.completed(now, completion));
    }

    /// As [`Replica::set_short_replies`].
    pub fn set_short_replies(&mut self, short: bool) {
        self.both(|replica| replica.set_short_replies(short));
    }

    /// As [`Replica::set_long_reply_bytes`].
    pub(crate) fn set_long_reply_bytes(&mut self, bytes: u32) {
        self.both(|replica| replica.set_long_reply_bytes(bytes));
    }

    /// As [`Replica::wants_leave`].
    pub fn wants_leave(&mut self, now: Duration) {
        self.both(|replica| replica.wants_leave(now));
    }

    /// As [`Replica::take_unwanted`], for all there is.
    pub fn drop_unwanted(&mut self) {
        self.each(|replica| while replica.take_unwanted().is_some() {});
    }

    /// As [`Replica::snapshot_block`].
    pub fn snapshot_block(&mut self, stream: u64, bytes: &[u8], last: bool) {
        self.both(|replica| replica.snapshot_block(stream, bytes.to_vec(), last));
    }

    /// As [`Replica::take_snapshot_part`].
    pub fn take_snapshot_part(&mut self) -> Option<Part> {
        self.each(Replica::take_snapshot_part)
    }

    /// As [`Replica::install`]; `build` makes the same each time.
    pub fn install(&mut self, now: Duration, stream: u64, mut build: impl FnMut() -> Built) {
        self.both(|replica| replica.install(now, stream, build()));
    }

    /// As [`Replica::poll_output`].
    ///
    /// # Panics
    ///
    /// When the two differ.
    pub fn poll_output(&mut self) -> Option<Output<'_>> {
        let said = self.replica.poll_output();
        if let Some(other) = &mut self.general_path {
            let also = other.poll_output();
            let same = are_same(said.as_ref(), also.as_ref());
            assert!(same, "U2: {}, the long way {}", kind(said.as_ref()), kind(also.as_ref()));
        }
        said
    }
}

impl Deref for Beside {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}

impl DerefMut for Beside {
    fn deref_mut(&mut self) -> &mut Replica {
        self.recall();
        self.general_path = None;
        &mut self.replica
    }
}

/// What an output is, in brief.
fn kind(output: Option<&Output<'_>>) -> String {
    match output {
        None => "nothing".to_owned(),
        Some(Output::ToNodes { nodes, packet, .. }) => {
            format!("message {} of {} bytes to {nodes:?}", packet[9], packet.len())
        }
        Some(Output::ToClient { to, packet }) => format!("{} bytes to {to}", packet.len()),
        Some(Output::Command(command)) => {
            format!("{command:?}").chars().take_while(|next| next.is_alphanumeric()).collect()
        }
    }
}

fn are_same(one: Option<&Output<'_>>, other: Option<&Output<'_>>) -> bool {
    match (one, other) {
        (None, None) => true,
        (Some(Output::Command(one)), Some(Output::Command(other))) => are_alike(one, other),
        (
            Some(Output::ToClient { to, packet }),
            Some(Output::ToClient { to: at, packet: also }),
        ) => to == at && packet == also,
        (
            Some(Output::ToNodes { nodes, packet, needs }),
            Some(Output::ToNodes { nodes: those, packet: also, needs: then }),
        ) => nodes == those && packet == also && needs == then,
        _ => false,
    }
}

/// States of snapshots are not looked into.
fn are_alike(one: &Command, other: &Command) -> bool {
    match (one, other) {
        (Command::Snapshot(_), Command::Snapshot(_))
        | (Command::Install(_), Command::Install(_)) => true,
        (Command::Execute(one), Command::Execute(other)) => {
            (one.index, one.stamp_us, one.read, one.keep, one.answer)
                == (other.index, other.stamp_us, other.read, other.keep, other.answer)
                && (one.reply_keep_max, one.reply_max) == (other.reply_keep_max, other.reply_max)
                && one.body == other.body
        }
        (
            Command::Query { body, to, refuse },
            Command::Query { body: same, to: at, refuse: also },
        ) => body == same && to == at && refuse == also,
        (one, other) => format!("{one:?}") == format!("{other:?}"),
    }
}
