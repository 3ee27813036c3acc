//! The workload `bank`, after Jepsen's: clients move money between accounts, and read all balances.
//!
//! An account that no transfer has touched has [`OPENING_BALANCE`], so a bank needs no setup.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use checker::{Guarantee, History, Operation, Value, Verdict, invariants};
use rand::Rng as _;
use rand::rngs::StdRng;

use super::check::{Claims, Judge, node_of};
use super::protocol::{Message, list_of};
use super::settings::{ClientCapabilities, Setting};
use super::{Function, Generator, Invocation, Shared, Workload};

/// The balance with which each account begins.
pub const OPENING_BALANCE: i64 = 100;

const ACCOUNTS: i64 = 5;

/// High enough that accounts often run low, which is when a stale balance does harm.
const AMOUNT_MAX: i64 = 40;

const TRANSFER: Function = Function::writing("transfer");

const MESSAGES: &[Message] = &[
    Message::new(TRANSFER, &["from", "to", "amount"]).returning(
        "done",
        "true, or false if the balance is too low",
        |_, done| matches!(done, Value::Bool(_)).then(|| done.clone()),
    ),
    Message::new(Function::READ, &["accounts"]).returning(
        "value",
        "the list of the balances, one integer for each account",
        |_, balances| {
            balances.as_list().filter(|all| all.len() == ACCOUNTS as usize)?;
            list_of(balances, |balance| balance.as_i64().is_some())
        },
    ),
];

pub(super) struct Bank;

impl Workload for Bank {
    fn name(&self) -> &'static str {
        "bank"
    }

    fn summary(&self) -> &'static str {
        "Transfer money between accounts, and read all balances"
    }

    fn messages(&self) -> &'static [Message] {
        MESSAGES
    }

    fn settings(&self, _: &ClientCapabilities) -> &'static [Setting] {
        &[Setting::Readers]
    }

    fn needs_overlap(&self) -> bool {
        true
    }

    fn readiness(&self, _: &ClientCapabilities) -> Invocation {
        read()
    }

    fn generator(&self, _: Arc<Shared>, is_reader: bool) -> Box<dyn Generator> {
        Box::new(Teller { is_reader })
    }

    fn has_final_reads(&self) -> bool {
        true
    }

    fn checks(&self, _: &Claims) -> Vec<Judge> {
        let total = Some(ACCOUNTS * OPENING_BALANCE);
        vec![
            Judge::new(Guarantee::NoLostWrite, |recorded| Ok(keeps_transfers(recorded.history))),
            Judge::of(invariants::Bank { total, allows_negative: false }),
        ]
    }
}

fn read() -> Invocation {
    Invocation::new(Function::READ, None, Value::from_iter(0..ACCOUNTS))
}

/// Transfers random amounts between two accounts, and reads all balances.
struct Teller {
    is_reader: bool,
}

impl Generator for Teller {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        if self.is_reader || rng.random_ratio(1, 3) {
            return read();
        }

        let from = rng.random_range(0..ACCOUNTS);
        let to = (from + rng.random_range(1..ACCOUNTS)) % ACCOUNTS;
        Invocation::new(TRANSFER, None, [from, to, rng.random_range(1..=AMOUNT_MAX)])
    }

    fn probe(&mut self, _: &str) -> Option<Invocation> {
        Some(Invocation::new(TRANSFER, None, [0, 1, 1]))
    }

    fn final_reads(&mut self, _: &[String]) -> Vec<Invocation> {
        vec![read()]
    }
}

/// The total stays the same if a whole transfer is lost. So each final balance is compared with
/// what the transfers of its account allow.
fn keeps_transfers(history: &History) -> Verdict {
    let reads = history.operations().iter().filter(|read| read.is_final() && read.is_ok());
    let last_reads: BTreeMap<_, _> = reads.map(|read| (read.node(), read)).collect();

    for read in last_reads.values().copied() {
        let balances = read.output().and_then(Value::as_list).unwrap_or_default();
        for (account, balance) in (0..).zip(balances.iter().filter_map(Value::as_i64)) {
            let possible = possible_balances(history, account);
            if possible.contains(&balance) {
                continue;
            }

            let expected = match possible.into_inner() {
                (least, most) if least == most => least.to_string(),
                (least, most) => format!("{least} to {most}"),
            };
            let why = format!(
                "in the end, {} has {balance} in the account {account}, but the transfers leave \
                 {expected} there",
                node_of(read)
            );
            return Verdict::Violated(history.evidence(why, [read]));
        }
    }

    if last_reads.is_empty() {
        Verdict::unknown("no final read has returned the balances")
    } else if !history.operations().iter().any(is_done) {
        Verdict::unknown("no transfer was done")
    } else {
        Verdict::Holds
    }
}

fn is_done(transfer: &Operation) -> bool {
    transfer.output() == Some(&true.into())
}

/// The final balances of an account that its transfers allow.
fn possible_balances(history: &History, account: i64) -> RangeInclusive<i64> {
    let mut least = OPENING_BALANCE;
    let mut most = OPENING_BALANCE;

    for transfer in history.operations() {
        let change = match transfer.input().as_list() {
            Some([Value::Int(from), _, Value::Int(amount)]) if *from == account => -amount,
            Some([_, Value::Int(to), Value::Int(amount)]) if *to == account => *amount,
            _ => continue,
        };

        if is_done(transfer) {
            least += change;
            most += change;
        } else if !transfer.is_ok() && !transfer.is_failed() {
            // The outcome is indeterminate, so the transfer only widens the range.
            least += change.min(0);
            most += change.max(0);
        }
    }
    least..=most
}
