//! Random small histories from simulated stores of many strengths, some with falsified results.
//!
//! Nothing relies on a store keeping a certain level: the oracle judges each history.

use rand::{RngExt as _, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use splitbrain_checker::EventKind;

use super::case::{Case, Datatype, Step, Transaction, writes};

/// What a simulated store shows to a transaction.
#[derive(Clone, Copy, PartialEq)]
enum Store {
    /// All that committed before it.
    Serial,
    /// All that committed before its invocation. It fails if it conflicts with a later commit.
    Snapshot,
    /// Like `Snapshot`, but from an earlier moment.
    StaleSnapshot,
    /// Its own session, and some of the other commits.
    Replicated,
    /// In each read, the commits up to some moment.
    Committed,
    /// Every write, as soon as it is made.
    Dirty,
}

/// `Replicated` is more frequent, since only few of its histories tell the levels apart.
const STORES: [Store; 8] = [
    Store::Serial,
    Store::Snapshot,
    Store::StaleSnapshot,
    Store::StaleSnapshot,
    Store::Replicated,
    Store::Replicated,
    Store::Committed,
    Store::Dirty,
];

/// A history of 2 to 7 transactions, with 1 to 4 steps each, on 1 to 3 keys, in 1 to 4 sessions.
pub(super) fn generate(datatype: Datatype, seed: u64) -> Case {
    let mut rng = StdRng::seed_from_u64(seed);
    let keys = *[1, 2, 2, 2, 3].choose(&mut rng).unwrap();
    let store = *STORES.choose(&mut rng).unwrap();

    let mut case = Case { datatype, keys, transactions: schedule(keys, &mut rng) };
    if store == Store::Dirty {
        run_without_isolation(&mut case, &mut rng);
    } else {
        run(&mut case, store, &mut rng);
    }

    while rng.random_bool(0.25) {
        falsify(&mut case, &mut rng);
    }
    case
}

/// Transactions with their times and outcomes, but without results.
fn schedule(keys: usize, rng: &mut StdRng) -> Vec<Transaction> {
    let count = rng.random_range(2..=7).max(rng.random_range(2..=7));
    let sessions = rng.random_range(1..=4).max(rng.random_range(1..=4));
    let mishaps = *[0.0, 0.1, 0.4].choose(rng).unwrap();

    let mut processes: Vec<u64> = (0..sessions).collect();
    let mut open: Vec<Option<Transaction>> = vec![None; processes.len()];
    let mut transactions = Vec::new();
    let mut invocations = 0;
    let mut moment = 0;
    while transactions.len() < count {
        let session = rng.random_range(0..open.len());
        moment += 1;

        if let Some(transaction) = open[session].take() {
            // A process ends with its first indeterminate transaction.
            if transaction.outcome == EventKind::Info {
                processes[session] += sessions;
            }
            transactions.push(Transaction { completed: moment, ..transaction });
        } else if invocations < count {
            invocations += 1;
            let mishap = *[EventKind::Fail, EventKind::Info, EventKind::Info].choose(rng).unwrap();
            open[session] = Some(Transaction {
                process: processes[session],
                outcome: if rng.random_bool(mishaps) { mishap } else { EventKind::Ok },
                invoked: moment,
                completed: moment,
                steps: steps(10 * invocations as i64, keys, rng),
            });
        }
    }
    transactions
}

fn steps(first_value: i64, keys: usize, rng: &mut StdRng) -> Vec<Step> {
    let count = rng.random_range(1..=4);
    let step = |value| {
        let key = rng.random_range(0..keys);
        if rng.random_bool(0.55) {
            Step::Read { key, result: Vec::new() }
        } else {
            Step::Write { key, value }
        }
    };
    (first_value..first_value + count).map(step).collect()
}

/// A moment at which a transaction acts. An indeterminate one may act after its completion.
fn moment_of(transaction: &Transaction, rng: &mut StdRng) -> f64 {
    let delay = if transaction.outcome == EventKind::Info { 10 } else { 0 };
    rng.random_range(transaction.invoked as f64..(transaction.completed + delay) as f64)
}

struct Commit {
    moment: f64,
    transaction: Transaction,
}

/// Fills in the results, for a store that applies all writes of a transaction at once.
fn run(case: &mut Case, store: Store, rng: &mut StdRng) {
    let moments = case.transactions.iter().map(|transaction| moment_of(transaction, rng));
    let mut turns: Vec<(usize, f64)> = moments.enumerate().collect();
    turns.sort_by(|(_, left), (_, right)| left.total_cmp(right));

    let mut log: Vec<Commit> = Vec::new();
    for (number, moment) in turns {
        let mut transaction = case.transactions[number].clone();
        let mut visible = visibility(store, &log, &transaction, rng);

        for at in 0..transaction.steps.len() {
            let Step::Read { key, .. } = transaction.steps[at] else { continue };
            if store == Store::Committed {
                visible = visibility(store, &log, &transaction, rng);
            }

            let seen = log.iter().zip(&visible).filter(|(_, is_visible)| **is_visible);
            let others = seen.flat_map(|(commit, _)| commit.transaction.writes(key));
            let written: Vec<i64> = others.chain(writes(&transaction.steps[..at], key)).collect();
            transaction.steps[at] = Step::Read { key, result: case.result_of(&written).to_vec() };
        }

        let conflicts = |other: &Transaction| {
            (0..case.keys).any(|key| transaction.writes_to(key) && other.writes_to(key))
        };
        let mut missed = log.iter().zip(&visible).filter(|(_, is_visible)| !**is_visible);
        let is_refused = matches!(store, Store::Snapshot | Store::StaleSnapshot)
            && missed.any(|(commit, _)| conflicts(&commit.transaction));
        if is_refused && transaction.is_ok() {
            transaction.outcome = EventKind::Fail;
        }

        let commits = match transaction.outcome {
            EventKind::Info => !is_refused && rng.random_bool(0.7),
            outcome => outcome == EventKind::Ok,
        };
        if commits {
            log.push(Commit { moment, transaction: transaction.clone() });
        }
        case.transactions[number] = transaction;
    }
}

/// For each commit so far, whether the reader sees it.
fn visibility(store: Store, log: &[Commit], reader: &Transaction, rng: &mut StdRng) -> Vec<bool> {
    let stale_length = log.len().saturating_sub(rng.random_range(0..=3));
    let is_visible = |(place, commit): (usize, &Commit)| match store {
        Store::Serial | Store::Dirty => true,
        Store::Snapshot => commit.moment < reader.invoked as f64,
        Store::StaleSnapshot | Store::Committed => place < stale_length,
        Store::Replicated => commit.transaction.process == reader.process || rng.random(),
    };
    log.iter().enumerate().map(is_visible).collect()
}

/// Fills in the results, for a store that interleaves the steps and never rolls back.
fn run_without_isolation(case: &mut Case, rng: &mut StdRng) {
    let mut turns: Vec<(f64, usize)> = Vec::new();
    for (number, transaction) in case.transactions.iter().enumerate() {
        turns.extend(transaction.steps.iter().map(|_| (moment_of(transaction, rng), number)));
    }
    turns.sort_by(|(left, _), (right, _)| left.total_cmp(right));

    let mut written = vec![Vec::new(); case.keys];
    let mut steps_done = vec![0; case.transactions.len()];
    for (_, number) in turns {
        let at = steps_done[number];
        steps_done[number] += 1;

        match case.transactions[number].steps[at] {
            Step::Write { key, value } => written[key].push(value),
            Step::Read { key, .. } => {
                let result = case.result_of(&written[key]).to_vec();
                case.transactions[number].steps[at] = Step::Read { key, result };
            }
        }
    }
}

/// Changes the result of a random step, if that is a read.
fn falsify(case: &mut Case, rng: &mut StdRng) {
    let number = rng.random_range(0..case.transactions.len());
    let at = rng.random_range(0..case.transactions[number].steps.len());
    let Step::Read { key, mut result } = case.transactions[number].steps[at].clone() else {
        return;
    };

    let written: Vec<i64> =
        case.transactions.iter().flat_map(|writer| writer.writes(key)).collect();
    let invented = -1;
    let value = written.choose(rng).copied().filter(|_| rng.random_bool(0.85)).unwrap_or(invented);
    let place = rng.random_range(0..result.len().max(1));
    match rng.random_range(0..5) {
        0 => result.truncate(place),
        1 if !result.is_empty() => drop(result.remove(place)),
        2 if result.len() > 1 => result[place.saturating_sub(1)..].swap(0, 1),
        _ => result.push(value),
    }

    let result = case.result_of(&result).to_vec();
    case.transactions[number].steps[at] = Step::Read { key, result };
}
