//! Excuses: why a symptom of a run does not count.
//!
//! No symptom is ever deleted. One that does not count is listed with its excuse, and an excuse is
//! narrow: it covers one machine, one kind of symptom and one span of time.

use std::fmt;

use checker::text::seconds;
use serde::{Deserialize, Serialize};

use crate::cluster::Endpoint;

/// A span of a run, in nanoseconds since the workload began. The start-up is at 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Span {
    /// Its first moment.
    pub from: u64,
    /// Its last moment. `None` if it includes the end of the run, where the checks decide.
    pub to: Option<u64>,
}

impl Span {
    /// The whole run.
    pub const ALL: Self = Self { from: 0, to: None };

    /// Whether it has a time. `None` stands for the end of the run.
    #[must_use]
    pub fn contains(self, time: Option<u64>) -> bool {
        match time {
            Some(time) => self.from <= time && self.to.is_none_or(|to| time <= to),
            None => self.to.is_none(),
        }
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.from, self.to) {
            (0, None) => f.write_str("in the whole run"),
            (0, Some(0)) => f.write_str("before the workload"),
            (from, None) => write!(f, "from {} on", seconds(from)),
            (from, Some(to)) if from == to => write!(f, "at {}", seconds(from)),
            (from, Some(to)) => write!(f, "from {} to {}", seconds(from), seconds(to)),
        }
    }
}

/// A reason why some symptoms do not count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Excuse {
    /// The kind of symptom: a check, a kind of failure, a failed test, [`EXIT`](Self::EXIT) or
    /// [`CRASH`](Self::CRASH).
    pub symptom: String,
    /// The machine. `None` stands for the symptoms that belong to no machine, such as a lost write,
    /// and not for all machines.
    pub host: Option<Endpoint>,
    /// The time.
    #[serde(default)]
    pub span: Span,
    /// Why it does not count, as a clause.
    pub reason: String,
}

impl Excuse {
    /// The kind of symptom of a process that has exited.
    pub const EXIT: &str = "exit";
    /// The kind of symptom of a process that has died of a signal such as `SIGSEGV`.
    pub const CRASH: &str = "crash";

    /// The excuses of a host that may stop in any way.
    #[must_use]
    pub fn of_any_end(host: Endpoint, span: Span, reason: &str) -> [Self; 2] {
        [Self::EXIT, Self::CRASH].map(|symptom| Self {
            symptom: symptom.to_owned(),
            host: Some(host),
            span,
            reason: reason.to_owned(),
        })
    }

    /// Describes it without its span, which differs from run to run.
    #[must_use]
    pub fn without_time(&self) -> String {
        format!("{}: {}", self.subject(), self.reason)
    }

    fn subject(&self) -> String {
        let symptom = &self.symptom;
        self.host.map_or(symptom.clone(), |host| format!("{symptom} of {host}"))
    }

    /// Whether it covers a symptom of this kind, at this place and time.
    #[must_use]
    pub fn covers(&self, symptom: &str, host: Option<Endpoint>, time: Option<u64>) -> bool {
        self.symptom == symptom && self.host == host && self.span.contains(time)
    }
}

/// An excuse that a run has needed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Excused {
    /// The excuse.
    #[serde(flatten)]
    pub excuse: Excuse,
    /// Each symptom that it covers, as the report would have had it.
    pub evidence: Vec<String>,
}

impl fmt::Display for Excused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Excuse { span, reason, .. } = &self.excuse;
        f.write_str(&self.excuse.subject())?;
        if self.evidence.len() > 1 {
            write!(f, ", {} times", self.evidence.len())?;
        }
        if *span != Span::ALL {
            write!(f, " {span}")?;
        }
        write!(f, ": {reason}")
    }
}
