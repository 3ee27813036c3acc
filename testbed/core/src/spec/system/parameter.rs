//! Parameters of a system, which a scenario's `[cluster]` table and `--set` can change.

use serde::Deserialize;
use toml::Value;

use crate::problem::{Problem, choices};
use crate::units::{ByteSize, HumanDuration};

/// A parameter. In a file it is its default, or a table of these fields.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(try_from = "Value")]
pub struct Parameter(Fields);

#[derive(Clone, Debug, Default, Deserialize)]
#[cfg_attr(test, macro_rules_attribute::macro_rules_derive(crate::schema::Spanless))]
#[serde(deny_unknown_fields)]
pub(super) struct Fields {
    /// Without a default, the parameter may have no value.
    default: Option<Value>,
    /// The lower bound. Both bounds are integers, durations or sizes.
    min: Option<Value>,
    /// The upper bound.
    max: Option<Value>,
    /// The allowed values, if there are few.
    values: Option<Vec<Value>>,
}

impl TryFrom<Value> for Parameter {
    type Error = Problem;

    fn try_from(value: Value) -> Result<Self, Problem> {
        let parameter = Self(match value {
            Value::Table(fields) => {
                fields.try_into().map_err(|error| Problem::invalid(error.message()))?
            }
            default => Fields { default: Some(default), ..Fields::default() },
        });

        let Fields { default, min, max, .. } = &parameter.0;
        if min.is_some() != max.is_some() {
            return Err(Problem::invalid("a parameter needs both min and max, or neither"));
        }

        // Checking the bounds themselves refuses those of another type, or in the wrong order.
        for value in [default, min, max].into_iter().flatten() {
            parameter.check("the parameter", value)?;
        }
        Ok(parameter)
    }
}

/// A value as a placeholder has it: a string without its quotes.
#[must_use]
pub fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// The values of an entry by their full names. To TOML, `db.program = …` is a table `db`.
pub(crate) fn flattened(name: &str, value: &Value) -> Vec<(String, Value)> {
    match value {
        Value::Table(table) if !table.is_empty() => table
            .iter()
            .flat_map(|(key, inner)| flattened(&format!("{name}.{key}"), inner))
            .collect(),
        _ => vec![(name.to_owned(), value.clone())],
    }
}

impl Parameter {
    /// A number from 1 to `max`, without a default.
    pub(super) fn count(max: u16) -> Self {
        Self(Fields { min: Some(1.into()), max: Some(i64::from(max).into()), ..Fields::default() })
    }

    /// The value that applies unless another one is set.
    #[must_use]
    pub fn default_value(&self) -> Option<&Value> {
        self.0.default.as_ref()
    }

    /// Whether the system file itself has this value: as the default, or among `values`.
    pub(crate) fn lists(&self, value: &Value) -> bool {
        self.0.default.iter().chain(self.0.values.iter().flatten()).any(|listed| listed == value)
    }

    /// A value of the right type, if the parameter shows its type.
    fn example(&self) -> Option<&Value> {
        self.0.default.as_ref().or(self.0.min.as_ref())
    }

    /// Reads the value of `--set`, which has no quotes.
    pub(crate) fn parse(&self, text: &str) -> Value {
        // A string stays one even if it looks like a number.
        if self.example().is_some_and(Value::is_str) {
            return text.into();
        }
        text.parse().unwrap_or_else(|_| text.into())
    }

    /// Checks the type and the range of a value.
    pub(crate) fn check(&self, name: &str, value: &Value) -> Result<(), Problem> {
        if value.is_table() || value.is_array() {
            return Err(Problem::range(name, value, "a string, a number, true or false"));
        }

        let example = self.example().unwrap_or(value);
        let has_right_type = example.same_type(value) || (example.is_float() && value.is_integer());
        if !has_right_type {
            let allowed = format!("a value of the type {}, such as {example}", example.type_str());
            return Err(Problem::range(name, value, allowed));
        }

        if let Some(values) = &self.0.values
            && !values.contains(value)
        {
            let allowed = choices(value.as_str().unwrap_or_default(), values.iter().map(text));
            return Err(Problem::range(name, value, allowed));
        }
        self.check_bounds(name, value)
    }

    fn check_bounds(&self, name: &str, value: &Value) -> Result<(), Problem> {
        let Fields { min: Some(min), max: Some(max), .. } = &self.0 else { return Ok(()) };

        // The unit of the lower bound says whether strings are sizes or durations.
        let is_size = text(min).ends_with('B');
        let amount = |value: &Value| {
            let parsed = match value {
                Value::Integer(number) => Ok(*number as f64),
                Value::Float(number) => Ok(*number),
                _ if is_size => text(value).parse().map(|ByteSize(bytes)| bytes as f64),
                _ => text(value).parse().map(|HumanDuration(time)| time.as_secs_f64()),
            };
            parsed.map_err(Problem::invalid)
        };

        let allowed = amount(min)?..=amount(max)?;
        if allowed.contains(&amount(value)?) {
            return Ok(());
        }
        Err(Problem::range(name, text(value), format!("{} to {}", text(min), text(max))))
    }
}
