//! Durations and sizes in files, such as `"30s"` and `"8KiB"`. The unit is required.

use std::fmt;
use std::marker::PhantomData;
use std::str::FromStr;
use std::time::Duration;

use serde::de::{Deserialize, Deserializer, Error, Visitor};

const DURATION: &str = "a duration such as \"30s\" (units: us, ms, s, m, h)";
const BYTE_SIZE: &str = "a whole number of bytes such as \"8KiB\" (units: B, KiB, MiB, GiB)";

/// Maximum duration. It is longer than any useful run, and short enough to prevent overflows.
const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

/// A duration that is parsed from text and formatted as text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct HumanDuration(pub Duration);

/// A number of bytes that is parsed from text and formatted as text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

impl FromStr for HumanDuration {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let time = humantime::parse_duration(text).ok().filter(|time| *time <= WEEK);
        time.map(Self).ok_or_else(|| format!("\"{text}\" is invalid; write {DURATION}"))
    }
}

impl FromStr for ByteSize {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let unit = text.trim_start_matches(|it: char| it.is_ascii_digit());
        let size = text.parse::<bytesize::ByteSize>().ok();
        let size = size.filter(|_| ["B", "KiB", "MiB", "GiB"].contains(&unit));
        size.map(|it| Self(it.0)).ok_or_else(|| format!("\"{text}\" is invalid; write {BYTE_SIZE}"))
    }
}

/// Writes an amount in the largest unit that divides it.
fn exactly(f: &mut fmt::Formatter<'_>, amount: u64, units: &[(&str, u64)]) -> fmt::Result {
    let unit = units.iter().rfind(|(_, size)| amount > 0 && amount.is_multiple_of(*size));
    let (unit, size) = unit.unwrap_or(&units[0]);
    write!(f, "{}{unit}", amount / size)
}

impl fmt::Display for HumanDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let units =
            [("us", 1), ("ms", 1_000), ("s", 1_000_000), ("m", 60_000_000), ("h", 3_600_000_000)];
        match nanoseconds(self.0) {
            ns if ns.is_multiple_of(1000) => exactly(f, ns / 1000, &units),
            ns => write!(f, "{ns}ns"),
        }
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        exactly(f, self.0, &[("B", 1), ("KiB", 1 << 10), ("MiB", 1 << 20), ("GiB", 1 << 30)])
    }
}

/// Converts a duration to nanoseconds, the unit of histories and events.
#[must_use]
pub fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

impl<'de> Deserialize<'de> for HumanDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(Text(DURATION, PhantomData))
    }
}

impl<'de> Deserialize<'de> for ByteSize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(Text(BYTE_SIZE, PhantomData))
    }
}

/// Parses a value from text. Holds the description of a valid text.
struct Text<T>(&'static str, PhantomData<T>);

impl<T: FromStr<Err = String>> Visitor<'_> for Text<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        text.parse().map_err(E::custom)
    }
}
