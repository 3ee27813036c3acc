//! The system in the working directory, for a command line that names none.

use std::fs;
use std::num::NonZero;
use std::path::Path;

use serde::Deserialize;
use testbed::error::Error;
use testbed::notice;
use testbed::spec::scenario::{Random, Scenario};
use testbed::workload::WorkloadKind;

use super::Selection;
use crate::COMPOSE_FILES;
use crate::cli::Host;

pub(in crate::cli) const SYSTEM_FILE: &str = "system.toml";
pub(in crate::cli) const NODE_FILE: &str = "node.toml";

/// `node.toml`: the flags for a node that communicates over stdin and stdout.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeFile {
    /// The program, and its arguments.
    run: Vec<String>,
    workload: String,
    nodes: Option<NonZero<u16>>,
    /// The faults that it must survive.
    faults: Option<Vec<String>>,
}

impl NodeFile {
    fn read() -> Result<Self, Error> {
        let text = user_files::read_text(NODE_FILE).map_err(invalid)?;
        let file: Self = toml::from_str(&text).map_err(invalid)?;

        if file.run.is_empty() {
            return Err(invalid("`run` is empty; name the program of the node"));
        }
        if file.faults.as_ref().is_some_and(Vec::is_empty) {
            return Err(invalid("`faults` is empty; to test without faults, use `run no-faults`"));
        }
        Ok(file)
    }
}

fn invalid(why: impl ToString) -> Error {
    Error::Usage(format!("{NODE_FILE}: {}", why.to_string().trim_end()))
}

/// The Compose file in the working directory, if there is one.
pub(in crate::cli) fn compose_file() -> Option<&'static str> {
    COMPOSE_FILES.into_iter().find(|name| Path::new(name).is_file())
}

/// Refuses a system or a program in the place of a scenario, and names the flag that it lacks.
pub(in crate::cli) fn refuse_systems(scenarios: &[String]) -> Result<(), Error> {
    for argument in scenarios.iter().filter(|argument| Path::new(argument).is_file()) {
        let is_named = |name: &&str| Path::new(argument).ends_with(name);
        let content = fs::read(argument).unwrap_or_default();

        let (what, flag) = if [SYSTEM_FILE, NODE_FILE].iter().chain(&COMPOSE_FILES).any(is_named) {
            ("a system", "--system")
        } else if content.starts_with(b"#!") || content.starts_with(b"\x7fELF") {
            ("a program", "--bin")
        } else {
            continue;
        };
        let why = format!("{argument} is {what}, not a scenario; write {flag} {argument}");
        return Err(Error::Usage(why));
    }
    Ok(())
}

impl Selection {
    /// Adds the system in the working directory, unless the flags name what to test.
    pub(in crate::cli) fn or_found_here(mut self, host: Host) -> Result<Self, Error> {
        self = self.with_named_node_file()?;
        if host.is_some() || self.names_system() {
            return Ok(self);
        }
        let system_file = Some(SYSTEM_FILE).filter(|name| Path::new(name).is_file());
        let has_node_file = Path::new(NODE_FILE).is_file();

        // A command can also run alone, and its replay must not depend on the files around it.
        if self.has_command() {
            if let Some(file) = system_file.or_else(compose_file) {
                notice!("note: the command runs alone; to run it against {file}, add -s {file}");
            }
            return Ok(self);
        }

        match (system_file, has_node_file) {
            (Some(_), true) => {
                return Err(Error::Usage(format!(
                    "this directory has both {SYSTEM_FILE} and {NODE_FILE}; remove one, or choose \
                     with --system or --bin"
                )));
            }
            (None, true) => self.add_node_file()?,
            (file, false) => self.system.extend(file.or_else(compose_file).map(str::to_owned)),
        }
        Ok(self)
    }

    /// Reads `node.toml` if `--system` names it. A system file may have that name, too.
    pub(in crate::cli) fn with_named_node_file(mut self) -> Result<Self, Error> {
        if self.system == [NODE_FILE] && NodeFile::read().is_ok() {
            self.system.clear();
            self.add_node_file()?;
        }
        Ok(self)
    }

    /// Says so if the flags of a finding name another program than `node.toml` does.
    pub(in crate::cli) fn note_other_node(&self) {
        let (Some(program), Ok(file)) = (&self.program.bin, NodeFile::read()) else { return };
        let tested = [std::slice::from_ref(program), &self.command.arguments].concat();
        if tested != file.run {
            notice!(
                "note: this tests `{}`, although {NODE_FILE} names `{}`; add -s {NODE_FILE} for that",
                tested.join(" "),
                file.run.join(" ")
            );
        }
    }

    /// Checks that a scenario can draw the faults of `--faults` or of `node.toml`.
    pub(in crate::cli) fn check_faults(
        &self,
        scenario: &Scenario,
        kinds: &[String],
    ) -> Result<(), Error> {
        let source =
            if self.default_faults.as_deref() == Some(kinds) { NODE_FILE } else { "--faults" };
        Random::check_drawable(scenario, kinds)
            .map_err(|problem| Error::Usage(format!("{source}: {problem}")))
    }

    /// Takes from `node.toml` what the command line leaves open.
    fn add_node_file(&mut self) -> Result<(), Error> {
        let file = NodeFile::read()?;
        let (program, arguments) = file.run.split_first().expect("`read` has checked it");
        self.has_node_file = true;
        self.program.bin = Some(program.clone());
        self.command.arguments = arguments.to_vec();

        if self.workload.is_none() {
            let workload = WorkloadKind::load(&file.workload, Path::new(""));
            self.workload = Some(workload.map_err(invalid)?);
        }
        if self.parameters().iter().all(|(name, _)| name != "nodes") {
            self.nodes = file.nodes.map(NonZero::get);
        }
        self.default_faults = file.faults;
        Ok(())
    }
}
