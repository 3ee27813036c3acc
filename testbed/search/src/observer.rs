//! Makes the runs that only watch a system, and caches what they show.
//!
//! In virtual time, such a run depends only on its scenario, the environment and the files that its
//! programs open. An entry of `~/.cache/splitbrain/survey` is used while these are unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, DirBuilder, Metadata};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::{env, io, thread};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;
use testbed::judge::{Judge, Outcome};
use testbed::paths::Cache;
use testbed::plan::Plan;
use testbed::run::backend::Backend;
use testbed::run::redaction::Redaction;
use testbed::run::repeat::hash;
use testbed::run::repeat::suspects::is_of_kernel;
use testbed::run::result::{Failure, RunResult};
use testbed::run::runner::run_checked;
use testbed::run::subject::Subject;
use testbed::spec::scenario::{Capability, Expectation, Scenario};
use testbed::workload::limits::PROGRESS;

/// Number of entries that are kept, the newest.
const ENTRIES_MAX: usize = 200;

const EXTENSION: &str = "survey";

/// Runs plans aside, and notes what they depend on.
pub(crate) struct Observer<'a> {
    backend: &'a dyn Backend,
    /// The files that the runs have opened. `None` once a run has been one that may not repeat.
    inputs: Option<BTreeSet<PathBuf>>,
}

#[derive(Serialize, Deserialize)]
struct Entry<T> {
    inputs: BTreeMap<PathBuf, Option<Version>>,
    result: T,
}

/// The ctime of a file in seconds and nanoseconds, and its inode. Any change moves one of them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Version(i64, i64, u64);

impl Version {
    fn of(path: &Path) -> Option<Self> {
        let version = |file: Metadata| Self(file.ctime(), file.ctime_nsec(), file.ino());
        path.metadata().ok().map(version)
    }
}

impl<'a> Observer<'a> {
    pub(crate) fn new(backend: &'a dyn Backend) -> Self {
        Self { backend, inputs: Some(BTreeSet::new()) }
    }

    /// What `watch` finds out, or has found out before. Its runs must follow from `scenario`.
    pub(crate) fn cached<T: Serialize + DeserializeOwned>(
        backend: &'a dyn Backend,
        scenario: &Scenario,
        watch: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let path = path_of(backend, scenario);
        if let Some(result) = path.as_deref().and_then(load) {
            return result;
        }

        let draft = path.as_deref().and_then(|path| new_draft(path.parent()?).ok());
        let mut observer = Self::new(backend);
        let result = watch(&mut observer);

        if let (Some(path), Some(draft), Some(inputs)) = (path, draft, observer.inputs) {
            let inputs = inputs.into_iter().map(|input| (input.clone(), Version::of(&input)));
            let entry = Entry { inputs: inputs.collect(), result: &result };
            let _ = store(&entry, draft, &path, scenario); // The next command then watches again.
        }
        result
    }

    /// Runs a plan. Whatever goes wrong only leaves less known. The runs that follow report it.
    pub(crate) fn run(&mut self, plan: &Plan) -> RunResult {
        // A backend needs a new thread for each run.
        let result = thread::scope(|scope| scope.spawn(|| self.backend.run_aside(plan)).join());
        let result = result.unwrap_or_default();
        self.note_inputs(&result);
        result
    }

    /// The same with all checks.
    pub(crate) fn judge(&mut self, plan: &Plan) -> (Outcome, RunResult) {
        let (report, result) = run_checked(self.backend, plan, || self.backend.run_aside(plan));
        self.note_inputs(&result);
        (Judge::of(&plan.scenario).run(&report).outcome, result)
    }

    /// Keeps of a run only what it has depended on.
    fn note_inputs(&mut self, result: &RunResult) {
        result.discard_data();

        let is_cut_short = result.failures.iter().any(|failure| {
            use Failure::{Interrupted, NeedsRealTime, NotReady};
            matches!(failure, Interrupted | NeedsRealTime { .. } | NotReady { .. })
        });
        match (&mut self.inputs, &result.inputs) {
            (Some(all), Some(inputs)) if !is_cut_short => {
                all.extend(inputs.files.iter().filter(|path| !is_of_kernel(path)).cloned());
            }
            _ => self.inputs = None,
        }
    }
}

/// The same scenario for a run that may pass however few of its operations succeed.
pub(crate) fn without_verdict_on_progress(mut scenario: Scenario) -> Scenario {
    scenario.workload.stated_min_ok = Some(0);
    scenario.expect.entry(scenario.variant).or_default().insert(PROGRESS, Expectation::Any);
    scenario
}

/// The place of a scenario's entry. `None` if its inputs cannot be known.
fn path_of(backend: &dyn Backend, scenario: &Scenario) -> Option<PathBuf> {
    // The generator of a user's workload runs outside the tracer.
    let is_traced = backend.capabilities().contains(&Capability::SystemCalls);
    if !is_traced || (scenario.workload.kind.is_custom() && scenario.command().is_none()) {
        return None;
    }

    let systems =
        Vec::from_iter(scenario.topology().scopes().iter().map(|scope| &scope.system.text));
    let flags = serde_json::to_string(&Subject::of(scenario)).ok()?;
    let is_of_shell = |name: &OsString| ["_", "OLDPWD", "SHLVL"].iter().any(|own| name == *own);
    let variables = BTreeMap::from_iter(env::vars_os().filter(|(name, _)| !is_of_shell(name)));
    let program = Version::of(&env::current_exe().ok()?)?;

    let systems = (systems, backend.images(scenario).ok()?);
    let key =
        hash((scenario.to_toml(), systems, flags, variables, env::current_dir().ok()?, program));
    Some(Cache::Survey.dir()?.join(key).with_extension(EXTENSION))
}

fn load<T: DeserializeOwned>(path: &Path) -> Option<T> {
    let Entry { inputs, result } = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
    inputs.iter().all(|(input, then)| Version::of(input) == *then).then_some(result)
}

/// Makes room, and creates the file of an entry. Its ctime shows when the runs have begun.
fn new_draft(cache: &Path) -> io::Result<NamedTempFile> {
    DirBuilder::new().recursive(true).mode(0o700).create(cache)?;

    let mut entries = Vec::from_iter(fs::read_dir(cache)?.flatten().map(|entry| entry.path()));
    entries.retain(|path| path.extension().is_some_and(|end| end == EXTENSION));
    entries.sort_by_cached_key(|path| Version::of(path));
    entries.iter().rev().skip(ENTRIES_MAX).try_for_each(fs::remove_file)?;

    NamedTempFile::with_suffix_in(format!(".{EXTENSION}"), cache)
}

fn store(
    entry: &Entry<impl Serialize>,
    draft: NamedTempFile,
    path: &Path,
    scenario: &Scenario,
) -> io::Result<()> {
    let began = Version::of(draft.path());
    let has_changed = entry.inputs.values().any(|version| *version > began);

    // The patterns of calls come from logs and messages.
    let result = serde_json::to_string(&entry.result)?;
    let has_secret = Redaction::of(scenario).text(&result) != result;

    if !has_changed && !has_secret {
        fs::write(&draft, serde_json::to_vec(entry)?)?;
        draft.persist(path)?;
    }
    Ok(())
}
