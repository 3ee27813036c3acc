//! Durations and byte sizes for config files, such as `"30s"` and `"8KiB"`: a number with its unit,
//! which makes values unambiguous.

use std::fmt;
use std::marker::PhantomData;
use std::str::FromStr;
use std::time::Duration;

use serde::de::{Deserialize, Deserializer, Error, Visitor};
use serde::{Serialize, Serializer};

/// Names and sizes of units, largest first.
type Units = [(&'static str, u64)];

/// The units of durations, in nanoseconds.
const TIME_UNITS: &Units = &[
    ("h", 3_600_000_000_000),
    ("m", 60_000_000_000),
    ("s", 1_000_000_000),
    ("ms", 1_000_000),
    ("us", 1_000),
];
const BYTE_UNITS: &Units = &[("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

const DURATION: &str = "a duration such as \"30s\" (units: us, ms, s, m, h)";
const BYTE_SIZE: &str = "a whole number of bytes such as \"8KiB\" (units: B, KiB, MiB, GiB)";

/// Maximum duration, a week. It is longer than any useful run, and short enough to prevent
/// overflows.
const DURATION_MAX: Duration = Duration::from_hours(7 * 24);

/// A duration that is parsed from text and formatted as text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct HumanDuration(pub Duration);

/// A number of bytes that is parsed from text and formatted as text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

/// Error returned when a string is not a number with a unit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("\"{text}\" is invalid; write {expected}")]
pub struct ParseQuantityError {
    text: String,
    expected: &'static str,
}

impl FromStr for HumanDuration {
    type Err = ParseQuantityError;

    fn from_str(text: &str) -> Result<Self, ParseQuantityError> {
        match humantime::parse_duration(text) {
            Ok(duration) if duration <= DURATION_MAX => Ok(Self(duration)),
            _ => Err(ParseQuantityError { text: text.to_owned(), expected: DURATION }),
        }
    }
}

impl FromStr for ByteSize {
    type Err = ParseQuantityError;

    fn from_str(text: &str) -> Result<Self, ParseQuantityError> {
        // `bytesize` would also accept bare numbers, and take "8kb" for 8,000 bytes.
        let in_unit = |&(unit, bytes): &(&str, u64)| {
            text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(bytes)
        };

        BYTE_UNITS
            .iter()
            .find_map(in_unit)
            .map(Self)
            .ok_or_else(|| ParseQuantityError { text: text.to_owned(), expected: BYTE_SIZE })
    }
}

/// Returns the largest unit that divides an amount.
fn unit_of(amount: u64, units: &Units) -> Option<(&'static str, u64)> {
    units.iter().copied().find(|(_, size)| amount >= *size && amount.is_multiple_of(*size))
}

impl fmt::Display for HumanDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ns = u64::try_from(self.0.as_nanos()).unwrap_or(u64::MAX);
        match unit_of(ns, TIME_UNITS) {
            Some((unit, unit_ns)) => write!(f, "{}{unit}", ns / unit_ns),
            None => write!(f, "{}us", ns as f64 / 1e3),
        }
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, bytes) = unit_of(self.0, BYTE_UNITS).unwrap_or(("B", 1));
        write!(f, "{}{unit}", self.0 / bytes)
    }
}

impl Serialize for HumanDuration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Serialize for ByteSize {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for HumanDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(TextVisitor { expected: DURATION, value: PhantomData })
    }
}

impl<'de> Deserialize<'de> for ByteSize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(TextVisitor { expected: BYTE_SIZE, value: PhantomData })
    }
}

/// Parses a value from text.
struct TextVisitor<T> {
    /// Description of a valid text.
    expected: &'static str,
    value: PhantomData<T>,
}

impl<T: FromStr<Err = ParseQuantityError>> Visitor<'_> for TextVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.expected)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        text.parse().map_err(E::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Option<Duration> {
        text.parse::<HumanDuration>().ok().map(|duration| duration.0)
    }

    #[test]
    fn durations_are_read_in_every_unit() {
        assert_eq!(parse("30s"), Some(Duration::from_secs(30)));
        assert_eq!(parse("250ms"), Some(Duration::from_millis(250)));
        assert_eq!(parse("1.5s"), Some(Duration::from_millis(1500)));
        assert_eq!(parse("2m"), Some(Duration::from_secs(120)));
        assert_eq!(parse("100us"), Some(Duration::from_micros(100)));
    }

    #[test]
    fn invalid_duration_is_refused() {
        for text in ["", "30", "s", "-1s", "1M", "8d", "9999999h", "1.2.3s"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn durations_are_written_as_they_are_read() {
        for text in ["30s", "250ms", "1500ms", "2m", "100us", "1h", "0.5us"] {
            assert_eq!(HumanDuration(parse(text).unwrap()).to_string(), text);
        }
        assert_eq!(HumanDuration(Duration::ZERO).to_string(), "0us");
    }

    #[test]
    fn sizes_are_written_as_they_are_read() {
        for (text, bytes) in [("700B", 700), ("8KiB", 8192), ("1MiB", 1 << 20), ("0B", 0)] {
            let size: ByteSize = text.parse().unwrap();
            assert_eq!((size.0, size.to_string().as_str()), (bytes, text));
        }
        assert_eq!(ByteSize(1024 * 1024).to_string(), "1MiB");
        assert_eq!(ByteSize(1500).to_string(), "1500B");
    }

    #[test]
    fn invalid_size_is_refused() {
        for text in ["", "8", "KiB", "8 KiB", "8kb", "-1B", "1.5MiB", "99999999999GiB"] {
            assert!(text.parse::<ByteSize>().is_err(), "{text}");
        }
    }
}
