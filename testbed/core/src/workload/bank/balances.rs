//! Compares reads and refusals with the balances that the transfers allow at each moment.
//!
//! A transfer takes effect between its request and its reply. So its request widens the range of
//! two balances, and its reply narrows it again. One without an outcome leaves the range wide.

use checker::{History, Operation, Value, Verdict};

use super::{ACCOUNTS, OPENING_BALANCE, TRANSFER, is_done};
use crate::workload::Function;
use crate::workload::check::{Claims, calls_of, end_of, node_of};

type Balances = [i64; ACCOUNTS as usize];

/// The arguments of a transfer.
#[derive(Clone, Copy)]
struct Transfer {
    from: usize,
    to: usize,
    amount: i64,
}

impl Transfer {
    fn of(operation: &Operation) -> Option<Self> {
        let [from, to, amount] = operation.input().as_list()? else { return None };
        let account = |number: &Value| usize::try_from(number.as_i64()?).ok();
        Some(Self { from: account(from)?, to: account(to)?, amount: amount.as_i64()? })
    }
}

/// At equal times requests come first, which gives the widest ranges.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Request,
    Reply,
}

/// The range of each balance, until the next step of a transfer.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    /// Nanoseconds since the workload began.
    since: u64,
    pub(super) least: Balances,
    pub(super) most: Balances,
}

impl Bounds {
    /// The bounds after all transfers.
    pub(super) fn last(history: &History) -> Self {
        timeline(history, Step::Reply).pop().expect("a timeline has the opening balances")
    }

    fn allow(&self, balances: &[Value]) -> bool {
        (balances.iter().filter_map(Value::as_i64).enumerate())
            .all(|(account, balance)| (self.least[account]..=self.most[account]).contains(&balance))
    }
}

/// The bounds at all moments, in their order. Only the steps up to `last_step` count: without the
/// replies, the bounds allow any subset of the transfers that have begun.
fn timeline(history: &History, last_step: Step) -> Vec<Bounds> {
    let mut steps = Vec::new();
    for operation in calls_of(history, TRANSFER) {
        let Some(transfer) = Transfer::of(operation) else { continue };
        if is_done(operation) || !(operation.is_ok() || operation.is_failed()) {
            steps.push((operation.invocation().time, Step::Request, transfer));
        }
        if is_done(operation) && last_step == Step::Reply {
            steps.push((end_of(operation), Step::Reply, transfer));
        }
    }
    steps.sort_by_key(|(time, step, _)| (*time, *step));

    let opening = [OPENING_BALANCE; ACCOUNTS as usize];
    let mut bounds = Bounds { since: 0, least: opening, most: opening };
    let mut timeline = vec![bounds];
    for (time, step, Transfer { from, to, amount }) in steps {
        bounds.since = time;
        match step {
            Step::Request => {
                bounds.least[from] -= amount;
                bounds.most[to] += amount;
            }
            Step::Reply => {
                bounds.most[from] -= amount;
                bounds.least[to] += amount;
            }
        }
        timeline.push(bounds);
    }
    timeline
}

/// The bounds that apply at some time from `from` to `to`.
fn between(timeline: &[Bounds], from: u64, to: u64) -> &[Bounds] {
    let first = timeline.partition_point(|bounds| bounds.since < from).saturating_sub(1);
    &timeline[first..timeline.partition_point(|bounds| bounds.since <= to)]
}

/// Checks that the transfers explain each read.
pub(super) fn no_invented_balance(history: &History, claims: &Claims) -> Verdict {
    let last_step = if claims.has_real_time_order { Step::Reply } else { Step::Request };
    let timeline = timeline(history, last_step);

    for read in calls_of(history, Function::READ) {
        let Some(output) = read.output() else { continue };
        let balances = output.as_list().unwrap_or_default();

        // A read may be stale. Most are not, so the search begins with the latest moment.
        if !between(&timeline, 0, end_of(read)).iter().rev().any(|bounds| bounds.allow(balances)) {
            let why = format!(
                "{} returned the balances {}, which the transfers until then do not explain",
                node_of(read),
                output.brief()
            );
            return Verdict::Violated(history.evidence(why, [read]));
        }
    }
    Verdict::Holds
}

/// Checks that each refused transfer may have found too little money.
pub(super) fn truthful_refusals(history: &History) -> Verdict {
    let timeline = timeline(history, Step::Reply);

    for refused in calls_of(history, TRANSFER).filter(|call| call.is_ok() && !is_done(call)) {
        let Some(Transfer { from, amount, .. }) = Transfer::of(refused) else { continue };
        let moments = between(&timeline, refused.invocation().time, end_of(refused));

        if let Some(least) = moments.iter().map(|bounds| bounds.least[from]).min()
            && least >= amount
        {
            let why = format!(
                "{} refused to take {amount} from account {from}, which had at least {least}",
                node_of(refused)
            );
            return Verdict::Violated(history.evidence(why, [refused]));
        }
    }
    Verdict::Holds
}
