//! Agrees on a start or a restart.
//!
//! Every member makes a trial start, and describes its CPU, its secret and any host files that the server reads. The
//! start entry holds the description of a majority, and the CPU features that those members share.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use hovercraft_client::{ClientBuilder, ListenError, Sources};

use super::{Control, ControlError, POLL, failed, foreign, result_of};
use crate::restart::{NOT_RESTARTED, OutsideData};
use crate::wire::{self, Description, Intent, Launch, Request};

/// How long a trial may take, including its copy of the data.
const TRIAL_MAX: Duration = Duration::from_secs(3_600);

/// A start copies the data like its trial, and a durable node also writes and checks a second copy. The nodes answer
/// nothing meanwhile, so requests wait longer by this many times the trial's duration.
const START_PER_TRIAL: u32 = 4;

/// A member's description and its ignored edits. The outer error means that it is unreachable.
type Described = Result<Result<(Description, Vec<String>), ControlError>, ListenError>;

/// Why the members negotiate. The first proxy needs a majority. An operator also needs every member that answers.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Occasion {
    FirstProxy,
    RestartOnHosts,
    Start,
    Restart,
}

impl Occasion {
    fn refusal(self) -> &'static str {
        match self {
            Self::FirstProxy => {
                "the server was not started. A majority must be able to run it, with equal files."
            }
            Self::RestartOnHosts => {
                "the server was not restarted. Every running node must be able to run it, with equal files. To change \
                 a file in `data`, use `hovercraft-ctl server put`."
            }
            Self::Start => "the server was not started. Every running node must be able to run it.",
            Self::Restart => {
                "the server was not restarted. Every running node must be able to run it. To change a file in `data`, \
                 use `hovercraft-ctl server put`."
            }
        }
    }
}

impl Control {
    /// Describes all members at once, from a log index on.
    pub(super) fn negotiate(
        &mut self,
        (index, token): (u64, u64),
        occasion: Occasion,
        intent: Option<&Intent>,
    ) -> Result<(Launch, Vec<String>), ControlError> {
        // The trial can outlast the session.
        self.close();
        self.members.refresh(index);
        let (members, began) = (self.members.addresses(), Instant::now());
        let (majority, done) = (members.len() / 2 + 1, AtomicUsize::new(0));
        let answers: Vec<OnceLock<Described>> = members.iter().map(|_| OnceLock::new()).collect();
        let (builder, request) = (&self.builder, &Request::describe(token, intent));
        thread::scope(|scope| {
            for (&admin, answer) in members.iter().zip(&answers) {
                let done = &done;
                scope.spawn(move || {
                    let described =
                        describe(builder, admin, index, request, || done.load(Relaxed) >= majority);
                    done.fetch_add(described.is_ok().into(), Relaxed);
                    let _ = answer.set(described);
                });
            }
        });
        let answers: Vec<Described> =
            answers.into_iter().filter_map(OnceLock::into_inner).collect();
        self.slack = began.elapsed() * START_PER_TRIAL;
        let mut refusals = answers.iter().flatten().filter_map(|it| it.as_ref().err());
        if let Some(refusal) = refusals.find(|it| it.0.starts_with(NOT_RESTARTED)) {
            return Err(refusal.clone());
        }
        let all = || answers.iter().flatten().flatten().map(|(description, _)| description);
        let agreeing =
            |one: &Description| all().filter(|it| it.difference(one).is_none()).collect::<Vec<_>>();
        let agreed = all().map(agreeing).max_by_key(Vec::len).unwrap_or_default();
        let (mut warnings, mut is_disputed) = (Vec::new(), false);
        for (&admin, answer) in members.iter().zip(&answers) {
            let trouble = match answer {
                Ok(Ok((own, _))) => agreed
                    .first()
                    .and_then(|it| own.difference(it))
                    .map(|why| format!("differs: {why}")),
                Ok(Err(error)) => Some(format!("cannot run the server: {error}")),
                Err(error) => Some(format!("does not answer: {error}")),
            };
            is_disputed |= trouble.is_some() && answer.is_ok();
            warnings
                .extend(trouble.map(|trouble| format!("{} {trouble}", self.members.name(admin))));
        }
        if agreed.len() < majority || (occasion != Occasion::FirstProxy && is_disputed) {
            return Err(failed(format!("{}\n{}", occasion.refusal(), warnings.join("\n"))));
        }
        let cpu = agreed.iter().fold(agreed[0].cpu.clone(), |cpu, it| cpu.common(&it.cpu));
        let mut description = Description { cpu, ..agreed[0].clone() };
        for name in
            agreed.iter().flat_map(|it| description.manifest.drop_attributes_unlike(&it.manifest))
        {
            warnings.push(format!(
                "the nodes' copies of `data` have different {name}, so the server does not get them. `rsync -aH` \
                 copies them"
            ));
        }
        warnings.extend(self.ignored_edits(&answers));
        let (images, date_us) = (intent.and_then(|it| it.images), wire::date_us());
        Ok((Launch { description, nonce: rand::random(), date_us, images }, warnings))
    }

    /// A warning for each set of files that members have reported.
    fn ignored_edits(&self, answers: &[Described]) -> Vec<String> {
        let mut nodes_by_files = BTreeMap::<_, Vec<_>>::new();
        for (&admin, answer) in self.members.addresses().iter().zip(answers) {
            if let Ok(Ok((_, files))) = answer
                && !files.is_empty()
            {
                nodes_by_files.entry(files.join(", ")).or_default().push(self.members.name(admin));
            }
        }
        let warn = |(files, nodes): (String, Vec<String>)| {
            format!(
                "the server keeps its own `data`, and ignores these later edits on the host of {}: {files}. Use \
                 `hovercraft-ctl server put`",
                nodes.join(", ")
            )
        };
        nodes_by_files.into_iter().map(warn).collect()
    }
}

/// A node of release 0.2.0 reports no edits.
fn parse_described(mut body: &[u8]) -> Result<(Description, Vec<String>), ControlError> {
    let description = Description::take(&mut body).ok_or_else(foreign)?;
    Ok((description, OutsideData::take(&mut body).map(|it| it.lines()).unwrap_or_default()))
}

/// Asks one member until its trial start has ended. An unreachable one is given up once `has_majority` holds.
fn describe(
    builder: &ClientBuilder,
    admin: SocketAddr,
    index: u64,
    request: &[u8],
    has_majority: impl Fn() -> bool,
) -> Described {
    let (began, timeout) = (Instant::now(), builder.get_request_timeout());
    let impatient = builder.clone().request_timeout(timeout / 5);
    let mut reader = impatient.reader(&Sources::only(vec![admin]))?;
    let mut heard_at = began;
    while began.elapsed() < TRIAL_MAX {
        match reader.read_at_least(index, request) {
            Ok(answer) => match result_of(&answer.body).transpose() {
                Some(body) => return Ok(body.and_then(parse_described)),
                None => heard_at = Instant::now(),
            },
            Err(ListenError::Unavailable(_)) if !has_majority() && heard_at.elapsed() < timeout => {
            }
            Err(error) => return Err(error),
        }
        thread::sleep(POLL);
    }
    Ok(Err(failed(format!("its trial start did not end within {TRIAL_MAX:?}"))))
}
