//! What a finding has tested: the flags that select it again, and the versions that it had.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use checker::text::quoted;
use serde::{Deserialize, Serialize};
use testbed::installed;

use testbed::run::backend::Backend;
use testbed::run::redaction::Redaction;
use testbed::run::repeat::{hash_of_file, normalized};
use testbed::run::result::RunResult;
use testbed::spec::scenario::Scenario;
use testbed::spec::system::{Source, text};

/// The flags whose effect a scenario file does not keep.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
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

    /// The flags as on a command line. Variables are left out, since this goes into logs of CI.
    #[must_use]
    pub fn words(&self) -> Vec<String> {
        let named = [("system", &self.system), ("bin", &self.bin), ("workload", &self.workload)];
        let mut words = Vec::new();
        for (flag, value) in named {
            words.extend(value.iter().map(|value| format!("--{flag} {}", quoted(value))));
        }
        for (name, value) in &self.set {
            words.push(format!("--set {name}={}", quoted(value)));
        }
        for (name, value) in &self.upgrade {
            words.push(format!("--upgrade {name}={}", quoted(value)));
        }

        if !self.arguments.is_empty() {
            words.push("--".to_owned());
        }
        words.extend(self.arguments.iter().map(|argument| quoted(argument)));
        words
    }

    /// All values.
    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut String> {
        [&mut self.system, &mut self.bin, &mut self.workload]
            .into_iter()
            .flatten()
            .chain(&mut self.arguments)
            .chain(self.set.values_mut())
            .chain(self.upgrade.values_mut())
            .chain(self.env.values_mut())
            .chain(&mut self.scratch)
    }
}

/// The software of a run, for the reader of a bug report.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Versions {
    splitbrain: String,
    kernel: String,
    /// What the server says, if the system file knows how to ask.
    server: Option<String>,
    /// The hash of each program, and of each file that the system names, by its path.
    pub(super) programs: BTreeMap<String, String>,
}

impl Versions {
    pub(super) fn of(
        backend: &dyn Backend,
        scenario: &Scenario,
        result: &RunResult,
        redaction: &Redaction,
    ) -> Self {
        let named = scenario.system().named_files();
        let opened = result.inputs.iter().flat_map(|inputs| &inputs.files);
        let programs = opened
            .filter(|path| is_program(path))
            .chain(&named)
            .filter_map(|path| Some((redaction.text(&normalized(path)), hash_of_file(path)?)));

        let server =
            backend.uses_installed_servers().then(|| installed::version(scenario.topology())?.ok());
        let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        Self {
            splitbrain: env!("CARGO_PKG_VERSION").to_owned(),
            kernel: [std::env::consts::OS, release.trim(), std::env::consts::ARCH].join(" "),
            server: server.flatten().map(|version| redaction.text(&version)),
            programs: programs.collect(),
        }
    }
}

/// Whether a file is executable, and no library. `inputs.json` lists those.
fn is_program(path: &Path) -> bool {
    !path.starts_with("/proc")
        && !path.to_string_lossy().contains(".so")
        && path.metadata().is_ok_and(|file| file.permissions().mode() & 0o111 != 0)
}
