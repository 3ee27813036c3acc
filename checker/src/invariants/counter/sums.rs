//! What the adds of one counter allow a read to return. All checks of counters use this, and differ
//! in which reads they judge, and in which adds a read must include.

use crate::{error::Invalid, history::Operation, text::counted};

/// Maximum number of adds in the evidence of a wrong count.
const SHOWN_ADDS_MAX: usize = 6;

/// Maximum number of separate ranges of possible sums. The small amounts of the workloads make few.
const RANGES_MAX: usize = 1000;

/// The reason for an unknown verdict if there are more ranges.
pub(crate) const TOO_MANY_SUMS: &str = "the adds with an unknown outcome allow too many sums";

/// The amount of an add.
pub(crate) fn amount_of(add: &Operation) -> Result<i128, Invalid> {
    add.input().as_i64().map(i128::from).ok_or_else(|| add.invalid_input("an integer"))
}

/// The result of an `ok` read.
pub(crate) fn count_of(read: &Operation) -> Result<i128, Invalid> {
    read.output.as_i64().map(i128::from).ok_or_else(|| read.invalid_output("an integer"))
}

/// Sums of the positive and of the negative amounts.
#[derive(Clone, Copy, Default)]
pub(crate) struct Sums {
    pub(crate) up: i128,
    pub(crate) down: i128,
}

impl Sums {
    pub(crate) fn add(&mut self, amount: i128) {
        if amount > 0 {
            self.up += amount;
        } else {
            self.down += amount;
        }
    }
}

/// The counts that a read may return.
#[derive(Default)]
pub(crate) struct Possible {
    /// Sum of the adds that it must include.
    pub(crate) certain: i128,
    /// Amounts of the adds that it may include.
    open: Vec<i128>,
}

impl Possible {
    pub(crate) fn add(&mut self, amount: i128, is_certain: bool) {
        if is_certain {
            self.certain += amount;
        } else {
            self.open.push(amount);
        }
    }

    pub(crate) fn least(&self) -> i128 {
        self.certain + self.open.iter().filter(|amount| **amount < 0).sum::<i128>()
    }

    pub(crate) fn most(&self) -> i128 {
        self.certain + self.open.iter().filter(|amount| **amount > 0).sum::<i128>()
    }

    /// Whether some choice of the open adds gives this count; `None` if there are too many sums.
    pub(crate) fn contains(&self, count: i128) -> Option<bool> {
        // The sums so far, as sorted ranges with both ends.
        let mut ranges = vec![(self.certain, self.certain)];
        for amount in &self.open {
            // Each sum so far is possible with and without the amount.
            ranges.extend(
                ranges.clone().into_iter().map(|(low, high)| (low + amount, high + amount)),
            );
            ranges.sort_unstable();
            ranges.dedup_by(|(next_low, next_high), (_, high)| {
                let touches = *next_low <= *high + 1;
                if touches {
                    *high = (*high).max(*next_high);
                }
                touches
            });

            if ranges.len() > RANGES_MAX {
                return None;
            }
        }
        Some(ranges.iter().any(|&(low, high)| (low..=high).contains(&count)))
    }

    /// The end of a sentence about a wrong count. It is empty if no add is open.
    pub(crate) fn remark(&self) -> String {
        match self.open.len() {
            0 => String::new(),
            open => {
                format!(", which {} with an unknown outcome cannot explain", counted(open, "add"))
            }
        }
    }
}

/// Selects the adds that a read may include, as its evidence. If there are too many, returns the
/// last ones, and says so at the end of `why`.
pub(crate) fn shown_adds<'h>(
    operations: impl IntoIterator<Item = &'h Operation>,
    read: &Operation,
    why: &mut String,
) -> Vec<&'h Operation> {
    let mut adds: Vec<_> = operations
        .into_iter()
        .filter(|add| add.f() == "add" && !add.is_failed() && !read.precedes(add))
        .collect();

    if adds.len() > SHOWN_ADDS_MAX {
        *why += &format!("; the evidence has the last {SHOWN_ADDS_MAX} of {} adds", adds.len());
    }
    adds.split_off(adds.len().saturating_sub(SHOWN_ADDS_MAX))
}
