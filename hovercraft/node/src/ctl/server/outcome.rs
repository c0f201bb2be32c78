//! The report of `server try`.

use serde::Serialize;
use serde_json::Value;
use server_host::Program;

use super::section;

/// The first system call that differs between instance 1 and another one.
#[derive(Debug, Serialize)]
pub(super) struct CallDifference {
    pub(super) entry: u64,
    pub(super) instance: u8,
    /// Its position among the entry's calls, from 1.
    pub(super) position: u64,
    pub(super) calls: [String; 2],
}

/// The first byte of output that differs between instance 1 and another one.
#[derive(Debug, Serialize)]
pub(super) struct OutputDifference {
    pub(super) entry: u64,
    pub(super) instance: u8,
    pub(super) connection: u64,
    pub(super) offset: u64,
    /// The output from there on, with escapes.
    pub(super) bytes: [String; 2],
}

/// What a trial has found. All its text is printable.
#[derive(Debug, Default, Serialize)]
pub(super) struct Outcome {
    pub(super) ports: Vec<u16>,
    pub(super) entries: u64,
    pub(super) connections: u64,
    pub(super) restores: u64,
    /// The first entry whose results differ in any way.
    pub(super) first_entry: Option<u64>,
    pub(super) call: Option<CallDifference>,
    pub(super) output: Option<OutputDifference>,
    /// These two are `None` if they were not compared.
    pub(super) memory_equal: Option<bool>,
    pub(super) files_equal: Option<bool>,
    pub(super) stuck_entry: Option<u64>,
    /// How the server has ended.
    pub(super) exit: Option<String>,
    /// Why the trial has failed, apart from differences.
    pub(super) problems: Vec<String>,
    /// The files that the server has written outside its data directory.
    pub(super) outside_data: Vec<String>,
    pub(super) notices: Vec<String>,
    pub(super) log: Vec<String>,
}

impl Outcome {
    fn differs(&self) -> bool {
        self.first_entry.is_some() || [self.memory_equal, self.files_equal].contains(&Some(false))
    }

    pub(super) fn is_success(&self) -> bool {
        !self.differs() && self.problems.is_empty()
    }

    pub(super) fn json(&self) -> Value {
        let mut report = serde_json::json!(self);
        report["verdict"] = match self.differs() {
            true => "different",
            false if self.is_success() => "equal",
            false => "failed",
        }
        .into();
        report
    }

    fn comparison(&self) -> String {
        let Self { entries, connections, restores, .. } = self;
        let mut text = format!(
            "entries:      {entries}\nconnections:  {connections}\nrestores:     {restores}\n"
        );
        text += &match &self.call {
            Some(CallDifference { entry, instance, position, calls: [ours, theirs] }) => format!(
                "system calls: DIFFERENT from call {position} of entry {entry}\n  instance 1: {ours}\n  instance \
                 {instance}: {theirs}\n{}",
                if ours == theirs {
                    "  A host file or a fault differs at or before this call.\n"
                } else {
                    ""
                }
            ),
            None => "system calls: equal\n".to_owned(),
        };
        text += &match &self.output {
            Some(OutputDifference {
                entry,
                instance,
                connection,
                offset,
                bytes: [ours, theirs],
            }) => format!(
                "output:       DIFFERENT from offset {offset} of connection {connection}, in entry {entry}\n  \
                 instance 1: \"{ours}\"\n  instance {instance}: \"{theirs}\"\n"
            ),
            None => "output:       equal\n".to_owned(),
        };
        let [memory, files] = [self.memory_equal, self.files_equal].map(|it| {
            it.map_or("not compared", |is_equal| if is_equal { "equal" } else { "DIFFERENT" })
        });
        text + &format!("memory:       {memory}\nfiles:        {files}\n")
    }

    pub(super) fn text(&self, program: &Program) -> String {
        let has_results = !self.ports.is_empty() || self.differs();
        let mut text = if has_results { self.comparison() } else { String::new() };
        if let Some(exit) = &self.exit {
            text += &format!("server:       {exit}\n");
        }
        text += &section("files outside `data`, which a restart cannot keep", &self.outside_data);
        text += &section("notices of the runtime", &self.notices);
        if !self.problems.is_empty() {
            text += &section("end of the server's log", &self.log);
        }
        text.extend(self.problems.iter().map(|problem| format!("FAILED: {problem}\n")));
        text + &self.conclusion(program)
    }

    fn conclusion(&self, program: &Program) -> String {
        if self.differs() {
            let place =
                self.first_entry.map_or("at the end".to_owned(), |it| format!("from entry {it}"));
            return format!(
                "NOT DETERMINISTIC: the instances differ {place}. See \"Testing a server\" in \
                 docs/operations/servers.md\n"
            );
        } else if !self.is_success() {
            return String::new();
        } else if self.connections == 0 {
            return "The server's start was deterministic. No client connected.\n".to_owned();
        }
        let mut fields = format!("command: {:?}, ports: {:?}", program.command, self.ports);
        fields.extend(program.data.iter().map(|data| format!(", data: {data:?}")));
        if !program.environment.is_empty() {
            let variables = program.environment.iter().filter_map(|it| it.split_once('='));
            let variables: std::collections::BTreeMap<_, _> = variables.collect();
            fields += &format!(", environment: {variables:?}");
        }
        if !program.scratch.is_empty() {
            fields += &format!(", scratch: {:?}", program.scratch);
        }
        format!(
            "The server was deterministic in this run. For cluster.ron:\n  server: ({fields})\n"
        )
    }
}
