//! Makes the runs that only watch a system, and caches what they show: the survey, the controls of
//! a command, and whether a system bears a second start.
//!
//! In virtual time, such a run depends only on its scenario, its variables and the files that its
//! programs open. An entry is used while these are unchanged. It is kept in memory, and in
//! `~/.cache/splitbrain/survey` if all of them are known. A damaged entry is replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, Metadata};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{env, io, thread};

use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use crate::paths::Cache;
use crate::plan::Plan;
use crate::run::backend::Backend;
use crate::run::redaction::Redaction;
use crate::run::repeat::hash;
use crate::run::repeat::suspects::is_of_kernel;
use crate::run::result::{Blame, Failure, Kind, RunResult};
use crate::run::subject::Subject;
use crate::spec::scenario::Scenario;

/// Number of entries that are kept on disk, the newest.
const ENTRIES_MAX: usize = 200;

const EXTENSION: &str = "survey";

/// The entries of this process. Each has a lock, so that parallel runs wait for one answer.
static ENTRIES: Mutex<BTreeMap<String, Arc<Mutex<Option<Entry>>>>> = Mutex::new(BTreeMap::new());

/// Runs plans aside, and notes what they depend on.
pub struct Observer<'a> {
    backend: &'a dyn Backend,
    /// The files that the runs have opened.
    inputs: BTreeSet<PathBuf>,
    /// Whether the runs depend on nothing else.
    repeats: bool,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    inputs: BTreeSet<PathBuf>,
    /// The [`state`] of the inputs.
    state: String,
    /// The answer as JSON, and its hash.
    answer: String,
    checksum: String,
}

impl Entry {
    fn new(inputs: BTreeSet<PathBuf>, answer: &impl Serialize) -> Self {
        let answer = serde_json::to_string(answer).expect("an answer is JSON");
        Self { state: state(&inputs), inputs, checksum: hash(&answer), answer }
    }

    /// Its answer, unless that is damaged or outdated.
    fn answer<T: DeserializeOwned>(&self) -> Option<T> {
        let is_valid = hash(&self.answer) == self.checksum && state(&self.inputs) == self.state;
        serde_json::from_str(&self.answer).ok().filter(|_| is_valid)
    }
}

impl<'a> Observer<'a> {
    /// An observer whose findings are not cached.
    pub fn new(backend: &'a dyn Backend) -> Self {
        Self { backend, inputs: BTreeSet::new(), repeats: true }
    }

    /// What `watch` finds out, or has found out before. Its runs must follow from the `question`
    /// and the `scenario`.
    pub fn cached<T: Serialize + DeserializeOwned>(
        backend: &'a dyn Backend,
        question: &str,
        scenario: &Scenario,
        watch: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let mut observer = Self::new(backend);
        let Some(key) = key(backend, question, scenario) else { return watch(&mut observer) };
        let path = Cache::Survey.dir().map(|dir| dir.join(&key).with_extension(EXTENSION));

        let slot = ENTRIES.lock().entry(key).or_default().clone();
        let mut slot = slot.lock();
        if slot.is_none() {
            *slot = path.as_deref().and_then(load);
        }
        if let Some(answer) = slot.as_ref().and_then(Entry::answer) {
            return answer;
        }

        let draft = path.as_deref().and_then(|path| new_draft(path.parent()?).ok());
        let answer = watch(&mut observer);
        let entry = slot.insert(Entry::new(observer.inputs, &answer));

        // The generator of a user's workload runs outside the tracer.
        let is_traced = !scenario.workload.kind.is_custom() || scenario.command().is_some();
        if let Some((path, draft)) = path.zip(draft).filter(|_| observer.repeats && is_traced) {
            let _ = store(entry, draft, &path, scenario); // The next command then watches again.
        }
        answer
    }

    /// The backend of its runs.
    #[must_use]
    pub fn backend(&self) -> &'a dyn Backend {
        self.backend
    }

    /// Runs a plan without its checks, and keeps none of its files.
    pub fn run(&mut self, plan: &Plan) -> RunResult {
        // A backend needs a new thread for each run.
        let result = thread::scope(|scope| scope.spawn(|| self.backend.run_aside(plan)).join());
        let panicked = || Failure::new(Kind::Panicked, "in a further run of the system");
        let result = result.unwrap_or_else(|_| RunResult::failed(panicked()));
        self.note(&result);
        result
    }

    /// Notes what a run has depended on, and removes its copy of the data.
    pub fn note(&mut self, result: &RunResult) {
        result.discard_data();

        let is_cut_short =
            |failure: &Failure| matches!(failure.kind.blame(), Blame::Start | Blame::Environment);
        let Some(inputs) = &result.inputs else { return self.forget() };
        if result.failures.iter().any(is_cut_short) || result.shortage.is_some() {
            self.forget();
        }

        // This program is a part of the key.
        let program = env::current_exe().unwrap_or_default();
        let files = inputs.files.iter().filter(|path| !is_of_kernel(path) && **path != program);
        self.inputs.extend(files.cloned());
    }

    /// Keeps the answer for this process only, since it may depend on more than is known.
    pub fn forget(&mut self) {
        self.repeats = false;
    }
}

/// The name of an entry. `None` if the backend cannot tell what its runs depend on.
fn key(backend: &dyn Backend, question: &str, scenario: &Scenario) -> Option<String> {
    let systems =
        Vec::from_iter(scenario.topology().scopes().iter().map(|scope| &scope.system.text));
    let flags = serde_json::to_string(&Subject::of(scenario)).ok()?;
    let cluster = format!("{:?} {} {:?}", scenario.cluster, scenario.variant, scenario.date);
    let commands = format!("{:?} {:?}", scenario.command(), scenario.system().node_command());
    let of_scenario = (scenario.to_toml(), systems, flags, cluster, commands);

    let program = env::current_exe().ok()?.metadata().ok()?;
    let program = (program.ino(), program.len(), program.mtime(), program.mtime_nsec());
    let of_machine = (backend.name(), backend.given(scenario)?, env::current_dir().ok()?, program);
    Some(hash((question, of_scenario, of_machine)))
}

/// The ctime of a file in seconds and nanoseconds, and its inode. Any change moves one of them.
fn version(path: &Path) -> Option<(i64, i64, u64)> {
    path.metadata().ok().map(|file: Metadata| (file.ctime(), file.ctime_nsec(), file.ino()))
}

/// A hash of the versions of some files, and of the names of the user's files that are like them.
/// A new test or migration appears beside those that were read.
fn state(inputs: &BTreeSet<PathBuf>) -> String {
    let here = env::current_dir().unwrap_or_default();
    let own = inputs.iter().filter(|file| file.starts_with(&here) && file.is_file());
    let kinds = BTreeSet::from_iter(own.filter_map(|file| file.parent().zip(file.extension())));

    let mut alike = BTreeSet::new();
    for (dir, extension) in kinds {
        let files = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
        alike.extend(files.filter(|file| file.extension() == Some(extension)));
    }
    hash((Vec::from_iter(inputs.iter().map(|input| version(input))), alike))
}

fn load(path: &Path) -> Option<Entry> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

/// Makes room, and creates the file of an entry. Its ctime shows when the runs have begun.
fn new_draft(cache: &Path) -> io::Result<NamedTempFile> {
    DirBuilder::new().recursive(true).mode(0o700).create(cache)?;

    let mut entries = Vec::from_iter(fs::read_dir(cache)?.flatten().map(|entry| entry.path()));
    entries.retain(|path| path.extension().is_some_and(|end| end == EXTENSION));
    entries.sort_by_cached_key(|path| version(path));
    entries.iter().rev().skip(ENTRIES_MAX).try_for_each(fs::remove_file)?;

    NamedTempFile::with_suffix_in(format!(".{EXTENSION}"), cache)
}

fn store(entry: &Entry, draft: NamedTempFile, path: &Path, scenario: &Scenario) -> io::Result<()> {
    let began = version(draft.path());
    let has_changed = entry.inputs.iter().any(|input| version(input) > began);

    // The patterns of calls and the names of tests come from logs and messages.
    let has_secret = Redaction::of(scenario).text(&entry.answer) != entry.answer;

    if !has_changed && !has_secret {
        fs::write(&draft, serde_json::to_vec(entry)?)?;
        draft.persist(path)?;
    }
    Ok(())
}
