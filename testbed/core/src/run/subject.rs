//! What a run has tested, as the flags that select it again. Servers, nodes and commands are named
//! in different ways, and only this module needs to know how.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::secrets::shell_word;
use crate::spec::scenario::Scenario;
use crate::spec::system::{Source, text};
use crate::workload::CommandLine;

/// The flags whose effect a scenario file does not keep.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Subject {
    /// `--system`. The simulator has neither this, nor `bin`, nor `arguments`.
    pub system: Option<String>,
    /// `--bin`.
    pub bin: Option<String>,
    /// The arguments of that program, or else the command of the workload.
    pub arguments: Vec<String>,
    /// `--workload`, if it is a file.
    pub workload: Option<String>,
    /// `--set`.
    pub set: BTreeMap<String, String>,
    /// `--upgrade`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub upgrade: BTreeMap<String, String>,
    /// `--env`.
    pub env: BTreeMap<String, String>,
    /// `--scratch`.
    pub scratch: Vec<String>,
    /// `--output`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outputs: Vec<String>,
}

impl Subject {
    /// The flags with which a scenario was read.
    #[must_use]
    pub fn of(scenario: &Scenario) -> Self {
        let system = scenario.system();
        let mut subject = Self {
            workload: scenario.workload.kind.file().map(normalized),
            set: system.settings.iter().map(|(name, value)| (name.clone(), text(value))).collect(),
            upgrade: system.upgrade.iter().map(|(name, new)| (name.clone(), text(new))).collect(),
            outputs: scenario.sut.outputs.clone(),
            ..Self::default()
        };

        match &system.source {
            Source::Program { written, command } => {
                subject.bin = Some(written.clone());
                subject.arguments.clone_from(&command.arguments);
                subject.env = command.environment.iter().cloned().collect();
                subject.scratch =
                    system.base().disk.scratch.iter().map(ToString::to_string).collect();
            }
            Source::File(file) if !scenario.profile().is_built_in => {
                subject.system = Some(file.clone())
            }
            Source::File(_) | Source::Absent => {}
        }
        if let Some(command) = scenario.command() {
            subject.arguments.clone_from(&command.words);
            subject.env = command.environment.iter().cloned().collect();
        }
        subject
    }

    /// The existing files and directories that these flags and the system file name.
    #[must_use]
    pub fn files(scenario: &Scenario) -> Vec<PathBuf> {
        let of_command = scenario.command().into_iter().flat_map(CommandLine::paths);
        scenario.system().named_files().into_iter().chain(of_command.map(PathBuf::from)).collect()
    }

    /// The flags as on a command line, without secrets. `more` follow those that name the system.
    #[must_use]
    pub fn line(&self, more: &[String]) -> String {
        let flag = |name: &str, value: &str| format!("--{name} {}", shell_word("", value));

        let mut words = Vec::from_iter(self.system.iter().map(|file| flag("system", file)));
        words.extend(self.bin.iter().map(|file| flag("bin", file)));
        words.extend_from_slice(more);
        words.extend(self.workload.iter().map(|file| flag("workload", file)));
        for (name, values) in [("set", &self.set), ("upgrade", &self.upgrade), ("env", &self.env)] {
            words.extend(values.iter().map(|(key, value)| flag(name, &format!("{key}={value}"))));
        }
        words.extend(self.scratch.iter().map(|pattern| flag("scratch", pattern)));
        words.extend(self.outputs.iter().map(|path| flag("output", path)));

        if !self.arguments.is_empty() {
            words.push("--".to_owned());
            let contexts = contexts(&self.arguments);
            words.extend(
                contexts.iter().zip(&self.arguments).map(|(before, word)| shell_word(before, word)),
            );
        }
        words.join(" ")
    }

    /// The settings and variables whose values match, and the arguments if any of them does.
    /// `matches` gets the text before a value, and the value.
    #[must_use]
    pub fn only(&self, matches: impl Fn(&str, &str) -> bool) -> Self {
        let Self { mut arguments, mut set, mut upgrade, mut env, .. } = self.clone();
        if !contexts(&arguments).iter().zip(&arguments).any(|(before, word)| matches(before, word))
        {
            arguments.clear();
        }
        for values in [&mut set, &mut upgrade, &mut env] {
            values.retain(|name, value| matches(&format!("{name}="), value));
        }
        Self { arguments, set, upgrade, env, ..Self::default() }
    }

    /// The arguments and the settings, each with the text before it on a command line.
    pub fn given_mut(&mut self) -> impl Iterator<Item = (String, &mut String)> {
        let settings = self.set.iter_mut().chain(&mut self.upgrade);
        let arguments = contexts(&self.arguments).into_iter().zip(&mut self.arguments);
        arguments.chain(settings.map(|(name, value)| (format!("{name}="), value)))
    }

    /// All values.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut String> {
        [&mut self.system, &mut self.bin, &mut self.workload]
            .into_iter()
            .flatten()
            .chain(&mut self.arguments)
            .chain(self.set.values_mut())
            .chain(self.upgrade.values_mut())
            .chain(self.env.values_mut())
            .chain(&mut self.scratch)
            .chain(&mut self.outputs)
    }
}

/// The text before each word of a command.
pub(super) fn contexts(words: &[String]) -> Vec<String> {
    [String::new()].into_iter().chain(words.iter().map(|word| format!("{word} "))).collect()
}

/// A path as text, without repeated slashes and inner `.` components.
pub fn normalized(path: &Path) -> String {
    path.components().collect::<PathBuf>().display().to_string()
}
