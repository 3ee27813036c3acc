//! The flags that name a program as the nodes, and choose between virtual and real time.

use clap::Args;
use testbed::error::Error;
use testbed::spec::system::{DiskModel, NodeCommand, Scratch, System};

/// Flags for nodes that communicate over stdin and stdout.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Nodes over stdin and stdout")]
pub(super) struct ProgramFlags {
    /// Run this program as each node
    #[arg(long, value_name = "PROGRAM")]
    pub(super) bin: Option<String>,
    /// Set an environment variable for these nodes, or for the command after --; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = variable)]
    pub(super) env: Vec<(String, String)>,
    /// Declare files outside the data directory that hold no data, such as '*.pid'; may be repeated
    #[arg(long, value_name = "PATTERN")]
    pub(super) scratch: Vec<Scratch>,
    /// Run in real time; a seed then no longer reproduces the run
    #[arg(long, help_heading = None)]
    pub(super) real_time: bool,
    /// Has no effect; scripts for version 0.4 pass it
    #[arg(long = "virtual-time", conflicts_with = "real_time", hide = true)]
    _virtual_time: bool,
    /// Let a power loss undo what this model allows [default: that of the scenario or of the system
    /// file, or else journaled]
    #[arg(long, value_name = "MODEL", conflicts_with = "real_time", help_heading = None)]
    pub(super) disk_model: Option<DiskModel>,
    /// Print what the nodes write to stderr
    #[arg(long)]
    pub(super) log_stderr: bool,
    /// Print each message when it is sent
    #[arg(long)]
    pub(super) log_net_send: bool,
    /// Print each message when it arrives
    #[arg(long)]
    pub(super) log_net_recv: bool,
}

fn variable(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("write NAME=VALUE"),
    }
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
