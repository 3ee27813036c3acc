//! Lanes of the nodes in the timeline: their roles with epochs, the times when they are down, and
//! what happens to them.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::Value;

use crate::{claims::Claim, run::Run};
use checker::{
    messages::LogLine,
    node_events::{NodeEvent, NodeEventKind, Transition},
    text::shortened,
};

/// Lane of a node.
#[derive(Debug, Default, Serialize)]
pub(crate) struct NodeLane {
    pub(crate) node: u64,
    /// Its kind, such as `worker`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) kind: Option<String>,
    /// Shard of which the node is a member.
    pub(crate) shard: Option<u32>,
    /// Times as the writer of a shard. Two nodes may have the role at the same time.
    pub(crate) writer: Vec<WriterSpan>,
    /// Its answers to the probe of the role `leader`. If it has any, a time as the writer is only
    /// the time from one answer to another.
    pub(crate) answers: Vec<Claim>,
    /// Times when the node is down or paused.
    pub(crate) down: Vec<(u64, u64)>,
    /// Whether it communicates over stdin and stdout. Its writer is called leader, and its epoch
    /// term.
    pub(crate) is_program: bool,
    /// Other events.
    pub(crate) events: Vec<(u64, String)>,
}

/// Time in which a node acts as the writer of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct WriterSpan {
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) shard: u32,
    pub(crate) epoch: u64,
}

/// Maximum number of events in the lane of a node. Some repeat with every message.
const EVENTS_MAX: usize = 500;

/// Maximum number of characters of a line of stderr.
pub(crate) const LINE_MAX: usize = 300;

/// Collects the lanes of all nodes that recorded events.
pub(crate) fn lanes(run: &Run) -> Vec<NodeLane> {
    let end = run.end();
    let mut lanes: BTreeMap<u64, NodeLane> = BTreeMap::new();

    // The nodes that are down, and since when. Each `links` event lists them all.
    let mut down: BTreeMap<u64, u64> = BTreeMap::new();
    for event in &run.events {
        let at = run.clock.of_node(event);
        if let NodeEventKind::Links { down: nodes, .. } = &event.kind {
            for (node, since) in down.extract_if(.., |node, _| !nodes.contains(node)) {
                lanes.entry(node).or_default().down.push((since, at));
            }
            for node in nodes {
                down.entry(*node).or_insert(at);
            }
        }
        let Some(node) = event.node else { continue };
        lanes.entry(node).or_default().add(event, at, end);
    }
    for (node, since) in down {
        lanes.entry(node).or_default().down.push((since, end));
    }

    for claim in &run.claims {
        let lane = lanes.entry(claim.node).or_default();
        if claim.source.is_answer() {
            lane.add_answer(*claim);
        } else {
            lane.add_claim(*claim, end);
        }
    }
    if run.has_unknown_protocol {
        for node in run.operations.iter().filter_map(|operation| operation.last().node) {
            lanes.entry(node).or_default();
        }
    }

    // The lines of a server would hide its own events. Services and clients have no lane.
    let is_in_lane = |line: &LogLine| {
        line.source.is_none() || (run.has_unknown_protocol && line.node > 0 && line.before == 0)
    };
    let times = run.times_of_evidence();
    let printing: BTreeSet<u64> =
        run.printed.iter().filter(|line| is_in_lane(line)).map(|line| line.node).collect();
    for node in printing {
        let lines =
            run.printed_near(&times, EVENTS_MAX, |line| line.node == node && is_in_lane(line));
        let lines = lines.into_iter().map(|line| (line.time, shortened(&line.text, LINE_MAX)));
        lanes.entry(node).or_default().events.extend(lines);
    }

    for (node, kind) in (1..).zip(&run.about.kinds) {
        lanes.entry(node).or_default().kind = Some(kind.clone());
    }
    for (node, lane) in &mut lanes {
        lane.node = *node;
        lane.is_program = run.has_unknown_protocol;
    }
    lanes.into_values().collect()
}

impl NodeLane {
    /// Adds a claim that holds until the next one, or until the `end` of the run.
    fn add_claim(&mut self, claim: Claim, end: u64) {
        let epoch = claim.term.unwrap_or(0);
        let is_known = self.writer.last().is_some_and(|span| span.to == end && span.epoch == epoch);
        if claim.leads && is_known {
            return;
        }

        self.end_roles(claim.time, end);
        self.writer.pop_if(|span| span.to == 0); // It was over before the workload.
        if claim.leads {
            self.writer.push(WriterSpan { from: claim.time, to: end, shard: claim.group, epoch });
        }
    }

    /// Adds an answer. It joins the one before if both claim to lead, and the node has run between.
    fn add_answer(&mut self, answer: Claim) {
        let Claim { time, group, leads, .. } = answer;
        let continues = self.answers.last().is_some_and(|last| {
            last.leads && !self.down.iter().any(|&(from, to)| from < time && last.time < to)
        });

        match self.writer.last_mut() {
            _ if !leads => {}
            Some(span) if continues => span.to = time,
            _ => self.writer.push(WriterSpan { from: time, to: time, shard: group, epoch: 0 }),
        }
        self.answers.push(answer);
    }

    /// Ends all roles that the node still has.
    fn end_roles(&mut self, at: u64, end: u64) {
        for span in self.writer.iter_mut().filter(|span| span.to == end) {
            span.to = at;
        }
    }

    /// Adds an event of the node. A role lasts until the `end` of the run, unless an event ends it.
    fn add(&mut self, event: &NodeEvent, at: u64, end: u64) {
        if let NodeEventKind::Other { kind, fields } = &event.kind
            && (kind == "leader" || kind == "follower")
        {
            self.end_roles(at, end);
            if kind == "leader" {
                let epoch = fields.get("term").and_then(Value::as_u64).unwrap_or(0);
                self.writer.push(WriterSpan { from: at, to: end, shard: 0, epoch });
            }
        }
        if event.kind.has_name("disk_loss") && self.events.len() < EVENTS_MAX {
            self.events.extend(event.kind.sentence(false).map(|text| (at, text)));
        }

        let NodeEventKind::Node(recorded) = &event.kind else {
            return;
        };
        let shard = event.kind.shard();
        let is_open = |span: &&mut WriterSpan| span.to == end && Some(span.shard) == shard;
        match &recorded.event {
            Transition::ShardRecord(published) => {
                if published.voters.iter().any(|voter| Some(*voter) == event.node) {
                    self.shard = shard;
                }
                return;
            }
            &Transition::Promoted { epoch } => {
                // A writer may raise its own epoch.
                if let Some(span) = self.writer.iter_mut().rfind(is_open) {
                    span.to = at;
                }
                self.writer.push(WriterSpan {
                    from: at,
                    to: end,
                    shard: shard.unwrap_or_default(),
                    epoch,
                });
                return;
            }
            Transition::Demoted { .. } | Transition::Released { .. } => {
                if let Some(span) = self.writer.iter_mut().rfind(is_open) {
                    span.to = at;
                }
            }
            Transition::Started | Transition::Stopped { .. } => self.end_roles(at, end),
            Transition::Acknowledged { .. }
            | Transition::Checkpoint(_)
            | Transition::Slots { .. } => return,
            _ => {}
        }

        if let Some(text) = event.kind.sentence(false)
            && at > 0 // Every node starts at the beginning.
            && self.events.len() < EVENTS_MAX
            && self.events.last().is_none_or(|(_, last)| *last != text)
        {
            self.events.push((at, without_emphasis(&text)));
        }
    }
}

/// Times in which nodes act as writers, each with its node.
pub(crate) fn writers(lanes: &[NodeLane]) -> impl Iterator<Item = (u64, WriterSpan)> {
    lanes.iter().flat_map(|lane| lane.writer.iter().map(|span| (lane.node, *span)))
}

/// Writer of a shard with the highest epoch at a time, and its node.
pub(crate) fn newest_writer(lanes: &[NodeLane], shard: u32, at: u64) -> Option<(u64, WriterSpan)> {
    writers(lanes)
        .filter(|(_, span)| span.shard == shard && span.from <= at)
        .max_by_key(|(_, span)| (span.epoch, span.from))
}

/// Lowercases the words that the text timeline capitalizes for emphasis.
pub(crate) fn without_emphasis(text: &str) -> String {
    let word = |word: &str| {
        if word.len() > 1 && word.chars().all(|c| c.is_ascii_uppercase()) {
            word.to_lowercase()
        } else {
            word.to_owned()
        }
    };
    let words: Vec<String> = text.split(' ').map(word).collect();
    words.join(" ")
}
