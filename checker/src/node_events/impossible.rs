//! Rejects node events that cannot have happened, so that no verdict relies on a damaged or forged
//! file.
//!
//! Results of a broken protocol are accepted, since the checks must find them: two writers of an
//! epoch, diverging logs, a quorum that counts nodes that are not voters. Only events that no run
//! of any protocol can have recorded are rejected.

use std::collections::{BTreeMap, BTreeSet};

use super::{Configuration, NodeEvent, NodeEventKind as Kind, Transition};
use crate::{error::Problem, history::Version};

/// Validates a file of node events, line by line.
#[derive(Default)]
pub(super) struct Validator {
    /// Line of the first event of each incarnation of each node.
    incarnations: BTreeMap<(u64, u64), usize>,
    voters: BTreeMap<u32, BTreeSet<u64>>,
    /// Nodes that acknowledged a write of a shard, with the first line. Configurations may be
    /// recorded later.
    acknowledged: BTreeMap<(u32, u64), usize>,
}

impl Validator {
    /// Validates the next event.
    pub(super) fn check(&mut self, event: &NodeEvent, line: usize) -> Result<(), Problem> {
        match &event.kind {
            Kind::Node(recorded) => self.check_node_event(&recorded.event, event, line),
            Kind::FinalState { .. } if event.node.is_none() => Err(no_node("final_state")),
            Kind::FinalLog { runs, committed, .. } => check_runs(runs, *committed),
            Kind::Links { cut, .. } => match cut.iter().find(|(from, to)| from == to) {
                Some(&(node, _)) => Err(Problem::LinkToItself { node }),
                None => Ok(()),
            },
            _ => Ok(()),
        }
    }

    /// Validates an event that a node recorded.
    fn check_node_event(
        &mut self,
        recorded: &Transition,
        event: &NodeEvent,
        line: usize,
    ) -> Result<(), Problem> {
        let shard = event.kind.shard().unwrap_or_default();
        let version = match recorded {
            Transition::ShardRecord(published) => return self.check_quorum(shard, published),
            Transition::Started | Transition::Truncated { .. } => None,
            // The log of the node is empty.
            Transition::Synced(Version { epoch: 0, offset: 0 }) => None,
            Transition::Synced(version)
            | Transition::Committed { version, .. }
            | Transition::Acknowledged { version, .. } => Some(version),
            _ => return Ok(()),
        };

        let Some(node) = event.node else {
            return Err(no_node(&event.kind.name()));
        };
        let incarnation = event.incarnation;
        let since = *self.incarnations.entry((node, incarnation)).or_insert(line);
        if matches!(recorded, Transition::Started) && since != line {
            return Err(Problem::StartedLate { node, incarnation, since });
        }
        if version.is_some_and(|version| version.offset == 0) {
            return Err(Problem::OffsetZero);
        }

        if matches!(recorded, Transition::Acknowledged { .. }) {
            self.acknowledged.entry((shard, node)).or_insert(line);
        }
        Ok(())
    }

    fn check_quorum(&mut self, shard: u32, published: &Configuration) -> Result<(), Problem> {
        let write_quorum = published.write_quorum;
        let voter_count = published.voters.len();
        if !(1..=voter_count).contains(&write_quorum) {
            return Err(Problem::Quorum { write_quorum, voter_count });
        }
        self.voters.entry(shard).or_default().extend(&published.voters);
        Ok(())
    }

    /// Validates the whole file after all lines are read. A problem comes with its line.
    pub(super) fn finish(&self) -> Result<(), (usize, Problem)> {
        for (&(shard, node), &line) in &self.acknowledged {
            let voters = self.voters.get(&shard);
            if voters.is_some_and(|voters| !voters.contains(&node)) {
                return Err((line, Problem::NotAVoter { node, shard }));
            }
        }
        Ok(())
    }
}

fn no_node(kind: &str) -> Problem {
    Problem::NoNode { kind: kind.to_owned() }
}

/// Checks that the runs of a final log ascend, and reach its last committed offset.
fn check_runs(runs: &[(u64, u64, u64)], committed: u64) -> Result<(), Problem> {
    let mut previous: Option<(u64, u64, u64)> = None;
    for &run in runs {
        let (epoch, first, last) = run;
        if first == 0 || first > last {
            return Err(Problem::Run { run });
        }
        if let Some(previous @ (previous_epoch, _, previous_last)) = previous
            && (previous_last >= first || previous_epoch > epoch)
        {
            return Err(Problem::RunsFall { run, previous });
        }
        previous = Some(run);
    }

    match previous {
        Some((.., end)) if committed > end => Err(Problem::CommittedBeyond { committed, end }),
        _ => Ok(()),
    }
}
