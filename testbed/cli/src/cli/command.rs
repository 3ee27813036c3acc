//! The command after `--`, which is the workload unless `--bin` takes it as its arguments.

mod build;

use std::path::Path;

use clap::Args;
use testbed::error::Error;
use testbed::installed::search_path;
use testbed::spec::system::NodeCommand;
use testbed::units::HumanDuration;
use testbed::workload::Judged;
use testbed::workload::templates::Templates;

pub(super) use self::build::build;

/// The command, and its flags.
#[derive(Clone, Debug, Default, Args)]
pub(super) struct CommandFlags {
    /// Count the command after -- as hanging after this time [default: 10m; in `random` on a
    /// system, 6m more than twice its time without faults]
    #[arg(long, value_name = "LENGTH")]
    pub(super) timeout: Option<HumanDuration>,
    /// When the command after -- must pass, if the system has faults [default: after-recovery]
    #[arg(long, value_name = "WHEN")]
    pub(super) judge: Option<Judged>,
    /// A command to run as the workload, or the arguments of --bin
    #[arg(last = true, value_name = "COMMAND")]
    pub(super) arguments: Vec<String>,
}

/// Reads the test templates, if the command is a directory.
pub(super) fn templates(words: &[String]) -> Result<Option<Templates>, Error> {
    let [dir] = words else { return Ok(None) };
    if !Path::new(dir).is_dir() {
        return Ok(None);
    }
    Templates::read(dir.as_ref()).map(Some).map_err(|error| Error::Usage(error.to_string()))
}

/// Refuses a command that cannot run.
pub(super) fn check(words: &[String]) -> Result<(), Error> {
    let program = &words[0];
    let refuse = |why: &str| Err(Error::Usage(format!("cannot run {program}: {why}")));

    let dirs = std::env::split_paths(&search_path()).collect::<Vec<_>>();
    if program.contains('=') && !Path::new(program).exists() {
        return refuse("no shell reads the command; set the variable with --env, before the --");
    } else if program.contains('/') {
        NodeCommand::locate(program)?;
    } else if !dirs.iter().any(|dir| dir.join(program).is_file()) {
        return refuse(&if Path::new(program).is_file() {
            format!("it is not in PATH; write ./{program}")
        } else if program.contains(' ') {
            "no shell reads the command; remove the quotes, or put `sh -c` before it".to_owned()
        } else {
            "it is not in PATH; install it, or correct its name".to_owned()
        });
    }
    Ok(())
}
