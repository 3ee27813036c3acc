//! The date at which a run in virtual time begins.

use std::fmt;
use std::str::FromStr;
use std::sync::OnceLock;
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize, Serializer};

/// The variable that takes the place of the host's clock.
pub const TODAY_VARIABLE: &str = "SPLITBRAIN_TODAY";

const DAY: u64 = 86_400;

/// The time of a date that names none. What was made earlier that day, such as a certificate, is
/// then valid, and a seed still means the same for nearly the whole day.
const EVENING: &str = "T23:00:00Z";

/// The seconds of a day at which its runs begin. Each serves until the real clock has passed it.
const STARTS: [u64; 3] = [DAY - 3600, DAY - 300, DAY];

/// The beginning of the year 2200. Clocks count nanoseconds in 63 bits, and faults step them.
const END: u64 = 7_258_118_400;

/// A moment in UTC, in whole seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Deserialize)]
#[serde(try_from = "String")]
pub struct Date(u64);

/// Error: a text is not a [`Date`].
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0:?} is no date from 1970 to 2199; write one such as 2027-03-14 or 2027-03-14T09:30:00Z")]
pub struct InvalidDate(String);

impl Date {
    /// The beginning of 2026: the date of the runs whose seeds must mean the same every day.
    pub const FIXED: Self = Self(1_767_225_600);

    /// Today's date. It is never in the past at the first call, and then stays the same.
    ///
    /// # Errors
    /// If [`TODAY_VARIABLE`] is invalid.
    pub fn today() -> Result<Self, InvalidDate> {
        static TODAY: OnceLock<Date> = OnceLock::new();
        if let Ok(text) = std::env::var(TODAY_VARIABLE) {
            return text.parse();
        }
        Ok(*TODAY
            .get_or_init(|| Self::next_start(UNIX_EPOCH.elapsed().unwrap_or_default().as_secs())))
    }

    fn next_start(now: u64) -> Self {
        let start = STARTS.into_iter().find(|start| *start > now % DAY).unwrap_or(DAY);
        Self(now / DAY * DAY + start)
    }

    /// The time since 1970.
    #[must_use]
    pub fn since_epoch(self) -> Duration {
        Duration::from_secs(self.0)
    }
}

impl FromStr for Date {
    type Err = InvalidDate;

    fn from_str(text: &str) -> Result<Self, InvalidDate> {
        let time = humantime::parse_rfc3339(text)
            .or_else(|_| humantime::parse_rfc3339(&format!("{text}{EVENING}")));
        match time.ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok()) {
            Some(time) if time.as_secs() < END => Ok(Self(time.as_secs())),
            _ => Err(InvalidDate(text.to_owned())),
        }
    }
}

impl TryFrom<String> for Date {
    type Error = InvalidDate;

    fn try_from(text: String) -> Result<Self, InvalidDate> {
        text.parse()
    }
}

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + self.since_epoch()).to_string();
        f.write_str(time.trim_end_matches(EVENING))
    }
}

impl Serialize for Date {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
crate::schema::generate::implement! {
    Date => |_| crate::schema::generate::matching(r"^\d{4}-\d\d-\d\d(T\d\d:\d\d:\d\dZ)?$"),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_begins_after_the_real_time_and_within_its_day() {
        for now in (Date::FIXED.0..).step_by(60).take(24 * 60) {
            let date = Date::next_start(now);
            assert!((now + 1..=Date::FIXED.0 + DAY).contains(&date.0));
            assert_eq!(date.to_string().parse::<Date>().unwrap(), date);
        }
    }
}
