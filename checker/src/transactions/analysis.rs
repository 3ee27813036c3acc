//! What lists and registers share: who wrote each value, the anomalies of single reads, and the
//! order of the clients.

use std::collections::BTreeMap;

use super::{
    anomaly::{Kind, Order},
    graph::{self, Edge, Graph},
    transaction::{self, Datatype, Keys, Step, Steps, TransactionId},
};
use crate::{
    error::Invalid,
    history::{History, Operation, Session},
    map::{Map, Set},
    text::shortened,
    value::Value,
    verdict::Evidence,
};

/// The write of a value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Write {
    pub(super) by: TransactionId,
    /// Whether it is the transaction's last write of the key.
    pub(super) is_final: bool,
}

/// The transactions of a history, and what has been inferred about them so far.
pub(super) struct Analysis<'h> {
    pub(super) history: &'h History,
    pub(super) datatype: Datatype,
    pub(super) steps: Steps<'h>,
    pub(super) keys: Keys<'h>,
    /// The writes of each key. In one table for all keys, most lookups would miss the cache.
    writes: Vec<Map<&'h Value, Write>>,
    /// Whether each transaction is `ok`, or has an unknown outcome and was read from.
    pub(super) is_committed: Vec<bool>,
    pub(super) graph: Graph,
    /// For each list whose reads agree: the transaction that read most of it, and what it read.
    pub(super) longest: Map<u32, (TransactionId, &'h [Value])>,
    /// The first example of each kind.
    pub(super) found: BTreeMap<Kind, Evidence>,
}

impl<'h> Analysis<'h> {
    /// Parses the transactions. Fails if one is malformed, or if a value is written twice.
    pub(super) fn new(history: &'h History, datatype: Datatype) -> Result<Self, Invalid> {
        let (steps, keys) = transaction::parse(history, datatype)?;
        let operations = history.operations();
        let writes = index_writes(operations, &steps, &keys)?;

        Ok(Self {
            history,
            datatype,
            steps,
            keys,
            writes,
            is_committed: operations.iter().map(Operation::is_ok).collect(),
            graph: Graph::new(operations.len()),
            longest: Map::default(),
            found: BTreeMap::new(),
        })
    }

    pub(super) fn operation(&self, id: TransactionId) -> &'h Operation {
        &self.history.operations()[id as usize]
    }

    pub(super) fn key_name(&self, key: u32) -> String {
        format!("key {}", self.short_key_name(key))
    }

    pub(super) fn short_key_name(&self, key: u32) -> String {
        shortened(&self.keys[key as usize].1.name(), 60)
    }

    /// Records an anomaly, unless one of its kind is known.
    pub(super) fn report(
        &mut self,
        kind: Kind,
        proof: &[TransactionId],
        why: impl FnOnce(&Self) -> String,
    ) {
        if !self.found.contains_key(&kind) {
            let evidence =
                self.history.evidence(why(self), proof.iter().map(|id| self.operation(*id)));
            self.found.insert(kind, evidence);
        }
    }

    /// The write of a value, unless there is none or it failed.
    pub(super) fn write(&self, key: u32, value: &Value) -> Option<Write> {
        let write = self.writes[key as usize].get(value).copied();
        write.filter(|write| !self.operation(write.by).is_failed())
    }

    /// Notes that a transaction read a value.
    pub(super) fn observe(&mut self, reader: TransactionId, key: u32, value: &Value) {
        let read = |analysis: &Self| {
            format!("a transaction read {} from {}", value.brief(), analysis.key_name(key))
        };

        match self.writes[key as usize].get(value).copied() {
            None => self.report(Kind::GarbageRead, &[reader], |analysis| {
                format!("{}, but no transaction wrote that", read(analysis))
            }),
            Some(Write { by, .. }) if self.operation(by).is_failed() => {
                self.report(Kind::G1a, &[by, reader], |analysis| {
                    format!("{}, but the transaction that wrote it failed", read(analysis))
                });
            }
            // This settles the outcome of a writer whose client got no reply.
            Some(Write { by, .. }) => self.is_committed[by as usize] = true,
        }
    }

    /// Notes the latest write of another transaction that a read has seen, and returns it.
    pub(super) fn read_from(
        &mut self,
        reader: TransactionId,
        key: u32,
        value: &Value,
    ) -> Option<Write> {
        let write = self.write(key, value).filter(|write| write.by != reader)?;
        if !write.is_final {
            self.report(Kind::G1b, &[write.by, reader], |analysis| {
                format!(
                    "a transaction read {} from {}, but the transaction that wrote it went on to \
                     write that key again",
                    value.brief(),
                    analysis.key_name(key)
                )
            });
        }

        self.graph.add(write.by, reader, Edge::data(graph::Kind::WriteRead, key));
        Some(write)
    }

    /// Finds the anomalies within each transaction, and lost updates.
    pub(super) fn check_steps(&mut self) {
        // The first transaction that read a version and then wrote its key.
        let mut updates: Map<(u32, &[Value]), TransactionId> = Map::default();
        for id in 0..self.steps.len() as TransactionId {
            let mut steps = self.steps[id as usize].to_vec();
            steps.sort_by_key(|step| step.key);

            for steps in steps.chunk_by(|a, b| a.key == b.key) {
                self.check_own_reads(id, steps);

                let first = steps[0];
                let key = first.key;
                if first.is_write || !steps.iter().any(|step| step.is_write) {
                    continue;
                }

                let other = *updates.entry((key, first.seen(self.datatype))).or_insert(id);
                if other != id {
                    self.report(Kind::LostUpdate, &[other, id], |analysis| {
                        let key = analysis.key_name(key);
                        let value = first.value.brief();
                        format!(
                            "two transactions read {value} from {key}, and both then wrote to it"
                        )
                    });
                }
            }
        }
    }

    /// Checks the steps of a transaction on one key against each other.
    fn check_own_reads(&mut self, id: TransactionId, steps: &[Step<'h>]) {
        // The result of the last read, and the writes since.
        let mut read: Option<&[Value]> = None;
        let mut written: Vec<&Value> = Vec::new();
        // The writes that are still to come. Those before the first read cannot be read too early.
        let mut future: Set<&Value> = steps
            .iter()
            .skip_while(|step| step.is_write)
            .filter(|step| step.is_write)
            .map(|step| step.value)
            .collect();

        for step in steps {
            if step.is_write {
                future.swap_remove(step.value);
                if self.datatype == Datatype::Register {
                    // A write replaces all that the register held.
                    read = Some(&[]);
                    written.clear();
                }
                written.push(step.value);
                continue;
            }

            let seen = step.seen(self.datatype);
            let result = |analysis: &Self| {
                format!(
                    "a transaction's read of {} returned {}",
                    analysis.key_name(step.key),
                    step.value.brief()
                )
            };
            if !future.is_empty() && seen.iter().any(|value| future.contains(value)) {
                self.report(Kind::FutureRead, &[id], |analysis| {
                    format!("{}, which includes a write that it made only later", result(analysis))
                });
            }

            // The read must return the result of the last one, followed by the writes since.
            let (start, end) = seen.split_at(seen.len().saturating_sub(written.len()));
            if read.is_some_and(|read| read != start) || !end.iter().eq(written.iter().copied()) {
                let earlier = if written.is_empty() { "read" } else { "write" };
                self.report(Kind::Internal, &[id], |analysis| {
                    format!("{}, which contradicts its own earlier {earlier}", result(analysis))
                });
            }

            read = Some(seen);
            written.clear();
        }
    }

    /// The place of the first of `ids` that began after the one at `place` had ended; their number
    /// if there is none. They must be in the order of their invocations.
    pub(super) fn first_after(&self, ids: &[TransactionId], place: usize) -> usize {
        let ended = self.operation(ids[place]);
        let is_concurrent = |later: &TransactionId| !ended.precedes(self.operation(*later));

        // It is mostly near, and a binary search of all would jump through the whole history.
        let later = &ids[place..];
        let mut bound = 1;
        while later.get(bound).is_some_and(is_concurrent) {
            bound *= 2;
        }
        place + later[..bound.min(later.len())].partition_point(is_concurrent)
    }

    /// Groups transactions by their sessions, and keeps their order.
    pub(super) fn sessions(&self, ids: &[TransactionId]) -> Map<Session, Vec<TransactionId>> {
        let mut sessions: Map<Session, Vec<TransactionId>> = Map::default();
        for &id in ids {
            sessions.entry(self.operation(id).session()).or_default().push(id);
        }
        sessions
    }

    /// Adds the order of each session, and that of real time.
    pub(super) fn add_client_orders(&mut self) {
        let committed: Vec<TransactionId> =
            (0..self.steps.len() as u32).filter(|id| self.is_committed[*id as usize]).collect();
        let sessions = self.sessions(&committed);
        let all = self.history.source.has_invocations.then_some((Order::Realtime, &committed));

        for (order, ids) in sessions.values().map(|ids| (Order::Session, ids)).chain(all) {
            let junctions = self.graph.chain(ids.iter().copied());
            for (place, &id) in ids.iter().enumerate() {
                if let Some(&junction) = junctions.get(self.first_after(ids, place)) {
                    self.graph.add(id, junction, Edge::client(order));
                }
            }
        }
    }
}

/// Builds the table of the writes of each key.
fn index_writes<'h>(
    operations: &[Operation],
    steps: &Steps<'h>,
    keys: &Keys<'h>,
) -> Result<Vec<Map<&'h Value, Write>>, Invalid> {
    // Tables that have grown to their size would be half empty.
    let mut counts = vec![0; keys.len()];
    for write in steps.iter().flatten().filter(|step| step.is_write) {
        counts[write.key as usize] += 1;
    }
    let table = |count| Map::with_capacity_and_hasher(count, Default::default());
    let mut writes: Vec<Map<&Value, Write>> = counts.into_iter().map(table).collect();

    let mut written_by = vec![TransactionId::MAX; keys.len()];
    for (by, (operation, steps)) in (0..).zip(operations.iter().zip(steps.iter())) {
        // In reverse, the transaction's final write of a key comes first.
        for step in steps.iter().rev().filter(|step| step.is_write) {
            let is_final = std::mem::replace(&mut written_by[step.key as usize], by) != by;
            let of_key = &mut writes[step.key as usize];
            let known = of_key.insert(step.value, Write { by, is_final });

            // A failed transaction may be tried again with the same values.
            match known.filter(|known| !operations[known.by as usize].is_failed()) {
                Some(known) if operation.is_failed() => of_key[step.value] = known,
                Some(known) => {
                    let line = operations[known.by as usize].invocation.line;
                    let value = step.value.brief();
                    let key = keys[step.key as usize].1.brief();
                    return Err(operation.invalid_input(&format!(
                        "unique writes, but line {line} writes {value} to key {key}, too"
                    )));
                }
                None => {}
            }
        }
    }
    Ok(writes)
}
