//! Sends the load through RDMA. The generator connects to each member as another member would, and sends each its own
//! copy of a request.

use core::net::SocketAddr;
use core::time::Duration;
use std::io;
use std::thread;
use std::time::Instant;

use dataplane::backend::Queue as _;
use dataplane::rdma::{Connector, Device, Offer, Rdma, State};
use hovercraft_config::{Family, FanOut, Member};
use hovercraft_http::Request;
use hovercraft_types::keys::MacKey;
use stdio::eprintln;

use crate::connections::{Connections, ConnectionsError};
use crate::run::Opening;

const TIMEOUT: Duration = Duration::from_secs(5);

/// The interval at which lost connections are set up again.
const RETRY_EVERY: Duration = Duration::from_millis(500);

/// The interval at which ended connections are released.
const MAINTAIN_EVERY: Duration = Duration::from_millis(20);

/// Connects through `device`.
pub(crate) fn connect(device: &str, opening: Opening<'_>) -> Result<Connections, ConnectionsError> {
    let mut plan = opening.plan.clone();
    plan.cluster.groups[plan.group].fan_out = FanOut::Unicast;
    let (cluster, builder) = (&plan.cluster, Opening { plan: &plan, ..opening }.builder());
    let failed = |error: &dyn core::fmt::Display| {
        let cause = io::Error::other(format!("--rdma: {error}"));
        let to = cluster.groups[plan.group].members[0].data;
        ConnectionsError::Connect {
            place: 0,
            source: hovercraft_client::ConnectError::NoRoute { to, cause },
        }
    };
    let key =
        cluster.load_keys().map_err(|error| failed(&error))?.map(|file| file.keys().first_mac());
    let socket = builder.socket().map_err(|error| failed(&error))?;
    let (own, group) = (socket.own(), &cluster.groups[plan.group]);
    let members =
        group.in_family(Family::of(own.ip())).map(|group| group.members).unwrap_or_default();
    let device = Device::open(device, own.ip()).map_err(|error| failed(&error))?;
    let (mut queue, connector) = Rdma::new(socket, device, group.limits.packet_life);
    let dialer = Dialer { connector, own, key, members };
    let errors = dialer.dial();
    // A connection comes up only while its queue is polled.
    let end = Instant::now() + TIMEOUT;
    while dialer.count(State::Connecting) > 0 && Instant::now() < end {
        queue.receive(&mut |_| ());
        queue.wait(Duration::from_millis(1));
    }
    if dialer.count(State::Up) == 0 {
        return Err(failed(
            &errors.first().map_or("no member confirms RDMA writes", String::as_str),
        ));
    }
    for member in
        dialer.members.iter().filter(|it| dialer.connector.state(it.data) != Some(State::Up))
    {
        eprintln!("lancet: node {} is reached by UDP instead of RDMA", member.id.number());
    }
    thread::Builder::new().spawn(move || dialer.run()).map_err(|error| failed(&error))?;
    Connections::on_queue(Box::new(queue), own, &builder, opening.tick)
}

struct Dialer {
    connector: Connector,
    own: SocketAddr,
    key: Option<MacKey>,
    members: Vec<Member>,
}

impl Dialer {
    /// Connecting to a dead member blocks, so another thread releases the ended connections.
    fn run(self) {
        let repeat = |pause, work: &dyn Fn()| {
            while !self.connector.is_abandoned() {
                work();
                thread::sleep(pause);
            }
        };
        thread::scope(|scope| {
            scope.spawn(|| repeat(RETRY_EVERY, &|| drop(self.dial())));
            repeat(MAINTAIN_EVERY, &|| self.maintain());
            self.connector.close();
        });
    }

    fn maintain(&self) {
        for (member, state) in self.connector.maintain() {
            if state != State::Closed {
                eprintln!(
                    "lancet: {member} is reached by UDP until its RDMA connection is set up again"
                );
            }
        }
    }

    fn count(&self, state: State) -> usize {
        self.members
            .iter()
            .filter(|member| self.connector.state(member.data) == Some(state))
            .count()
    }

    /// Connects to the members that have no connection, and returns the errors.
    fn dial(&self) -> Vec<String> {
        let missing =
            self.members.iter().filter(|member| self.connector.state(member.data).is_none());
        let failure = |member: &Member| {
            let error =
                self.connector.connect(member.data, |offer| self.exchange(member, offer)).err()?;
            Some(format!("node {}: {error}", member.id.number()))
        };
        missing.filter_map(failure).collect()
    }

    fn exchange(&self, member: &Member, offer: Offer) -> io::Result<Offer> {
        let send = |method, path: &str, headers: &[(&str, &str)]| {
            let response = Request::new(member.admin, method, path, TIMEOUT)
                .key(self.key.as_ref())
                .headers(headers)
                .send()
                .map_err(io::Error::other)?;
            Ok::<_, io::Error>(String::from_utf8_lossy(&response.body).trim().to_owned())
        };
        let path = format!("/rdma?from={}&to={}&offer={offer}", self.own, member.data);
        let answer = if let Some(key) = &self.key {
            let reply: serde_json::Value = serde_json::from_str(&send("GET", "/challenge", &[])?)?;
            let challenge = reply["challenge"].as_str().unwrap_or_default();
            let bytes =
                u128::from_str_radix(challenge, 16).map_err(io::Error::other)?.to_be_bytes();
            let mac = key.command_header(&bytes, &path, reply["hkdf"] == true);
            send("POST", &path, &[("Hovercraft-Challenge", challenge), ("Hovercraft-Mac", &mac)])?
        } else {
            send("POST", &path, &[])?
        };
        answer.parse().map_err(|_| io::Error::other(answer))
    }
}
