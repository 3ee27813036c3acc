//! The nodes, the network and the services of a run, as one state machine with a queue of events.
//!
//! This file has the queue and the lifecycle of the nodes. `scheduler/output.rs` takes what a node
//! prints, and `scheduler/delivery.rs` carries a message to its receiver.

mod delivery;
mod output;

use std::collections::{BTreeMap, VecDeque};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use checker::text::{printable, seconds};
use checker::{NodeEvent, NodeEventKind};
use serde_json::json;
use testbed::cluster::Endpoint;
use testbed::run::assertions::Assertions;
use testbed::run::repeat::Inputs;
use testbed::run::result::{Failure, RunResult};
use testbed::spec::scenario::Scenario;
use testbed::spec::system::text;
use testbed::units::{ByteSize, nanoseconds};
use testbed::workload::topology;
use world::Queue;

use super::groups::{self, Groups};
use super::network::{Address, Network, Packet};
use super::node::{Node, Running, WATCH_INTERVAL};
use super::routing::Requests;
use super::services::Services;
use super::transcript::Transcript;
use super::{Fatal, Instance, Start, State, Stdio};
use crate::host::assertions;
use crate::host::data::NodeDirs;
use crate::host::disks::Disks;
use crate::host::points::Points;
use crate::host::process::ending;

/// Time for the reply to `init`. A large cluster has a second for each node.
const INIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for which a node may leave its input unread.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The same at the end of a run.
const FINAL_UNREAD_TIMEOUT: Duration = Duration::from_secs(5);

/// All state of a cluster.
pub(super) struct Scheduler {
    pub(super) scenario: Arc<Scenario>,
    pub(super) backend: Stdio,
    /// Time of the event that is handled, since the start of the cluster.
    pub(super) now: Duration,
    pub(super) nodes: BTreeMap<u64, Node>,
    pub(super) network: Network,
    /// Only virtual time has them.
    pub(super) disks: Option<Arc<Disks>>,
    pub(super) points: Arc<Points>,
    pub(super) clients: BTreeMap<u64, Requests>,
    pub(super) groups: Groups,
    pub(super) transcript: Transcript,
    pub(super) events: Vec<NodeEvent>,
    /// The reason to end the run at once.
    pub(super) failure: Option<Failure>,
    /// The task that advances the scheduler.
    pub(super) waker: Waker,
    services: Services,
    queue: Queue<Event>,
    /// The last index in the total order of the run's events.
    stamps: u64,
    /// Number of messages that nodes were given. It is the `id` of the last one.
    delivered: u64,
    /// Number of starts of nodes so far.
    starts: u32,
    in_flight_bytes: usize,
    reply_bytes: usize,
    /// In virtual time, the files and the variables that the nodes have depended on.
    inputs: Option<Inputs>,
    assertions: Assertions,
    dir: PathBuf,
    seed: u64,
}

enum Event {
    /// A packet arrives. It has this index in the transcript, if it is recorded.
    Arrival { packet: Packet, index: Option<usize> },
    /// The node with this id runs.
    Turn(u64),
    /// The poll for hung nodes and oversized directories.
    Watch,
}

impl Scheduler {
    pub(super) fn new(backend: Stdio, scenario: Arc<Scenario>, dir: &Path, seed: u64) -> Self {
        let mut queue = Queue::default();
        queue.schedule(WATCH_INTERVAL, Event::Watch);

        let dirs = |node: Endpoint| {
            let root = dir.join(node.to_string());
            NodeDirs { data: root.clone(), exempt: vec![root.join(assertions::SUFFIX)], root }
        };
        Self {
            disks: backend.is_virtual.then(|| Arc::new(Disks::new(&scenario, seed, dirs))),
            points: Points::new(seed),
            now: Duration::ZERO,
            nodes: scenario.nodes().map(|id| (id, Node::default())).collect(),
            network: Network::new(&scenario, backend.is_virtual, seed),
            clients: BTreeMap::new(),
            groups: Groups::new(scenario.nodes(), groups::count(&scenario)),
            transcript: Transcript::default(),
            events: Vec::new(),
            stamps: 0,
            failure: None,
            waker: Waker::noop().clone(),
            services: Services::new(seed),
            queue,
            delivered: 0,
            starts: 0,
            in_flight_bytes: 0,
            reply_bytes: 0,
            inputs: None,
            assertions: Assertions::default(),
            dir: dir.to_owned(),
            seed,
            scenario,
            backend,
        }
    }

    pub(super) fn node(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).expect("the node exists")
    }

    fn node_dir(&self, id: u64) -> PathBuf {
        self.dir.join(format!("n{id}"))
    }

    /// Handles all events until a time. Returns the time of the next one.
    pub(super) fn advance(&mut self, until: Duration) -> Duration {
        // Real nodes may have output at any time. What it causes is passed on in the same call.
        if !self.backend.is_virtual {
            self.now = until;
            for id in self.scenario.nodes() {
                self.turn(id);
            }
        }

        let known = self.queue.scheduled();
        while self.failure.is_none() {
            // Real nodes can answer each other without end while the clock stands.
            if !self.backend.is_virtual
                && let Some((ticket, Event::Arrival { .. })) = self.queue.first()
                && ticket.number >= known
            {
                break;
            }

            let Some((time, event)) = self.queue.pop_until(until) else { break };
            self.now = self.now.max(time);
            match event {
                Event::Arrival { packet, index } => self.arrive(packet, index),
                Event::Turn(id) => self.turn(id),
                Event::Watch => self.watch(),
            }
        }

        self.now = self.now.max(until);
        self.queue.first().map_or(until, |(ticket, _)| ticket.time)
    }

    /// Gives a node a turn at a time, unless it has an earlier one.
    pub(super) fn wake(&mut self, id: u64, time: Duration) {
        let node = self.nodes.get_mut(&id).expect("the node exists");
        let Some(running) = &mut node.process else { return };
        if running.turn.is_some_and(|turn| turn.time <= time) {
            return;
        }

        let earlier = self.queue.schedule(time, Event::Turn(id));
        if let Some(later) = running.turn.replace(earlier) {
            self.queue.remove(later);
        }
    }

    /// Ends the run because of a node, unless it has failed already.
    pub(super) fn fail(&mut self, id: u64, fatal: Fatal) {
        let when = match self.transcript.origin {
            Some(_) => format!("at {}", seconds(self.transcript.time(self.now))),
            None => format!("{} after its start", seconds(nanoseconds(self.now))),
        };
        let what = format!("{when}, n{id} {fatal}");

        self.failure.get_or_insert(match fatal.misbehavior() {
            Some(kind) => {
                Failure::Misbehaved { kind, what: what + &self.transcript.last_lines(id) }
            }
            None => Failure::NeedsRealTime { what },
        });
    }

    /// Returns the next index in the total order of the run's events.
    pub(super) fn stamp(&mut self) -> u64 {
        self.stamps += 1;
        self.stamps
    }

    /// Records an event of a node.
    fn note(&mut self, id: u64, kind: NodeEventKind) {
        let index = self.stamp();
        self.events.push(NodeEvent {
            index,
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

    /// Kills a node for good. Its clients turn to another.
    pub(super) fn retire(&mut self, id: u64, successor: u64) {
        self.groups.retire(id, successor);
        self.kill(id);
        self.note(id, NodeEventKind::other("stopped for good", []));
    }

    /// Starts a node that is down, and sends it `init`.
    pub(super) fn start(&mut self, id: u64) {
        match self.spawn(id) {
            Ok(instance) => {
                self.node(id).process = Some(Running::new(instance, self.setup_requests(id)));
                self.set_up(id);
            }
            Err(fatal) => self.fail(id, fatal),
        }
    }

    /// Starts a node at the end of a fault, unless it runs or is retired.
    pub(super) fn restart(&mut self, id: u64) {
        if !self.groups.is_retired(id) && self.node(id).is_down() {
            self.note(id, NodeEventKind::other("restarted", []));
            self.start(id);
        }
    }

    /// Starts the program of a node.
    fn spawn(&mut self, id: u64) -> Result<Box<dyn Instance>, Fatal> {
        let dir = self.node_dir(id);
        let _ = std::fs::create_dir(&dir); // It exists after a restart.

        let mut variables = Vec::new();
        if self.groups.count() > 1 {
            let names_in = |group| self.groups.members(group).iter().map(|id| format!("n{id}"));
            let groups: Vec<Vec<String>> =
                (0..self.groups.count()).map(|group| names_in(group).collect()).collect();
            variables.push(("SPLITBRAIN_GROUPS".to_owned(), json!(groups).to_string()));
        }

        let start = Start {
            program: self.scenario.system().node_command.as_ref().expect("it has one"),
            id,
            name: &format!("n{id}"),
            dir: &dir,
            disks: self.disks.as_deref(),
            points: &self.points,
            variables,
            seed: self.seed,
            number: self.starts,
        };
        self.starts += 1;
        self.backend.start(&start)
    }

    /// The requests that set a node up: `init`, and `topology` if the workload has one.
    fn setup_requests(&self, id: u64) -> VecDeque<serde_json::Value> {
        let names: Vec<String> = self.scenario.nodes().map(|id| format!("n{id}")).collect();
        let init = json!({ "type": "init", "node_id": format!("n{id}"), "node_ids": names });
        let mut requests = VecDeque::from([init]);

        if self.scenario.workload.kind.needs_topology() {
            let shape = self.scenario.parameter("topology").map(text).unwrap_or_default();
            requests.push_back(json!({ "type": "topology", "topology": topology(&shape, &names) }));
        }
        requests
    }

    /// Sends a node the next request of its setup, or else the input that has waited for its end.
    fn set_up(&mut self, id: u64) {
        let Some(running) = &mut self.nodes.get_mut(&id).expect("the node exists").process else {
            return;
        };
        running.stalls.setup = Duration::ZERO;

        match running.setup.front_mut() {
            Some(request) => {
                let client = self.scenario.sessions();
                let requests = self.clients.entry(client).or_default();
                requests.last += 1;
                request["msg_id"] = requests.last.into();

                let packet = Packet::to_node(Address::Client(client), id, request.to_string());
                self.send(packet);
            }
            None => {
                let held = std::mem::take(&mut running.held);
                running.give(&held);
                self.wake(id, self.now);
            }
        }
    }

    /// Kills a node. What it has printed until now still counts.
    pub(super) fn kill(&mut self, id: u64) {
        self.node(id).exit = None;
        let Some(mut running) = self.node(id).process.take() else { return };

        self.flush_stderr(id, &mut running.streams.stderr);
        if let Some(turn) = running.turn {
            self.queue.remove(turn);
        }
        running.instance.add_inputs(&mut self.inputs);
        self.node(id).is_paused = false;
        self.step_down(id);

        // This kills its processes, so their file of assertions is complete afterwards.
        drop(running);
        let asserted = self.node_dir(id).join(assertions::SUFFIX);
        assertions::take(&mut self.assertions, &format!("n{id}"), &asserted);
    }

    /// Lets a node work, and routes its output.
    fn turn(&mut self, id: u64) {
        let node = self.nodes.get_mut(&id).expect("the node exists");
        let Some(running) = &mut node.process else { return };
        if let Some(turn) = running.turn.take() {
            self.queue.remove(turn);
        }
        if node.is_paused {
            return;
        }

        let may_end = running.may_end;
        let known = running.streams.stdout.len();
        let task = &mut Context::from_waker(&self.waker);
        let state = running.instance.run(self.now, node.clock, &mut running.streams, task);

        // Routing needs the whole scheduler, so the buffers leave the node meanwhile. Stderr comes
        // first, since the report of a wrong message shows its last lines.
        let mut stdout = std::mem::take(&mut running.streams.stdout);
        let mut stderr = std::mem::take(&mut running.streams.stderr);
        match state {
            Ok(State::Waiting(_)) => self.take_stderr(id, &mut stderr),
            Ok(State::Ended(_)) | Err(_) => self.flush_stderr(id, &mut stderr),
        }
        self.take_stdout(id, &mut stdout, known);
        if let Some(running) = &mut self.node(id).process {
            running.streams.stdout = stdout;
            running.streams.stderr = stderr;
        }

        match state {
            Ok(State::Waiting(Some(deadline))) => self.wake(id, deadline),
            Ok(State::Waiting(None)) => {}
            Ok(State::Ended(_)) if may_end => self.kill(id),
            Ok(State::Ended(status)) => self.handle_exit(id, status),
            Err(fatal) => self.fail(id, fatal),
        }
    }

    /// Handles a node that has ended by itself. Only a fault of its disk excuses that.
    fn handle_exit(&mut self, id: u64, status: ExitStatus) {
        if self.disks.as_ref().is_some_and(|disks| disks.excuses_exit(Endpoint::Node(id))) {
            self.kill(id);
            self.node(id).exit = Some(format!("it has ended with {}", ending(status)));
            self.note(id, NodeEventKind::other("exited", []));
        } else {
            self.fail(id, Fatal::Exited(status));
        }
    }

    /// Prints a line for one of the flags `--log-*`.
    fn log(&self, text: std::fmt::Arguments<'_>) {
        let line = format!(
            "{:>10} {}\n",
            seconds(self.transcript.time(self.now)),
            printable(&text.to_string())
        );
        let _ = std::io::stderr().write_all(line.as_bytes()); // A reader may have closed the pipe.
    }

    /// Ends the run if a node hangs, or its directory is too large.
    fn watch(&mut self) {
        self.queue.schedule(self.now + WATCH_INTERVAL, Event::Watch);

        let limit = self
            .scenario
            .parameter("max_dir_size")
            .and_then(|value| text(value).parse::<ByteSize>().ok());
        for id in self.scenario.nodes() {
            if let Some(fatal) = self.check_for_hang(id, UNREAD_TIMEOUT) {
                self.fail(id, fatal);
            }
            if let Some(limit) = limit
                && size(&self.node_dir(id)) > limit.0
            {
                self.fail(id, Fatal::LargeDir { limit });
            }
        }
    }

    /// Finds out whether a node hangs.
    fn check_for_hang(&mut self, id: u64, unread_timeout: Duration) -> Option<Fatal> {
        let init_timeout = INIT_TIMEOUT.max(Duration::from_secs(self.nodes.len() as u64));

        // A node that waits for a slow disk, or is held back, does not hang.
        if self.points.has_slow_threads(Endpoint::Node(id))
            || self.disks.as_ref().is_some_and(|disks| disks.is_slow(Endpoint::Node(id), self.now))
        {
            return None;
        }

        let Node { process: Some(running), is_paused: false, .. } = self.node(id) else {
            return None;
        };
        running.check_for_hang(init_timeout, unread_timeout)
    }

    /// Kills all nodes, and adds what was recorded to the result of the run.
    pub(super) fn finish(&mut self, result: &mut RunResult) {
        let had_failed = self.failure.take().is_some();
        for id in self.scenario.nodes() {
            if let Some(fatal) = self.check_for_hang(id, FINAL_UNREAD_TIMEOUT) {
                self.fail(id, fatal);
            }
            self.kill(id);
        }

        // A node that hangs explains all other failures of a run that has reached its end.
        if let Some(failure) = self.failure.take()
            && !had_failed
            && result.failures != [Failure::Interrupted]
        {
            result.failures = vec![failure];
        }
        explain_missing_leader(result);

        if let Some(disks) = &self.disks {
            disks.complete(result);
        }
        result.inputs = self.inputs.take();
        result.calls = self.points.take_calls();
        result.assertions = std::mem::take(&mut self.assertions);
        std::mem::take(&mut self.transcript).finish(result);
    }
}

/// Says how a node reports its role, if a fault has found no target and no node has done that.
fn explain_missing_leader(result: &mut RunResult) {
    if result.events.iter().any(|event| event.kind.has_name("leader")) {
        return;
    }

    for failure in &mut result.failures {
        if let Failure::NoTarget { why, .. } = failure {
            *why = "no node has reported that it leads; a leader sends the body \
                    {\"type\":\"leader\"} to \"splitbrain\""
                .to_owned();
        }
    }
}

/// The bytes of all files in a directory.
fn size(dir: &Path) -> u64 {
    let mut bytes = 0;
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        bytes += if metadata.is_dir() { size(&entry.path()) } else { metadata.len() };
    }
    bytes
}
