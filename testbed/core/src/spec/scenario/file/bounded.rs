//! Values with fixed bounds. Reading one checks it, and the error gets the name of its field from
//! its position.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::problem::Problem;
use crate::units::{ByteSize, HumanDuration};

/// Bounds of a [`Time`].
pub(crate) const SECOND: u64 = 1000;
pub(crate) const MINUTE: u64 = 60 * SECOND;
pub(crate) const HOUR: u64 = 60 * MINUTE;
pub(crate) const DAY: u64 = 24 * HOUR;
pub(crate) const WEEK: u64 = 7 * DAY;

/// A whole number from `MIN` to `MAX`.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(try_from = "u32")]
pub(crate) struct Number<const MIN: u32, const MAX: u32>(pub(crate) u32);

/// A duration of `MIN` to `MAX` milliseconds.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(try_from = "HumanDuration", into = "HumanDuration")]
pub(crate) struct Time<const MIN: u64, const MAX: u64>(pub(crate) Duration);

/// Operations per second of one client.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[serde(try_from = "f64")]
pub(crate) struct Rate(pub(crate) f64);

/// The size of a value of the workload.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[serde(try_from = "ByteSize")]
pub(crate) struct ValueSize(pub(crate) ByteSize);

fn within<T: Display + PartialOrd>(given: T, bounds: RangeInclusive<T>) -> Result<T, Problem> {
    if bounds.contains(&given) {
        return Ok(given);
    }
    Err(Problem::out_of_bounds(given, format!("{} to {}", bounds.start(), bounds.end())))
}

impl<const MIN: u32, const MAX: u32> TryFrom<u32> for Number<MIN, MAX> {
    type Error = Problem;

    fn try_from(given: u32) -> Result<Self, Problem> {
        within(given, MIN..=MAX).map(Self)
    }
}

impl<const MIN: u64, const MAX: u64> TryFrom<HumanDuration> for Time<MIN, MAX> {
    type Error = Problem;

    fn try_from(given: HumanDuration) -> Result<Self, Problem> {
        let bound = |millis| HumanDuration(Duration::from_millis(millis));
        within(given, bound(MIN)..=bound(MAX)).map(|time| Self(time.0))
    }
}

impl<const MIN: u64, const MAX: u64> From<Time<MIN, MAX>> for HumanDuration {
    fn from(time: Time<MIN, MAX>) -> Self {
        Self(time.0)
    }
}

impl TryFrom<f64> for Rate {
    type Error = Problem;

    fn try_from(given: f64) -> Result<Self, Problem> {
        within(given, 0.0001..=10_000.0).map(Self)
    }
}

impl TryFrom<ByteSize> for ValueSize {
    type Error = Problem;

    fn try_from(given: ByteSize) -> Result<Self, Problem> {
        within(given, ByteSize(1)..=ByteSize(1 << 20)).map(Self)
    }
}

#[cfg(test)]
mod schemas {
    use std::borrow::Cow;

    use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

    use super::*;

    impl<const MIN: u32, const MAX: u32> JsonSchema for Number<MIN, MAX> {
        fn inline_schema() -> bool {
            true
        }

        fn schema_name() -> Cow<'static, str> {
            format!("{MIN} to {MAX}").into()
        }

        fn json_schema(_: &mut SchemaGenerator) -> Schema {
            json_schema!({ "type": "integer", "minimum": MIN, "maximum": MAX })
        }
    }

    impl<const MIN: u64, const MAX: u64> JsonSchema for Time<MIN, MAX> {
        fn inline_schema() -> bool {
            true
        }

        fn schema_name() -> Cow<'static, str> {
            format!("{MIN} to {MAX} ms").into()
        }

        fn json_schema(generator: &mut SchemaGenerator) -> Schema {
            generator.subschema_for::<HumanDuration>()
        }
    }
}
