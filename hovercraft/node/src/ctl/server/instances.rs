//! The three instances of `server try`, and their comparison. They execute each entry one after the other.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use server_host::image::Image;
use server_host::{Call, Cpu, Error, Instance, Interrupter, Options, Origin, Output, Program};

use super::clients::{Clients, Event};
use super::outcome::{CallDifference, Outcome, OutputDifference};

/// The pause after a restore is this many times its duration, and at least [`RESTORE_PAUSE_MIN`].
const RESTORE_SHARE: u32 = 5;
const RESTORE_PAUSE_MIN: Duration = Duration::from_millis(200);

/// The number of bytes that are shown of an output that differs.
const EXCERPT: usize = 40;

/// Ends a step that takes too long, from another thread.
#[derive(Default)]
pub(super) struct Watchdog(Mutex<Option<(Instant, Interrupter)>>);

impl Watchdog {
    fn running(&self) -> MutexGuard<'_, Option<(Instant, Interrupter)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Interrupts the current step if it is older than `limit`.
    pub(super) fn check(&self, limit: Duration) {
        if let Some((_, step)) = self.running().take_if(|(began, _)| began.elapsed() > limit) {
            step.interrupt();
        }
    }

    /// Runs a step. Returns false if it was interrupted.
    fn run(&self, instance: &mut Instance, time_us: u64) -> Result<bool, Error> {
        *self.running() = Some((Instant::now(), instance.interrupter()));
        let result = instance.run(time_us);
        if self.running().take().is_some() { result.map(|_| true) } else { Ok(false) }
    }
}

pub(super) struct Instances {
    /// The first one serves the clients. The last one is restored from its checkpoints.
    all: [Instance; 3],
    options: Options,
    data: String,
    restore_at: Instant,
}

impl Instances {
    /// `images` are those of the root directory and of the initial data.
    pub(super) fn start(program: &Program, images: [Option<Image>; 2]) -> Result<Self, Error> {
        let mut origin =
            Origin::new(rand::random(), server_service::wire::date_us(), 0, Cpu::of_host());
        origin.keeps = Some(server_host::Attributes::ALL);
        let mut options = Options::default();
        options.trace = true;
        [origin.image, origin.data] = images;
        origin.image.iter().for_each(|image| options.use_image(image));
        let start = || Instance::start(program, &origin, &options);
        Ok(Self {
            data: program.data_path().to_owned(),
            all: [start()?, start()?, start()?],
            options,
            restore_at: Instant::now(),
        })
    }

    pub(super) fn first(&self) -> &Instance {
        &self.all[0]
    }

    fn restore(&mut self, outcome: &mut Outcome) -> Result<(), Error> {
        let (began, [.., last]) = (Instant::now(), &mut self.all);
        *last = Instance::restore(&mut last.checkpoint()?, &self.options)?;
        self.restore_at = Instant::now() + RESTORE_PAUSE_MIN.max(began.elapsed() * RESTORE_SHARE);
        outcome.restores += 1;
        Ok(())
    }

    /// Executes an entry on all instances. If one never ends it, that is recorded and the instances are unusable.
    pub(super) fn execute(
        &mut self,
        time_us: u64,
        events: &[Event],
        watchdog: &Watchdog,
        outcome: &mut Outcome,
    ) -> Result<(), Error> {
        // A checkpoint tests the most while connections are in use.
        let has_traffic =
            events.iter().any(|it| !matches!(it.input(), server_host::Input::Open { .. }));
        if has_traffic && Instant::now() >= self.restore_at {
            self.restore(outcome)?;
        }
        outcome.entries += 1;
        for (number, instance) in (1..).zip(&mut self.all) {
            events.iter().for_each(|event| instance.push(event.input()));
            let began = Instant::now();
            if !watchdog.run(instance, time_us)? {
                let (entry, seconds) = (outcome.entries, began.elapsed().as_secs_f64());
                outcome.stuck_entry = Some(entry);
                outcome.problems.push(format!(
                    "entry {entry} did not end within {seconds:.1} s on instance {number}. The server computes or \
                     spins without system calls, which blocks a cluster. If it is only slow, raise --time-limit"
                ));
                break;
            }
        }
        Ok(())
    }

    /// Records the first differences in the last entry. The clients must not have its output yet.
    pub(super) fn compare(&self, clients: &Clients, outcome: &mut Outcome) {
        let ([first, others @ ..], entry) = (&self.all, outcome.entries);
        for (instance, other) in (2..).zip(others) {
            if first.step() == other.step() {
                continue;
            }
            outcome.first_entry.get_or_insert(entry);
            if outcome.call.is_none()
                && let Some((position, calls)) = different_call(first, other)
            {
                outcome.call = Some(CallDifference { entry, instance, position, calls });
            }
            if outcome.output.is_none()
                && let Some((connection, at, bytes)) = different_output(first, other)
            {
                let offset = clients.written(connection).unwrap_or(0) + at as u64;
                outcome.output =
                    Some(OutputDifference { entry, instance, connection, offset, bytes });
            }
        }
    }

    /// Records the files outside the data directory, and whether memory and files are equal, after a last restore.
    pub(super) fn compare_states(&mut self, outcome: &mut Outcome) -> Result<(), Error> {
        if outcome.connections > 0 {
            self.restore(outcome)?;
        }
        let kept = [&server_host::VOLATILE[..], &[&self.data]].concat();
        outcome.outside_data = super::printable_lines(self.all[0].changed_files(&kept)?);
        let digests = self.all.iter_mut().map(|instance| instance.checkpoint()?.digest());
        let digests = digests.collect::<Result<Vec<_>, Error>>()?;
        let first = &digests[0];
        // A CPU that cannot intercept `cpuid` has no hash of the memory.
        outcome.memory_equal =
            (first.memory != 0).then(|| digests.iter().all(|it| it.memory == first.memory));
        outcome.files_equal = Some(digests.iter().all(|it| it.files == first.files));
        Ok(())
    }
}

fn calls(instance: &Instance) -> impl Iterator<Item = Call> {
    instance.outputs().filter_map(|it| if let Output::Call(call) = it { Some(call) } else { None })
}

/// The position of the first call that differs, from 1, and that call on both instances.
fn different_call(first: &Instance, other: &Instance) -> Option<(u64, [String; 2])> {
    let (mut ours, mut theirs) = (calls(first), calls(other));
    let pairs = (1..).map(|position| (position, [ours.next(), theirs.next()]));
    let (position, pair) = pairs
        .take_while(|(_, pair)| *pair != [None; 2])
        .find(|(_, [ours, theirs])| ours != theirs)?;
    let describe =
        |call: Call| format!("{} = {} in thread {}", call.name(), call.result, call.thread);
    Some((position, pair.map(|call| call.map_or_else(|| "no further call".to_owned(), describe))))
}

fn written(instance: &Instance) -> BTreeMap<u64, Vec<u8>> {
    let mut written = BTreeMap::<u64, Vec<u8>>::new();
    for output in instance.outputs() {
        if let Output::Data { connection, bytes } = output {
            written.entry(connection).or_default().extend_from_slice(bytes);
        }
    }
    written
}

/// A connection whose output differs, the offset within this entry's output, and the bytes of both instances there.
fn different_output(first: &Instance, other: &Instance) -> Option<(u64, usize, [String; 2])> {
    let both = [written(first), written(other)];
    both.iter().flat_map(BTreeMap::keys).find_map(|connection| {
        let [ours, theirs] =
            both.each_ref().map(|it| it.get(connection).map_or(&[][..], Vec::as_slice));
        let at = ours.iter().zip(theirs).take_while(|(ours, theirs)| ours == theirs).count();
        let excerpt =
            |bytes: &[u8]| bytes[at..bytes.len().min(at + EXCERPT)].escape_ascii().to_string();
        (ours != theirs).then(|| (*connection, at, [excerpt(ours), excerpt(theirs)]))
    })
}
