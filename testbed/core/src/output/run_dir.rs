//! Directory of a run: `OUT/NAME/SYSTEM-VARIANT/SEED/`. It has everything needed to check the run
//! again or to repeat it.
//!
//! The directory is written under a temporary name and renamed when it is complete, so readers
//! never see a partial one. It always describes the latest run of its seed: if a later run is not
//! kept, the directory is removed.

mod leaders;

use std::fs;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use checker::text::quoted;
use checker::{Event, EventKind, ModelName, Options, Queue, Set};
use serde::Serialize;

use crate::cluster::{messages, wire};
use crate::error::Error;
use crate::installed;
use crate::judge::Judgement;
use crate::name::Name;
use crate::run::backend::Backend;
use crate::run::redaction::{Redaction, saved_text};
use crate::run::repeat;
use crate::run::result::{Claim, Excused, RunResult, SeedReport};
use crate::run::subject::Subject;
use crate::spec::scenario::{Scenario, Transport};
use crate::units::HumanDuration;
use crate::workload::{Check, WorkloadKind};

/// Name of the page in the directory of a run.
pub const PAGE: &str = "report.html";

/// Path of a run's directory.
#[must_use]
pub fn path(out: &Path, scenario: &Scenario, seed: u64) -> PathBuf {
    out.join(of_batch(scenario)).join(seed.to_string())
}

/// Path of the directory with the runs of all seeds, relative to the output directory.
#[must_use]
pub fn of_batch(scenario: &Scenario) -> PathBuf {
    let name = Path::new(&scenario.id).file_name().unwrap_or("scenario".as_ref());
    let label = scenario.label().replace(':', "-");

    // A label such as `..` would lead out of the directory.
    Path::new(name).join(if label.trim_matches('.').is_empty() { "system" } else { &label })
}

/// Reserves the directory of a batch until the file is dropped.
///
/// # Errors
/// If the directory cannot be created, or another command has reserved it.
pub fn lock(out: &Path, scenario: &Scenario) -> Result<fs::File, Error> {
    let path = out.join(of_batch(scenario));
    let dir = fs::create_dir_all(&path)
        .and_then(|()| fs::File::open(&path))
        .map_err(|source| Error::Unwritable { path: path.clone(), source })?;

    match dir.try_lock() {
        Err(fs::TryLockError::WouldBlock) => Err(Error::Locked { dir: path }),
        _ => Ok(dir), // Some file systems have no locks.
    }
}

/// The checker's options for the history of a scenario.
pub(crate) fn checker_options(scenario: &Scenario) -> Options {
    let model = scenario.workload.kind.model();
    let claims = scenario.checks().claims();
    let checks = scenario.checks().all();

    let mut options = Options { model, ..Options::default() };
    if model.is_none() {
        options.guarantees = checks.iter().filter_map(|check| check.guarantee()).collect();
    }
    options.consistency = checks.iter().find_map(|check| check.level());
    let set = Set { forbids_stale: claims.forbids_stale_reads };
    options.set = (model == Some(ModelName::Set)).then_some(set);
    options.queue = (model == Some(ModelName::Queue)).then(Queue::default);
    options
}

/// The flags of `splitbrain check` that select the same checks.
fn checker_flags(scenario: &Scenario) -> Vec<String> {
    let Options { model, consistency, set, queue, .. } = checker_options(scenario);
    let parameter = set
        .map(|set| format!("forbid_stale={}", set.forbids_stale))
        .or(queue.map(|queue| format!("forbid_duplicates={}", queue.forbids_duplicates)));
    let flags = [
        model.map(|model| format!("--model={model}")),
        consistency.map(|level| format!("--consistency={}", level.name())),
        parameter.is_some().then(|| "--set".to_owned()),
        parameter,
    ];
    flags.into_iter().flatten().collect()
}

/// Writes the directory of a run. An older one is replaced if it has a run that can be repeated,
/// and otherwise renamed to `SEED.N`. `judgement` is that of the command on this run. Returns the
/// path.
///
/// # Errors
/// If a file cannot be written.
pub fn write(
    out: &Path,
    scenario: &Scenario,
    report: &SeedReport,
    result: &RunResult,
    judgement: &Judgement,
    again: &Reproduction,
) -> Result<PathBuf, Error> {
    let dir = path(out, scenario, report.seed);
    let unwritable = |source| Error::Unwritable { path: dir.clone(), source };
    let parent = dir.parent().unwrap_or(out);
    fs::create_dir_all(parent).map_err(unwritable)?;

    let unfinished = parent.join(format!(".{}.{}", report.seed, std::process::id()));
    let written = fill(&unfinished, scenario, report, result, judgement, &again.of(report, out))
        .and_then(|()| replace(&unfinished, &dir, again));
    if let Err(source) = written {
        let _ = fs::remove_dir_all(&unfinished); // The first error is the one that matters.
        return Err(unwritable(source));
    }
    Ok(dir)
}

/// Prepares the page of the run in `dir`: if only a probe can tell who led, asks it in a few
/// replays, and adds the answers to the files.
///
/// # Errors
/// If the history cannot be read, or a file cannot be written.
pub fn ask_for_leaders(
    backend: &dyn Backend,
    dir: &Path,
    scenario: &Scenario,
    seed: u64,
) -> Result<(), Error> {
    let claims: Vec<Claim> = repeat::recorded::lines(&dir.join(::report::CLAIMS_FILE));
    if backend.is_real_time() || !claims.iter().any(|claim| claim.source.is_answer()) {
        return Ok(());
    }

    let history = dir.join("history.jsonl");
    let mut run =
        ::report::Run::read(&history, None, &Default::default(), &checker_options(scenario))
            .map_err(|error| Error::NoPage { error })?;
    leaders::ask(backend, scenario, seed, dir, &mut run)
}

/// Writes the page of a run into its directory, from the files there. Returns its path.
///
/// # Errors
/// If the history cannot be read, or the page cannot be written.
pub fn write_page(out: &Path, scenario: &Scenario, seed: u64) -> Result<PathBuf, Error> {
    let dir = path(out, scenario, seed);
    write_page_in(&dir, &dir, scenario)
}

/// Like [`write_page`], for any directory. The commands on the page refer to it as `shown`.
pub fn write_page_in(dir: &Path, shown: &Path, scenario: &Scenario) -> Result<PathBuf, Error> {
    let history = dir.join("history.jsonl");
    let run = ::report::Run::read(&history, None, &Default::default(), &checker_options(scenario))
        .map_err(|error| Error::NoPage { error })?
        .with_path(&shown.join("history.jsonl"))
        .with_flags(&checker_flags(scenario));

    let page = dir.join(PAGE);
    write_file(&page, &::report::page(&run))?;
    Ok(page)
}

/// [`user_files::check_replaceable`] for a file in the directory of `--out`. With `--out .`, a file
/// of that name may be the user's own.
pub fn check_replaceable(
    path: &Path,
    what: &str,
    is_own: impl FnOnce(&[u8]) -> bool,
) -> Result<(), Error> {
    user_files::check_replaceable(path, what, is_own)
        .map_err(|error| Error::Usage(format!("{error}; move it, or give --out another directory")))
}

/// Writes a file without secrets, and creates its directory. Readers never see a partial file.
///
/// # Errors
/// If the file or its directory cannot be written.
pub fn write_file(path: &Path, text: &str) -> Result<(), Error> {
    let unfinished = path.with_extension(format!("{}.unfinished", std::process::id()));
    let masked = Redaction::of_secrets().file(path, text.as_bytes());
    let write = || {
        if let Some(dir) = path.parent() {
            fs::create_dir_all(dir)?;
        }
        fs::write(&unfinished, masked.as_deref().unwrap_or(text))?;
        fs::rename(&unfinished, path)
    };

    write().map_err(|source| {
        let _ = fs::remove_file(&unfinished); // The first error is the one that matters.
        Error::Unwritable { path: path.to_owned(), source }
    })
}

/// Removes the directory of an earlier run of that seed, because it is outdated.
///
/// # Errors
/// If the directory exists and cannot be removed.
pub fn remove(out: &Path, scenario: &Scenario, seed: u64) -> Result<(), Error> {
    let dir = path(out, scenario, seed);
    if !is_of_run(&dir) {
        return Ok(());
    }

    match fs::remove_dir_all(&dir) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(Error::Unwritable { path: dir, source })
        }
        _ => Ok(()),
    }
}

/// Whether a directory has the files of a run. Any other one may be the user's own.
fn is_of_run(dir: &Path) -> bool {
    ["verdict.json", "events.jsonl"].iter().any(|name| dir.join(name).is_file())
}

/// Gives a complete directory its final name.
fn replace(unfinished: &Path, dir: &Path, again: &Reproduction) -> io::Result<()> {
    if is_of_run(dir) && *again == Reproduction::Replayed {
        fs::remove_dir_all(dir)?;
    } else if dir.exists() {
        // These files cannot be made again.
        let mut names = (1..u32::MAX).map(|number| dir.with_extension(number.to_string()));
        fs::rename(dir, names.find(|name| !name.exists()).expect("a number is free"))?;
    }
    fs::rename(unfinished, dir)
}

/// Creates `dir` with all files of a run.
pub fn fill(
    dir: &Path,
    scenario: &Scenario,
    report: &SeedReport,
    result: &RunResult,
    judgement: &Judgement,
    again: &Reproduction,
) -> io::Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    fs::create_dir(dir)?;

    let with_seed = Scenario { seed: Some(report.seed), ..scenario.clone() };
    fs::write(dir.join("scenario.toml"), with_seed.to_toml())?;

    for scope in scenario.topology().scopes() {
        if let Some(text) = saved_text(scope.system) {
            fs::write(dir.join(scope.saved_name()), text)?;
        }
    }
    if let Some(data) = &result.data {
        fs::rename(data, dir.join("data"))?;
    }
    if let Some(stacks) = &result.stacks {
        stacks.save(dir, &replay_command(scenario, report.seed))?;
    }

    write_records(dir, scenario, result)?;
    for (name, bytes) in &result.artifacts {
        let path = dir.join(name);
        fs::create_dir_all(path.parent().unwrap_or(dir))?;
        fs::write(path, bytes)?;
    }

    let verdict = VerdictFile::new(scenario, report, result, judgement, again);
    fs::write(dir.join("verdict.json"), serde_json::to_string_pretty(&verdict)? + "\n")?;

    // The data and the cores stay as they are, or they would be of no use.
    let secrets = Redaction::of_secrets();
    let records = fs::read_dir(dir)?.flatten().map(|entry| entry.path());
    let logs = result.artifacts.keys().map(|name| dir.join(name));
    records.chain(logs).filter(|path| path.is_file()).try_for_each(|path| secrets.rewrite(&path))
}

/// Writes what a run has recorded: its history, events, inputs, stderr and messages.
fn write_records(dir: &Path, scenario: &Scenario, result: &RunResult) -> io::Result<()> {
    write_lines(&dir.join("history.jsonl"), &result.history)?;
    write_lines(&dir.join("events.jsonl"), &result.events)?;

    if let Some(inputs) = &result.inputs {
        let fingerprint = repeat::Fingerprint::of(inputs, &Redaction::of(scenario));
        let fingerprint = serde_json::to_string_pretty(&fingerprint)?;
        fs::write(dir.join(repeat::FILE), fingerprint + "\n")?;
    }
    if !result.printed.is_empty() {
        write_lines(&dir.join("stderr.jsonl"), &result.printed)?;
    }

    let claims = leaders::claims(scenario, result);
    if !claims.is_empty() {
        write_lines(&dir.join(::report::CLAIMS_FILE), &claims)?;
    }

    let path = dir.join("messages.jsonl");
    if keeps_traffic(result) {
        let mut messages = result.wire.messages();
        wire::rename_clients(&mut messages, &result.history, scenario.sessions().count());
        return write_lines(&path, &messages);
    }

    // An empty file says that none was sent, which only a router can know.
    if result.messages.is_empty() && scenario.profile().transport != Transport::Routed {
        return Ok(());
    }

    match &scenario.variant().events {
        // Nodes that record their own messages know only one end of each.
        Some(events) => {
            write_lines(&path, &messages::pair(&result.messages, events.heartbeat.as_deref()))
        }
        None => write_lines(&path, &result.messages),
    }
}

/// Whether the messages of a run are its traffic. What nodes record themselves says more.
fn keeps_traffic(result: &RunResult) -> bool {
    result.messages.is_empty() && !result.wire.0.is_empty()
}

/// Writes each item as one line of JSON.
fn write_lines<T: Serialize>(path: &Path, items: &[T]) -> io::Result<()> {
    let mut file = BufWriter::new(fs::File::create(path)?);
    for item in items {
        serde_json::to_writer(&mut file, item)?;
        file.write_all(b"\n")?;
    }
    file.flush()
}

/// Content of `verdict.json`.
#[derive(Serialize)]
struct VerdictFile<'a> {
    scenario: &'a str,
    /// The name of the scenario, with the versions of its upgrade.
    title: String,
    system: &'a str,
    variant: Name,
    /// The kind of each node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    kinds: Vec<Name>,
    /// Whether the failures leave no guarantee shown.
    inconclusive: bool,
    /// The outcome of this run, as the command that has saved it sees it.
    #[serde(flatten)]
    judgement: Judgement,
    /// Whether the workload has checks of its own, which the checker cannot repeat.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    own_checks: bool,
    /// Whether `messages.jsonl` has the traffic of the network.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_traffic: bool,
    /// The time at which `replay --until` has stopped the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    stopped_at: Option<String>,
    seed: u64,
    ok_reads: u64,
    ok_writes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    counts: Option<Counts>,
    failures: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    excused: Vec<ExcusedEntry<'a>>,
    guarantees: Vec<GuaranteeVerdict<'a>>,
    /// The promises of the system on which the workload gives no verdict.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    not_checked: Vec<Check>,
    longest_gap: Option<&'a checker::Gap>,
    /// The human-readable statistics.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    statistics: Vec<String>,
    replay: String,
    /// Present exactly if the run can be repeated. Only then does the page offer `replay`.
    #[serde(skip_serializing_if = "Option::is_none")]
    shrink: Option<String>,
}

/// The operations by their outcome.
#[derive(Serialize)]
struct Counts {
    ok: usize,
    fail: usize,
    info: usize,
}

impl Counts {
    /// Counts the operations that the summary counts, if those are not all: it leaves out the
    /// probes and the final reads, unless Maelstrom's statistics include them.
    fn of_workload(scenario: &Scenario, report: &SeedReport, history: &[Event]) -> Option<Self> {
        let count = |kind| {
            history
                .iter()
                .filter(|event| {
                    event.kind == kind && scenario.sessions().is_of_workload(event.process)
                })
                .count()
        };

        // A crash of a node can end the run while operations are open.
        let ok = count(EventKind::Ok);
        let fail = count(EventKind::Fail);
        let counts = Self { ok, fail, info: count(EventKind::Invoke).saturating_sub(ok + fail) };

        let summarized =
            report.statistics.as_ref().map_or(report.ok() as usize, |statistics| statistics.ok);
        (counts.ok == summarized).then_some(counts)
    }
}

/// An excuse, with its sentence for the page.
#[derive(Serialize)]
struct ExcusedEntry<'a> {
    text: String,
    #[serde(flatten)]
    excused: &'a Excused,
}

#[derive(Serialize)]
struct GuaranteeVerdict<'a> {
    guarantee: Check,
    expected: &'static str,
    #[serde(flatten)]
    verdict: &'a checker::Verdict,
}

impl<'a> VerdictFile<'a> {
    fn new(
        scenario: &'a Scenario,
        report: &'a SeedReport,
        result: &RunResult,
        judgement: &Judgement,
        again: &Reproduction,
    ) -> Self {
        let entry = |(guarantee, verdict): &'a (Check, checker::Verdict)| GuaranteeVerdict {
            guarantee: *guarantee,
            expected: scenario.promises().expected(*guarantee).word(),
            verdict,
        };

        let kinds = scenario.topology().scope().kinds();
        Self {
            scenario: &scenario.id,
            title: match scenario.upgrades().then(|| installed::describe_upgrade(scenario)) {
                Some(upgrade) => format!("{}; {upgrade}", scenario.title),
                None => scenario.title.clone(),
            },
            system: &scenario.system().name,
            variant: scenario.variant,
            kinds: kinds.iter().flat_map(|kind| vec![kind.name; kind.hosts.len()]).collect(),
            statistics: report
                .statistics
                .iter()
                .flat_map(|statistics| statistics.lines())
                .collect(),
            inconclusive: !scenario.profile().checks_node_state && !report.failures.is_empty(),
            judgement: judgement.clone(),
            own_checks: !scenario.workload.kind.fits_the_checker(),
            has_traffic: keeps_traffic(result),
            stopped_at: result.stopped_at.map(|time| HumanDuration(time).to_string()),
            seed: report.seed,
            ok_reads: report.ok_reads,
            ok_writes: report.ok_writes,
            counts: Counts::of_workload(scenario, report, &result.history),
            failures: report.failures.iter().map(ToString::to_string).collect(),
            notes: report.notes.clone(),
            excused: Vec::from_iter(
                (report.excused.iter())
                    .map(|excused| ExcusedEntry { text: excused.to_string(), excused }),
            ),
            guarantees: report.verdicts.iter().map(entry).collect(),
            not_checked: scenario.checks().unchecked_promises(),
            longest_gap: report.longest_gap.as_ref(),
            replay: again.command(scenario, report.seed),
            shrink: (*again == Reproduction::Replayed)
                .then(|| command("shrink", scenario, report.seed)),
        }
    }
}

/// Way to reproduce the result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reproduction {
    /// Repeat the run from its seed.
    Replayed,
    /// Check the recorded history again, because the run cannot be repeated. The path is the
    /// directory of all runs.
    Checked(PathBuf),
}

impl Reproduction {
    /// The way for the runs of a backend, which `out` has.
    pub fn on(backend: &dyn Backend, out: &Path) -> Self {
        if backend.is_real_time() { Self::Checked(out.to_owned()) } else { Self::Replayed }
    }

    /// The way for one run, which may have turned out not to repeat. `out` has all runs.
    pub fn of(&self, report: &SeedReport, out: &Path) -> Self {
        if report.divergence.is_some() { Self::Checked(out.to_owned()) } else { self.clone() }
    }

    /// Returns the command that reproduces the result.
    #[must_use]
    pub fn command(&self, scenario: &Scenario, seed: u64) -> String {
        match self {
            Self::Replayed => replay_command(scenario, seed),
            Self::Checked(out) => {
                let mut history = path(out, scenario, seed).join("history.jsonl");
                // Otherwise the path would be taken for a flag.
                if history.to_string_lossy().starts_with('-') {
                    history = Path::new(".").join(history);
                }

                if !scenario.workload.kind.fits_the_checker() {
                    let verdicts = history.with_file_name("verdict.json");
                    return format!("cat {}", quoted(&verdicts.to_string_lossy()));
                }

                let words = ["splitbrain check".to_owned(), quoted(&history.to_string_lossy())];
                [&words[..], &checker_flags(scenario)].concat().join(" ")
            }
        }
    }
}

/// Returns the command that repeats a run and prints its timeline.
#[must_use]
pub fn replay_command(scenario: &Scenario, seed: u64) -> String {
    command("replay", scenario, seed)
}

/// Returns the command line that applies a subcommand to one run.
#[must_use]
pub fn command(name: &str, scenario: &Scenario, seed: u64) -> String {
    let system = scenario.system();
    let program = scenario.sut.hooks.program();
    let mut words = vec![format!("--seed {seed}")];
    words.extend(scenario.date.map(|date| format!("--date {date}")));

    if system.variants().len() > 1 {
        // A system file may give its variants any name, but the command line has no flag for it.
        let flag = if program.is_some() { system.variant_field() } else { "variant" };
        words.push(format!("--{flag} {}", scenario.variant));
    }

    match &scenario.sut.workload {
        None => {}
        Some(WorkloadKind::Command(command)) => {
            words.extend(command.timeout.map(|time| format!("--timeout {}", HumanDuration(time))));
            words.extend(command.judge.map(|judge| format!("--judge {judge}")));
        }
        Some(workload) => {
            // With a relative path, the command also works in another clone, such as that of CI.
            let address = PathBuf::from(workload.source());
            let here = std::env::current_dir().unwrap_or_default();
            let address = address.strip_prefix(here).unwrap_or(&address);
            words.push(format!("--workload {}", quoted(&address.to_string_lossy())));
        }
    }
    if let Some(model) = scenario.sut.disk_model {
        words.push(format!("--disk-model {model}"));
    }
    if let Some(factor) = scenario.sut.rate_factor {
        words.push(format!("--rate-factor {factor}"));
    }

    // A replay compares itself with the recorded run, so it must find that.
    if name == "replay"
        && let Some(dir) = &scenario.sut.runs
    {
        words.push(format!("--out {}", quoted(&dir.to_string_lossy())));
    }

    let flags = Subject { workload: None, ..Subject::of(scenario) }.line(&words);
    format!("{} {name} {} {flags}", program.unwrap_or("splitbrain"), quoted(&scenario.source))
}
