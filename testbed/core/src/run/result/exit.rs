//! A process that has ended by itself, in a run that went on.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::excuse::Excuse;
use super::failure::Failure;
use crate::cluster::Endpoint;

/// How a process has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// With exit code 0.
    Success,
    /// With another code, or by a signal that is no crash.
    Error,
    /// By a signal for an error of its own, such as `SIGSEGV` or `SIGABRT`.
    Crash,
}

/// What has followed the end of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Sequel {
    /// The restart policy of its host applies.
    Restarted,
    /// It was a worker, and its server has gone on.
    ServerWentOn,
    /// Nothing that its system provides for. A fault or the test bed may have started it again.
    Nothing,
}

/// The end of a process of a node or a service. Unless it is excused, it fails the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Exit {
    /// Its machine.
    pub host: Endpoint,
    /// The time of its start, in nanoseconds since the workload began. The start-up is at 0.
    #[serde(default)]
    pub started: u64,
    /// The time of its end.
    pub time: u64,
    /// How it has ended.
    pub status: Status,
    /// What has followed.
    pub sequel: Sequel,
    /// Whether its host has not run well again until the end of the run.
    #[serde(default)]
    pub stays_down: bool,
    /// Its status in words, with the end of its log.
    #[serde(default)]
    pub detail: String,
}

impl Exit {
    /// The end of a process whose server goes on. `how` has its status, and the end of its log.
    #[must_use]
    pub fn of_worker(host: Endpoint, life: RangeInclusive<u64>, status: Status, how: &str) -> Self {
        Self {
            host,
            started: *life.start(),
            time: *life.end(),
            status,
            sequel: Sequel::ServerWentOn,
            stays_down: false,
            detail: format!("one of its processes has ended with {how}"),
        }
    }

    /// Its kind of symptom, as an [`Excuse`] names it.
    #[must_use]
    pub fn symptom(&self) -> &'static str {
        if self.status == Status::Crash { Excuse::CRASH } else { Excuse::EXIT }
    }

    /// The failure that it is without an excuse.
    #[must_use]
    pub fn failure(&self) -> Failure {
        Failure { time: Some(self.time), ..Failure::stopped(self.host, &self.detail) }
    }
}
