//! The field `time` in its usual spellings: a number, also in a string, or a date with a time.
//!
//! Whether the number 2 means nanoseconds or seconds may show only on a later line, such as one
//! with 2.5. So events first get the whole part of their number, and are scaled at the end.

use std::time::Duration;

use jiff::{fmt::temporal::Pieces, tz::Offset};

use crate::{
    error::{Invalid, Problem},
    history::{Builder, Mark, Position, Timing},
    value::Value,
};

const BILLION: u64 = 1_000_000_000;

/// The time of an event in Jepsen that has none.
const JEPSEN_NONE: Value = Value::Int(-1);

const EXPECTED: &str = "a non-negative number, or a date such as \"2026-01-31T12:00:00.5Z\"; to \
                        ignore the times, pass --set order=lines";

/// Times of different spellings have no common origin, and cannot be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
enum Spelling {
    #[strum(to_string = "a number")]
    Number,
    #[strum(to_string = "a date with a zone")]
    Zoned,
    #[strum(to_string = "a date without a zone")]
    Local,
}

/// A time in the unit of its file. That of a date is the nanosecond.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Time {
    whole: u64,
    billionths: u32,
}

impl Time {
    /// The time that a value spells, if it is one.
    pub(super) fn of(value: &Value) -> Option<Self> {
        parse(value).map(|(time, _)| time)
    }

    fn whole(whole: u64) -> Self {
        Self { whole, billionths: 0 }
    }
}

fn parse(value: &Value) -> Option<(Time, Spelling)> {
    match value {
        Value::Int(number) => Some((Time::whole((*number).try_into().ok()?), Spelling::Number)),
        Value::Number(text) | Value::String(text) => {
            let text = text.trim_ascii();
            number(text).map(|time| (time, Spelling::Number)).or_else(|| date(text))
        }
        _ => None,
    }
}

fn number(text: &str) -> Option<Time> {
    // A float has too few digits for the nanoseconds since 1970, so decimals are read exactly.
    let (whole, decimals) = text.split_once('.').unwrap_or((text, ""));
    if let Ok(whole) = whole.parse()
        && decimals.bytes().all(|byte| byte.is_ascii_digit())
    {
        let digits = decimals.bytes().map(|digit| u32::from(digit - b'0'));
        let billionths = digits.chain([0; 9]).take(9).fold(0, |sum, digit| 10 * sum + digit);
        return Some(Time { whole, billionths });
    }

    let number = Duration::try_from_secs_f64(text.parse().ok()?).ok()?;
    Some(Time { whole: number.as_secs(), billionths: number.subsec_nanos() })
}

fn date(text: &str) -> Option<(Time, Spelling)> {
    let pieces = Pieces::parse(text).ok()?;
    let offset = pieces.to_numeric_offset();
    let civil = pieces.date().to_datetime(pieces.time()?);
    let since_1970 = offset.unwrap_or(Offset::UTC).to_timestamp(civil).ok()?.as_nanosecond();

    let spelling = if offset.is_some() { Spelling::Zoned } else { Spelling::Local };
    Some((Time::whole(since_1970.try_into().ok()?), spelling))
}

/// The times of a file, as far as it has been read.
#[derive(Default)]
pub(super) struct Times {
    /// Whether the user has said that the times do not matter. Then one may be unreadable.
    is_lenient: bool,
    /// The spelling of the first time, and its line.
    first: Option<(Spelling, u32)>,
    /// The fraction of each event, up to the last that has one.
    billionths: Vec<u32>,
    /// For each number of digits, the first line on which the time of a client has as many.
    lines_by_digits: [Option<u32>; 21],
    /// The greatest time of a client.
    latest: Option<Time>,
    /// The greatest whole part of any time.
    whole_max: u64,
    timing: Timing,
}

impl Times {
    pub(super) fn new(is_lenient: bool) -> Self {
        Self { is_lenient, ..Self::default() }
    }

    /// Reads the time of an event. Returns its whole part, or 0 if there is none.
    pub(super) fn read(
        &mut self,
        value: &Value,
        line: u32,
        position: Position,
        is_of_client: bool,
    ) -> Result<u64, Problem> {
        let time = match self.checked(value, line) {
            Err(_) if self.is_lenient => None,
            time => time?,
        };
        if is_of_client {
            self.note(time, line);
        }

        // An event that was refused has left its position to this one.
        let Time { whole, billionths } = time.unwrap_or_default();
        self.billionths.truncate(position as usize);
        if billionths > 0 {
            self.billionths.resize(position as usize, 0);
            self.billionths.push(billionths);
        }

        self.whole_max = self.whole_max.max(whole);
        Ok(whole)
    }

    /// Parses a time, which must be spelled as the earlier ones.
    fn checked(&mut self, value: &Value, line: u32) -> Result<Option<Time>, Problem> {
        if value.is_null() || *value == JEPSEN_NONE {
            return Ok(None);
        }

        let refusal =
            |expected| Problem::Expected { field: "time", found: value.brief(), expected };
        let (time, spelling) = parse(value).ok_or_else(|| refusal(EXPECTED.to_owned()))?;
        let (first, since) = *self.first.get_or_insert((spelling, line));
        if spelling != first {
            return Err(refusal(format!(
                "{first}, as on line {since}, so that they can be compared"
            )));
        }
        Ok(Some(time))
    }

    /// Compares the time of a client's event with those of the earlier lines.
    fn note(&mut self, time: Option<Time>, line: u32) {
        let Some(time) = time else {
            self.timing.missing.get_or_insert(line);
            return;
        };

        if Some(time) < self.latest {
            self.timing.goes_back.get_or_insert(line);
        }
        self.timing.has_ties |= Some(time) == self.latest;
        self.latest = self.latest.max(Some(time));

        if time != Time::default() {
            let digits = time.whole.checked_ilog10().map_or(0, |power| power + 1);
            self.lines_by_digits[digits as usize].get_or_insert(line);
        }
    }

    /// Gives all events their time in nanoseconds. Returns what the times show about the order, or
    /// `None` if the clients have recorded none.
    pub(super) fn finish(self, builder: &mut Builder) -> Option<Timing> {
        if !self.billionths.is_empty() {
            // Numbers with fractions are seconds. Those that are too large for that count
            // milliseconds or microseconds since 1970.
            let fits = |unit: &u64| self.whole_max.saturating_add(1).checked_mul(*unit).is_some();
            let unit = [BILLION, 1_000_000, 1_000].into_iter().find(fits).unwrap_or(1);

            builder.retime(|Mark { time, position, .. }| {
                let billionths = self.billionths.get(position as usize).copied().unwrap_or(0);
                time * unit + u64::from(billionths) * unit / BILLION
            });
        }

        let has_times = self.latest > Some(Time::default());
        has_times.then(|| Timing { mixed_units: self.mixed_units(), ..self.timing })
    }

    /// The error if the numbers fall into groups that look like different units or origins.
    fn mixed_units(&self) -> Option<Invalid> {
        // Two units are at least a factor of 1000 apart. A pause can leave such a gap, too, but
        // hardly one that ends after a quarter of an hour: 13 digits of nanoseconds, 4 of seconds.
        let digits_min = if self.billionths.is_empty() { 13 } else { 4 };

        let used = (0..).zip(self.lines_by_digits);
        let used: Vec<(u32, u32)> =
            used.filter_map(|(digits, line)| Some((digits, line?))).collect();
        let [(_, small), (_, large)] = *used
            .array_windows()
            .find(|[(fewer, _), (more, _)]| more - fewer >= 3 && *more >= digits_min)?;

        let problem = Problem::MixedUnits { since: small as usize };
        Some(Invalid { line: large as usize, problem: problem.to_string() })
    }
}
