//! The program, started by an ordinary user in an empty directory.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::snapshot;

/// The user `nobody`, whom the tests use if they run as root.
const NOBODY: u32 = 65_534;

/// A working directory. `bin` in it has the programs, since the user may not see the repository.
pub(crate) struct Site {
    dir: tempfile::TempDir,
    /// The gdb of the program. By default there is none, since stacks take time.
    pub(crate) gdb: &'static str,
    /// The group of its user, if the tests run as root.
    pub(crate) group: u32,
}

/// Exit code, and stdout followed by stderr.
#[derive(Debug, Default)]
pub(crate) struct Ended {
    pub(crate) code: i32,
    pub(crate) text: String,
    /// Those of its JSON report, if it has written one.
    pub(crate) failed_checks: Vec<String>,
    /// The sentence in that report that says why it has not passed.
    pub(crate) reason: Option<String>,
}

impl Site {
    pub(crate) fn new() -> Self {
        let site = Self { dir: tempfile::tempdir().unwrap(), gdb: "", group: NOBODY };
        fs::set_permissions(site.dir.path(), Permissions::from_mode(0o777)).unwrap();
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
        self.dir.path().join(name)
    }

    /// Leaves the directory in place after the test, and returns its path.
    pub(crate) fn keep(mut self) -> PathBuf {
        self.dir.disable_cleanup(true);
        self.dir.path().to_owned()
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    /// Adds an executable file. A file that this process has open for writing could not be run.
    pub(crate) fn script(&self, name: &str, text: &str) {
        self.write("script", text);
        let installed =
            Command::new("install").args(["script", name]).current_dir(self.path("")).status();
        assert!(installed.unwrap().success());
    }

    /// Writes the workload `counting.toml`, which adds a line to the file `count` after each run.
    /// Its check can do that, since it runs on no machine.
    pub(crate) fn count_runs(&self, workload: &str) {
        let check = r#"echo >> count; echo '{"verdict":"holds"}'"#;
        self.write("counting.toml", &format!("extends = '{workload}'\nchecks.count = {check:?}"));
        self.shell("touch count").assert(0, &[]);
    }

    /// Runs a command line without quotes.
    pub(crate) fn line(&self, line: &str) -> Ended {
        self.run(&Vec::from_iter(line.trim_start_matches("splitbrain ").split_whitespace()))
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        self.command_of(&self.path("bin/splitbrain"), arguments)
    }

    fn command_of(&self, program: &Path, arguments: &[&str]) -> Command {
        let mut command = self.privileged_command(program, arguments);
        if nix::unistd::geteuid().is_root() {
            command.uid(NOBODY).gid(self.group);
        }
        command
    }

    fn privileged_command(&self, program: &Path, arguments: &[&str]) -> Command {
        let mut command = Command::new(program);
        command.args(arguments).current_dir(self.dir.path()).env("HOME", self.dir.path());
        command.env_remove("XDG_CACHE_HOME").env("SPLITBRAIN_GDB", self.gdb);
        // Some machines set it, and it hides a missing flush.
        command.env_remove("PYTHONUNBUFFERED");
        // The seeds of the tests must mean the same every day.
        command.env("SPLITBRAIN_TODAY", "2027-03-14");
        command
    }

    pub(crate) fn run(&self, arguments: &[&str]) -> Ended {
        let ended = Self::finish(self.command(arguments));
        let Some(mut report) = self.report(arguments) else { return ended };

        let mut cases = report["cases"].as_array().unwrap().iter();
        let decisive = cases.find(|case| case["outcome"] == report["outcome"]);
        Ended {
            reason: decisive.and_then(|case| case["reason"].as_str()).map(str::to_owned),
            failed_checks: serde_json::from_value(report["failed_checks"].take()).unwrap(),
            ..ended
        }
    }

    /// Reads the report of a command that has just ended.
    fn report(&self, arguments: &[&str]) -> Option<Value> {
        let default = match *arguments.first()? {
            "run" | "test" | "replay" | "check" => "runs",
            "soak" => "runs/soak",
            _ => return None,
        };
        let out = arguments.iter().copied().skip_while(|word| *word != "--out").nth(1);

        let report = fs::read(self.path(out.unwrap_or(default)).join("report.json")).ok()?;
        serde_json::from_slice::<Value>(&report).ok().filter(|report| report["cases"].is_array())
    }

    /// Runs a shell script as the user of the program.
    pub(crate) fn shell(&self, script: &str) -> Ended {
        Self::finish(self.command_of(Path::new("/bin/sh"), &["-c", script]))
    }

    /// Runs a shell script as the user of the test, who may be root.
    pub(crate) fn privileged_shell(&self, script: &str) -> Ended {
        Self::finish(self.privileged_command(Path::new("/bin/sh"), &["-c", script]))
    }

    fn finish(mut command: Command) -> Ended {
        let output = command.output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        // A quoted line is the output of a tested program.
        let mut own = text.lines().filter(|line| !line.trim_start().starts_with("| thread '"));
        assert!(own.all(|line| !line.contains("panicked")), "{text}");

        // Whether a run shows its progress depends on the load of the machine.
        let lines = text.split_inclusive('\n');
        let text = lines.filter(|line| !line.contains(": still running after ")).collect();
        Ended { code: output.status.code().unwrap(), text, ..Ended::default() }
    }

    /// Runs scenarios, which must succeed. Returns the batches of the summary.
    pub(crate) fn batches(&self, arguments: &[&str]) -> Vec<Value> {
        let output = self.command(&[&["run", "--json"], arguments].concat()).output().unwrap();
        let text = String::from_utf8([&*output.stdout, &output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(0), "{text}");

        let summary: Value = serde_json::from_slice(&output.stdout).unwrap();
        summary["batches"].as_array().unwrap().clone()
    }
}

/// A test that fails leaves its runs behind, since the failure may be hard to repeat.
impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.dir.disable_cleanup(true);
            eprintln!("the files of this test are in {}", self.dir.path().display());
        }
    }
}

impl Ended {
    /// The rest of the first line that has a label.
    #[track_caller]
    pub(crate) fn after(&self, label: &str) -> &str {
        let Some((_, rest)) = self.text.split_once(label) else {
            panic!("no `{label}` in:\n{}", self.text);
        };
        rest.lines().next().unwrap()
    }

    /// Checks that the command has failed because of these checks, among others, and that the
    /// output has this evidence.
    #[track_caller]
    pub(crate) fn fails(&self, checks: &[&str], evidence: &[&str]) {
        self.assert(1, evidence);
        for check in checks {
            let has_failed = self.failed_checks.iter().any(|failed| failed == check);
            assert!(has_failed, "{check} is not among {:?}:\n{}", self.failed_checks, self.text);
        }
    }

    /// Checks the exit code and the evidence, and compares the reason with its snapshot.
    #[track_caller]
    pub(crate) fn explains(&self, code: i32, evidence: &[&str]) {
        self.assert(code, evidence);
        let error = self.text.lines().find_map(|line| line.strip_prefix("error: "));
        snapshot::assert_reason(error.or(self.reason.as_deref()).expect(&self.text));
    }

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
    let tallies = batch["guarantees"].as_array().unwrap();
    let tally = tallies.iter().find(|tally| tally["guarantee"] == guarantee).unwrap();
    tally["first_violated"].is_u64()
}

#[expect(clippy::disallowed_methods, reason = "it waits for real processes")]
pub(crate) fn wait_until(what: &str, is_done: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_done() {
        assert!(began.elapsed() < Duration::from_secs(30), "not in time: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Number of processes with a certain command line. Its words end with zero bytes.
pub(crate) fn processes(is_wanted: impl Fn(&str) -> bool) -> usize {
    let entries = fs::read_dir("/proc").unwrap();
    let commands = entries.filter_map(|entry| fs::read(entry.ok()?.path().join("cmdline")).ok());
    commands.filter(|command| is_wanted(&String::from_utf8_lossy(command))).count()
}
