//! The flags that name a program as the nodes, and set up their machines.

use clap::Args;
use testbed::date::{Date, InvalidDate};
use testbed::error::Error;
use testbed::paths::{OUTPUT_MARK, real_path};
use testbed::spec::system::{DiskModel, NodeCommand, Scratch, System};

/// The value of `--backend` that asks for real time, on the backend that fits the system.
pub(super) const REAL_BACKEND: &str = "real";

/// Flags for nodes that communicate over stdin and stdout.
#[derive(Clone, Debug, Default, Args)]
pub(super) struct ProgramFlags {
    /// Test this program, a node that communicates over stdin and stdout
    #[arg(long, value_name = "PROGRAM")]
    pub(super) bin: Option<String>,
    /// Set an environment variable for the nodes of --bin, or for the command after --; may be
    /// repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = variable)]
    pub(super) env: Vec<(String, String)>,
    /// Declare files of --bin outside the data directory that hold no data, such as '*.pid'; may be
    /// repeated
    #[arg(long, value_name = "PATTERN")]
    pub(super) scratch: Vec<Scratch>,
    /// Let a power loss undo what this model allows [default: as in the scenario or the system
    /// file, or else journaled]
    #[arg(long, value_name = "MODEL")]
    pub(super) disk_model: Option<DiskModel>,
    /// Begin each run at this date, such as 2027-03-14 or `today` [default: a saved run's date;
    /// today for your own systems and commands, and 2026-01-01T00:00:00Z for others]
    #[arg(long, value_parser = date)]
    pub(super) date: Option<Date>,
    /// Copy this file, or this directory/, out of the machines after each run; may be repeated
    #[arg(long = "output", value_name = "PATH", value_parser = output)]
    pub(super) outputs: Vec<String>,
    /// Let a finding that was not written here choose its commands and variables
    #[arg(long)]
    pub(super) trust: bool,
    // Only `test` lists these flags of Maelstrom.
    /// Print what the nodes write to stderr
    #[arg(long, hide = true)]
    pub(super) log_stderr: bool,
    /// Print each message when it is sent
    #[arg(long, hide = true)]
    pub(super) log_net_send: bool,
    /// Print each message when it arrives
    #[arg(long, hide = true)]
    pub(super) log_net_recv: bool,
}

fn variable(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("write NAME=VALUE"),
    }
}

fn date(text: &str) -> Result<Date, InvalidDate> {
    if text == "today" { Date::today() } else { text.parse() }
}

/// Reads the path of an output. That of a directory gets a slash at its end.
pub(super) fn output(text: &str) -> Result<String, &'static str> {
    let path = real_path(text.as_ref());
    if text.is_empty() || real_path(".".as_ref()).starts_with(&path) {
        return Err(
            "an output is empty when a run begins; name one beside the files that it needs",
        );
    }
    if path.exists() && !path.is_file() && !path.is_dir() {
        return Err("an output is replaced after each run; name a regular file or a directory");
    }

    // The run would not see them, and a suite could pass for lack of its tests.
    let has_files = path.read_dir().is_ok_and(|mut entries| entries.next().is_some());
    if has_files && !path.join(OUTPUT_MARK).exists() {
        return Err(
            "this directory has files that are no earlier outputs; empty it, or name another",
        );
    }
    Ok(if path.is_dir() && !text.ends_with('/') { format!("{text}/") } else { text.to_owned() })
}

impl ProgramFlags {
    /// The system of `--bin`, if that is given.
    pub(super) fn system(&self, arguments: &[String]) -> Result<Option<System>, Error> {
        let Some(name) = &self.bin else {
            // The parser cannot check this, since a finding may supply the program.
            if self.scratch.is_empty() && (self.env.is_empty() || !arguments.is_empty()) {
                return Ok(None);
            }
            let why = if self.scratch.is_empty() {
                "--env needs a program; name a node with --bin, or a command after --"
            } else {
                "--scratch needs a program; name it with --bin"
            };
            return Err(Error::Usage(why.to_owned()));
        };
        let program = NodeCommand {
            path: NodeCommand::locate(name)?,
            arguments: arguments.to_vec(),
            environment: self.env.clone(),
            is_sandboxed: false,
        };

        let mut system = System::of_node_command(name, program);
        system.add_scratch(&self.scratch);
        Ok(Some(system))
    }
}
