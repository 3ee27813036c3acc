//! The commands that only `splitbrain` has. A simulator starts no programs, and so lacks them.

mod doctor;
mod init;
mod project;
mod repeats;
mod test;
mod up;

use std::process::ExitCode;

use clap::{CommandFactory as _, Subcommand};
use testbed::error::Error;
use testbed::schema::Format;

use super::{Arguments, EXIT_CODES, print, selection};

#[derive(Subcommand)]
pub(super) enum Command {
    /// Test a Maelstrom node, with Maelstrom's flags and no scenario
    ///
    /// The node communicates over stdin and stdout, and the flags name the workload and the faults.
    /// For a server or a scenario file, use `run`. For a history that is already recorded, use
    /// `check`.
    ///
    /// Example: splitbrain test -w broadcast --bin ./node.py --node-count 5 --nemesis partition
    #[command(after_help = EXIT_CODES)]
    Test(Box<test::Flags>),
    /// Build your own distributed store in six stages, in any language
    #[command(subcommand)]
    Project(project::Command),
    /// Print where the reports are (accepted for compatibility with Maelstrom)
    #[command(hide = true)]
    Serve,
    /// Start a cluster for interactive use
    Up(up::UpFlags),
    /// Run a command or a shell in the network of a cluster of `up`
    Exec(up::ExecFlags),
    /// Remove the clusters of `up`, and clean up after killed runs
    Down,
    /// Run the process that owns a cluster of `up`
    #[command(hide = true)]
    Keep(up::UpFlags),
    /// Run a built-in client as a client program, with requests on stdin and replies on stdout
    #[command(hide = true)]
    Client(clients::program::Flags),
    /// Find out whether seeds repeat the runs of a system, or why not
    ///
    /// Example: splitbrain repeats --system ./mine.toml
    #[command(after_help = "Exit codes: 0 every seed repeats, 1 a seed does not, 2 usage error, \
                      unreadable input or a system that does not run in virtual time.")]
    #[command(mut_args = selection::hide_real_time)]
    Repeats(repeats::Flags),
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
    /// Write a first system file
    ///
    /// It runs as it is, and needs only Python. No file is overwritten. A Compose file needs no
    /// system file: name it with --system.
    ///
    /// Example: splitbrain init -o app.toml
    Init(init::Flags),
    /// Print the JSON schema of a kind of file, for editors
    ///
    /// Example: splitbrain schema scenario > scenario.schema.json
    Schema {
        /// The kind of file
        format: Format,
    },
    /// Print the completion script for a shell
    ///
    /// Example: source <(splitbrain completions bash)
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
}

pub(super) fn run(command: Command) -> Result<ExitCode, Error> {
    match command {
        Command::Test(flags) => test::run(*flags),
        Command::Project(command) => project::run(command),
        Command::Repeats(flags) => repeats::run(&flags),
        Command::Doctor(flags) => doctor::run(&flags),
        Command::Init(flags) => init::run(&flags),
        Command::Up(_) => up::up(),
        Command::Exec(flags) => up::exec(&flags),
        Command::Down => up::down(),
        Command::Keep(flags) => up::keep(&flags),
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
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Arguments::command(), "splitbrain", &mut script);
            print(&String::from_utf8_lossy(&script));
            Ok(ExitCode::SUCCESS)
        }
    }
}
