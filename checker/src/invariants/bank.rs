//! Transfers between accounts, after Jepsen's `bank`.

use super::{Kind, Tally};
use crate::{
    check::{Check, CheckResult},
    error::Invalid,
    history::{History, KeyId, Operation},
    limits::Limits,
    value::Value,
    verdict::Verdict,
};

/// Checks accounts with the operations `transfer` and `read`.
///
/// A read returns all balances, as a map or a list. Every read must have the same accounts, each
/// with a balance, and the same total.
#[derive(Clone, Copy, Debug, Default)]
pub struct Bank {
    /// The sum of all balances. By default it is that of the first read.
    pub total: Option<i64>,
    /// Whether a balance may be negative.
    pub allows_negative: bool,
}

/// An `ok` read.
struct Snapshot<'h> {
    read: &'h Operation,
    /// Each account, and its balance unless that is nil.
    balances: Vec<(Value, Option<i64>)>,
    total: i128,
}

impl<'h> Snapshot<'h> {
    fn new(read: &'h Operation) -> Result<Self, Invalid> {
        let invalid = || read.invalid_output("a map from accounts to integers");
        let balance = |account: Value, value: &Value| match value {
            Value::Null | Value::Int(_) => Ok((account, value.as_i64())),
            _ => Err(invalid()),
        };

        let balances: Result<Vec<_>, Invalid> = match &read.output {
            Value::Map(map) => {
                map.iter().map(|(account, value)| balance(account.clone(), value)).collect()
            }
            Value::List(list) => {
                (0..).zip(&**list).map(|(at, value)| balance(Value::Int(at), value)).collect()
            }
            _ => Err(invalid()),
        };

        let balances = balances?;
        let total = balances.iter().filter_map(|(_, balance)| balance.map(i128::from)).sum();
        Ok(Self { read, balances, total })
    }

    /// An account that the other read lacks.
    fn account_missing_in(&self, other: &Self) -> Option<&Value> {
        let lacks = |account: &&Value| {
            other.balances.binary_search_by(|(known, _)| known.cmp(account)).is_err()
        };
        self.balances.iter().map(|(account, _)| account).find(lacks)
    }

    /// The first account whose balance meets a condition.
    fn find(&self, is_wanted: fn(Option<i64>) -> bool) -> Option<&(Value, Option<i64>)> {
        self.balances.iter().find(|(_, balance)| is_wanted(*balance))
    }
}

impl Check for Bank {
    fn name(&self) -> &str {
        "bank"
    }

    fn examine(&self, history: &History, _: &Limits) -> Result<CheckResult, Invalid> {
        let mut tally = Tally::default();
        let mut totals = Vec::new();
        for key in history.key_ids() {
            totals.extend(self.check_key(history, key, &mut tally)?);
        }

        let kinds = ["wrong-total", "wrong-accounts", "nil-balance", "negative-balance"]
            .map(Kind::forbidden);
        let mut checked = CheckResult::from(tally.anomalies(history, &kinds, "reads"));
        match (totals.first(), self.total) {
            (None, _) => checked.verdict = Verdict::unknown("no read returned the balances"),
            (Some(total), None) => {
                checked.notes.push(format!(
                    "the total is taken from the first read as {total}; see --set total"
                ));
            }
            _ => {}
        }
        Ok(checked)
    }
}

impl Bank {
    /// Checks the reads of one bank. Returns the expected total, if there is a read.
    fn check_key<'h>(
        &self,
        history: &'h History,
        key: KeyId,
        tally: &mut Tally<'h>,
    ) -> Result<Option<i128>, Invalid> {
        let mut reads = Vec::new();
        for operation in history.on_key(key) {
            match operation.f() {
                "read" if operation.is_ok() => reads.push(Snapshot::new(operation)?),
                "read" | "transfer" => {}
                _ => return Err(operation.unknown_function("transfer or read")),
            }
        }

        let Some(first) = reads.first() else { return Ok(None) };
        let total = self.total.map_or(first.total, i128::from);
        let on = history.on(key);
        for snapshot in &reads {
            let both = || vec![first.read, snapshot.read];

            // A missing account or balance also changes the total, so only that cause is reported.
            if let Some(account) =
                snapshot.account_missing_in(first).or(first.account_missing_in(snapshot))
            {
                let why =
                    format!("one read{on} has account {}, and another lacks it", account.brief());
                tally.add("wrong-accounts", || (why, both()));
            } else if let Some((account, _)) = snapshot.find(|balance| balance.is_none()) {
                let why = format!("a read{on} has no balance for account {}", account.brief());
                tally.add("nil-balance", || (why, vec![snapshot.read]));
            } else if snapshot.total != total {
                let sum = format!("the balances of a read{on} add up to {}", snapshot.total);
                tally.add("wrong-total", || match self.total {
                    Some(_) => (format!("{sum}, not {total}"), vec![snapshot.read]),
                    None => (format!("{sum}, but those of the first read to {total}"), both()),
                });
            }

            if let Some((account, Some(balance))) =
                snapshot.find(|balance| balance.is_some_and(i64::is_negative))
                && !self.allows_negative
            {
                let why = format!("a read{on} shows {balance} in account {}", account.brief());
                tally.add("negative-balance", || (why, vec![snapshot.read]));
            }
        }
        Ok(Some(total))
    }
}
