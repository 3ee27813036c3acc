//! Writes a finding. Its directory appears only when it is complete.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use checker::text::quoted;
use serde_json::{Value, json};
use testbed::cluster::TestStatus;

use super::file_checksum;
use super::flags::{self, Portable};
use super::values::fingerprints;
use super::{
    FORMAT, Finding, LASTING, MANIFEST, Manifest, ORIGINAL, SHRUNK, SavedFinding, Test, Versions,
    checksum, files_in, trust, unfinished,
};
use crate::rate::Rate;
use crate::shrink::ShrinkResult;
use testbed::error::{Error, FindingError};
use testbed::judge::{Judge, Sought};
use testbed::output::run_dir::{self, PAGE, Reproduction};
use testbed::problem::listed;
use testbed::run::backend::Backend;
use testbed::run::effect::fired;
use testbed::run::redaction::Redaction;
use testbed::run::result::{RunResult, SeedReport};
use testbed::run::stacks;
use testbed::spec::scenario::Scenario;

/// All that goes into a finding.
pub struct Draft<'a> {
    /// Where it has run.
    pub backend: &'a dyn Backend,
    /// The failure.
    pub finding: Finding,
    /// The scenario that has failed first, with nothing left to draw.
    pub original: &'a Scenario,
    /// The run to record.
    pub evidence: Evidence<'a>,
    /// As [`Manifest::doubt`].
    pub doubt: Option<String>,
}

/// The run that a finding records.
#[derive(Clone, Copy)]
pub enum Evidence<'a> {
    /// That of the original scenario.
    Original {
        /// Its verdicts.
        report: &'a SeedReport,
        /// Its records.
        result: &'a RunResult,
        /// How often other seeds have failed.
        rate: Rate,
    },
    /// That of the smallest scenario.
    Shrunk(&'a ShrinkResult),
}

impl Draft<'_> {
    /// Writes the finding, in place of an earlier one.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn write(&self, dir: &Path) -> Result<(), Error> {
        self.write_with(dir, self.repeats())
    }

    /// Like [`write`](Self::write), without the replays that improve the page.
    pub(crate) fn write_quickly(&self, dir: &Path) -> Result<(), Error> {
        self.write_with(dir, false)
    }

    fn write_with(&self, dir: &Path, may_replay: bool) -> Result<(), Error> {
        let unwritable = |source| Error::Unwritable { path: dir.to_owned(), source };
        let dir = dir.canonicalize().or_else(|_| std::path::absolute(dir)).map_err(unwritable)?;
        let staged = unfinished(&dir);
        let shown = shown_path(&dir);
        let redaction = Redaction::of(self.original);

        // The page is made of the redacted files, since it escapes and cuts their texts.
        let write = || {
            self.fill(&staged, &shown).map_err(unwritable)?;
            if may_replay {
                let (scenario, report, _) = self.recorded();
                run_dir::ask_for_leaders(self.backend, &staged, scenario, report.seed)?;
            }
            redact(&staged, self.original).map_err(unwritable)?;
            run_dir::write_page_in(&staged, &shown, self.recorded().0)?;
            self.seal(&staged, &redaction).map_err(unwritable)?;
            replace(&staged, &dir).map_err(unwritable)
        };
        write().inspect_err(|_| {
            let _ = fs::remove_dir_all(&staged); // The first error is the one that matters.
        })
    }

    /// Lines that tell the user how often the finding in `dir` fails, and what to do with it.
    #[must_use]
    pub fn next_steps(&self, dir: &Path) -> Vec<String> {
        // Without a cache, nothing shows that the finding is the user's own.
        let is_own = SavedFinding::open(dir).is_ok_and(|saved| saved.is_own());
        let needs_trust = !is_own && !self.original.profile().is_built_in;
        let trust = Vec::from_iter(needs_trust.then(|| "--trust".to_owned()));
        let mut unrecorded = flags::unrecorded(self.original).line(&trust);
        if !unrecorded.is_empty() {
            unrecorded.insert(0, ' ');
        }

        let mut lines = Vec::new();
        let Test { rate, .. } = self.test();
        if rate.runs > 0 {
            lines.push(format!("reproduces with {rate}"));
        }
        lines.push(format!("report: {}", quoted(&dir.join(PAGE).to_string_lossy())));
        if self.repeats() {
            lines.push(format!("replay: {}{unrecorded}", self.command("replay", dir)));
        }
        if let (_, _, RunResult { stacks: Some(taken), .. }) = self.recorded() {
            lines.extend(stacks::directions(taken, dir));
        }
        lines.push(format!("test a fix: {}{unrecorded}", self.command("run", dir)));
        lines
    }

    fn repeats(&self) -> bool {
        !self.backend.is_real_time() && self.doubt.is_none()
    }

    fn command(&self, name: &str, dir: &Path) -> String {
        let program = self.original.sut.hooks.program().unwrap_or("splitbrain");
        format!("{program} {name} {}", quoted(&dir.to_string_lossy()))
    }

    fn recorded(&self) -> (&Scenario, &SeedReport, &RunResult) {
        match self.evidence {
            Evidence::Original { report, result, .. } => (self.original, report, result),
            Evidence::Shrunk(shrunk) => (&shrunk.scenario, &shrunk.report, &shrunk.result),
        }
    }

    /// Chooses the scenario that the regression test runs with new seeds.
    fn test(&self) -> Test {
        let (file, scenario, rate) = match self.evidence {
            Evidence::Original { rate, .. } => (ORIGINAL, self.original, rate),
            Evidence::Shrunk(ShrinkResult { lasting: Some(lasting), .. }) => {
                (LASTING, &lasting.scenario, lasting.rate)
            }
            Evidence::Shrunk(shrunk) => (SHRUNK, &shrunk.scenario, shrunk.rate),
        };

        let (recorded, report, result) = self.recorded();
        let fired = fired(recorded, &result.events);
        let is_needed =
            |index: &usize| fired.iter().any(|fault| fault.is_like(&scenario.faults[*index]));
        let has_asserted = report.assertions.failed().next().is_some();
        let failed = result.tests.iter().filter(|case| {
            case.status == TestStatus::Failed && Some(&*case.name) == self.finding.test_name()
        });
        let redaction = Redaction::of(scenario);
        Test {
            failed_cases: failed.map(|case| redaction.text(&case.id)).collect(),
            has_report: result.tests.iter().any(|case| case.is_of_report),
            file: file.to_owned(),
            rate,
            needed_faults: (0..scenario.faults.len()).filter(is_needed).collect(),
            needs_ok: report.ok() > 0,
            nodes: scenario.cluster.nodes,
            disk_model: scenario.cuts_power().then(|| scenario.disk_model()),
            log_failures: if has_asserted { super::log_failures(scenario) } else { Vec::new() },
        }
    }

    /// Writes the run and the scenarios. Their commands refer to the directory as `shown`.
    fn fill(&self, dir: &Path, shown: &Path) -> io::Result<()> {
        let (scenario, report, result) = self.recorded();
        let judge = Judge::of(scenario).seeking(Sought::Recorded(&self.finding.what));
        fs::create_dir_all(dir)?;
        run_dir::fill(dir, scenario, report, result, &judge.run(report), &Reproduction::Replayed)?;

        // The commands of a finding need no flags.
        let path = dir.join("verdict.json");
        let mut verdict: Value = serde_json::from_slice(&fs::read(&path)?)?;
        for name in ["replay", "shrink"] {
            verdict[name] = json!(self.repeats().then(|| self.command(name, shown)));
        }
        fs::write(path, format!("{verdict:#}\n"))?;
        if let Some(stacks) = &result.stacks {
            assert!(stacks.cores.is_none(), "a finding has no core, which holds the environment");
            stacks.save(dir, &self.command("replay", shown))?;
        }

        let original = Scenario { seed: Some(self.finding.seed), ..self.original.clone() };
        fs::write(dir.join(ORIGINAL), original.to_toml())?;

        let Evidence::Shrunk(shrunk) = self.evidence else { return Ok(()) };
        if let Some(lasting) = &shrunk.lasting {
            fs::write(dir.join(LASTING), lasting.scenario.to_toml())?;
        }
        let commands = ["run", "replay"].map(|name| self.command(name, shown));
        fs::write(dir.join(SHRUNK), shrunk.file_with(&commands.join("\n")))
    }

    /// Writes the manifest of a directory that has all other files.
    fn seal(&self, dir: &Path, redaction: &Redaction) -> io::Result<()> {
        let mut files = BTreeMap::new();
        for name in files_in(dir)? {
            files.insert(name.display().to_string(), file_checksum::of(&fs::read(dir.join(name))?));
        }

        let mut finding = self.finding.clone();
        if let Evidence::Shrunk(shrunk) = self.evidence {
            let needs = shrunk.fault_names();
            let form = if needs.is_empty() { "no fault".to_owned() } else { listed(needs) };
            finding.form = shrunk.is_finished.then_some(form);
            finding.what = shrunk.symptom.name();
            finding.why.clone_from(&shrunk.why);
        }
        finding.what = redaction.text(&finding.what);
        finding.why = Redaction::of_logs(self.original).text(&finding.why);

        let Portable { flags, variables, withheld, values } = Portable::of(self.original);
        let (scenario, _, result) = self.recorded();
        let manifest = Manifest {
            format: FORMAT,
            finding,
            flags,
            real_time: self.backend.is_real_time().then(|| self.backend.name().to_owned()),
            doubt: self.doubt.as_deref().map(|doubt| redaction.text(doubt)),
            test: self.test(),
            variables,
            withheld,
            fingerprints: fingerprints(scenario, result, self.backend.is_real_time(), values),
            has_fingerprints: true,
            versions: Versions::of(self.backend, scenario, result, redaction),
            files,
        };
        if !scenario.profile().is_built_in {
            trust::remember(&manifest);
        }

        let mut manifest = serde_json::to_value(manifest)?;
        manifest["checksum"] = checksum(&manifest).into();
        fs::write(dir.join(MANIFEST), format!("{manifest:#}\n"))
    }
}

/// The path of a finding in its own files: from the working directory, or else only its name.
fn shown_path(dir: &Path) -> PathBuf {
    let here = std::env::current_dir().unwrap_or_default();
    dir.strip_prefix(here).unwrap_or(dir.file_name().unwrap_or_default().as_ref()).to_owned()
}

/// Only what programs have printed loses the values of variables that no program was given. The
/// other files are run or compared again, in another environment.
fn redact(dir: &Path, scenario: &Scenario) -> io::Result<()> {
    let of_logs = Redaction::of_logs(scenario);
    let of_others = Redaction::of(scenario);
    for name in files_in(dir)? {
        let is_log = name.starts_with("logs") || name == *"stderr.jsonl";
        let redaction = if is_log { &of_logs } else { &of_others };
        redaction.rewrite(&dir.join(name))?;
    }
    Ok(())
}

/// Checks that a finding may be written to a path that the user has chosen.
///
/// # Errors
/// If there is something other than a finding or an empty directory.
pub fn check_replaceable(dir: &Path) -> Result<(), Error> {
    let is_empty = fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_none());
    if !dir.exists() || is_empty || dir.join(MANIFEST).exists() {
        return Ok(());
    }
    Err(FindingError::Taken.of(dir))
}

/// Gives a complete directory its final name. What the user has added to an earlier one stays.
fn replace(staged: &Path, dir: &Path) -> io::Result<()> {
    if !dir.exists() {
        return fs::rename(staged, dir);
    }

    let manifest = fs::read(dir.join(MANIFEST)).unwrap_or_default();
    let manifest: Value = serde_json::from_slice(&manifest).unwrap_or_default();
    for name in files_in(dir)? {
        let kept = staged.join(&name);
        if manifest["files"].get(&*name.to_string_lossy()).is_none() && !kept.exists() {
            fs::create_dir_all(kept.parent().unwrap_or(staged))?;
            fs::copy(dir.join(name), kept)?;
        }
    }

    let earlier = unfinished(staged);
    fs::rename(dir, &earlier)?;
    fs::rename(staged, dir)?;
    fs::remove_dir_all(earlier)
}
