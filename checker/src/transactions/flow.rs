//! The flow of data between the committed transactions, without the values: who wrote each key, and
//! whose version each read has returned. It is the same for lists and registers.

use super::{
    analysis::Analysis,
    transaction::{Datatype, TransactionId},
};
use crate::map::Set;

/// A version of a key, as the transaction whose last write it is; `None` is the initial state.
pub(super) type Version = Option<TransactionId>;

/// A read of what other transactions have written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Read {
    pub(super) key: u32,
    pub(super) reader: TransactionId,
    pub(super) version: Version,
}

/// What is known of one key.
pub(super) struct OfKey<'f> {
    pub(super) key: u32,
    pub(super) reads: &'f [Read],
    pub(super) writes: &'f [(u32, TransactionId)],
    pub(super) shown: &'f [(u32, TransactionId)],
}

impl OfKey<'_> {
    pub(super) fn is_written_by(&self, id: TransactionId) -> bool {
        self.writes.binary_search(&(self.key, id)).is_ok()
    }
}

/// The reads and writes of the committed transactions, sorted by key.
pub(super) struct Flow {
    /// The committed transactions, in the order of their invocations.
    pub(super) transactions: Vec<TransactionId>,
    /// At most one for each transaction and key.
    pub(super) reads: Vec<Read>,
    /// The writers of each key, in the order of their invocations.
    pub(super) writes: Vec<(u32, TransactionId)>,
    /// The first writers of each list, in the order that its longest read shows.
    shown: Vec<(u32, TransactionId)>,
}

impl Flow {
    /// Extracts the flow. Its reads are complete only if the steps of each transaction agree.
    pub(super) fn new(analysis: &Analysis<'_>) -> Self {
        let transactions: Vec<_> = (0..analysis.steps.len() as TransactionId)
            .filter(|id| analysis.is_committed[*id as usize])
            .collect();

        let mut reads = Vec::new();
        let mut writes = Vec::new();
        for &id in &transactions {
            let mut steps = analysis.steps[id as usize].to_vec();
            steps.sort_by_key(|step| step.key);
            for steps in steps.chunk_by(|one, other| one.key == other.key) {
                let key = steps[0].key;
                if steps.iter().any(|step| step.is_write) {
                    writes.push((key, id));
                }

                // A write hides the earlier state of a register, but not that of a list.
                let revealing = match analysis.datatype {
                    Datatype::Register => &steps[..1],
                    Datatype::List => steps,
                };
                if let Some(read) = revealing.iter().find(|step| !step.is_write) {
                    let version = read
                        .seen(analysis.datatype)
                        .iter()
                        .rev()
                        .filter_map(|value| Some(analysis.write(key, value)?.by))
                        .find(|by| *by != id);
                    reads.push(Read { key, reader: id, version });
                }
            }
        }

        // The sorts are stable, so each key keeps the order of the invocations.
        reads.sort_by_key(|read| read.key);
        writes.sort_by_key(|(key, _)| *key);

        let mut shown = Vec::new();
        for (&key, (_, list)) in &analysis.longest {
            shown.extend(
                list.iter().filter_map(|value| Some((key, analysis.write(key, value)?.by))),
            );
        }
        shown.dedup();
        shown.sort_by_key(|(key, _)| *key);

        Self { transactions, reads, writes, shown }
    }

    /// The flow among some of the transactions. If all have an order, so have these.
    pub(super) fn among(&self, kept: &Set<TransactionId>) -> Self {
        let of_kept = |all: &[(u32, TransactionId)]| {
            all.iter().filter(|(_, id)| kept.contains(id)).copied().collect()
        };
        let is_within = |read: &&Read| {
            kept.contains(&read.reader) && read.version.is_none_or(|id| kept.contains(&id))
        };

        Self {
            transactions: self
                .transactions
                .iter()
                .filter(|id| kept.contains(*id))
                .copied()
                .collect(),
            reads: self.reads.iter().filter(is_within).copied().collect(),
            writes: of_kept(&self.writes),
            shown: of_kept(&self.shown),
        }
    }

    /// The keys that some transaction writes. The reads of the others cannot conflict.
    pub(super) fn keys(&self) -> impl Iterator<Item = OfKey<'_>> {
        self.writes.chunk_by(|one, other| one.0 == other.0).map(|writes| {
            let key = writes[0].0;
            let reads = with_key(&self.reads, key, |read| read.key);
            OfKey { key, reads, writes, shown: with_key(&self.shown, key, |(key, _)| *key) }
        })
    }
}

/// The items with one key, from a list that is sorted by key.
fn with_key<T>(sorted: &[T], key: u32, key_of: fn(&T) -> u32) -> &[T] {
    let from = &sorted[sorted.partition_point(|item| key_of(item) < key)..];
    &from[..from.partition_point(|item| key_of(item) == key)]
}
