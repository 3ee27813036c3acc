//! What the nemesis notices about the effect of its faults: that one came late, that the backend
//! refused one, or that a write met a full disk.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use super::Nemesis;

/// Delay of a fault from which the output mentions it.
const LATE: Duration = Duration::from_millis(500);

/// The ways in which programs and the operating system name a full disk, in lower case.
const FULL_DISK: [&str; 7] = [
    "no space left",
    "enospc",
    "disk full",
    "disk-full",
    "disk is full",
    "disk space",
    "storagefull",
];

/// Whether an error or a log says that a disk is full.
#[must_use]
pub fn tells_of_full_disk(text: &str) -> bool {
    let text = text.to_lowercase();
    FULL_DISK.iter().any(|words| text.contains(words))
}

/// What the nemesis has noticed beside the results of the faults.
#[derive(Default)]
pub(super) struct Findings {
    /// A sentence for each fault that came late or was left out, by its index.
    notes: Mutex<BTreeMap<usize, String>>,
    /// The first fault that the backend has refused.
    refusal: Mutex<Option<String>>,
}

impl Findings {
    /// Notes that a scripted fault was left out.
    pub(super) fn omit(&self, index: usize, sentence: String) {
        self.notes.lock().insert(index, sentence);
    }

    /// Notes that the backend has refused a fault.
    pub(super) fn refuse(&self, why: String) {
        self.refusal.lock().get_or_insert(why);
    }
}

impl Nemesis {
    /// Notes that a scripted fault begins only now, if it was due noticeably earlier.
    pub(super) fn note_if_late(&self, index: usize, due: Duration, why: &str) {
        let now = self.record.now();
        if now < due + LATE || self.plan.scenario.generated.contains(index) {
            return;
        }

        self.findings.notes.lock().entry(index).or_insert(format!(
            "fault {} was due at {:.1} s and began at {:.1} s: {why}",
            index + 1,
            due.as_secs_f64(),
            now.as_secs_f64(),
        ));
    }

    /// A sentence for each fault that began late, or was left out.
    pub(crate) fn notes(&self) -> Vec<String> {
        self.findings.notes.lock().values().cloned().collect()
    }

    /// The first fault that the backend has refused, with the reason.
    pub(crate) fn refusal(&self) -> Option<String> {
        self.findings.refusal.lock().clone()
    }
}
