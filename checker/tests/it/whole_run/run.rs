//! A run of a store that keeps every guarantee: two shards of three nodes, eight clients, links
//! that come and go.
//!
//! Operations overlap, and take effect when they are completed. Random choices come from a seed.

use std::collections::BTreeMap;

use splitbrain_checker::{
    Event, EventKind, Level, NodeEvent, NodeEventKind as Kind, Value, Version,
    node_events::{Configuration, ShardEvent, Transition},
};

const CLIENTS: u64 = 8;
const KEYS: u64 = 16;
const SHARDS: u32 = 2;
const STEP_NS: u64 = 10_000_000;
const QUIET_NS: u64 = 2_000_000_000;

/// Recorded files of a run.
#[derive(Clone, Default)]
pub(crate) struct Run {
    /// Invocations and completions of the clients.
    pub(crate) history: Vec<Event>,
    /// Events of the nodes, of the nemesis, and of the end of the run.
    pub(crate) events: Vec<NodeEvent>,
    index: u64,
    time: u64,
    random: u64,
    sequences: BTreeMap<u64, u64>,
    logs: BTreeMap<u32, u64>,
    values: BTreeMap<u64, (Value, Version)>,
    next_value: i64,
}

struct Client {
    session: u64,
    process: u64,
    open: Option<Event>,
    tokens: BTreeMap<u32, Version>,
}

impl Run {
    /// Simulates a run with the given number of operations.
    pub(crate) fn generate(seed: u64, operations: usize) -> Self {
        let mut run = Self { random: seed | 1, ..Self::default() };
        run.begin();

        let mut clients: Vec<Client> = (0..CLIENTS).map(client).collect();
        while run.history.len() < 2 * operations {
            if run.draw(60) == 0 {
                run.change_links();
            }
            let at = run.draw(CLIENTS) as usize;
            run.step(&mut clients[at]);
        }

        for client in &mut clients {
            if client.open.is_some() {
                run.step(client);
            }
        }
        run.end();
        run
    }

    fn begin(&mut self) {
        for shard in 0..SHARDS {
            let writer = nodes(shard)[0];
            for node in nodes(shard) {
                self.record_in(shard, node, Transition::Started);
            }

            let published = Configuration {
                election_quorum: None,
                epoch: 1,
                revision: None,
                voters: nodes(shard).into(),
                write_quorum: 2,
                writer: Some(writer),
                slots: None,
            };
            self.record_in(shard, writer, Transition::ShardRecord(published));
            self.record_in(shard, writer, Transition::Promoted { epoch: 1 });
        }

        let timeout_ns = 1_000_000_000;
        self.record(None, Kind::Availability { timeout_ns, steady_ns: None });
        self.links(vec![], vec![]);
    }

    /// Changes the links. At most one replica of each shard is unreachable, so that every writer
    /// keeps its quorum.
    fn change_links(&mut self) {
        let replica = nodes(0)[1 + self.draw(2) as usize];
        let writer = nodes(0)[0];
        let (down, cut) = match self.draw(3) {
            0 => (vec![], vec![]),
            1 => (vec![replica], vec![(nodes(1)[2], nodes(1)[0])]),
            _ => (vec![], vec![(writer, replica), (replica, writer)]),
        };
        self.links(down, cut);
    }

    fn links(&mut self, down: Vec<u64>, cut: Vec<(u64, u64)>) {
        let grace_ns = splitbrain_checker::limits::LINK_GRACE_NS;
        self.record(
            None,
            Kind::Links {
                slow_disks: Vec::new(),
                slow_links: Vec::new(),
                lossy_links: Vec::new(),
                low_space: Vec::new(),
                down,
                cut,
                grace_ns,
                without_coordination: Some(vec![]),
                without_clients: Some(vec![]),
            },
        );
    }

    /// Invokes the client's next operation, or completes the open one.
    fn step(&mut self, client: &mut Client) {
        let Some(asked) = client.open.take() else {
            let event = self.invocation_of(client);
            client.open = Some(event.clone());
            self.record_event(event);
            return;
        };

        let mut completion = asked;
        completion.token = None;
        completion.kind = match self.draw(40) {
            0 => EventKind::Fail,
            1 => EventKind::Info,
            _ => EventKind::Ok,
        };

        if completion.kind != EventKind::Fail {
            self.take_effect(&mut completion, client);
        }
        if completion.kind == EventKind::Info {
            client.process += CLIENTS + 1;
            completion.shard = None;
            completion.node = None;
            completion.version = None;
        }
        self.record_event(completion);
    }

    fn invocation_of(&mut self, client: &Client) -> Event {
        let key = self.draw(KEYS);
        let (f, value) = match self.draw(12) {
            0..5 => ("read", Value::Null),
            5..9 => ("write", self.new_value()),
            9..11 => {
                let present = self.values.get(&key).map(|(value, _)| value.clone());
                ("cas", [present.unwrap_or_default(), self.new_value()].into())
            }
            _ => ("delete", Value::Null),
        };

        let name = format!("k{key}");
        let mut event = Event::new(client.process, EventKind::Invoke, f, &name, value);
        event.session = Some(client.session);
        if f == "read" {
            let levels = [Level::Lease, Level::Quorum, Level::Replica];
            event.level = Some(levels[self.draw(3) as usize]);
            if event.level == Some(Level::Replica) {
                event.token = client.tokens.get(&shard_of(key)).copied();
            }
        }
        event
    }

    /// A value to write. Every other one is among a few that repeat.
    fn new_value(&mut self) -> Value {
        self.next_value += 1;
        if self.draw(2) == 0 { self.next_value } else { self.next_value % 3 }.into()
    }

    fn take_effect(&mut self, completion: &mut Event, client: &mut Client) {
        let name = completion.key.as_deref().unwrap_or_default();
        let key: u64 = name[1..].parse().expect("a key is k and a number");
        let shard = shard_of(key);
        completion.shard = Some(shard);
        completion.node = Some(nodes(shard)[0]);

        if &*completion.f == "read" {
            let (value, version) = self.values.get(&key).cloned().unzip();
            completion.value = value.unwrap_or(Value::Null);
            completion.version = version;
        } else {
            let present = self.values.get(&key).map_or(&Value::Null, |(value, _)| value);
            let value = match completion.value.as_pair() {
                Some((from, _)) if from != present => {
                    completion.kind = EventKind::Fail;
                    return;
                }
                Some((_, to)) => to.clone(),
                None => completion.value.clone(),
            };
            let version = self.append(shard, completion.kind == EventKind::Ok);
            self.values.insert(key, (value, version));
            completion.version = Some(version);
        }

        if let Some(version) = completion.version.filter(|_| completion.kind == EventKind::Ok) {
            let token = client.tokens.entry(shard).or_insert(version);
            *token = version.max(*token);
        }
    }

    fn append(&mut self, shard: u32, acknowledge: bool) -> Version {
        let offset = self.logs.entry(shard).or_default();
        *offset += 1;
        let version = Version { epoch: 1, offset: *offset };
        let chain = 77 * *offset as u32;

        let members = nodes(shard);
        for node in members {
            self.record_in(shard, node, Transition::Synced(version));
        }
        for node in members {
            self.record_in(shard, node, Transition::Committed { version, chain });
        }
        if acknowledge {
            let members = members[..2].to_vec();
            let event = Transition::Acknowledged { version, members };
            self.record_in(shard, nodes(shard)[0], event);
        }
        version
    }

    /// Ends the run: all faults heal, every shard accepts a write, every key is read, and the final
    /// events are recorded.
    fn end(&mut self) {
        self.links(vec![], vec![]);
        self.record(None, Kind::other("healed", []));

        let mut last = client(CLIENTS);
        for shard in 0..SHARDS {
            let kind = Kind::Probe {
                shard,
                session: CLIENTS,
                key: format!("k{shard}"),
                within_ns: 1_000_000_000,
            };
            self.record(None, kind);
        }

        let probes = (0..u64::from(SHARDS)).map(|key| ("write", key));
        for (f, key) in probes.chain((0..KEYS).map(|key| ("read", key))) {
            let mut event =
                Event::new(last.process, EventKind::Invoke, f, &format!("k{key}"), Value::Null);
            event.session = Some(last.session);
            if f == "write" {
                event.value = self.new_value();
            }

            self.record_event(event.clone());
            event.kind = EventKind::Ok;
            self.take_effect(&mut event, &mut last);
            self.record_event(event);
        }

        self.time += QUIET_NS + STEP_NS;
        for shard in 0..SHARDS {
            let committed = self.logs.get(&shard).copied().unwrap_or_default();
            let kind = Kind::FinalLog { shard, runs: vec![(1, 1, committed)], committed };
            self.record(Some(nodes(shard)[0]), kind);
            for node in nodes(shard) {
                let kind = Kind::FinalState {
                    shard,
                    epoch: 1,
                    committed,
                    digest: u64::from(shard),
                    live: true,
                    quiet_ns: QUIET_NS,
                };
                self.record(Some(node), kind);
            }
        }
    }

    fn record_in(&mut self, shard: u32, node: u64, event: Transition) {
        let event = ShardEvent::new(Some(shard), event);
        self.record(Some(node), Kind::Node(event.expect("it has a shard")));
    }

    pub(crate) fn record(&mut self, node: Option<u64>, kind: Kind) {
        let sequence = self.sequences.entry(node.unwrap_or_default()).or_default();
        *sequence += 1;
        self.index += 1;
        self.events.push(NodeEvent {
            index: self.index,
            time: self.time,
            node,
            incarnation: 1,
            sequence: *sequence,
            kind,
        });
    }

    fn record_event(&mut self, mut event: Event) {
        self.index += 1;
        self.time += STEP_NS;
        event.index = Some(self.index);
        event.time = self.time;
        self.history.push(event);
    }

    fn draw(&mut self, below: u64) -> u64 {
        // Xorshift. It mixes the operations well enough, and gives the same numbers on every
        // platform.
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        self.random % below
    }
}

fn client(session: u64) -> Client {
    Client { session, process: session, open: None, tokens: BTreeMap::new() }
}

fn shard_of(key: u64) -> u32 {
    (key % u64::from(SHARDS)) as u32
}

/// The members of a shard; the first is the writer.
fn nodes(shard: u32) -> [u64; 3] {
    let first = u64::from(shard) * 3;
    [first + 1, first + 2, first + 3]
}
