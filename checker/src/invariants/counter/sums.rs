//! What the adds of one counter allow a read to return. All checks of counters use this, and differ
//! in which reads they judge, and in which adds a read must include.

use std::ops::RangeInclusive;

use crate::{error::Invalid, history::Operation, text::counted};

/// Maximum number of adds in the evidence of a wrong count.
const SHOWN_ADDS_MAX: usize = 6;

/// Maximum number of separate ranges of possible sums. The small amounts of the workloads make few.
const RANGES_MAX: usize = 1 << 14;

/// The reason for an unknown verdict if there are more ranges.
pub(crate) const TOO_MANY_SUMS: &str = "the adds that a read may include allow too many sums";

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

/// The sums of all subsets of some amounts.
pub(crate) struct SubsetSums {
    /// A divisor of all amounts. In this unit, the sums soon have few gaps.
    unit: i128,
    /// The sums in that unit, as sorted ranges with both ends; `None` once there are too many.
    ranges: Option<Vec<(i128, i128)>>,
    bounds: Sums,
}

impl SubsetSums {
    /// The sums of no amount yet. `amounts` are all that may be added.
    pub(crate) fn new(amounts: impl Iterator<Item = i128>) -> Self {
        let unit = amounts.fold(0, |divisor, amount| gcd(divisor, amount.abs())).max(1);
        Self { unit, ranges: Some(vec![(0, 0)]), bounds: Sums::default() }
    }

    pub(crate) fn add(&mut self, amount: i128) {
        self.bounds.add(amount);
        let Some(ranges) = &mut self.ranges else { return };

        // Each sum so far is possible with and without the amount.
        let step = amount / self.unit;
        for index in 0..ranges.len() {
            let (low, high) = ranges[index];
            ranges.push((low + step, high + step));
        }
        ranges.sort();
        ranges.dedup_by(|(next_low, next_high), (_, high)| {
            let touches = *next_low <= *high + 1;
            if touches {
                *high = (*high).max(*next_high);
            }
            touches
        });

        self.ranges.take_if(|ranges| ranges.len() > RANGES_MAX);
    }

    /// The least and the greatest sum.
    pub(crate) fn bounds(&self) -> RangeInclusive<i128> {
        self.bounds.down..=self.bounds.up
    }

    /// Whether a subset has this sum; `None` if there are too many sums to tell.
    pub(crate) fn contains(&self, sum: i128) -> Option<bool> {
        if !self.bounds().contains(&sum) || sum % self.unit != 0 {
            return Some(false);
        }

        let ranges = self.ranges.as_ref()?;
        let sum = sum / self.unit;
        let next = ranges.get(ranges.partition_point(|(_, high)| *high < sum));
        Some(next.is_some_and(|(low, _)| *low <= sum))
    }
}

fn gcd(one: i128, other: i128) -> i128 {
    if other == 0 { one } else { gcd(other, one % other) }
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

    /// Whether some choice of the open adds gives this count; `None` if there are too many sums.
    pub(crate) fn contains(&self, count: i128) -> Option<bool> {
        let mut sums = SubsetSums::new(self.open.iter().copied());
        for amount in &self.open {
            sums.add(*amount);
        }
        sums.contains(count - self.certain)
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
