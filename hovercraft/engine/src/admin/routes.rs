//! The routes of a node's admin endpoint.

use core::sync::atomic::AtomicU64;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Instant;

use evidence::audit::AuditRecord;
use evidence::lines::Line as _;
use evidence::state::{NodeState, Scan};
use hovercraft::access::Right;
use hovercraft_health::of_replica::ProgressQuery;
use hovercraft_health::paths::Echoes;
use r2p2::request_id::RequestId;
use raft_core::ids::{LogIndex, NodeId};

use super::challenges::Challenges;
use super::gateway_host::MemberHost;
use super::hashes::Hashing;
use super::log_source::MemberSource;
use super::noticed::Notices;
use super::observers::RecordKeeper;
use super::overview::{self, Overview};
use super::snapshot::from_snapshot;
use super::{keys, log, members, metrics, restore, service};
use crate::admin_client::hex;
use crate::admin_client::responses::IssuedChallenge;
use crate::admin_client::trace::{self, REQUESTS_MAX};
use crate::control_plane::handle::{Handle, unavailable};
use crate::control_plane::keys::ReloadError;
use crate::control_plane::traces::{self, Wanted};
use crate::credentials::Credentials;
use crate::data_path::questions::NetworkQuestion;
use crate::gateway::Gateway;
use crate::http::probes::member_health;
use crate::http::{Answer, Content, Request, Respond, Status, Upgrade, json, write, write_head};
use crate::shipping::Shipping;

/// The paths of queries, which change nothing.
const QUERIES: [&str; 26] = [
    "/",
    "/cluster",
    "/cluster/health",
    "/cluster/requests",
    "/status",
    "/audit",
    "/state",
    "/config",
    "/livez",
    "/readyz",
    "/metrics",
    "/trace",
    "/challenge",
    "/hash",
    "/output-hash",
    "/noticed",
    "/clients",
    "/clients/keys",
    "/members",
    "/observers",
    "/restore",
    "/limits",
    "/service",
    "/service/interfaces",
    "/progress",
    "/paths",
];

/// Paths of commands, apart from those below `/members/` and `/restore/`.
const COMMANDS: [&str; 20] = [
    "/bootstrap",
    "/transfer",
    "/reload",
    "/snapshot",
    "/upgrade",
    "/clients/apply",
    "/clients/add",
    "/clients/revoke",
    "/limits/apply",
    "/service/check",
    "/service/try",
    "/service/apply",
    "/service/abort",
    "/compared",
    "/log",
    "/claim",
    "/observers/compared",
    "/observers/merge",
    "/observers/remove",
    "/rdma",
];

/// The request handler of a running node.
#[derive(Debug)]
pub(super) struct Routes {
    pub(super) handle: Handle,
    pub(super) challenges: Challenges,
    pub(super) hashing: Hashing,
    pub(super) notices: Notices,
    pub(super) overview: Overview,
    /// The index of the last change of the service whose result no command has got, or 0.
    pub(super) unreported_change: AtomicU64,
    gateway: Gateway,
    pub(super) shipping: Arc<Shipping>,
    pub(super) keeper: RecordKeeper,
}

impl Respond for Routes {
    fn credentials(&self) -> Option<&Credentials> {
        Some(&self.handle.plan().credentials)
    }

    fn admit_body(&self, request: &Request<'_>) -> Result<(), Answer> {
        self.authorize(request)
    }

    fn gateway(&self) -> Option<&dyn Upgrade> {
        Some(&self.gateway)
    }

    fn answer(&self, request: &Request<'_>, out: &mut impl Write) -> io::Result<()> {
        let change = request.path.strip_prefix("/members/");
        let step = request.path.strip_prefix("/restore/");
        let commands = COMMANDS.contains(&request.path)
            || keys::PATHS.contains(&request.path)
            || step.is_some_and(|step| restore::STEPS.contains(&step))
            || change.is_some_and(|what| members::WHAT.contains(&what));
        let known = commands || QUERIES.contains(&request.path);
        let method = if commands { "POST" } else { "GET" };
        let may = match (known && !commands).then(|| self.guard().authorize_query(request)) {
            Some(Err(refused)) => return write(out, &refused),
            Some(Ok(may)) => may,
            None => Right::Read,
        };
        let answer = match request.path {
            _ if !known => Answer::text(Status::NotFound, "no such path"),
            _ if request.method != method => Answer::text(
                Status::MethodNotAllowed,
                &format!("{} requires the method {method}", request.path),
            ),
            "/" => overview::page(),
            "/cluster" => self.overview.members(&self.handle),
            "/cluster/health" => self.overview.health(&self.handle),
            "/cluster/requests" => self.overview.requests(&self.handle),
            "/audit" => match self.audit_from(request) {
                Ok(from) => return self.audit(from, out),
                Err(refused) => refused,
            },
            "/snapshot" => return self.snapshot(request, out),
            "/log" => {
                let group = self.handle.plan().group.name.as_str();
                return log::answer((self.guard(), &self.shipping, group), request, out);
            }
            "/status" => self.handle.status().map_or_else(unavailable, |status| json(&status)),
            "/state" => from_snapshot(|| self.state(request)),
            "/progress" => self.progress(request).unwrap_or_else(|refused| refused),
            "/paths" => self.paths(),
            "/claim" => self.on_claim(request).unwrap_or_else(|refused| refused),
            "/config" => self.config(request),
            "/limits" => self.limits(),
            "/limits/apply" => self.apply_limits(request).unwrap_or_else(|refused| refused),
            "/service" => self.service(may).unwrap_or_else(|refused| refused),
            "/service/interfaces" => json(&self.handle.boards().interfaces),
            "/service/check" => self.check_service(request).unwrap_or_else(|refused| refused),
            "/service/try" => self.try_settings(request).unwrap_or_else(|refused| refused),
            "/service/apply" => self.configure_service(request).unwrap_or_else(|refused| refused),
            "/service/abort" => self.abort(request).unwrap_or_else(|refused| refused),
            "/compared" => self.compared(request).unwrap_or_else(|refused| refused),
            "/livez" | "/readyz" => self.probe(request),
            "/metrics" => metrics::answer(&self.handle, &self.shipping),
            "/trace" => self.trace(request).unwrap_or_else(|refused| refused),
            "/challenge" => json(&IssuedChallenge::new(&self.challenges.issue(Instant::now()))),
            "/hash" => from_snapshot(|| self.hash(request)),
            "/output-hash" => self.output_hash(request).unwrap_or_else(|refused| refused),
            "/noticed" => self.noticed(may),
            "/reload" => self.reload(request).unwrap_or_else(|refused| refused),
            "/members" => self.handle.members().map_or_else(unavailable, |members| json(&members)),
            "/observers" => json(&self.shipping.observers.record()),
            "/observers/compared" => self.on_verdict(request).unwrap_or_else(|refused| refused),
            "/observers/merge" => self.merge_observers(request).unwrap_or_else(|refused| refused),
            "/observers/remove" => self.remove_observer(request).unwrap_or_else(|refused| refused),
            "/bootstrap" => self.bootstrap(request).unwrap_or_else(|refused| refused),
            "/upgrade" => self.upgrade(request).unwrap_or_else(|refused| refused),
            "/clients" => self.clients(),
            "/clients/keys" => self.client_keys().unwrap_or_else(|refused| refused),
            "/clients/apply" | "/clients/add" | "/clients/revoke" => {
                self.change_clients(request).unwrap_or_else(|refused| refused)
            }
            "/rdma" => self.accept_rdma(request).unwrap_or_else(|refused| refused),
            "/transfer" => self.transfer(request).unwrap_or_else(|refused| refused),
            path if keys::PATHS.contains(&path) => {
                keys::answer((self.guard(), self.handle.plan(), &self.handle), request)
                    .unwrap_or_else(|refused| refused)
            }
            path if path.starts_with("/restore") => self.restore(request).unwrap_or_else(|it| it),
            _ => self.change(request).unwrap_or_else(|refused| refused),
        };
        write(out, &answer)
    }
}

impl Routes {
    pub(super) fn new(handle: Handle) -> io::Result<Self> {
        let (challenges, hashing) = (Challenges::default(), Hashing::default());
        let gateway =
            Gateway::new(MemberHost::new(handle.clone()), Arc::clone(&handle.boards().gateway));
        let shipping = Shipping::new(MemberSource::new(handle.clone()));
        let notices = Notices::start(handle.clone(), Arc::clone(&shipping))?;
        let keeper = RecordKeeper::start(handle.clone(), Arc::clone(&shipping))?;
        let overview = Overview::default();
        Ok(Self {
            handle,
            challenges,
            hashing,
            notices,
            overview,
            unreported_change: 0.into(),
            gateway,
            shipping,
            keeper,
        })
    }

    fn noticed(&self, may: Right) -> Answer {
        let mut noticed = self.notices.read(&self.handle, &self.shipping);
        noticed.machine = noticed.machine.map(|report| service::visible_to(may, report));
        json(&noticed)
    }

    fn probe(&self, request: &Request<'_>) -> Answer {
        let vitals = self.handle.vitals();
        let with_fault = |check| (check, vitals.fault(check));
        if request.path == "/livez" {
            member_health("livez", vitals.live_checks().map(with_fault), request)
        } else {
            member_health("readyz", vitals.ready_checks().map(with_fault), request)
        }
    }

    /// The requested events from the trace buffers.
    fn trace(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        let bad = |text: &str| Answer::text(Status::BadRequest, text);
        let number = |name| {
            let text = request.field(name);
            text.map(|text| text.parse().map_err(|_| bad(&format!("{name} must be a number"))))
        };
        let wanted = match (request.field("request"), number("index"), number("last")) {
            (Some(names), None, None) => {
                let ids: Option<Vec<RequestId>> = names.split(',').map(trace::parse).collect();
                Wanted::Requests(
                    ids.ok_or_else(|| bad("request must be session:number or ip:port:id"))?,
                )
            }
            (None, Some(index), None) => Wanted::Index(index?),
            (None, None, Some(last)) => {
                Wanted::Last(usize::try_from(last?).unwrap_or(REQUESTS_MAX).min(REQUESTS_MAX))
            }
            _ => return Err(bad("give exactly one of request=, index= and last=")),
        };
        let rings = &self.handle.boards().traces;
        if rings.is_empty() {
            let text = "this node keeps no trace, because its file has trace: (events: 0)";
            return Err(Answer::text(Status::Conflict, text));
        }
        Ok(json(&traces::select(self.handle.plan().member.id.number(), rings, &wanted)))
    }

    /// A probe needs only the right to read, because a client's read appends an entry too.
    fn progress(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        let through = request.field("through").map(str::parse).transpose();
        let through =
            through.map_err(|_| Answer::text(Status::BadRequest, "through must be a log index"))?;
        let sends_probe = match request.field("probe") {
            None => request.has("probe"),
            Some("" | "1" | "true") => true,
            Some("0" | "false") => false,
            Some(_) => {
                return Err(Answer::text(Status::BadRequest, "probe must be 1, true, 0 or false"));
            }
        };
        let query = ProgressQuery::new(through, sends_probe);
        let report = self.handle.ask_network(|to| NetworkQuestion::Progress(query, to));
        Ok(json(&report.map_err(unavailable)?))
    }

    fn paths(&self) -> Answer {
        self.handle.ask_network(NetworkQuestion::Paths).map_or_else(unavailable, |counts| {
            let echoes = counts.into_iter().map(|(id, count)| (id.number(), count)).collect();
            json(&Echoes { echoes })
        })
    }

    fn state(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        let query = request.field("query").map(|digits| {
            let refused = || Answer::text(Status::BadRequest, "query must be hexadecimal digits");
            hex::parse(digits).ok_or_else(refused)
        });
        let query = query.transpose()?;
        let state = self.handle.state(query.clone()).map_err(unavailable)?;
        let scan = match (query, state.reply) {
            (None, _) => None,
            (Some(request), Some(reply)) => Some(Scan { request, reply }),
            (Some(_), None) => {
                let text = "the service does not answer this as a query";
                return Err(Answer::text(Status::BadRequest, text));
            }
        };
        Ok(json(&NodeState {
            node: self.handle.plan().member.id.number().into(),
            applied: state.applied,
            state_hash: state.state_hash,
            scan,
        }))
    }

    fn bootstrap(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        self.authorize(request)?;
        if !self.handle.permit_bootstrap().map_err(unavailable)? {
            return Err(Answer::text(Status::Conflict, "this node already has a cluster"));
        }
        Ok(Answer::text(Status::Ok, "this node bootstraps a cluster once all members agree"))
    }

    fn transfer(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        self.authorize(request)?;
        let listed = &self.handle.plan().group.members;
        let known = self.handle.members().map_err(unavailable)?;
        let is_member = |id: &NodeId| {
            let now = known.lives(id.number()).next().is_some();
            now || listed.iter().any(|member| member.id == *id)
        };
        let to = request.field("to").map(|number| {
            let member = number.parse().ok().and_then(NodeId::new).filter(is_member);
            let refused = || Answer::text(Status::BadRequest, "to must be a member's id");
            member.ok_or_else(refused)
        });
        let started = self.handle.hand_leadership_over(to.transpose()?).map_err(unavailable)?;
        if !started {
            let text = "this node is not the leader, or the target cannot take over now";
            return Err(Answer::text(Status::Conflict, text));
        }
        tracing::info!("the operator requested a leadership transfer");
        Ok(json(&crate::report::TransferStarted { started }))
    }

    fn reload(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        self.authorize(request)?;
        let (certificate, keys) = self.handle.reload_files();
        let reloaded = keys.map_err(|error| {
            let status = match error {
                ReloadError::Ask(_) => Status::ServiceUnavailable,
                _ => Status::Conflict,
            };
            let other = match &certificate {
                Ok(false) => String::new(),
                Ok(true) => ". It has reloaded its certificate".to_owned(),
                Err(why) => format!(". {why}"),
            };
            Answer::text(status, &format!("{error}{other}"))
        })?;
        let has_keys = self.handle.keys_in_force().is_some();
        let other = if has_keys { ". It has reloaded its key file" } else { "" };
        let certificate =
            certificate.map_err(|why| Answer::text(Status::Conflict, &(why + other)))?;
        Ok(json(&crate::admin_client::responses::Reloaded { keys: reloaded, certificate }))
    }

    fn audit_from(&self, request: &Request<'_>) -> Result<LogIndex, Answer> {
        if !self.handle.keeps_audit() {
            let text = "this node keeps no audit: set `audit: true` in its group (not in mode unreplicated)";
            return Err(Answer::text(Status::Conflict, text));
        }
        let from = request.field("from").map_or(Ok(1), str::parse);
        let from = from.ok().filter(|&from| from > 0).map(LogIndex::from_wire);
        from.ok_or_else(|| {
            Answer::text(Status::BadRequest, "from must be a log index of at least 1")
        })
    }

    /// Streams the records from `from` to the current applied index, page by page.
    fn audit(&self, from: LogIndex, out: &mut impl Write) -> io::Result<()> {
        let first = match self.handle.audit(from) {
            Ok(page) => page,
            Err(error) => return write(out, &unavailable(error)),
        };
        let last = first.applied;
        let said = last.to_wire().to_string();
        write_head(out, Status::Ok, Content::JsonLines, &[("Audit-Last", &said)])?;
        let (mut page, mut line) = (first, Vec::with_capacity(512));
        loop {
            for entry in page.entries.iter().filter(|entry| entry.index <= last) {
                line.clear();
                AuditRecord::from(entry).push_json(&mut line);
                line.push(b'\n');
                out.write_all(&line)?;
            }
            let Some(end) = page.entries.last().filter(|end| end.index < last) else {
                return Ok(());
            };
            // After a failure here, `Audit-Last` shows the client that the response is truncated.
            page = self.handle.audit(end.index.next()).map_err(io::Error::other)?;
        }
    }
}
