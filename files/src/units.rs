//! Durations, sizes and bandwidths in files, such as `"30s"`, `"8KiB"` and `"10Mbit"`. The unit is
//! required.

use std::fmt;
use std::marker::PhantomData;
use std::str::FromStr;
use std::time::Duration;

use serde::de::{Deserialize, Deserializer, Error, Visitor};
use serde::ser::{Serialize, Serializer};

const DURATION: &str = "a duration such as \"30s\" (units: us, ms, s, m, h)";
const OFFSET: &str =
    "a duration such as \"30s\" or \"-30s\", up to ten years (units: ms, s, m, h, d)";
const BYTE_SIZE: &str = "a whole number of bytes such as \"8KiB\" (units: B, KiB, MiB, GiB)";
const BANDWIDTH: &str = "bits per second above zero, such as \"10Mbit\" (units: kbit, Mbit, Gbit)";

/// Units of time with their lengths in microseconds, the shortest first.
const TIME_UNITS: [(&str, u64); 5] =
    [("us", 1), ("ms", 1_000), ("s", 1_000_000), ("m", 60_000_000), ("h", 3_600_000_000)];
/// Units of size with their numbers of bytes, the smallest first.
const SIZE_UNITS: [(&str, u64); 4] =
    [("B", 1), ("KiB", 1 << 10), ("MiB", 1 << 20), ("GiB", 1 << 30)];

/// Units of bandwidth with their bits per second, the smallest first.
const BANDWIDTH_UNITS: [(&str, u64); 3] =
    [("kbit", 1_000), ("Mbit", 1_000_000), ("Gbit", 1_000_000_000)];

/// Maximum duration. It is longer than any useful run, and short enough to prevent overflows.
const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

/// Maximum offset in either direction. It is enough for certificates to expire.
const TEN_YEARS: Duration = Duration::from_secs(3653 * 24 * 3600);

/// A duration with a sign.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Offset {
    /// Its nanoseconds, negative for back in time.
    pub nanos: i64,
}

/// A duration that is parsed from text and formatted as text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct HumanDuration(pub Duration);

/// A number of bytes that is parsed from text and formatted as text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

/// Bits per second, above zero. The units are those of Linux's `tc`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bandwidth(pub u64);

impl Offset {
    /// Its size without the sign.
    #[must_use]
    pub fn length(self) -> Duration {
        Duration::from_nanos(self.nanos.unsigned_abs())
    }
}

impl Bandwidth {
    /// Time that it takes to send this many bytes.
    #[must_use]
    pub fn time_for(self, bytes: u64) -> Duration {
        Duration::from_secs_f64(8.0 * bytes as f64 / self.0 as f64)
    }
}

/// Error: a text is not a quantity of the expected kind.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("\"{text}\" is invalid; write {expected}")]
pub struct InvalidQuantity {
    text: String,
    expected: &'static str,
}

impl FromStr for HumanDuration {
    type Err = InvalidQuantity;

    fn from_str(text: &str) -> Result<Self, InvalidQuantity> {
        match humantime::parse_duration(text) {
            Ok(time) if time <= WEEK => Ok(Self(time)),
            _ => Err(InvalidQuantity { text: text.to_owned(), expected: DURATION }),
        }
    }
}

impl FromStr for Offset {
    type Err = InvalidQuantity;

    fn from_str(text: &str) -> Result<Self, InvalidQuantity> {
        let sign = if text.starts_with('-') { -1 } else { 1 };
        match humantime::parse_duration(text.trim_prefix(['-', '+'])) {
            Ok(time) if time <= TEN_YEARS => {
                Ok(Self { nanos: sign * nanoseconds(time).cast_signed() })
            }
            _ => Err(InvalidQuantity { text: text.to_owned(), expected: OFFSET }),
        }
    }
}

impl FromStr for ByteSize {
    type Err = InvalidQuantity;

    fn from_str(text: &str) -> Result<Self, InvalidQuantity> {
        // The crate `bytesize` would also accept bare numbers, and take "8kb" for 8,000 bytes.
        amount(text, &SIZE_UNITS)
            .map(Self)
            .ok_or_else(|| InvalidQuantity { text: text.to_owned(), expected: BYTE_SIZE })
    }
}

impl FromStr for Bandwidth {
    type Err = InvalidQuantity;

    fn from_str(text: &str) -> Result<Self, InvalidQuantity> {
        match amount(text, &BANDWIDTH_UNITS) {
            Some(bits @ 1..) => Ok(Self(bits)),
            _ => Err(InvalidQuantity { text: text.to_owned(), expected: BANDWIDTH }),
        }
    }
}

/// Reads a whole number of one of these units.
fn amount(text: &str, units: &[(&str, u64)]) -> Option<u64> {
    let in_unit = |&(unit, size): &(&str, u64)| {
        text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(size)
    };
    units.iter().find_map(in_unit)
}

/// Writes an amount in the largest unit that divides it, so that nothing is lost by rounding.
fn write_exactly(f: &mut fmt::Formatter<'_>, amount: u64, units: &[(&str, u64)]) -> fmt::Result {
    let (unit, size) = units
        .iter()
        .rfind(|(_, size)| amount > 0 && amount.is_multiple_of(*size))
        .unwrap_or(&units[0]);
    write!(f, "{}{unit}", amount / size)
}

impl fmt::Display for HumanDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ns = nanoseconds(self.0);
        if ns.is_multiple_of(1000) {
            write_exactly(f, ns / 1000, &TIME_UNITS)
        } else {
            write!(f, "{ns}ns")
        }
    }
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.nanos < 0 { "-" } else { "" };
        write!(f, "{sign}{}", HumanDuration(self.length()))
    }
}

impl fmt::Debug for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_exactly(f, self.0, &SIZE_UNITS)
    }
}

impl fmt::Display for Bandwidth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_exactly(f, self.0, &BANDWIDTH_UNITS)
    }
}

/// Converts a duration to nanoseconds, the unit of histories and events.
#[must_use]
pub fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// Converts a duration to whole milliseconds, the unit in which faults are drawn.
pub fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Reads and writes these types as text: `TYPE => DESCRIPTION`.
macro_rules! as_text {
    ($($name:ident => $expected:ident,)*) => {$(
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let visitor = TextVisitor { expected: $expected, output: PhantomData };
                deserializer.deserialize_str(visitor)
            }
        }
    )*};
}

as_text! {
    HumanDuration => DURATION,
    Offset => OFFSET,
    ByteSize => BYTE_SIZE,
    Bandwidth => BANDWIDTH,
}

/// Parses a quantity from text.
struct TextVisitor<T> {
    /// Description of a valid text, for the error about a value that is not a string.
    expected: &'static str,
    output: PhantomData<T>,
}

impl<T: FromStr<Err = InvalidQuantity>> Visitor<'_> for TextVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.expected)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        text.parse().map_err(E::custom)
    }
}

/// Gives JSON schemas to these types: `TYPE => PATTERN`.
#[cfg(feature = "schemars")]
macro_rules! schemas {
    ($($name:ident => $pattern:literal,)*) => {$(
        impl schemars::JsonSchema for $name {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
                schemars::json_schema!({ "type": "string", "pattern": $pattern })
            }
        }
    )*};
}

#[cfg(feature = "schemars")]
schemas! {
    HumanDuration => "^(0|([0-9.]+ *[a-zµ]+ *)+)$",
    Offset => "^[-+]?(0|([0-9.]+ *[a-zA-Zµ]+ *)+)$",
    ByteSize => "^[0-9]+(B|KiB|MiB|GiB)$",
    Bandwidth => "^[0-9]+[kMG]bit$",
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
        for text in ["30s", "250ms", "1500ms", "2m", "100us", "1h", "500ns"] {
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
