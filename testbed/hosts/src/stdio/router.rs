//! The messages of a run, as a state machine that knows the time only as an argument.
//!
//! This file connects and disconnects the nodes. `router/output.rs` takes what a node prints, and
//! `router/delivery.rs` carries a message to its receiver.

mod delivery;
mod outbox;
mod output;

use std::collections::{BTreeMap, VecDeque};
use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use checker::text::{printable, seconds};
use checker::{NodeEvent, NodeEventKind};
use serde_json::json;
use testbed::cluster::Endpoint;
use testbed::run::redaction::masked;
use testbed::run::result::{Failure, Kind, Symptom};
use testbed::spec::scenario::Scenario;
use testbed::spec::system::text;
use testbed::units::nanoseconds;
use testbed::workload::topology;
use tokio::sync::SetOnce;

use self::delivery::InFlight;
use super::Stdio;
use super::fatal::Fatal;
use super::groups::Groups;
use super::network::{Address, Network, Packet};
use super::port::Port;
use super::routing::Requests;
use super::services::Services;
use super::transcript::Transcript;

/// Routes the messages of nodes, clients and services.
pub(super) struct Router {
    /// Time since the start of the cluster.
    pub(super) now: Duration,
    /// The same moment as an index in the total order of the run's events.
    pub(super) stamp: u64,
    /// The seed of the run, or of its fork.
    pub(super) seed: u64,
    /// The nodes that are up.
    pub(super) ports: BTreeMap<u64, Port>,
    pub(super) network: Network,
    pub(super) clients: BTreeMap<u64, Requests>,
    pub(super) groups: Groups,
    pub(super) transcript: Transcript,
    pub(super) events: Vec<NodeEvent>,
    /// The reason to end the run at once.
    pub(super) failure: Arc<SetOnce<Failure>>,
    /// The first crash that is listed as known. The run goes on for a moment, to show any other.
    pub(super) known_crash: Option<Failure>,
    scenario: Arc<Scenario>,
    is_hermetic: bool,
    backend: Stdio,
    services: Services,
    in_flight: InFlight,
    reply_bytes: usize,
}

impl Router {
    pub(super) fn new(backend: Stdio, scenario: Arc<Scenario>, seed: u64) -> Self {
        Self {
            now: Duration::ZERO,
            stamp: 0,
            seed,
            ports: BTreeMap::new(),
            network: Network::new(&scenario, backend.is_virtual, seed),
            clients: BTreeMap::new(),
            groups: Groups::new(scenario.topology().nodes(), scenario.topology().shards().into()),
            transcript: Transcript::default(),
            events: Vec::new(),
            failure: Arc::default(),
            known_crash: None,
            services: Services::new(seed),
            in_flight: InFlight::default(),
            reply_bytes: 0,
            is_hermetic: scenario.topology().is_hermetic(),
            scenario,
            backend,
        }
    }

    /// Mixes random bits into all further draws.
    pub(super) fn reseed(&mut self, salt: u64) {
        self.seed ^= salt;
        self.network.reseed(salt);
        self.services.reseed(salt);
    }

    /// Ends the run because of a node, unless it has failed already.
    pub(super) fn fail(&mut self, id: u64, fatal: Fatal) {
        let when = match self.transcript.origin {
            Some(_) => format!("at {}", seconds(self.transcript.time(self.now))),
            None => format!("{} after its start", seconds(nanoseconds(self.now))),
        };
        let log = self.transcript.last_lines(id);
        let fatal = if self.transcript.origin.is_none() { fatal.in_start_up(&log) } else { fatal };
        let what = format!("{when}, n{id} {fatal}{log}");

        let failure = match fatal.misbehavior() {
            Some(deed) => {
                let failure = Failure::new(Kind::Misbehaved, what).labelled(deed);
                Failure { cause: fatal.cause(), ..failure.on(Endpoint::Node(id)) }
            }
            None => Failure::new(Kind::NeedsRealTime, what),
        };
        if failure.crash().is_some()
            && self.transcript.origin.is_some()
            && Symptom::Failed(failure.clone()).is_known(&self.scenario)
        {
            self.known_crash.get_or_insert(failure);
            return self.disconnect(id);
        }
        let _ = self.failure.set(failure);
    }

    /// Records an event of a node.
    pub(super) fn note(&mut self, id: u64, kind: NodeEventKind) {
        self.events.push(NodeEvent {
            index: self.stamp,
            time: nanoseconds(self.now),
            node: Some(id),
            incarnation: 0,
            sequence: 0,
            kind,
        });
    }

    /// Records the new role of a node. Each of several groups counts its own terms, so the event
    /// then names the group, as the checker's `shard`.
    fn note_role(&mut self, id: u64, role: &str, term: Option<u64>) {
        let mut fields = Vec::new();
        if let Some(term) = term {
            fields.push(("term", term.into()));
        }
        if self.groups.count() > 1 {
            fields.push(("shard", self.groups.group_of(id).into()));
        }
        self.note(id, NodeEventKind::other(role, fields));
    }

    fn step_down(&mut self, id: u64) {
        if self.groups.step_down(id) {
            self.note_role(id, "follower", None);
        }
    }

    /// Expects the output of a node that is about to start.
    pub(super) fn connect(&mut self, id: u64) {
        self.ports.insert(id, Port::new(self.setup_requests(id)));
    }

    /// Notes that a node is down. What it has printed until now still counts.
    pub(super) fn disconnect(&mut self, id: u64) {
        self.flush_stderr(id);
        self.ports.remove(&id);
        self.in_flight.note_end(id);
        self.step_down(id);
    }

    /// The requests that set a node up: `init`, and `topology` if the workload has one.
    fn setup_requests(&self, id: u64) -> VecDeque<serde_json::Value> {
        let names: Vec<String> =
            self.scenario.topology().nodes().map(|id| format!("n{id}")).collect();
        let init = json!({ "type": "init", "node_id": format!("n{id}"), "node_ids": names });
        let mut requests = VecDeque::from([init]);

        if self.scenario.workload.kind.needs_topology() {
            let shape =
                self.scenario.topology().parameter("topology").map(text).unwrap_or_default();
            requests.push_back(json!({ "type": "topology", "topology": topology(&shape, &names) }));
        }
        requests
    }

    /// Sends a node the next request of its setup, or else the input that has waited for its end.
    pub(super) fn set_up(&mut self, id: u64) {
        let Some(port) = self.ports.get_mut(&id) else { return };
        port.stalls.setup = Duration::ZERO;
        let Some(request) = port.setup.front_mut() else { return self.in_flight.release(id) };

        let client = self.scenario.sessions().count();
        let requests = self.clients.entry(client).or_default();
        requests.last += 1;
        request["msg_id"] = requests.last.into();

        let packet = Packet::to_node(Address::Client(client), id, request.to_string());
        self.send(packet);
    }

    /// Prints a line for one of the flags `--log-*`.
    fn log(&self, text: std::fmt::Arguments<'_>) {
        let line = format!(
            "{:>10} {}\n",
            seconds(self.transcript.time(self.now)),
            printable(&masked(&text.to_string()))
        );
        let _ = std::io::stderr().write_all(line.as_bytes()); // A reader may have closed the pipe.
    }
}
