//! The commands that only `splitbrain` has. A simulator starts no programs, and so lacks them.

mod completions;
mod doctor;
mod init;
mod project;
mod repeats;
mod test;
mod up;

use std::process::ExitCode;

use clap::Subcommand;
use testbed::error::Error;
use testbed::schema::Format;

use super::{EXIT_CODES, print, selection};

#[derive(Subcommand)]
pub(super) enum Command {
    /// Test a Maelstrom node, with Maelstrom's flags and no scenario
    ///
    /// The node communicates over stdin and stdout, and the flags name the workload and the faults.
    /// For a server or a scenario file, use `soak` or `run`. For a recorded history, use `check`.
    ///
    /// Example: splitbrain test -w broadcast --bin ./node.py --nodes 5 --faults partition
    #[command(after_help = EXIT_CODES)]
    Test(Box<test::Flags>),
    /// Build your own distributed store in six stages, in any language
    #[command(subcommand)]
    Project(project::Command),
    /// Print where the reports are (accepted for compatibility with Maelstrom)
    #[command(hide = true)]
    Serve,
    /// Start a cluster in real time, to try it by hand
    #[command(subcommand)]
    Cluster(up::Cluster),
    /// Run the process that owns a cluster of `up`
    #[command(hide = true)]
    Keep(Box<up::UpFlags>),
    /// Run a built-in client as a client program, with requests on stdin and replies on stdout
    #[command(hide = true)]
    Client(clients::program::Flags),
    /// Find out whether seeds repeat the runs of a system, or why not
    ///
    /// Example: splitbrain repeats --system ./mine.toml
    #[command(after_help = "Exit codes: 0 every seed repeats, 1 a seed does not, 2 usage error, \
                      unreadable input or a system that does not run in virtual time.")]
    #[command(mut_args = selection::hide_backend)]
    Repeats(Box<repeats::Flags>),
    /// Show what works on this machine, and how to fix the rest
    ///
    /// This command tries each feature as a run would, and changes no setting.
    ///
    /// Example: splitbrain doctor --system etcd
    #[command(
        after_help = "Exit codes: 0 all required features and systems work, 1 one does not, \
                            2 usage error or unreadable input, 3 one could not be checked."
    )]
    Doctor(doctor::Flags),
    /// Write an example into the current directory
    ///
    /// It prints the command that tests it, which is mostly `splitbrain soak`. No file is
    /// overwritten.
    ///
    /// Example: splitbrain init --example shop
    Init(init::Flags),
    /// Print the JSON schema of a kind of file, for editors
    ///
    /// Example: splitbrain schema scenario > scenario.schema.json
    #[command(hide = true)]
    Schema {
        /// The kind of file
        format: Format,
    },
    /// Print the completion script for a shell
    ///
    /// Example: source <(splitbrain completions bash)
    #[command(hide = true)]
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
}

pub(super) fn run(command: Command) -> Result<ExitCode, Error> {
    match command {
        Command::Test(flags) => test::run(*flags),
        Command::Project(command) => project::run(command),
        Command::Repeats(flags) => repeats::run(*flags),
        Command::Doctor(flags) => doctor::run(&flags),
        Command::Init(flags) => init::run(&flags),
        Command::Cluster(command) => up::run(&command),
        Command::Keep(flags) => up::keep(*flags),
        Command::Client(flags) => clients::program::serve(&flags)
            .map(|()| ExitCode::SUCCESS)
            .map_err(|error| Error::Machine(format!("the client cannot go on: {error}").into())),
        Command::Schema { format } => {
            print(format.schema());
            Ok(ExitCode::SUCCESS)
        }
        Command::Serve => {
            print("Reports need no server: open runs/index.html in a browser.\n");
            Ok(ExitCode::SUCCESS)
        }
        Command::Completions { shell } => {
            print(&completions::script(shell));
            Ok(ExitCode::SUCCESS)
        }
    }
}
