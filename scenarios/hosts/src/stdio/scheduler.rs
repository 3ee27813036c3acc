//! The nodes, the network and the services of a run, as one state machine with a queue of events.

use std::collections::{BTreeMap, VecDeque};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use checker::text::{printable, seconds, shortened};
use checker::{NodeEvent, NodeEventKind};
use serde_json::{Value, json};
use tokio::sync::oneshot;

use super::network::{Address, Network};
use super::routing::Reply;
use super::services::Services;
use super::transcript::Transcript;
use super::{Fatal, Instance, Start, State, Stdio, Streams};
use crate::real::process::ending;
use testbed::cluster::messages::Loss;
use testbed::run::repeat::Inputs;
use testbed::run::result::{Failure, RunResult};
use testbed::spec::scenario::Scenario;
use testbed::spec::system::text;
use testbed::units::{ByteSize, nanoseconds};
use testbed::workload::topology;

/// Poll interval for hung nodes and oversized directories.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);

/// Time for the reply to `init`. A large cluster has a second for each node.
const INIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for which a node may leave its input unread, and the same at the end of a run.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(10);
const DEAF_AT_END_MAX: Duration = Duration::from_secs(5);

/// Time for which a line on stdout may stay unfinished without growing.
const UNFINISHED_MAX: Duration = Duration::from_secs(2);

/// Maximum bytes of a line on stdout, and of one on stderr before it is broken.
const LINE_MAX: usize = 32 << 20;
const STDERR_LINE_MAX: usize = 64 << 10;

/// Maximum bytes of the messages that are on their way or unread, and of the stores of the
/// services.
const BACKLOG_MAX: usize = 256 << 20;
const MESSAGE_OVERHEAD: usize = 300;

/// In virtual time a node may send one message in this time on average, and this many more at once.
/// A faster one would keep the run busy for hours.
const SEND_INTERVAL: Duration = Duration::from_micros(50);
const BURST_MAX: u32 = 50_000;

/// Bytes of unread input at which a node that runs cannot keep up.
const UNREAD_MAX: usize = 32 << 20;

pub(super) struct Scheduler {
    pub(super) scenario: Arc<Scenario>,
    pub(super) backend: Stdio,
    /// Time of the event that is handled, since the start of the cluster.
    pub(super) now: Duration,
    pub(super) nodes: BTreeMap<u64, Node>,
    pub(super) network: Network,
    pub(super) clients: BTreeMap<u64, Requests>,
    pub(super) reply_bytes: usize,
    /// Of each group: the node that has last reported to lead, unless it is down or has stepped
    /// down, and the highest term so far.
    pub(super) leaders: [(Option<u64>, u64); 2],
    /// Whether the first of two groups is stopped permanently.
    pub(super) has_moved: bool,
    /// The time at which a node has last begun to lead.
    pub(super) elected: Duration,
    pub(super) transcript: Transcript,
    pub(super) events: Vec<NodeEvent>,
    pub(super) stamps: u64,
    /// The reason to end the run at once.
    pub(super) failure: Option<Failure>,
    /// The task that advances the scheduler.
    pub(super) waker: Waker,
    services: Services,
    queue: BTreeMap<(Duration, u64), Event>,
    /// Numbers of events, and of starts of nodes, so far.
    scheduled: u64,
    starts: u32,
    in_flight_bytes: usize,
    inputs: Option<Inputs>,
    dir: PathBuf,
    seed: u64,
}

#[derive(Default)]
pub(super) struct Node {
    pub(super) process: Option<Running>,
    pub(super) is_paused: bool,
    pub(super) clock: Clock,
    /// Set while it says that it leads, with the term that it has named.
    pub(super) claim: Option<Option<u64>>,
}

/// A node from its start to its end.
pub(super) struct Running {
    pub(super) instance: Box<dyn Instance>,
    /// The requests that set it up and have no reply yet. The first has been sent.
    pub(super) setup: VecDeque<Value>,
    /// Whether it was asked to stop.
    pub(super) may_end: bool,
    /// Whether it has sent something to another node, so that it may wait for an answer.
    pub(super) has_spoken: bool,
    streams: Streams,
    /// Input that waits until it is set up.
    held: Vec<u8>,
    /// Its entry in the queue, if it has one.
    turn: Option<(Duration, u64)>,
    /// Number of bytes that it was given, and that it had read at the last poll.
    given: u64,
    read: u64,
    /// Length of its unfinished line at the last poll.
    unfinished: usize,
    /// Time for which it has not been set up, has not read, and has not finished its line.
    waits: [Duration; 3],
    /// The time until which its messages have used up its rate.
    sent_until: Duration,
}

/// The requests of a client.
#[derive(Default)]
pub(super) struct Requests {
    /// The node that it asks, if it is a session.
    pub(super) node: Option<u64>,
    /// The `msg_id` of the last one.
    pub(super) last: u64,
    pub(super) reply: Option<oneshot::Sender<Reply>>,
}

/// The clock of a node's machine. It outlasts a restart.
#[derive(Clone, Copy, Default)]
pub(super) struct Clock {
    /// The time of the run at its last change, and what it showed then.
    since: (Duration, Duration),
    pub(super) drift_ppm: i64,
    pub(super) is_stopped: bool,
}

impl Clock {
    fn rate(self) -> u128 {
        if self.is_stopped { 0 } else { (1_000_000 + self.drift_ppm).unsigned_abs().into() }
    }

    fn at(self, now: Duration) -> Duration {
        self.since.1
            + Duration::from_nanos(
                (now.saturating_sub(self.since.0).as_nanos() * self.rate() / 1_000_000) as u64,
            )
    }

    /// The time of the run at which it shows a time, if it ever does.
    fn when(self, time: Duration) -> Option<Duration> {
        let ahead = time.saturating_sub(self.since.1).as_nanos() * 1_000_000;
        (self.rate() > 0)
            .then(|| self.since.0 + Duration::from_nanos(ahead.div_ceil(self.rate()) as u64))
    }

    /// Lets it jump forward. Call this before a change of its rate.
    pub(super) fn jump(&mut self, now: Duration, by: Duration) {
        self.since = (now, self.at(now) + by);
    }
}

/// A message on its way.
#[derive(Clone)]
pub(super) struct Packet {
    /// The real sender. It differs from `src` if a node passes on the request of a client.
    pub(super) from: Address,
    pub(super) src: Address,
    pub(super) dest: Address,
    pub(super) body: Arc<str>,
}

enum Event {
    /// A packet arrives. It has this index in the transcript.
    Arrival(Packet, Option<usize>),
    Turn(u64),
    Watch,
}

impl Scheduler {
    pub(super) fn new(backend: Stdio, scenario: Arc<Scenario>, dir: &Path, seed: u64) -> Self {
        Self {
            backend,
            now: Duration::ZERO,
            nodes: scenario.nodes().map(|id| (id, Node::default())).collect(),
            network: Network::new(&scenario, backend.is_virtual, seed),
            clients: BTreeMap::new(),
            reply_bytes: 0,
            leaders: [(None, 0); 2],
            has_moved: false,
            elected: Duration::ZERO,
            transcript: Transcript::default(),
            events: Vec::new(),
            stamps: 0,
            failure: None,
            waker: Waker::noop().clone(),
            services: Services::new(seed),
            queue: [((WATCH_INTERVAL, 0), Event::Watch)].into(),
            scheduled: 0,
            starts: 0,
            in_flight_bytes: 0,
            inputs: None,
            dir: dir.to_owned(),
            seed,
            scenario,
        }
    }

    pub(super) fn node(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).expect("the node exists")
    }

    /// Number of nodes in a group.
    pub(super) fn group_size(&self) -> u64 {
        self.nodes.len() as u64 / self.scenario.number("groups").unwrap_or(1).unsigned_abs()
    }

    /// The group of a node, from 0.
    pub(super) fn group_of(&self, id: u64) -> usize {
        usize::from(id >= self.scenario.nodes().start() + self.group_size())
    }

    /// Whether a node is stopped permanently.
    pub(super) fn is_retired(&self, id: u64) -> bool {
        self.has_moved && self.group_of(id) == 0
    }

    /// Handles all events until a time. Returns the time of the next one.
    pub(super) fn advance(&mut self, until: Duration) -> Duration {
        // Real nodes may have output at any time. What it causes is passed on in the same call.
        if !self.backend.is_virtual {
            self.now = until;
            self.scenario.nodes().for_each(|id| self.turn(id));
        }
        let known = self.scheduled;
        while let Some(entry) =
            self.queue.first_entry().filter(|it| it.key().0 <= until && self.failure.is_none())
        {
            // Real nodes can answer each other without end while the clock stands.
            if !self.backend.is_virtual
                && entry.key().1 > known
                && matches!(entry.get(), Event::Arrival(..))
            {
                break;
            }
            let ((time, _), event) = entry.remove_entry();
            self.now = self.now.max(time);
            match event {
                Event::Arrival(packet, index) => self.arrive(packet, index),
                Event::Turn(id) => self.turn(id),
                Event::Watch => self.watch(),
            }
        }
        self.now = self.now.max(until);
        self.queue.first_key_value().map_or(until, |((time, _), _)| *time)
    }

    fn schedule(&mut self, time: Duration, event: Event) -> (Duration, u64) {
        self.scheduled += 1;
        self.queue.insert((time, self.scheduled), event);
        (time, self.scheduled)
    }

    /// Gives a node a turn at a time, unless it has an earlier one.
    pub(super) fn wake(&mut self, id: u64, time: Duration) {
        let Some(running) = &mut self.node(id).process else { return };
        if running.turn.is_none_or(|(known, _)| time < known) {
            running.turn.take().and_then(|old| self.queue.remove(&old));
            let turn = self.schedule(time, Event::Turn(id));
            self.node(id).process.iter_mut().for_each(|it| it.turn = Some(turn));
        }
    }

    /// Ends the run because of a node.
    pub(super) fn fail(&mut self, id: u64, fatal: Fatal) {
        let when = match self.transcript.origin {
            Some(_) => format!("at {}", seconds(self.transcript.time(self.now))),
            None => format!("{} after its start", seconds(nanoseconds(self.now))),
        };
        self.failure.get_or_insert(match fatal {
            Fatal::Misbehaved(kind, what) => Failure::Misbehaved {
                kind,
                what: format!("{when}, n{id} {what}{}", self.transcript.last_lines(id)),
            },
            Fatal::NeedsRealTime(what) => {
                Failure::NeedsRealTime { what: format!("{when}, n{id} {what}") }
            }
        });
    }

    /// Records an event of a node.
    pub(super) fn note(&mut self, id: u64, kind: &str, term: Option<u64>) {
        self.stamps += 1;
        let kind = NodeEventKind::other(kind, term.map(|it| ("term", it.into())));
        let (index, time, node) = (self.stamps, nanoseconds(self.now), Some(id));
        self.events.push(NodeEvent { index, time, node, incarnation: 0, sequence: 0, kind });
    }

    /// Starts a node that is down, and sends it `init`.
    pub(super) fn start(&mut self, id: u64) {
        let (name, scenario) = (format!("n{id}"), self.scenario.clone());
        let (dir, program) =
            (self.dir.join(&name), scenario.system().program.as_ref().expect("it has one"));
        let _ = std::fs::create_dir(&dir); // It exists after a restart.
        let names: Vec<String> = scenario.nodes().map(|id| format!("n{id}")).collect();
        let mut variables = Vec::new();
        if scenario.has_groups() {
            let groups = json!(names.split_at(names.len() / 2));
            variables.push(("SPLITBRAIN_GROUPS".to_owned(), groups.to_string()));
        }
        let start = Start {
            program,
            name: &name,
            dir: &dir,
            variables,
            seed: self.seed,
            number: self.starts,
        };
        self.starts += 1;
        let instance = match self.backend.start(&start) {
            Ok(instance) => instance,
            Err(fatal) => return self.fail(id, fatal),
        };
        let mut setup =
            VecDeque::from([json!({ "type": "init", "node_id": name, "node_ids": names })]);
        if scenario.workload.kind.needs_topology() {
            let topology_name = scenario.parameter("topology").map(text).unwrap_or_default();
            setup.push_back(
                json!({ "type": "topology", "topology": topology(&topology_name, &names) }),
            );
        }
        self.node(id).process = Some(Running {
            instance,
            setup,
            may_end: false,
            has_spoken: false,
            streams: Streams::default(),
            held: Vec::new(),
            turn: None,
            given: 0,
            read: 0,
            unfinished: 0,
            waits: [Duration::ZERO; 3],
            sent_until: Duration::ZERO,
        });
        self.set_up(id);
    }

    /// Sends a node the next request of its setup, or else the input that has waited for its end.
    pub(super) fn set_up(&mut self, id: u64) {
        let Some(running) = &mut self.nodes.get_mut(&id).expect("the node exists").process else {
            return;
        };
        running.waits[0] = Duration::ZERO;
        match running.setup.front_mut() {
            Some(request) => {
                let client = self.clients.entry(self.scenario.sessions()).or_default();
                client.last += 1;
                request["msg_id"] = client.last.into();
                let (src, dest, body) = (
                    Address::Client(self.scenario.sessions()),
                    Address::Node(id),
                    request.to_string().into(),
                );
                self.send(Packet { from: src, src, dest, body });
            }
            None => {
                running.given += running.held.len() as u64;
                running.streams.stdin.extend(std::mem::take(&mut running.held));
                self.wake(id, self.now);
            }
        }
    }

    /// Kills a node. What it has printed until now still counts.
    pub(super) fn kill(&mut self, id: u64) {
        let Some(mut running) = self.node(id).process.take() else { return };
        running.streams.stderr.extend(running.streams.stderr.last().map(|_| b'\n'));
        self.take_stderr(id, &mut running.streams.stderr);
        running.turn.and_then(|turn| self.queue.remove(&turn));
        running.instance.add_inputs(&mut self.inputs);
        self.node(id).is_paused = false;
        self.step_down(id);
    }

    /// Lets a node work, and routes its output.
    fn turn(&mut self, id: u64) {
        let node = self.nodes.get_mut(&id).expect("the node exists");
        let Some(running) = &mut node.process else { return };
        running.turn.take().and_then(|turn| self.queue.remove(&turn));
        if node.is_paused {
            return;
        }
        let (clock, may_end, known) = (node.clock, running.may_end, running.streams.stdout.len());
        let task = &mut Context::from_waker(&self.waker);
        let state = running.instance.run(clock.at(self.now), &mut running.streams, task);
        let (mut stdout, mut stderr) = (
            std::mem::take(&mut running.streams.stdout),
            std::mem::take(&mut running.streams.stderr),
        );
        stderr.extend(
            stderr.last().filter(|_| !matches!(state, Ok(State::Waiting(_)))).map(|_| b'\n'),
        );
        self.take_stderr(id, &mut stderr);
        let complete = memchr::memrchr(b'\n', &stdout[known..]).map_or(0, |it| known + it + 1);
        for line in stdout[..complete].split(|byte| *byte == b'\n') {
            if self.failure.is_none()
                && let Err(what) = self.route(id, line)
            {
                self.fail(id, Fatal::Misbehaved("a wrong message", what));
            }
        }
        stdout.drain(..complete);
        if stdout.len() > LINE_MAX {
            self.fail(id, unfinished(&stdout));
        }
        if let Some(running) = &mut self.node(id).process {
            (running.streams.stdout, running.streams.stderr) = (stdout, stderr);
        }
        match state {
            Ok(State::Waiting(deadline)) => {
                deadline.and_then(|it| clock.when(it)).into_iter().for_each(|it| self.wake(id, it))
            }
            Ok(State::Ended(_)) if may_end => self.kill(id),
            Ok(State::Ended(status)) => {
                let advice = if status.success() {
                    ". A node must read stdin until it is killed"
                } else {
                    ""
                };
                self.fail(
                    id,
                    Fatal::Misbehaved(
                        "a node stopped",
                        format!("has ended with {}{advice}", ending(status)),
                    ),
                );
            }
            Err(fatal) => self.fail(id, fatal),
        }
    }

    /// Records the complete lines in a buffer, and removes them.
    fn take_stderr(&mut self, id: u64, bytes: &mut Vec<u8>) {
        let complete = memchr::memrchr(b'\n', bytes).map_or(0, |it| it + 1);
        let complete =
            if bytes.len() - complete > STDERR_LINE_MAX { bytes.len() } else { complete };
        for part in
            bytes[..complete].split(|byte| *byte == b'\n').flat_map(|it| it.chunks(STDERR_LINE_MAX))
        {
            let line = String::from_utf8_lossy(part).trim_end().to_owned();
            if self.backend.log.stderr {
                self.log(format_args!("n{id}: {line}"));
            }
            self.transcript.print(id, line, self.now);
        }
        bytes.drain(..complete);
    }

    pub(super) fn log(&self, text: std::fmt::Arguments<'_>) {
        let line = format!(
            "{:>10} {}\n",
            seconds(self.transcript.time(self.now)),
            printable(&text.to_string())
        );
        let _ = std::io::stderr().write_all(line.as_bytes()); // A reader may have closed the pipe.
    }

    /// Puts a message on the network.
    pub(super) fn send(&mut self, packet: Packet) {
        let Packet { from, src, dest, .. } = packet;
        if self.backend.log.sent {
            self.log(format_args!("sent {src} -> {dest}: {}", packet.body));
        }
        if !matches!(src, Address::Client(_)) {
            self.transcript.count();
        }
        let index = self.transcript.send((from, dest), &packet.body, self.now);
        match self.network.arrivals(from, dest, self.now) {
            Ok((time, again)) => {
                let copy = again
                    .map(|time| (time, self.transcript.send((from, dest), &packet.body, self.now)));
                for (time, index) in [(time, index)].into_iter().chain(copy) {
                    self.in_flight_bytes += packet.body.len() + MESSAGE_OVERHEAD;
                    self.schedule(time, Event::Arrival(packet.clone(), index));
                }
            }
            Err(loss) => {
                self.transcript.message(index).into_iter().for_each(|it| it.lost = Some(loss))
            }
        }
        let (now, is_virtual) = (self.now, self.backend.is_virtual);
        if let Address::Node(id) = from
            && let Some(running) = &mut self.node(id).process
        {
            running.sent_until = running.sent_until.max(now) + SEND_INTERVAL;
            let is_too_fast = is_virtual && running.sent_until > now + SEND_INTERVAL * BURST_MAX;
            if is_too_fast || self.in_flight_bytes > BACKLOG_MAX {
                self.storm(&packet);
            }
        }
    }

    fn storm(&mut self, packet: &Packet) {
        let Address::Node(id) = packet.from else { return };
        let what = format!(
            "takes part in a storm of messages, such as this one to {}:\n  {}\nLook for a message that is passed on although it is \
             known, a reply to a reply, or a loop that sends without waiting",
            packet.dest,
            shortened(&packet.body, 120)
        );
        self.fail(id, Fatal::Misbehaved("a storm of messages", what));
    }

    fn arrive(&mut self, packet: Packet, index: Option<usize>) {
        let Packet { from, src, dest, ref body } = packet;
        self.in_flight_bytes -= body.len() + MESSAGE_OVERHEAD;
        let lost = match dest {
            _ if self.network.link(from, dest).is_cut => Some(Loss::Partition),
            Address::Node(id) if self.node(id).process.is_none() => Some(Loss::Down),
            _ => None,
        };
        let received = lost.is_none().then(|| self.transcript.time(self.now));
        self.transcript
            .message(index)
            .into_iter()
            .for_each(|it| (it.received, it.lost) = (received, lost));
        if self.backend.log.received && lost.is_none() {
            self.log(format_args!("received {src} -> {dest}: {body}"));
        }
        match (from, dest) {
            _ if lost.is_some() => {}
            (Address::Node(id), Address::Service(name)) => self.serve(id, name, body),
            (_, Address::Node(id)) => {
                self.scheduled += 1;
                let line = format!(
                    "{{\"id\":{},\"src\":\"{src}\",\"dest\":\"{dest}\",\"body\":{body}}}\n",
                    self.scheduled
                );
                let is_setup = from == Address::Client(self.scenario.sessions());
                let Node { process: Some(running), is_paused, .. } = self.node(id) else { return };
                // Few nodes can handle a message before `init`, unless they have asked for it.
                let is_awaited = is_setup
                    || matches!(from, Address::Service(_))
                    || (running.has_spoken && matches!(src, Address::Node(_)));
                if running.setup.is_empty() || is_awaited {
                    running.given += line.len() as u64;
                    running.streams.stdin.extend(line.as_bytes());
                } else {
                    running.held.extend(line.as_bytes());
                }
                if running.streams.stdin.len() + running.held.len()
                    > if *is_paused { BACKLOG_MAX } else { UNREAD_MAX }
                {
                    let from = if matches!(from, Address::Node(_)) { from } else { dest };
                    self.storm(&Packet { from, ..packet });
                }
                self.wake(id, self.now);
            }
            _ => unreachable!("only nodes send to services, and replies to clients take no time"),
        }
    }

    fn serve(&mut self, id: u64, service: &'static str, body: &str) {
        let Some(reply) = self.services.serve(service, id, body) else { return };
        let src = Address::Service(service);
        self.send(Packet { from: src, src, dest: Address::Node(id), body: reply.into() });
        if self.services.bytes > BACKLOG_MAX {
            let what = format!(
                "has filled {service} with more than {}; write less, or reuse keys",
                ByteSize(BACKLOG_MAX as u64)
            );
            self.fail(id, Fatal::Misbehaved("a full service", what));
        }
    }

    fn watch(&mut self) {
        self.schedule(self.now + WATCH_INTERVAL, Event::Watch);
        let most = self
            .scenario
            .parameter("max_dir_size")
            .and_then(|it| text(it).parse::<ByteSize>().ok());
        for id in self.scenario.nodes() {
            if let Some(fatal) = self.check_for_hang(id, UNREAD_TIMEOUT) {
                self.fail(id, fatal);
            }
            if let Some(most) = most.filter(|most| size(&self.dir.join(format!("n{id}"))) > most.0)
            {
                let what = format!(
                    "has more than {most} in its directory; write less, or raise max_dir_size"
                );
                self.fail(id, Fatal::Misbehaved("a large directory", what));
            }
        }
    }

    /// Finds out whether a node hangs.
    fn check_for_hang(&mut self, id: u64, unread_timeout: Duration) -> Option<Fatal> {
        let init_timeout = INIT_TIMEOUT.max(Duration::from_secs(self.nodes.len() as u64));
        let Node { process: Some(running), is_paused: false, .. } = self.node(id) else {
            return None;
        };
        let read = running
            .given
            .saturating_sub(running.streams.stdin.len() as u64 + running.instance.unread());
        let line = &running.streams.stdout;
        let is_waiting = [
            !running.setup.is_empty(),
            read < running.given && read == running.read,
            !line.trim_ascii().is_empty() && line.len() == running.unfinished,
        ];
        (running.read, running.unfinished) = (read, line.len());
        for (wait, is_waiting) in running.waits.iter_mut().zip(is_waiting) {
            *wait = if is_waiting { *wait + WATCH_INTERVAL } else { Duration::ZERO };
        }
        let what = match (running.waits, running.setup.front()) {
            _ if running.may_end => return None,
            ([_, _, wait], _) if wait >= UNFINISHED_MAX => return Some(unfinished(line)),
            ([wait, ..], Some(request)) if wait >= init_timeout => {
                let (kind, seconds) = (request["type"].as_str()?, wait.as_secs());
                let why = if read < running.given {
                    "It has not read the request; read stdin line by line".to_owned()
                } else {
                    format!(
                        "It has read the request; reply with {kind}_ok and in_reply_to, and flush stdout after each message"
                    )
                };
                format!("has not answered {kind} in {seconds} s. {why}")
            }
            ([_, wait, _], None) if wait >= unread_timeout => format!(
                "has not read its input for {} s. Look for a deadlock, or a loop that waits for a reply which only it could read",
                wait.as_secs()
            ),
            _ => return None,
        };
        Some(Fatal::Misbehaved("a node hangs", what))
    }

    /// Kills all nodes, and adds what was recorded to the result of the run.
    pub(super) fn finish(&mut self, result: &mut RunResult) {
        let had_failed = self.failure.take().is_some();
        for id in self.scenario.nodes() {
            self.check_for_hang(id, DEAF_AT_END_MAX)
                .into_iter()
                .for_each(|fatal| self.fail(id, fatal));
            self.kill(id);
        }
        if let Some(failure) =
            self.failure.take().filter(|_| !had_failed && result.failures != [Failure::Interrupted])
        {
            result.failures = vec![failure];
        }
        let has_leader = result.events.iter().any(|it| it.kind.has_name("leader"));
        for failure in result.failures.iter_mut().filter(|_| !has_leader) {
            if let Failure::NoTarget { why, .. } = failure {
                *why = "no node has reported that it leads; a leader sends the body {\"type\":\"leader\"} to \"splitbrain\"".to_owned();
            }
        }
        result.inputs = self.inputs.take();
        std::mem::take(&mut self.transcript).finish(result);
    }
}

fn unfinished(line: &[u8]) -> Fatal {
    let shown = shortened(&String::from_utf8_lossy(&line[..line.len().min(1000)]), 200);
    let what = format!(
        "has printed an unterminated line:\n  {shown}\nEnd each message with a newline, and flush \
         stdout"
    );
    Fatal::Misbehaved("a wrong message", what)
}

/// The bytes of all files in a directory.
fn size(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let sizes = entries.filter_map(|it| Some((it.metadata().ok()?, it)));
    sizes
        .map(|(metadata, it)| if metadata.is_dir() { size(&it.path()) } else { metadata.len() })
        .sum()
}
