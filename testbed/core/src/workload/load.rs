//! `load = [{ at = "2s", factor = 10 }, { at = "4s", factor = 0 }]`: the rate of the clients
//! changes during a run.
//!
//! The clients measure their pauses on a clock of their own, which runs `factor` times as fast as
//! that of the run. So a change applies at once, also to a pause that has begun.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::problem::Problem;
use crate::units::HumanDuration;

/// Maximum of a `factor`.
pub const FACTOR_MAX: f64 = 1_000.0;

/// A change of the clients' rate.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LoadChange {
    /// Time from which it applies.
    pub at: HumanDuration,
    /// The new rate, as a multiple of `ops_per_second`. With 0, the clients are idle.
    pub factor: f64,
}

/// The changes of a run, in the order of their times. The factor begins as 1.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[serde(try_from = "Vec<LoadChange>")]
pub struct Load(pub Vec<LoadChange>);

impl TryFrom<Vec<LoadChange>> for Load {
    type Error = Problem;

    fn try_from(changes: Vec<LoadChange>) -> Result<Self, Problem> {
        if !changes.is_sorted_by(|one, next| one.at < next.at) {
            let why = "needs times that increase; sort its entries";
            return Err(Problem::contradiction("load", why));
        }

        for LoadChange { at, factor } in &changes {
            if at.0 > Duration::from_hours(1) {
                return Err(Problem::range("at", at, "at most 1h"));
            }
            if !(0.0..=FACTOR_MAX).contains(factor) {
                return Err(Problem::range("factor", factor, format!("0 to {FACTOR_MAX}")));
            }
        }
        Ok(Self(changes))
    }
}

impl Load {
    /// Sets the factor from a time on, in place of all later changes.
    pub fn set(&mut self, at: Duration, factor: f64) {
        self.0.retain(|change| change.at.0 < at);
        if factor != self.factor_before(at) {
            self.0.push(LoadChange { at: HumanDuration(at), factor });
        }
    }

    /// The factor just before a time.
    #[must_use]
    pub fn factor_before(&self, time: Duration) -> f64 {
        self.0.iter().rfind(|change| change.at.0 < time).map_or(1.0, |change| change.factor)
    }

    /// What the clients' clock shows at a time of the run.
    pub(crate) fn client_time(&self, time: Duration) -> Duration {
        let mut shown = self.first_change().min(time);
        for (start, end, factor) in self.periods() {
            shown += end.min(time).saturating_sub(start).mul_f64(factor);
        }
        shown
    }

    /// The time of the run at which the clients' clock passes a time. `None` if it stops before.
    pub(crate) fn run_time(&self, client_time: Duration) -> Option<Duration> {
        let Some(mut rest) = client_time.checked_sub(self.first_change()) else {
            return Some(client_time);
        };

        for (start, end, factor) in self.periods() {
            match Duration::try_from_secs_f64(rest.as_secs_f64() / factor) {
                // Rounding must not wake a client early, or it would have one beat twice.
                Ok(wait) if wait < end - start => {
                    return Some((start + wait).saturating_add(Duration::from_micros(1)));
                }
                _ if end == Duration::MAX => break,
                _ => rest = rest.saturating_sub((end - start).mul_f64(factor)),
            }
        }
        None
    }

    fn first_change(&self) -> Duration {
        self.0.first().map_or(Duration::MAX, |change| change.at.0)
    }

    /// The start, the end and the factor of each change.
    fn periods(&self) -> impl Iterator<Item = (Duration, Duration, f64)> {
        let ends = self.0.iter().skip(1).map(|next| next.at.0).chain([Duration::MAX]);
        self.0.iter().zip(ends).map(|(change, end)| (change.at.0, end, change.factor))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_of_the_clients_follows_the_factors() {
        let seconds = Duration::from_secs;
        let mut load = Load::default();
        for (at, factor) in [(2, 10.0), (4, 0.0), (6, 0.5), (10, 0.0)] {
            load.set(seconds(at), factor);
        }

        for (time, shown) in [(1, 1), (3, 12), (6, 22), (8, 23)] {
            assert_eq!(load.client_time(seconds(time)), seconds(shown));
            assert_eq!(load.run_time(seconds(shown)).unwrap().as_millis(), (1000 * time).into());
        }
        assert_eq!(load.client_time(seconds(99)), seconds(24));
        assert_eq!(load.run_time(seconds(24)), None);
    }
}
