//! Decides a level of isolation by trying every order of commits, and executing the transactions.
//!
//! It knows nothing of dependency graphs or anomalies. A failed transaction never commits. An
//! indeterminate one may commit, with any results, and no transaction has to wait for it.

use splitbrain_checker::EventKind;

use super::case::{Case, Datatype, Read, Transaction, writes};

/// What a transaction may see of those that committed before it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Isolation {
    /// Any write. Only the writes themselves must have an order.
    ReadUncommitted,
    /// In each read anew, the state after any earlier commit or any of its own earlier writes.
    ReadCommitted,
    /// The same, but no state before the commit of one whose write it has read.
    MonotonicView,
    /// Any set of transactions.
    ReadAtomic,
    /// Any set of transactions that includes all that they saw.
    Causal,
    /// All up to its begin. None of the later ones writes a key that it writes.
    Snapshot,
    /// All of them.
    Serial,
}

/// Which of the transactions that completed before its invocation a transaction must see.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Precedence {
    None,
    Session,
    RealTime,
}

/// A set of transactions, with one bit for each.
type Set = u32;

fn set_of(transactions: impl IntoIterator<Item = usize>) -> Set {
    transactions.into_iter().fold(0, |set, transaction| set | 1 << transaction)
}

fn contains(set: Set, transaction: usize) -> bool {
    set & 1 << transaction != 0
}

fn is_subset(part: Set, whole: Set) -> bool {
    part & !whole == 0
}

pub(super) fn is_legal(case: &Case, isolation: Isolation, precedence: Precedence) -> bool {
    let predecessors = |later: &Transaction| {
        select(case, |earlier| {
            let is_ordered = match precedence {
                Precedence::None => false,
                Precedence::Session => earlier.process == later.process,
                Precedence::RealTime => true,
            };
            is_ordered && earlier.is_ok() && earlier.completed < later.invoked
        })
    };
    let predecessors: Vec<Set> = case.transactions.iter().map(predecessors).collect();
    if isolation == Isolation::ReadUncommitted {
        return writes_have_an_order(case, &predecessors);
    }

    let mut execution = Execution {
        case,
        isolation,
        required: select(case, Transaction::is_ok),
        predecessors,
        order: Vec::new(),
        views: vec![0; case.transactions.len()],
    };
    execution.can_finish()
}

fn select(case: &Case, is_wanted: impl Fn(&Transaction) -> bool) -> Set {
    set_of((0..case.transactions.len()).filter(|&at| is_wanted(&case.transactions[at])))
}

/// An execution in which some transactions have committed.
struct Execution<'a> {
    case: &'a Case,
    isolation: Isolation,
    /// The transactions that must commit.
    required: Set,
    /// For each transaction, those that it must see.
    predecessors: Vec<Set>,
    /// The commits so far.
    order: Vec<usize>,
    /// For each committed transaction, those that it saw.
    views: Vec<Set>,
}

impl Execution<'_> {
    fn can_finish(&mut self) -> bool {
        let committed = set_of(self.order.iter().copied());
        if is_subset(self.required, committed) {
            return true;
        }

        for (next, transaction) in self.case.transactions.iter().enumerate() {
            let is_waiting = transaction.outcome != EventKind::Fail && !contains(committed, next);
            if !is_waiting || !is_subset(self.predecessors[next], committed) {
                continue;
            }

            for view in self.possible_views(next, committed) {
                self.views[next] = view;
                self.order.push(next);
                if self.can_finish() {
                    return true;
                }
                self.order.pop();
            }
        }
        false
    }

    /// The views with which a transaction can commit now. A view is left out if a part of it would
    /// do, since seeing less never restricts a later transaction.
    fn possible_views(&self, next: usize, committed: Set) -> Vec<Set> {
        let transaction = &self.case.transactions[next];

        // No level explains what the weakest one does not. For lists, this also makes every read a
        // prefix of the final list.
        if !transaction.reads().all(|read| self.is_committed_state(&read)) {
            return Vec::new();
        }

        let candidates = match self.isolation {
            Isolation::ReadUncommitted | Isolation::ReadCommitted => return vec![committed],
            Isolation::MonotonicView => {
                return Vec::from_iter(self.has_growing_view(next).then_some(committed));
            }
            Isolation::ReadAtomic | Isolation::Causal => {
                (0..=committed).filter(|&view| is_subset(view, committed)).collect()
            }
            Isolation::Snapshot => self.snapshots(transaction),
            Isolation::Serial => vec![committed],
        };

        let mut views: Vec<Set> = Vec::new();
        for view in candidates {
            if is_subset(self.predecessors[next], view)
                && !views.iter().any(|&smaller| is_subset(smaller, view))
                && (self.isolation != Isolation::Causal || self.is_transitive(view))
                && transaction.reads().all(|read| self.returns_its_result(&read, view))
            {
                views.push(view);
            }
        }

        // Only causality looks at the view of an earlier transaction.
        if self.isolation != Isolation::Causal {
            views.truncate(1);
        }
        views
    }

    /// The views from all places between the commits at which the transaction can have begun.
    fn snapshots(&self, transaction: &Transaction) -> Vec<Set> {
        let conflicts = |&other: &usize| {
            let other = &self.case.transactions[other];
            (0..self.case.keys).any(|key| transaction.writes_to(key) && other.writes_to(key))
        };
        let earliest = self.order.iter().rposition(conflicts).map_or(0, |place| place + 1);

        let begins = earliest..=self.order.len();
        begins.map(|begin| set_of(self.order[..begin].iter().copied())).collect()
    }

    /// Whether each read returns the last write among those of all that the transaction has read
    /// from so far.
    fn has_growing_view(&self, next: usize) -> bool {
        let mut view = 0;
        self.case.transactions[next].reads().all(|read| {
            let writer = |value: &i64| writer_of(self.case, read.key, *value);
            view |= set_of(read.result.iter().filter_map(writer));

            let last = self.order.iter().copied().chain([next]).rfind(|&seen| {
                contains(view, seen) && self.case.transactions[seen].writes_to(read.key)
            });
            view &= !(1 << next);
            last == read.result.last().and_then(writer)
        })
    }

    fn is_transitive(&self, view: Set) -> bool {
        self.order.iter().all(|&seen| !contains(view, seen) || is_subset(self.views[seen], view))
    }

    /// Executes the visible transactions, and then the reader up to the read.
    fn returns_its_result(&self, read: &Read<'_>, view: Set) -> bool {
        let mut written = Vec::new();
        for &visible in self.order.iter().filter(|&&earlier| contains(view, earlier)) {
            written.extend(self.case.transactions[visible].writes(read.key));
        }
        written.extend(writes(read.before, read.key));

        self.case.result_of(&written) == read.result
    }

    /// Whether the key has the result at the start, after a commit, or after an earlier write of
    /// the reader, which is the next to commit.
    fn is_committed_state(&self, read: &Read<'_>) -> bool {
        let mut written = Vec::new();
        let mut is_found = read.result.is_empty();

        for &earlier in &self.order {
            written.extend(self.case.transactions[earlier].writes(read.key));
            is_found |= self.case.result_of(&written) == read.result;
        }
        for value in writes(read.before, read.key) {
            written.push(value);
            is_found |= self.case.result_of(&written) == read.result;
        }
        is_found
    }
}

/// Read uncommitted: nothing is invented or duplicated, and the committed transactions have an
/// order that agrees with all that the reads show about the order of writes.
fn writes_have_an_order(case: &Case, of_clients: &[Set]) -> bool {
    let mut committed = select(case, Transaction::is_ok);
    for read in case.reads() {
        for (at, value) in read.result.iter().enumerate() {
            let Some(writer) = writer_of(case, read.key, *value) else { return false };
            if read.result[..at].contains(value) {
                return false;
            }
            if case.transactions[writer].outcome == EventKind::Info {
                committed |= 1 << writer;
            }
        }
    }

    let of_data = match case.datatype {
        Datatype::List => earlier_appenders(case),
        Datatype::Register => overwritten_writers(case),
    };
    let predecessors: Vec<Set> =
        of_data.iter().zip(of_clients).map(|(one, other)| one | other).collect();

    // Committing one transaction never blocks another, so any that is ready may go next.
    let mut waiting = committed;
    while let Some(next) = (0..case.transactions.len())
        .find(|&next| contains(waiting, next) && is_subset(predecessors[next] & waiting, 1 << next))
    {
        waiting &= !(1 << next);
    }
    waiting == 0
}

fn writer_of(case: &Case, key: usize, value: i64) -> Option<usize> {
    case.transactions.iter().position(|writer| writer.writes(key).any(|written| written == value))
}

/// For each transaction, those whose write it read before it wrote the same register.
fn overwritten_writers(case: &Case) -> Vec<Set> {
    let overwritten = |transaction: &Transaction| {
        let reads = transaction.reads().filter(|read| writes(read.after, read.key).count() > 0);
        set_of(reads.filter_map(|read| writer_of(case, read.key, *read.result.first()?)))
    };
    case.transactions.iter().map(overwritten).collect()
}

/// For each transaction, those that appended to a list before it did.
fn earlier_appenders(case: &Case) -> Vec<Set> {
    let mut predecessors = vec![0; case.transactions.len()];
    for key in 0..case.keys {
        let writers = |list: &[i64]| -> Vec<usize> {
            list.iter().filter_map(|&value| writer_of(case, key, value)).collect()
        };
        let reads = case.reads().filter(|read| read.key == key);
        let lists: Vec<&[i64]> = reads.map(|read| read.result).collect();

        for list in &lists {
            let writers = writers(list);
            for (at, &writer) in writers.iter().enumerate() {
                predecessors[writer] |= set_of(writers[..at].iter().copied());
            }
        }

        // If the reads show one list that grows, what is missing from it was appended later.
        let longest = lists.iter().copied().max_by_key(|list| list.len()).unwrap_or_default();
        if lists.iter().all(|list| longest.starts_with(list)) {
            for (at, transaction) in case.transactions.iter().enumerate() {
                if transaction.writes(key).any(|value| !longest.contains(&value)) {
                    predecessors[at] |= set_of(writers(longest));
                }
            }
        }
    }
    predecessors
}
