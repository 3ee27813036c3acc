//! The system in the working directory, for a command line that names none.

use std::fs;
use std::path::Path;

use serde::Deserialize;
use testbed::error::Error;
use testbed::workload::WorkloadKind;

use super::{Selection, fault_name};
use crate::cli::Host;

pub(in crate::cli) const SYSTEM_FILE: &str = "system.toml";
pub(in crate::cli) const NODE_FILE: &str = "node.toml";

/// The files that Compose looks for, in its order.
const COMPOSE_FILES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

/// `node.toml`: the flags for a node that communicates over stdin and stdout.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeFile {
    /// The program, and its arguments.
    run: Vec<String>,
    workload: String,
    nodes: Option<u16>,
    /// The faults of a soak.
    faults: Option<Vec<String>>,
}

/// The Compose file in the working directory, if there is one.
pub(in crate::cli) fn compose_file() -> Option<&'static str> {
    COMPOSE_FILES.into_iter().find(|name| Path::new(name).is_file())
}

impl Selection {
    /// Adds the system in the working directory, unless the flags name what to test.
    pub(in crate::cli) fn or_found_here(mut self, host: Host) -> Result<Self, Error> {
        if host.is_some() || self.names_system() {
            return Ok(self);
        }
        let system_file = Some(SYSTEM_FILE).filter(|name| Path::new(name).is_file());
        let has_node_file = Path::new(NODE_FILE).is_file();

        // A command can also run alone, and its replay must not depend on the files around it.
        if self.has_command() {
            if let Some(file) = system_file.or_else(compose_file) {
                eprintln!("note: the command runs alone; to run it against {file}, add -s {file}");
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
            (None, true) => self
                .add_node_file()
                .map_err(|why| Error::Usage(format!("{NODE_FILE}: {}", why.trim_end())))?,
            (file, false) => self.system.extend(file.or_else(compose_file).map(str::to_owned)),
        }
        Ok(self)
    }

    /// Takes from `node.toml` what the command line leaves open.
    fn add_node_file(&mut self) -> Result<(), String> {
        let text = fs::read_to_string(NODE_FILE).map_err(|error| error.to_string())?;
        let file: NodeFile = toml::from_str(&text).map_err(|error| error.to_string())?;

        let (program, arguments) =
            file.run.split_first().ok_or("`run` is empty; name the program of the node")?;
        self.program.bin = Some(program.clone());
        self.command.arguments = arguments.to_vec();

        if self.workload.is_none() {
            let workload = WorkloadKind::load(&file.workload, Path::new(""));
            self.workload = Some(workload.map_err(|error| error.to_string())?);
        }
        if self.parameters().iter().all(|(name, _)| name != "nodes") {
            self.nodes = file.nodes;
        }
        self.default_faults =
            file.faults.map(|names| names.iter().flat_map(|name| fault_name(name)).collect());
        Ok(())
    }
}
