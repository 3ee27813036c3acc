//! Collects the acknowledged writes that final reads lack, and describes them in one sentence.

use std::collections::{BTreeMap, BTreeSet};

use super::faults;
use crate::{
    history::{History, NEVER, Operation, Position},
    node_events::NodeEvent,
    text::{counted, listed},
    verdict::Verdict,
};

/// The node of an operation, if the history names it.
pub(super) type Node = Option<u64>;

/// The nodes at which a write must be found.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Scope {
    EveryNode,
    /// Only the node that acknowledged it.
    OwnNode,
}

/// What a final read shows of an acknowledged write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Finding {
    /// The read has the write, or a value that may have replaced it.
    Kept,
    /// The read lacks the write. That is a loss if the read began after the acknowledgement.
    Missing,
}

/// A lost write, and a read that lacks it.
struct Loss<'h> {
    write: &'h Operation,
    read: &'h Operation,
}

/// The acknowledged writes that no final read covers.
struct UnreadWrites {
    count: usize,
    /// The description of one of them.
    example: String,
}

/// The findings on all acknowledged writes of a history.
pub(crate) struct Losses<'h> {
    history: &'h History,
    /// What a write is called, in the singular.
    noun: &'static str,
    scope: Scope,
    /// Invocation of the first final read.
    final_phase: Position,
    /// One entry for each lost write, however many nodes lack it.
    lost: Vec<Loss<'h>>,
    /// Number of the writes that each node lacks.
    lacking: BTreeMap<Node, usize>,
    /// The lost write that was acknowledged first, as an index of `lost`, and its description.
    first: Option<(usize, String)>,
    unread: Option<UnreadWrites>,
    /// The first other reason why the verdict cannot be `holds`.
    doubt: Option<String>,
}

impl<'h> Losses<'h> {
    pub(super) fn new(history: &'h History, noun: &'static str, scope: Scope) -> Self {
        Self {
            history,
            noun,
            scope,
            final_phase: final_phase(history),
            lost: Vec::new(),
            lacking: BTreeMap::new(),
            first: None,
            unread: None,
            doubt: None,
        }
    }

    /// Records what the last final read of each node shows of one acknowledged write.
    pub(super) fn record(
        &mut self,
        write: &'h Operation,
        findings: impl Iterator<Item = (&'h Operation, Finding)>,
        describe: impl FnOnce() -> String,
    ) {
        let mut is_covered = false;
        let mut lacking_read = None;
        for (read, finding) in findings {
            if self.scope == Scope::OwnNode && read.node() != write.node() {
                continue;
            }
            if finding == Finding::Kept {
                is_covered = true;
            } else if write.precedes(read) {
                *self.lacking.entry(read.node()).or_default() += 1;
                lacking_read.get_or_insert(read);
            }
        }

        if let Some(read) = lacking_read {
            let first = self.first.as_ref().map(|(index, _)| self.lost[*index].write);
            if first.is_none_or(|first| write.completed < first.completed) {
                self.first = Some((self.lost.len(), describe()));
            }
            self.lost.push(Loss { write, read });
        } else if !is_covered && write.invoked < self.final_phase {
            self.unread
                .get_or_insert_with(|| UnreadWrites { count: 0, example: describe() })
                .count += 1;
        }
    }

    /// Records a reason why the verdict cannot be `holds`.
    pub(super) fn doubt(&mut self, reason: impl FnOnce() -> String) {
        self.doubt.get_or_insert_with(reason);
    }

    /// The verdict. The faults among `events` help to say when the lost writes were acknowledged.
    pub(crate) fn verdict(self, events: &[NodeEvent]) -> Verdict {
        if let Some((first, example)) = &self.first {
            return self.violation(&self.lost[*first], example, events);
        }
        if let Some(UnreadWrites { count, example }) = self.unread {
            let writes = counted(count, &format!("acknowledged {}", self.noun));
            let such_as = if count == 1 { ":" } else { ", such as" };
            return Verdict::unknown(format!("no final read covers {writes}{such_as} {example}"));
        }
        self.doubt.map_or(Verdict::Holds, Verdict::unknown)
    }

    fn violation(&self, first: &Loss<'h>, example: &str, events: &[NodeEvent]) -> Verdict {
        let last = self.lost.iter().max_by_key(|loss| loss.write.completed).unwrap_or(first);
        let count = self.lost.len();
        let is_one = count == 1;

        let writes = counted(count, &format!("acknowledged {}", self.noun));
        let verb = if is_one { "is" } else { "are" };
        let mut why = format!("{writes} {verb} missing {}", self.places());

        let writers: BTreeSet<Node> = self.lost.iter().map(|loss| loss.write.node()).collect();
        let by = names(writers).map(|nodes| format!(" by {nodes}")).unwrap_or_default();
        let time = |loss: &Loss<'_>| loss.write.completion.map_or(0, |mark| mark.time);
        let when = faults::periods(self.lost.iter().map(time).collect(), events);
        if !by.is_empty() || when.is_some() {
            let subject = if is_one { "it was" } else { "all were" };
            let when = when.unwrap_or_default();
            why += &format!("; {subject} acknowledged{by}{when}");
        }
        why += &format!(" ({}{example})", if is_one { "" } else { "the first: " });

        self.history.violation(why, [], [first.write, first.read, last.write, last.read])
    }

    /// Where the writes are missing, with a count for each node if the counts differ.
    fn places(&self) -> String {
        let Some(nodes) = names(self.lacking.keys().copied()) else {
            return "from the final read".to_owned();
        };
        if self.lacking.values().all(|count| *count == self.lost.len()) {
            return format!("at {nodes}");
        }

        let counts = self
            .lacking
            .iter()
            .filter_map(|(node, count)| Some(format!("n{} ({count})", (*node)?)));
        format!("at {}", listed(counts))
    }
}

/// The invocation of the first final read; [`NEVER`] if there is none.
pub(super) fn final_phase(history: &History) -> Position {
    history
        .operations()
        .iter()
        .find(|operation| operation.is_final())
        .map_or(NEVER, |read| read.invoked)
}

/// The nodes as "n1, n2 and n3", if the history names them all.
pub(super) fn names(nodes: impl IntoIterator<Item = Node>) -> Option<String> {
    let names: Option<Vec<_>> = nodes.into_iter().map(|node| Some(format!("n{}", node?))).collect();
    names.map(listed)
}
