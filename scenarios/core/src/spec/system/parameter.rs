//! Parameters of a system, which a scenario's `[cluster]` table and `--set` can change.

use serde::Deserialize;
use toml::Value;

use crate::problem::{Problem, listed};
use crate::units::{ByteSize, HumanDuration};

/// A parameter. In a file it is its default, or a table of these fields.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(try_from = "Value")]
pub struct Parameter(Fields);

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields {
    /// Without a default, the parameter may have no value.
    default: Option<Value>,
    /// Bounds: both are integers, durations or sizes.
    min: Option<Value>,
    max: Option<Value>,
    /// The allowed values, if there are few.
    values: Option<Vec<Value>>,
}

impl TryFrom<Value> for Parameter {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        let parameter = Self(match value {
            Value::Table(fields) => fields.try_into().map_err(|it| it.message().to_owned())?,
            default => Fields { default: Some(default), ..Fields::default() },
        });
        let Fields { default, min, max, .. } = &parameter.0;
        if min.is_some() != max.is_some() {
            return Err("a parameter needs both min and max, or neither".to_owned());
        }
        for value in [default, min, max].into_iter().flatten() {
            parameter.check("the parameter", value).map_err(|problem| problem.to_string())?;
        }
        Ok(parameter)
    }
}

/// A value as a placeholder has it: a string without its quotes.
#[must_use]
pub fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

impl Parameter {
    /// The value that applies unless another one is set.
    #[must_use]
    pub fn default_value(&self) -> Option<&Value> {
        self.0.default.as_ref()
    }

    /// A value of the right type, if the parameter shows its type.
    fn example(&self) -> Option<&Value> {
        self.0.default.as_ref().or(self.0.min.as_ref())
    }

    /// Reads the value of `--set`, which has no quotes.
    pub(super) fn parse(&self, text: &str) -> Value {
        let typed = text.parse().ok().filter(|_| !self.example().is_some_and(Value::is_str));
        typed.unwrap_or_else(|| text.into())
    }

    /// Checks the type and the range of a value.
    pub(crate) fn check(&self, name: &str, value: &Value) -> Result<(), Problem> {
        let example = self.example().unwrap_or(value);
        let is_number = |it: &Value| it.is_integer() || it.is_float();
        if value.is_table() || value.is_array() {
            return Err(Problem::range(name, value, "a string, a number, true or false"));
        }
        if !(example.same_type(value) || (example.is_float() && is_number(value))) {
            let allowed = format!("a value of the type {}, such as {example}", example.type_str());
            return Err(Problem::range(name, value, allowed));
        }
        if let Some(values) = self.0.values.as_ref().filter(|values| !values.contains(value)) {
            return Err(Problem::range(name, value, listed(values.iter().map(text))));
        }
        let (Some(min), Some(max)) = (&self.0.min, &self.0.max) else { return Ok(()) };
        let is_size = text(min).ends_with('B');
        let amount = |value: &Value| match value {
            Value::Integer(number) => Ok(*number as f64),
            Value::Float(number) => Ok(*number),
            _ if is_size => text(value).parse().map(|it: ByteSize| it.0 as f64),
            _ => text(value).parse().map(|it: HumanDuration| it.0.as_secs_f64()),
        };
        let [least, given, most] = [min, value, max].map(|it| amount(it).map_err(Problem::Invalid));
        if (least?..=most?).contains(&given?) {
            return Ok(());
        }
        Err(Problem::range(name, text(value), format!("{} to {}", text(min), text(max))))
    }
}
