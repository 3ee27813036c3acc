//! The workload `bank`, after Jepsen's: clients move money between accounts, and read all balances.
//!
//! An account that no transfer has touched has [`OPENING_BALANCE`], so a bank needs no setup.

mod balances;

use std::collections::BTreeMap;
use std::sync::Arc;

use checker::registry::Entry;
use checker::{Guarantee, History, Operation, Value, Verdict, invariants};
use rand::RngExt as _;
use rand::rngs::StdRng;

use self::balances::{Bounds, no_invented_balance, truthful_refusals};
use super::check::{Check, Checker, Claims, node_of};
use super::protocol::{Message, list_of};
use super::settings::{ClientCapabilities, Setting};
use super::{Definition, Function, Generator, Invocation, Shared};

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

const NO_INVENTED_BALANCE: Entry = Entry {
    name: "no_invented_balance",
    summary: "A read may be stale, but the transfers explain its balances.",
    definition: "Each balance of a read is within the range that the transfers until its reply \
        allow. If the system promises the order of real time, all balances fit one moment: the \
        transfers that were acknowledged before it count, and those still open may count.",
    source: "Specific to Splitbrain.",
    needs: "A run of the workload bank.",
    evidence: "The read.",
};

const TRUTHFUL_REFUSALS: Entry = Entry {
    name: "truthful_refusals",
    summary: "A transfer is refused only if the balance is too low.",
    definition: "At some moment between the request and the reply of a refused transfer, the \
        other transfers may have left less than its amount in the account.",
    source: "Specific to Splitbrain. It follows from strict serializability.",
    needs: "A run of the workload bank.",
    evidence: "The refused transfer.",
};

pub(super) struct Bank;

impl Definition for Bank {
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

    fn checks(&self, claims: &Claims) -> Vec<Checker> {
        let claims = claims.clone();
        let total = Some(ACCOUNTS * OPENING_BALANCE);
        vec![
            Checker::new(Guarantee::NoLostWrite, |recorded| Ok(keeps_transfers(recorded.history))),
            Checker::of(invariants::Bank { total, allows_negative: false }),
            Checker::new(Check::of(&NO_INVENTED_BALANCE), move |recorded| {
                Ok(no_invented_balance(recorded.history, &claims))
            }),
            Checker::new(Check::of(&TRUTHFUL_REFUSALS), |recorded| {
                Ok(truthful_refusals(recorded.history))
            }),
        ]
    }

    fn explanations(&self) -> &'static [Entry] {
        &[NO_INVENTED_BALANCE, TRUTHFUL_REFUSALS]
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
    let bounds = Bounds::last(history);

    for read in last_reads.values().copied() {
        let balances = read.output().and_then(Value::as_list).unwrap_or_default();
        for (account, balance) in balances.iter().filter_map(Value::as_i64).enumerate() {
            let possible = bounds.least[account]..=bounds.most[account];
            if possible.contains(&balance) {
                continue;
            }

            let expected = match possible.into_inner() {
                (least, most) if least == most => least.to_string(),
                (least, most) => format!("{least} to {most}"),
            };
            let why = format!(
                "in the end, {} has {balance} in account {account}, but the transfers leave \
                 {expected} there",
                node_of(read)
            );
            return Verdict::Violated(history.evidence(why, [read]));
        }
    }

    if last_reads.is_empty() {
        Verdict::unknown("no final read has returned the balances")
    } else if !history.operations().iter().any(is_done) {
        Verdict::unknown("no transfer succeeded")
    } else {
        Verdict::Holds
    }
}

fn is_done(transfer: &Operation) -> bool {
    transfer.output() == Some(&true.into())
}
