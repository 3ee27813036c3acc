//! The program, started by an ordinary user in an empty directory.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// The user `nobody`, whom the tests use if they run as root.
const NOBODY: u32 = 65_534;

/// A working directory. `bin` in it has the programs, since the user may not see the repository.
pub(crate) struct Site(tempfile::TempDir);

/// Exit code, and stdout followed by stderr.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) code: i32,
    pub(crate) text: String,
}

impl Site {
    pub(crate) fn new() -> Self {
        let site = Self(tempfile::tempdir().unwrap());
        fs::set_permissions(site.0.path(), Permissions::from_mode(0o777)).unwrap();
        fs::create_dir(site.path("bin")).unwrap();
        site.install("splitbrain");
        site
    }

    /// Adds a program that cargo has built.
    pub(crate) fn install(&self, name: &str) {
        let program = Path::new(env!("CARGO_BIN_EXE_splitbrain")).with_file_name(name);
        if fs::hard_link(&program, self.path("bin").join(name)).is_err() {
            // A file that this process has open for writing could not be run.
            let copy = Command::new("cp").arg(&program).arg(self.path("bin")).status();
            assert!(copy.unwrap().success(), "build {name}");
        }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.path("bin/splitbrain"));
        command.args(arguments).current_dir(self.0.path()).env("HOME", self.0.path());
        if nix::unistd::geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    pub(crate) fn run(&self, arguments: &[&str]) -> Ended {
        let output = self.command(arguments).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(!text.contains("panicked"), "{text}");
        Ended { code: output.status.code().unwrap(), text }
    }

    /// Runs scenarios, which must be as expected. Returns the batches of the summary.
    pub(crate) fn batches(&self, arguments: &[&str]) -> Vec<Value> {
        let output = self.command(&[&["run", "--json"], arguments].concat()).output().unwrap();
        let text = String::from_utf8([&*output.stdout, &output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(0), "{text}");
        let summary: Value = serde_json::from_slice(&output.stdout).unwrap();
        summary["batches"].as_array().unwrap().clone()
    }
}

impl Ended {
    /// Checks the exit code, and that the output has all these parts.
    #[track_caller]
    pub(crate) fn assert(&self, code: i32, parts: &[&str]) {
        assert_eq!(self.code, code, "{}", self.text);
        for part in parts {
            assert!(self.text.contains(part), "no `{part}` in:\n{}", self.text);
        }
    }
}

/// Whether some run of a batch has violated a guarantee.
pub(crate) fn violates(batch: &Value, guarantee: &str) -> bool {
    let mut tallies = batch["guarantees"].as_array().unwrap().iter();
    tallies.find(|it| it["guarantee"] == guarantee).unwrap()["first_violated"].is_u64()
}
