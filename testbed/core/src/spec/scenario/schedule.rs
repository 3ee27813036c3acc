//! Schedule of a fault: its start and its end.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;

use super::change::Change;
use super::fault::Fault;
use super::point::Point;
use crate::problem::{Problem, did_you_mean, listed};
use crate::spec::system::{System, TriggerRule};

/// One `[[fault]]` of a scenario.
#[derive(Clone, Debug, PartialEq)]
pub struct ScheduledFault {
    /// Start condition.
    pub start: Start,
    /// The system call that the fault waits for after its start.
    pub point: Option<Point>,
    /// Latest start. Until then, the fault waits for its event or for a node in the role that it
    /// targets. After that it is skipped, and the run is still valid. Without `start_by`, a fault
    /// that never fires fails the run.
    pub start_by: Option<Duration>,
    /// Fault to inject.
    pub fault: Fault,
    /// The parameters with which its hosts start again.
    pub change: Option<Change>,
    /// End condition. A fault that is still active when the workload ends is healed then,
    /// unless it never ends.
    pub end: End,
}

impl ScheduledFault {
    /// The name of its fault, and that of its change if it has one.
    pub fn names(&self) -> impl Iterator<Item = String> + use<> {
        let of_change = self.change.as_ref().map(|change| change.name().to_owned());
        [self.fault.name()].into_iter().chain(of_change)
    }

    /// Whether both have the same name, and wait for the same kind of call if any.
    pub fn is_like(&self, other: &Self) -> bool {
        let awaited = |scheduled: &Self| {
            scheduled
                .point
                .as_ref()
                .map(|point| (point.call, point.matching.clone(), point.reply_to.clone()))
        };
        self.names().eq(other.names()) && awaited(self) == awaited(other)
    }

    /// The earliest time at which the fault can fire.
    #[must_use]
    pub fn due(&self) -> Duration {
        self.start.earliest()
    }

    /// Whether its nodes are lost for good.
    #[must_use]
    pub fn is_loss(&self) -> bool {
        self.end == End::Never
    }

    /// A drawn fault, which has the time from `at` to `until`. If it finds its targets late, it
    /// still ends on time, so that it does not overlap the next one. If it finds none, it is
    /// skipped.
    pub fn within(fault: Fault, at: Duration, until: Duration) -> Self {
        let end = if fault.is_instantaneous() { End::WithTheWorkload } else { End::Until(until) };
        Self { start: Start::At(at), point: None, change: None, start_by: Some(until), fault, end }
    }
}

/// Start condition of a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// At this time.
    At(Duration),
    /// At the first occurrence of this event since the start of the workload.
    When(Trigger),
    /// As soon as the clients have completed this number of operations.
    After(Count),
    /// With the first start of the cluster. The fault is a crash at a point before the workload,
    /// after which its hosts start again at once.
    StartUp,
}

impl Start {
    /// The value of `when` for [`Start::StartUp`].
    pub(super) const START_UP: &str = "start-up";

    /// The earliest time at which the condition can hold.
    pub(super) fn earliest(&self) -> Duration {
        match *self {
            Self::At(at) => at,
            Self::When(_) | Self::After(_) | Self::StartUp => Duration::ZERO,
        }
    }
}

/// End condition of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// At this time.
    Until(Duration),
    /// After this time since the start of the fault.
    For(Duration),
    /// At the end of the workload. An instantaneous fault ends at once.
    WithTheWorkload,
    /// Not at all: its nodes are lost for good, and the run ends without them.
    Never,
}

/// Event inside the cluster, as the system defines it: `writer(0) elected`.
#[derive(Clone, Debug)]
pub struct Trigger {
    /// Its name in the system file, in which `SHARD` stands for the shard.
    pub name: String,
    /// Its definition.
    pub rule: Arc<TriggerRule>,
    /// The shard, if the name has one.
    pub shard: Option<u16>,
}

/// Word in the name of a trigger that stands for the number of a shard.
const SHARD: &str = "SHARD";

impl Trigger {
    /// Finds the trigger of a system that a text names.
    ///
    /// # Errors
    /// If the system has none. The message lists its triggers.
    pub fn parse(system: &System, text: &str) -> Result<Self, Problem> {
        let triggers = &system.base().triggers;
        for (name, rule) in triggers.entries() {
            if let Some(trigger) = Self::matching(name, rule, text.trim()) {
                return Ok(trigger);
            }
        }

        let allowed = listed(triggers.names().map(|name| format!("\"{name}\"")));
        let advice = did_you_mean(text, triggers.names());
        Err(Problem::Invalid(format!("unknown trigger \"{text}\"; allowed: {allowed}{advice}")))
    }

    /// The trigger of a rule, if the text is its name with a number in place of any `SHARD`.
    fn matching(name: &str, rule: &TriggerRule, text: &str) -> Option<Self> {
        let shard = match name.split_once(SHARD) {
            Some((before, after)) => {
                Some(text.strip_circumfix(before, after)?.trim().parse().ok()?)
            }
            None if name == text => None,
            None => return None,
        };
        Some(Self { name: name.to_owned(), rule: Arc::new(rule.clone()), shard })
    }
}

impl PartialEq for Trigger {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.shard == other.shard
    }
}

impl Eq for Trigger {}

impl fmt::Display for Trigger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name.replace(SHARD, &self.shard.unwrap_or_default().to_string()))
    }
}

/// Number of completed operations: `100 ok writes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Count {
    /// Number of operations.
    pub count: u64,
    /// Operations to count.
    pub what: CountUnit,
}

/// Operations that a [`Count`] counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum CountUnit {
    /// Acknowledged sets and deletes.
    Writes,
    /// Completed reads.
    Reads,
    /// Both.
    Operations,
}

impl CountUnit {
    /// All values.
    pub const ALL: [Self; 3] = [Self::Writes, Self::Reads, Self::Operations];
}

/// Error: a text is not a [`Count`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "unknown count \"{text}\"; allowed: \"N ok writes\", \"N ok reads\", \"N ok operations\", such \
     as \"100 ok writes\""
)]
pub struct UnknownCount {
    text: String,
}

impl FromStr for Count {
    type Err = UnknownCount;

    fn from_str(text: &str) -> Result<Self, UnknownCount> {
        let words: Vec<&str> = text.split_whitespace().collect();
        if let [count, "ok", what] = words[..]
            && let Ok(count @ 1..) = count.parse::<u64>()
            && let Ok(what) = what.parse()
        {
            return Ok(Self { count, what });
        }
        Err(UnknownCount { text: text.to_owned() })
    }
}

impl TryFrom<String> for Count {
    type Error = UnknownCount;

    fn try_from(text: String) -> Result<Self, UnknownCount> {
        text.parse()
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ok {}", self.count, self.what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trigger(text: &str) -> Result<Trigger, Problem> {
        Trigger::parse(&System::find("kv").unwrap(), text)
    }

    #[test]
    fn triggers_are_read_as_they_are_written() {
        for text in [
            "writer(0) elected",
            "writer(1) demoted",
            "writer(0) released",
            "writer(0) rolled back",
            "election(1) started",
            "slots(0) frozen",
        ] {
            assert_eq!(trigger(text).unwrap().to_string(), text);
        }
        for text in ["100 ok writes", "1 ok reads", "7 ok operations"] {
            assert_eq!(text.parse::<Count>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn unknown_trigger_is_refused() {
        for text in [
            "writer(0)",
            "writer(0) dies",
            "writer(0) started",
            "election(0) elected",
            "replica(0, 1) elected",
            "writer(x) elected",
        ] {
            assert!(trigger(text).is_err(), "{text}");
        }
        for text in ["ok writes", "0 ok writes", "ten ok writes", "100 writes", "100 ok tries"] {
            assert!(text.parse::<Count>().is_err(), "{text}");
        }
    }
}
