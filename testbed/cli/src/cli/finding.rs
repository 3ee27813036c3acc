//! A finding in place of a scenario. It supplies the flags that the command line leaves out.

use std::path::Path;

use checker::text::{counted, printable, quoted};
use search::finding::{self, ORIGINAL, SavedFinding};
use testbed::error::{Error, FindingError};
use testbed::run::subject::Subject;
use testbed::spec::scenario::{ScenarioFile, SystemUnderTest};
use testbed::spec::system::SHIPPED;
use testbed::workload::WorkloadKind;

use super::selection::Selection;
use super::{Host, program};

/// What `replay` or `shrink` works on: a scenario, a saved run or a finding.
pub(super) struct Source {
    /// The name or the file of the scenario, or else the argument that names the finding.
    name: String,
    pub(super) finding: Option<SavedFinding>,
    /// The flags, with those of the finding.
    pub(super) selection: Selection,
}

impl Source {
    pub(super) fn open(host: Host, argument: &str, flags: &Selection) -> Result<Self, Error> {
        let plain = |name| {
            let selection = flags.clone().or_found_here(host)?;
            Ok(Self { name, finding: None, selection })
        };
        let Some(dir) = finding::dir_of(argument) else { return plain(argument.to_owned()) };

        let of_saved_run = dir.join(ORIGINAL).display().to_string();
        if Path::new(&of_saved_run).exists() && finding::dir_of(&of_saved_run).is_none() {
            return plain(of_saved_run);
        }

        let all = finding::discover(&dir);
        if all.len() > 1 {
            return Err(Error::Usage(format!(
                "{argument} has {}; name one, such as {}",
                counted(all.len(), "finding"),
                all[0].display()
            )));
        }

        let saved = SavedFinding::open(&all[0])?;
        if saved.manifest.real_time.is_some() {
            return Err(Error::Usage(format!(
                "{argument} was found in real time, where a seed does not repeat a run; open its \
                 report.html, or try its faults again with `run`"
            )));
        }
        let selection = completed(host, argument, &saved, flags)?;
        Ok(Self { name: argument.to_owned(), finding: Some(saved), selection })
    }

    pub(super) fn scenario(&self, sut: &SystemUnderTest) -> Result<ScenarioFile, Error> {
        match &self.finding {
            Some(saved) => {
                let scenario = saved.scenario(sut, saved.file_named_by(&self.name))?;
                saved.check_values(&scenario)?;
                Ok(scenario.into())
            }
            None => Ok(sut.find(&self.name)?),
        }
    }
}

/// Completes the flags of the command line with those of a finding, which `argument` has named.
pub(super) fn completed(
    host: Host,
    argument: &str,
    saved: &SavedFinding,
    flags: &Selection,
) -> Result<Selection, Error> {
    let recorded = &saved.manifest.flags;
    let is_simulated =
        recorded.system.is_none() && recorded.bin.is_none() && recorded.arguments.is_empty();
    if is_simulated != host.is_some() {
        let program = if is_simulated { "`splitbrain-sim` (`cargo sim`)" } else { "`splitbrain`" };
        let dir = saved.dir.display();
        return Err(Error::Usage(format!("{dir} is a finding of {program}; use that program")));
    }

    // A scenario file must not choose what runs on a system that the user has named.
    let mut flags = flags.clone().with_named_node_file()?;
    if flags.names_system() && Path::new(argument).is_file() {
        return Ok(flags);
    }

    let rest = not_overridden(recorded.clone(), &flags);
    if !flags.program.trust && !saved.is_own() {
        check_harmless(host, saved, rest.clone(), flags.clone())?;
    }

    let rest = saved.resolve(rest, &flags.program.env.iter().cloned().collect())?;
    let invalid = |error: &dyn std::fmt::Display| Error::Usage(error.to_string());
    flags.system.extend(rest.system);
    flags.set.extend(rest.set);
    flags.upgrade.extend(rest.upgrade);
    if let Some(file) = rest.workload {
        let workload = WorkloadKind::load(&file, Path::new(""));
        flags.workload = Some(workload.map_err(|error| invalid(&error))?);
    }

    flags.command.arguments.extend(rest.arguments);
    flags.program.bin = flags.program.bin.or(rest.bin);
    flags.program.env.extend(rest.env);
    for pattern in rest.scratch {
        flags.program.scratch.push(pattern.parse().map_err(|error| invalid(&error))?);
    }
    for path in rest.outputs {
        flags.program.outputs.push(program::output(&path).map_err(|error| invalid(&error))?);
    }
    Ok(flags)
}

/// Refuses the flags of a stranger's finding, unless they choose no more than a scenario may.
fn check_harmless(
    host: Host,
    saved: &SavedFinding,
    mut asked: Subject,
    mut flags: Selection,
) -> Result<(), Error> {
    let is_shipped = |name: &mut String| SHIPPED.iter().any(|(shipped, _)| shipped == name);
    flags.system.extend(asked.system.take_if(is_shipped));

    for settings in [&mut asked.set, &mut asked.upgrade] {
        for (name, value) in settings.clone() {
            if flags.is_harmless(host, &name, &value)? {
                settings.remove(&name);
            }
        }
    }

    // Of the backends in real time, only `local` protects the receiver's files.
    let is_chosen =
        flags.named_backend().is_some() || (flags.backend.is_some() && flags.program.bin.is_some());
    let backend = saved.manifest.real_time.iter().filter(|name| *name != "local" && !is_chosen);
    let line =
        asked.line(&Vec::from_iter(backend.map(|name| format!("--backend {}", quoted(name)))));
    if line.is_empty() {
        return Ok(());
    }
    Err(FindingError::Untrusted(printable(&line).into_owned()).of(&saved.dir))
}

/// The recorded flags for which the command line has no value.
fn not_overridden(mut recorded: Subject, flags: &Selection) -> Subject {
    // The arguments of a node must not become a command.
    if recorded.bin.is_some() && (!flags.system.is_empty() || flags.has_node_file) {
        recorded.arguments.clear();
    }
    if flags.names_system() {
        recorded.system = None;
        recorded.bin = None;
    }
    if flags.workload.is_some() {
        recorded.workload = None;
    }
    for (name, _) in &flags.upgrade {
        recorded.upgrade.remove(name);
    }
    for (name, _) in &flags.parameters() {
        recorded.set.remove(name);
    }

    if !flags.command.arguments.is_empty() {
        recorded.arguments.clear();
    }
    for (name, _) in &flags.program.env {
        recorded.env.remove(name);
    }
    recorded
        .scratch
        .retain(|pattern| !flags.program.scratch.iter().any(|own| own.to_string() == *pattern));
    recorded.outputs.retain(|path| !flags.program.outputs.contains(path));
    recorded
}
