//! Fields that the format does not define. Most only describe an event, but one that stands in for
//! a defined field, or that tells objects apart, must not be ignored.

use super::Record;
use crate::format::time::Time;
use crate::{error::Problem, history::Label, map::Map, value::Value};

/// The fields that every event has a place for.
const BASIC: [&str; 7] = ["index", "process", "type", "f", "key", "value", "time"];

/// The optional fields that can change a verdict.
const OPTIONAL: [&str; 10] = [
    "session",
    "slot",
    "shard",
    "version_shard",
    "version",
    "token",
    "level",
    "refusal",
    "final",
    "node",
];

// The following names are in lower case, and have only their letters and digits.

const FOR_KEY: [&str; 7] = ["k", "keyname", "keyid", "register", "reg", "object", "obj"];

const FOR_VALUE: [&str; 6] = ["v", "val", "values", "result", "output", "ret"];

const FOR_TIME: [&str; 23] = [
    "nanos",
    "micros",
    "millis",
    "monotonic",
    "now",
    "t",
    "ts",
    "at",
    "when",
    "date",
    "datetime",
    "clock",
    "wallclock",
    "walltime",
    "asctime",
    "unixtime",
    "createdat",
    "start",
    "starttime",
    "end",
    "endtime",
    "eventtime",
    "nanotime",
];

/// Names that often stand for an object, but may also be a remark.
const LIKE_KEY: [&str; 20] = [
    "keys",
    "name",
    "path",
    "bucket",
    "table",
    "row",
    "column",
    "collection",
    "namespace",
    "database",
    "db",
    "tenant",
    "resource",
    "entity",
    "item",
    "variable",
    "var",
    "lock",
    "queue",
    "counter",
];

/// Names of the place where an operation ran. All places serve the same objects.
const PLACES: [&str; 11] = [
    "node", "host", "hostname", "server", "replica", "leader", "peer", "addr", "address",
    "endpoint", "region",
];

/// Number of values beyond which a field that seldom repeats one is taken for an id of requests.
const ID_VALUES_MIN: usize = 1000;

/// What the name of an unknown field suggests.
enum Role {
    /// This field, in another letter case or with other punctuation.
    Respelled(&'static str),
    /// The same, but other tools use the name, too. It counts only with a valid value.
    RespelledOptional(&'static str),
    Key,
    Value,
    /// A time, with the greatest that it has had.
    Time(Time),
    Label(Label),
    Remark,
}

impl Role {
    fn of(name: &str, line: u32) -> Self {
        // A keyword of EDN may have a namespace.
        let plain = plain(name.rsplit('/').next().unwrap_or(name));
        let plain = plain.as_str();
        let among = |fields: &[&'static str]| {
            fields.iter().copied().find(|field| self::plain(field) == plain)
        };

        let is_time = FOR_TIME.contains(&plain)
            || is_transposed(plain, "time")
            || plain.contains("timestamp")
            || plain.strip_prefix("time").is_some_and(|unit| unit.ends_with('s'))
                && !plain.starts_with("timeout");
        match (among(&BASIC), among(&OPTIONAL)) {
            (Some(field), _) => Self::Respelled(field),
            (_, Some(field)) => Self::RespelledOptional(field),
            _ if is_time => Self::Time(Time::default()),
            _ if FOR_KEY.contains(&plain) || is_transposed(plain, "key") => Self::Key,
            _ if FOR_VALUE.contains(&plain) => Self::Value,
            _ if PLACES.contains(&plain) => Self::Remark,
            _ => Self::Label(Label::new(name, line, LIKE_KEY.contains(&plain))),
        }
    }
}

/// Whether a name is a field with two neighbouring letters swapped.
fn is_transposed(name: &str, field: &str) -> bool {
    (1..field.len()).any(|second| {
        let mut letters = field.as_bytes().to_vec();
        letters.swap(second - 1, second);
        letters == name.as_bytes()
    })
}

fn plain(name: &str) -> String {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

/// The event that an unknown field belongs to.
pub(super) struct Context<'r> {
    pub(super) record: &'r Record<'r>,
    pub(super) line: u32,
    /// The number of its operation, if it is an invocation.
    pub(super) invokes: Option<usize>,
    /// Whether it should have a value, and has null.
    pub(super) lacks_value: bool,
    /// Whether a time would decide its place in the order, and it has none.
    pub(super) lacks_time: bool,
    /// Whether an optional field can have a value.
    pub(super) is_valid: fn(&str, &Value) -> bool,
}

/// The unknown fields of a file, by name.
#[derive(Default)]
pub(super) struct UnknownFields(Map<String, Role>);

impl UnknownFields {
    /// Notes a field, or refuses it if it seems to be meant as one of the format.
    pub(super) fn add(
        &mut self,
        name: &str,
        value: &Value,
        event: &Context<'_>,
    ) -> Result<(), Problem> {
        let index = match self.0.get_index_of(name) {
            Some(index) => index,
            None => self.0.insert_full(name.to_owned(), Role::of(name, event.line)).0,
        };
        let refuse = |meant| Err(Problem::UnknownField { name: Value::from(name).brief(), meant });

        let role = &mut self.0[index];
        match role {
            Role::Respelled(field) => return refuse(*field),
            Role::RespelledOptional(field) if (event.is_valid)(field, value) => {
                return refuse(*field);
            }
            Role::Key if event.invokes.is_some() && event.record.key.is_null() => {
                return refuse("key");
            }
            Role::Value if event.lacks_value => return refuse("value"),

            // As long as these times agree with the lines, they would change nothing.
            Role::Time(latest) if event.lacks_time => match Time::of(value) {
                Some(time) if time < *latest => return refuse("time"),
                Some(time) => *latest = time,
                None => {}
            },

            // Beside a key, it may be a second part of that.
            Role::Key if event.invokes.is_some() => {
                *role = Role::Label(Label::new(name, event.line, true));
            }
            _ => {}
        }

        if let (Role::Label(label), Some(number)) = (&mut *role, event.invokes) {
            label.set(number, value);
            if !label.is_like_key && label.value_count() > ID_VALUES_MIN.max(number / 2) {
                *role = Role::Remark;
            }
        }
        Ok(())
    }

    /// The fields that may tell objects apart.
    pub(super) fn into_labels(self) -> Vec<Label> {
        let label = |role| match role {
            Role::Label(label) if label.value_count() > 1 => Some(label),
            _ => None,
        };
        self.0.into_values().filter_map(label).collect()
    }
}
