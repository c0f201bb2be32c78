//! The state of the virtual machine, and the commands of the node.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::{fmt, mem};

use crate::abort::BeforeStep;
use crate::checkpoint::Visit;
use crate::descriptors::{Description, DescriptionId};
use crate::fs::FileSystem;
use crate::futex::Futexes;
use crate::net::Waiting;
use crate::process::{Process, ProcessId};
use crate::protocol::{self as p, Record, mix_bytes, put, records, word};
use crate::random::Random;
use crate::scheduler::{Thread, ThreadId};
use crate::shared_memory::Segment;
use crate::sys::ffi::Argument::{Number, Output};
use crate::sys::ffi::{self, FileCall, file_call};
use crate::sys::{self, must};
use crate::table::Table;
use crate::time::Clock;

/// The number of different notices after which the runtime is silent.
const NOTICES_MAX: usize = 256;

/// The server as the node describes it.
#[derive(Debug, Default)]
pub(crate) struct Program {
    pub(crate) arguments: Vec<Vec<u8>>,
    pub(crate) environment: Vec<Vec<u8>>,
    pub(crate) ports: Vec<u16>,
    pub(crate) data: Vec<u8>,
    pub(crate) data_source: u64,
    /// The [`p::ATTRIBUTES`] and [`p::LINK`] records of the data directory, until it is imported.
    pub(crate) layout: Vec<u8>,
    pub(crate) adopts_files: bool,
    pub(crate) scratch: Vec<Vec<u8>>,
}

/// What the runtime tells the node.
#[derive(Debug, Default)]
pub(crate) struct Reply {
    /// Records for clients.
    pub(crate) clients: Vec<u8>,
    /// Records that are not hashed.
    pub(crate) others: Vec<u8>,
    pub(crate) output_hash: u64,
    pub(crate) call_hash: u64,
    pub(crate) has_calls: bool,
    pub(crate) has_facts: bool,
    pub(crate) has_queries: bool,
    pub(crate) is_interrupted: bool,
    notices: BTreeSet<String>,
}

impl Reply {
    pub(crate) fn forget_notices(&mut self) {
        self.notices.clear();
    }

    /// Sends a message to the node's log, once.
    pub(crate) fn notice(&mut self, text: fmt::Arguments<'_>) {
        let text = alloc::fmt::format(text);
        if self.notices.len() < NOTICES_MAX && !self.notices.contains(&text) {
            put(&mut self.others, p::NOTICE, 0, 0, text.as_bytes());
            self.notices.insert(text);
        }
    }
}

/// What the kernel does when no thread runs.
#[derive(Debug, Default)]
pub(crate) enum Phase {
    /// It waits for a message.
    #[default]
    Idle,
    /// It has a message that only the first process can execute.
    Received,
    /// It runs the threads of a step.
    Running,
    Visiting(Visit),
}

/// All state of the server except its memory and the content of its files.
#[derive(Debug, Default)]
pub(crate) struct Kernel {
    pub(crate) phase: Phase,
    /// The node's message with its length, followed by unused bytes.
    message: Vec<u8>,
    pub(crate) reply: Reply,
    pub(crate) program: Program,
    /// The wait status of the server's first process, once it has ended.
    pub(crate) exit: Option<u32>,
    pub(crate) cpu_features: u64,
    pub(crate) is_cpu_native: bool,
    /// Whether the corrected rules are in force (D6).
    pub(crate) is_corrected: bool,
    /// Whether the lower layer is a read-only image. That implies the corrected rules.
    pub(crate) has_image: bool,
    pub(crate) limits: crate::limits::Limits,
    pub(crate) clock: Clock,
    pub(crate) random: Random,
    pub(crate) before_step: BeforeStep,

    pub(crate) threads: Table<Thread>,
    pub(crate) processes: Table<Process>,
    /// The thread that runs or ran last, and its process.
    pub(crate) thread: ThreadId,
    pub(crate) process: ProcessId,
    pub(crate) runnable: VecDeque<ThreadId>,
    /// The turn of a process that has ended and must exit.
    pub(crate) leaving: Option<usize>,
    /// The last process or thread ID that was given out.
    pub(crate) last_id: u32,
    /// The calls and faults in this step, and those since the thread last waited.
    pub(crate) step_calls: u32,
    pub(crate) streak: u32,
    pub(crate) futexes: Futexes,
    pub(crate) host_process_id: u64,

    pub(crate) descriptions: Table<Description>,
    pub(crate) last_serial: u64,
    pub(crate) connections: BTreeMap<u64, DescriptionId>,
    pub(crate) listeners: Vec<DescriptionId>,
    pub(crate) have_listeners_changed: bool,
    pub(crate) waiting: Vec<Waiting>,
    pub(crate) last_port: u16,
    pub(crate) fs: FileSystem,
    pub(crate) segments: BTreeMap<u64, Segment>,
    pub(crate) semaphores: crate::semaphores::Semaphores,
    pub(crate) fifos: BTreeMap<u64, crate::fs::Fifo>,
    /// A buffer that calls reuse.
    pub(crate) spare_bytes: Vec<u8>,
}

impl Kernel {
    pub(crate) fn new() -> Self {
        Self { message: alloc::vec![0; 64 << 10], ..Self::default() }
    }

    /// Waits for the node's next message. Returns its command.
    pub(crate) fn receive(&mut self) -> u8 {
        let (mut filled, mut end) = (0, 4);
        while filled < end {
            match file_call(FileCall::Read, [Number(0), Output(&mut self.message[filled..])]) {
                Ok(len @ 1..) => filled += len as usize,
                _ => ffi::exit(1),
            }
            if filled >= 4 {
                end = 4 + word(&self.message[..4]) as usize;
                self.message.resize(end.max(self.message.len()), 0);
            }
        }
        // A command has no bytes, so it is the last 21.
        self.message[end - 21]
    }

    /// Executes the message that was received.
    pub(crate) fn execute(&mut self) {
        let message = mem::take(&mut self.message);
        let message_records = &message[4..][..word(&message[..4]) as usize];
        let (inputs, command) = message_records.split_at(message_records.len() - 21);
        let (command, argument, option) = (command[0], word(&command[1..]), command[9]);
        if (command, argument) != (p::ABORT, 1) {
            self.commit_step();
        }
        if (command, option) == (p::RUN, 1) {
            self.record_files();
        }
        if command == p::START {
            self.end_server(0);
            self.program = Program::default();
        }
        if matches!(command, p::START | p::RUN) {
            self.step_calls = 0;
            self.clock.begin_step(argument);
            self.fire_timers(self.clock.now);
        }
        if command == p::LIST_CHANGED {
            self.list_changed(inputs);
        } else if command == p::PUT {
            records(inputs).for_each(|record| self.put_file(record, argument));
        } else {
            records(inputs).for_each(|record| self.apply(record));
        }
        self.message = message;
        self.phase = Phase::Running;
        match command {
            p::START => {
                self.start_server();
                self.finish();
            }
            p::ABORT => self.abort_step(),
            p::CHECKPOINT => self.begin_checkpoint(argument),
            p::RESTORE => self.begin_restore(),
            p::LIST_CHANGED | p::PUT => self.finish(),
            p::EXPORT => {
                self.export_data();
                self.finish();
            }
            _ => {}
        }
    }

    fn apply(&mut self, record: Record<'_>) {
        let Record { kind, a, b, bytes } = record;
        match kind {
            p::ARGUMENT => self.program.arguments.push(bytes.to_vec()),
            p::ENVIRONMENT => self.program.environment.push(bytes.to_vec()),
            p::PORT => self.program.ports.push(a as u16),
            p::DATA_DIRECTORY => {
                (self.program.data, self.program.data_source) = (bytes.to_vec(), a)
            }
            p::ATTRIBUTES | p::LINK => put(&mut self.program.layout, kind, a, b, bytes),
            p::ADOPT => self.program.adopts_files = true,
            p::CPU => (self.cpu_features, self.is_cpu_native) = (a, b != 0),
            p::HASHES => (self.reply.output_hash, self.reply.call_hash) = (a, b),
            p::REPORT => {
                (self.reply.has_calls, self.reply.has_facts) = (a != 0, b != 0);
                self.reply.has_queries = bytes == [1];
            }
            p::RULES => {
                self.has_image = a == p::RULES_IMAGE;
                self.is_corrected = self.has_image || a == p::RULES_CORRECTED;
            }
            p::SCRATCH => self.program.scratch.push(bytes.to_vec()),
            p::LIMITS if self.is_corrected => (self.limits.memory, self.limits.disk) = (a, b),
            p::SEED => self.random = Random::new(bytes),
            p::DATE => self.clock.set_date(a),
            _ if self.exit.is_some() => {}
            p::SIGNAL if (1..=64).contains(&a) => self.signal_server(a as u8),
            _ => self.apply_to_connection(record),
        }
    }

    /// Prepares this process, which is the first one, to run the server.
    pub(crate) fn claim_host(&mut self) {
        self.host_process_id = ffi::process_id();
        if !self.is_cpu_native {
            must("intercept cpuid", ffi::intercept_cpuid());
        }
    }

    /// Sends the reply to the current command.
    pub(crate) fn finish(&mut self) {
        self.collect_files();
        let next_us =
            if self.runnable.is_empty() { self.clock.next_us() } else { self.clock.step_us + 1 };
        let is_listening = self.exit.is_none() && self.is_listening();
        let flags = self.exit.map_or(0, |status| p::HAS_EXITED | u64::from(status) << 8);
        let flags = flags | p::LISTS_CHANGED | self.abort_flags();
        self.report_ports();
        let (memory, disk) = (self.used_memory(), self.fs.usage.disk);
        let Reply { clients, others, output_hash, call_hash, .. } = &mut self.reply;
        if !clients.is_empty() {
            *output_hash = mix_bytes(*output_hash, clients);
        }
        let words = [*output_hash, *call_hash, self.host_process_id, memory, disk];
        let words = &words.map(u64::to_le_bytes)[..if self.is_corrected { 5 } else { 3 }];
        put(others, p::DONE, next_us, flags | u64::from(is_listening), words.as_flattened());
        let out = &mut self.spare_bytes;
        out.clear();
        out.extend_from_slice(&((clients.len() + others.len()) as u32).to_le_bytes());
        out.append(clients);
        out.append(others);
        if sys::write_all(1, out).is_err() {
            ffi::exit(1);
        }
        self.phase = Phase::Idle;
    }
}
