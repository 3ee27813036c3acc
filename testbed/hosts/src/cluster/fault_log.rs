//! Actual start and end of each fault of a run: `faults.jsonl`.

use std::time::Duration;

use parking_lot::Mutex;
use serde_json::json;
use testbed::units::nanoseconds;

use crate::error::Error;

/// Faults of a run, in the order in which they ended.
#[derive(Debug, Default)]
pub(super) struct FaultLog(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    lines: String,
    failed: Vec<String>,
}

impl FaultLog {
    /// Records an action with its start and end since the beginning of the run, and its error if it
    /// failed.
    pub(super) fn note(
        &self,
        action: String,
        began: Duration,
        ended: Duration,
        error: Option<&Error>,
    ) {
        let mut line = json!({
            "began": nanoseconds(began),
            "ended": nanoseconds(ended),
            "action": action,
        });

        let mut entries = self.0.lock();
        if let Some(error) = error {
            entries.failed.push(format!("{action}: {error}"));
            line["error"] = error.to_string().into();
        }
        entries.lines.push_str(&line.to_string());
        entries.lines.push('\n');
    }

    /// Failed actions, with their errors.
    pub(super) fn failed(&self) -> Vec<String> {
        self.0.lock().failed.clone()
    }

    /// Takes all records, as one JSON object a line.
    pub(super) fn take(&self) -> String {
        std::mem::take(&mut self.0.lock().lines)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_of_a_fault_is_kept() {
        let log = FaultLog::default();
        let second = Duration::from_secs(1);
        let error = Error::Runtime(std::io::Error::other("unable to freeze"));
        log.note("kill n1".to_owned(), second, second, None);
        log.note("pause n2".to_owned(), second, second, Some(&error));

        assert_eq!(log.failed(), ["pause n2: unable to freeze"]);
        assert_eq!(log.take().lines().count(), 2);
    }
}
