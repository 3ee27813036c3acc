//! The crashes of a run.
//!
//! Whether a signal is a crash shows only when its process is gone: Go and the JVM survive many a
//! `SIGSEGV`. So a run only notes which signals were crashes, and a second run dumps at those.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use crate::dump::Dump;

/// Time in which a further crash of a program counts as an effect of the first. A wrapper such as
/// `timeout` dies of the signal of its child.
const AFTERMATH: Duration = Duration::from_secs(1);

/// The crashes that have happened, and those to dump. Each has an id that repeats with the seed.
#[derive(Default)]
pub struct Crashes {
    /// By the index of the machine and the name of the program.
    latest: BTreeMap<(usize, String), Crash>,
    pub(crate) wanted: BTreeSet<u64>,
    pub(crate) directory: PathBuf,
    pub(crate) dumps: Vec<(u64, Dump)>,
}

pub(crate) struct Crash {
    pub(crate) id: u64,
    pub(crate) time: Duration,
    /// The seed of its program, which differs from start to start.
    pub(crate) seed: u64,
}

impl Crashes {
    /// The id of the latest crash of each program.
    pub fn ids(&self) -> BTreeSet<u64> {
        self.latest.values().map(|crash| crash.id).collect()
    }

    /// Asks for dumps at the crashes that an earlier run has had, with their cores in a directory.
    pub fn dump_at(&mut self, ids: BTreeSet<u64>, directory: PathBuf) {
        self.wanted = ids;
        self.directory = directory;
    }

    /// Takes the dumps of those that were crashes again, in the order of their times.
    pub fn take_dumps(&mut self) -> Vec<Dump> {
        let ids = self.ids();
        self.dumps.drain(..).filter(|(id, _)| ids.contains(id)).map(|(_, dump)| dump).collect()
    }

    pub(crate) fn note(&mut self, machine: usize, program: &str, crash: Crash) {
        let key = (machine, program.to_owned());
        let is_cause = |last: &Crash| last.seed == crash.seed && crash.time < last.time + AFTERMATH;
        if !self.latest.get(&key).is_some_and(is_cause) {
            self.latest.insert(key, crash);
        }
    }
}
