//! The executor thread: it stores and executes what the receiver passes on, and answers queries in between.

use core::time::Duration;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use crossbeam_channel::select;
use crossbeam_channel::{Receiver, RecvError, Sender};
use hovercraft::application::Application;
use hovercraft::disk::FoundError;
use hovercraft::replica::Replica;
use hovercraft::snapshot::{Built, Taken};
use hovercraft::wire::{self, GroupConfig};
use r2p2::service::Service;
use raft_core::entry::Payload;
use raft_core::ids::LogIndex;
use tracing::{info, warn};

use super::receiver::{Input, build};
use super::store::{Directory, Store};
use super::{NO_STATE, Observer, Query};
use crate::access::Publishing;
use crate::data_path::questions::State;
use crate::gateway::Port;
use crate::service::machine::ServiceView;
use crate::shipping::frames::Record;
use crate::shipping::tap::Tap;
use crate::storage::disk::{WRITTEN_WITH_KEY, retry_pause};
use crate::storage::replay::{Replay, new_halves};

/// How often an idle executor frees buffers and completes a checkpoint.
const IDLE_TURN: Duration = Duration::from_millis(100);

pub(super) struct Executor<S> {
    observer: Arc<Observer>,
    replica: Replica,
    application: Application<S>,
    access: Publishing,
    tap: Tap,
    gateway: Port,
    /// The limit in force, in bytes.
    reply_max: usize,
    store: Option<Store>,
    /// When to try again to store a received state. Until that succeeds, entries do not continue the stored log.
    store_again_at: Option<Instant>,
    /// When the last batch arrived.
    stored_at: Instant,
    /// The last executed entry, or 0 without a state.
    applied: u64,
    /// The pending [`Query::State`].
    wanted_state: Option<(u64, Sender<State>)>,
    began: Instant,
}

impl<S: Service + Send + 'static> Executor<S> {
    pub(super) fn new(observer: Arc<Observer>, service: S, mut access: Publishing) -> Self {
        let plan = &observer.plan;
        let (mut replica, application) = new_halves(plan, service, Duration::ZERO);
        if !plan.access.is_open() {
            replica.set_first_access(plan.access.clone());
        }
        access.follow(&replica);
        let (tap, began) = (Tap::default(), Instant::now());
        let (gateway, reply_max) = (Port::default(), plan.application.reply_max as usize);
        Self {
            observer,
            replica,
            application,
            access,
            gateway,
            reply_max,
            tap,
            store: None,
            store_again_at: None,
            stored_at: began,
            applied: 0,
            wanted_state: None,
            began,
        }
    }

    /// Restores the state from the data directory, and keeps it there from now on.
    pub(super) fn load(
        &mut self,
        directory: &Directory,
        make: &dyn Fn() -> S,
    ) -> Result<(), String> {
        let observer = Arc::clone(&self.observer);
        let contents = directory.read(|bytes| build(&observer, make(), bytes))?;
        observer.state().directory_id = Some(contents.incarnation());
        let mut executed = Ok(());
        if let Some(built) = contents.snapshot(make, observer.plan.replica.seed)? {
            let cluster_id = built.network.head.cluster_id;
            self.install(built)?;
            contents.replay(|record| {
                if executed.is_ok() {
                    executed = self.execute(self.began.elapsed(), record);
                }
            })?;
            // Without a key, or with `none`, the admin port would give this state to anyone.
            let keys = observer.keys();
            if keys.as_ref().is_none_or(wire::ClusterKeys::accepts_none)
                && let Err(error) = self.replica.found_all()
            {
                let why = keys.map_or_else(|| WRITTEN_WITH_KEY.to_owned(), |_| error.to_string());
                return Err(directory.refusal(&why));
            }
            observer.state().bound_to = Some(cluster_id);
            info!(applied = self.applied, "resumed from the data directory");
            self.note_replayed_change();
        }
        // With a full disk, the observer still provides a backup.
        let started = contents.into_store().map(|store| self.store = Some(directory.retain(store)));
        // Nothing is published until here, so no client sees an index below the one before the restart (V1).
        self.publish();
        executed.and(started).unwrap_or_else(|why| observer.stop(why));
        Ok(())
    }

    fn note_replayed_change(&self) {
        let machine = ServiceView::of(self.application.service(), self.applied).machine;
        // A replicated server checks each step of its replays itself.
        if !self.observer.plan.profile.runs_a_server
            && let Some(index @ 1..) = machine.map(|it| it.change_index)
        {
            info!(index, "replayed a change of the version or the settings, so a snapshot follows");
            self.observer.state().has_replayed_change = true;
        }
    }

    /// Returns if the receiver has failed.
    pub(super) fn run(&mut self, inputs: &Receiver<Input>, queries: &Receiver<Query>) {
        loop {
            let mut batch = VecDeque::new();
            select! {
                recv(inputs) -> input => match input {
                    Ok(input) => batch.extend([input].into_iter().chain(inputs.try_iter())),
                    Err(RecvError) => return,
                },
                recv(queries) -> query => query.into_iter().for_each(|query| self.answer(query)),
                default(IDLE_TURN) => {}
            }
            if !self.observer.is_stopped()
                && let Err(why) = self.apply(batch, queries).and_then(|()| self.checkpoint())
            {
                self.publish();
                self.observer.stop(why);
            }
            if let Some(status) = self.store.as_ref().and_then(Store::retention) {
                self.observer.state().retained_log = Some(status);
            }
            self.application.end_turn(self.began.elapsed(), &mut |_, _, _| {});
        }
    }

    /// Stores the entries of a batch with one sync (V3), and executes them.
    fn apply(
        &mut self,
        mut batch: VecDeque<Input>,
        queries: &Receiver<Query>,
    ) -> Result<(), String> {
        if batch.is_empty() {
            let is_idle = self.stored_at.elapsed() >= IDLE_TURN;
            return self.store.as_mut().filter(|_| is_idle).map_or(Ok(()), Store::seal);
        }
        self.stored_at = Instant::now();
        self.store_entries(&batch)?;
        while let Some(input) = batch.pop_front() {
            match input {
                Input::Entries(records, _credit) => {
                    let now = self.began.elapsed();
                    Record::all(&records).try_for_each(|record| self.execute(now, record))?;
                }
                Input::Snapshot(built) => {
                    let durable = self.applied;
                    self.install(*built)?;
                    self.store_state().inspect_err(|_| self.applied = durable)?;
                    self.observer.state().has_replayed_change = false;
                    let faults = &self.observer.plan.execution.snapshots;
                    faults.restored(faults.failures());
                    self.store_entries(&batch)?;
                }
            }
            self.publish();
            queries.try_iter().take(queries.len()).for_each(|query| self.answer(query));
        }
        Ok(())
    }

    /// Stores the entries before the batch's first snapshot.
    fn store_entries(&mut self, batch: &VecDeque<Input>) -> Result<(), String> {
        let (Some(store), None) = (&mut self.store, self.store_again_at) else { return Ok(()) };
        for input in batch {
            let Input::Entries(records, _) = input else { break };
            store.append(records)?;
        }
        store.flush()
    }

    fn store_state(&mut self) -> Result<(), String> {
        let began = Instant::now();
        let taken = self.store.is_some().then(|| self.snapshot(false)).transpose()?;
        let Some((store, mut taken)) = self.store.as_mut().zip(taken) else { return Ok(()) };
        let is_stored = store.install(&taken.head().clone(), &mut *taken)?;
        match (is_stored, self.store_again_at) {
            (false, None) => {
                warn!("the observer continues in memory until its service can write a snapshot")
            }
            (true, Some(_)) => info!("the data directory is up to date again"),
            _ => {}
        }
        self.store_again_at = (!is_stored).then(|| Instant::now() + retry_pause(began.elapsed()));
        Ok(())
    }

    fn publish(&mut self) {
        self.tap.carry(&mut self.replica);
        self.access.follow(&self.replica);
        let mut state = self.observer.state();
        state.applied = self.applied;
        state.replay_floor = self.replica.replay_floor().to_wire();
        state.cluster_id = state.bound_to.filter(|_| self.applied > 0);
        drop(state);
        self.gateway.wake();
    }

    fn execute_commands(&mut self, now: Duration) {
        let mut replay =
            Replay { now, replica: &mut self.replica, application: &mut self.application };
        replay.execute_with(|application| self.gateway.publish(application));
    }

    fn install(&mut self, built: Built) -> Result<(), String> {
        let point = built.network.head.point.clone();
        let installed = self.replica.observe_snapshot(self.began.elapsed(), built);
        installed.map_err(|error| format!("the snapshot at index {}: {error}", point.index))?;
        self.execute_commands(self.began.elapsed());
        while self.replica.take_unwanted().is_some() {}
        self.applied = point.index.to_wire();
        self.follow_configuration(&point.configuration.data);
        Ok(())
    }

    fn execute(
        &mut self,
        now: Duration,
        Record { index, entry, bytes }: Record<'_>,
    ) -> Result<(), String> {
        let observed = self.replica.observe_entry(now, (LogIndex::from_wire(index), entry), bytes);
        observed.map_err(|error| match error {
            FoundError::Unreadable => format!(
                "entry {index} needs a newer release. Restart the observer with the release of the members"
            ),
            error => format!("entry {index} cannot be executed: {error}"),
        })?;
        self.execute_commands(now);
        if self.application.is_stopped() {
            return Err(format!(
                "the service panicked at entry {index}, or lacks the version that this entry needs. The log has \
                 its message. Restart the observer with the program of the members"
            ));
        }
        self.applied = index;
        self.give_state_if_due();
        if wire::entries::read(entry).is_some_and(|it| it.payload == Payload::Configuration)
            && let Ok(configuration) = wire::configuration::decode(bytes)
        {
            self.follow_configuration(&configuration.data);
        }
        Ok(())
    }

    fn give_state_if_due(&mut self) {
        let due = self.wanted_state.take_if(|(index, _)| *index <= self.applied);
        let Some((_, to)) = due.filter(|(index, _)| *index == self.applied) else { return };
        let begin = self.began.elapsed();
        if let Some(snapshot) = self.application.state(begin) {
            let end = self.began.elapsed();
            self.application.handled(end);
            let _ = to.try_send(State { snapshot, stall: end.saturating_sub(begin) });
        }
    }

    fn follow_configuration(&mut self, config: &GroupConfig) {
        self.reply_max = config.limits.reply_max as usize;
        self.application.set_limits(&config.limits);
        self.observer.state().members = config.addresses.iter().map(|one| one.admin).collect();
    }

    /// Starts or completes a checkpoint, which lets the store delete its log.
    fn checkpoint(&mut self) -> Result<(), String> {
        // The next start would not see that change.
        if self.observer.state().has_replayed_change {
            return Ok(());
        }
        if let Some(due) = self.store_again_at {
            return if Instant::now() < due { Ok(()) } else { self.store_state() };
        }
        let trials = self.observer.plan.trials();
        let floor = self.application.poll_machine_status().map_or(0, |it| it.replay_floor);
        if !self.store.as_mut().map_or(Ok(false), |store| store.needs_checkpoint(&trials, floor))? {
            return Ok(());
        }
        let taken = self.snapshot(false)?;
        self.store.as_mut().map_or(Ok(()), |store| store.start_checkpoint(taken, trials))
    }

    fn snapshot(&mut self, after_panic: bool) -> Result<Box<Taken>, String> {
        if self.applied == 0 {
            return Err(NO_STATE.to_owned());
        }
        if self.application.is_stopped() && !after_panic {
            let text = "the service on this observer has panicked. Add --after-panic to save the remaining state";
            return Err(text.to_owned());
        }
        self.replica.save_snapshot().map_err(|_| "the observer is busy. Try again")?;
        self.execute_commands(self.began.elapsed());
        let taken = self.application.take_snapshot().map(Box::new);
        taken.ok_or_else(|| "the service panicked while taking a snapshot".to_owned())
    }

    /// A requester that has gone away is ignored.
    fn answer(&mut self, query: Query) {
        match query {
            Query::Snapshot(after_panic, to) => _ = to.try_send(self.snapshot(after_panic)),
            Query::State(index, to) => {
                self.wanted_state = Some((index, to));
                self.give_state_if_due();
            }
            Query::Tap(tap, to) => _ = to.try_send(self.tap.replace(&mut self.replica, *tap).1),
            Query::Gateway(it) => self.gateway.answer(&self.application, self.reply_max, it),
            Query::Rotation(to) => _ = to.try_send(self.replica.rotation_status()),
            Query::Keys(keys, to) => {
                self.replica.set_keys(self.began.elapsed(), keys);
                self.access.follow(&self.replica);
                let _ = to.try_send(());
            }
        }
    }
}
