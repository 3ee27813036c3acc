//! Builds the programs that check a solution of a lab or search for a planted bug, and runs them
//! within limits of time and memory.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::Value;

use crate::files::read_toml;

/// Maximum address space of each process in KiB. The model checker needs less than 2 GiB for the
/// bounds of the labs.
const MEMORY_MAX_KIB: &str = "8388608";
/// Maximum size in bytes of the output that is kept.
const OUTPUT_MAX: u64 = 16 * 1024 * 1024;
/// Maximum duration of a build: the first one compiles all dependencies.
const BUILD_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Maximum processor time in seconds of each process of a build. It also ends compilers that
/// outlive their killed cargo.
const BUILD_CPU_MAX: &str = "1800";

/// Maximum duration of a single test. The product needs less than a second.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Cargo arguments of the simulated build. The alias `cargo sim` has the same.
pub(crate) const SIMULATED: [&str; 4] =
    ["--profile", "sim", "--config", "target.'cfg(all())'.rustflags=['--cfg','madsim']"];

/// The example of the checker that checks one guarantee of a history.
pub(crate) const CHECKER_EXAMPLE: &str = "guarantee";

/// Packages of a copy with planted bugs.
pub(crate) const PACKAGES: [&str; 4] = ["kv-core", "splitbrain-checker", "model", "sim"];

/// Programs of a source tree, built when they are needed.
#[derive(Clone)]
pub(crate) struct Programs {
    pub(crate) directory: PathBuf,
    /// Arguments of cargo that select the profile and the target directory.
    cargo: Vec<String>,
    /// Whether a student's functions are compiled: with the profile `lab`.
    is_student: bool,
    /// Whether the source tree is a copy with planted bugs.
    has_bugs: bool,
    /// The planted variant that the programs choose at run time.
    variant: Option<String>,
    built: Arc<Mutex<Vec<Executable>>>,
}

/// A program that cargo has built.
#[derive(Clone, Debug)]
pub(crate) struct Executable {
    pub(crate) package: String,
    /// `bin`, `unit` for the unit tests of a library or a program, or the name of an example or an
    /// integration test.
    pub(crate) target: String,
    pub(crate) path: PathBuf,
    /// Directory of the package.
    pub(crate) directory: PathBuf,
}

/// The sources do not compile.
#[derive(Debug)]
pub(crate) struct CompileErrors(Vec<Value>);

impl CompileErrors {
    /// The file and the byte of each error.
    pub(crate) fn places(&self) -> impl Iterator<Item = (&str, usize)> {
        let errors = self.0.iter().map(|it| &it["message"]).filter(|it| it["level"] == "error");
        let spans = errors.filter_map(|error| error["spans"].as_array()).flatten();
        spans.filter(|span| span["is_primary"] == true).filter_map(|span| {
            Some((span["file_name"].as_str()?, usize::try_from(span["byte_start"].as_u64()?).ok()?))
        })
    }
}

impl std::fmt::Display for CompileErrors {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &*rendered(&self.0, "error") {
            "" => f.write_str(
                "the build failed without an error in the sources: see the message of cargo, or limits of memory and time",
            ),
            errors => write!(f, "the sources do not compile:\n{errors}"),
        }
    }
}

impl std::error::Error for CompileErrors {}

/// Result of a program.
pub(crate) struct Ended {
    /// The exit code. `None` after the time limit, or a signal.
    pub(crate) code: Option<i32>,
    /// Standard output and standard error.
    pub(crate) text: String,
}

impl Programs {
    pub(crate) fn new(directory: &Path, cargo: &[&str]) -> Self {
        Self {
            directory: directory.to_owned(),
            cargo: cargo.iter().map(|&argument| argument.to_owned()).collect(),
            is_student: false,
            has_bugs: false,
            variant: None,
            built: Arc::default(),
        }
    }

    /// The programs with a student's functions.
    pub(crate) fn of_student(directory: &Path, cargo: &[&str]) -> Self {
        Self { is_student: true, ..Self::new(directory, cargo) }
    }

    /// The simulated programs of the repository. They share their dependencies with `cargo sim`.
    pub(crate) fn simulated(root: &Path) -> Self {
        let target = root.join("target/sim").to_string_lossy().into_owned();
        Self::new(root, &[&SIMULATED[..], &["--target-dir", &target]].concat())
    }

    /// The simulated programs of a copy with planted bugs.
    pub(crate) fn planted(root: &Path, copy: &Path) -> Self {
        Self { directory: copy.to_owned(), has_bugs: true, ..Self::simulated(root) }
    }

    /// The same programs with a planted variant.
    pub(crate) fn with_variant(&self, variant: &str) -> Self {
        Self { variant: Some(variant.to_owned()), ..self.clone() }
    }

    /// Builds a program of a package: its `bin`, [`CHECKER_EXAMPLE`], or an integration test.
    ///
    /// # Errors
    /// Contains the errors of the compiler.
    pub(crate) fn build(&self, package: &str, target: &str) -> anyhow::Result<PathBuf> {
        let mut built = self.built.lock().unwrap_or_else(PoisonError::into_inner);
        let find = |built: &[Executable]| {
            let found = built.iter().find(|it| it.package == package && it.target == target);
            found.map(|it| it.path.clone())
        };
        if find(&built).is_none() {
            built.extend(executables(&self.build_target(package, target)?));
        }
        find(&built).with_context(|| format!("cargo built no program {package} {target}"))
    }

    fn build_target(&self, package: &str, target: &str) -> anyhow::Result<Vec<Value>> {
        let mut arguments = match target {
            // With `--examples`, the dependencies have the same features as for the copy's tests.
            "bin" | CHECKER_EXAMPLE if self.has_bugs => vec!["build", "--bins", "--examples"],
            "bin" => vec!["build"],
            CHECKER_EXAMPLE => vec!["build", "--example", target],
            test => vec!["test", "--no-run", "--test", test],
        };
        if self.is_student {
            arguments.extend(["--profile", "lab"]);
        }
        if !self.has_bugs {
            return self.cargo(&arguments, &[package]);
        }
        // Cargo would compile everything again for each selection of packages and features.
        arguments.extend(["--features", "model/planted"]);
        self.cargo(&arguments, &PACKAGES)
    }

    /// Runs cargo on some packages, and returns its messages.
    ///
    /// # Errors
    /// Contains the errors of the compiler.
    pub(crate) fn cargo(
        &self,
        arguments: &[&str],
        packages: &[&str],
    ) -> anyhow::Result<Vec<Value>> {
        let mut command = limited(env!("CARGO").as_ref(), BUILD_CPU_MAX);
        command.args(arguments).args(&self.cargo);
        command.args(packages.iter().flat_map(|package| ["-p", package]));
        command.arg("--message-format=json").current_dir(&self.directory);
        let Ended { code, text } = run(&mut command, BUILD_TIMEOUT)?;
        let messages = text.lines().filter_map(|line| serde_json::from_str(line).ok());
        let messages: Vec<Value> = messages.collect();
        if code == Some(0) { Ok(messages) } else { Err(CompileErrors(messages).into()) }
    }

    /// Runs a single test, in a process of its own.
    ///
    /// # Errors
    /// When there is no such test, or it does not compile.
    pub(crate) fn run_test(&self, program: (&str, &str), test: &str) -> anyhow::Result<Ended> {
        let arguments = ["--exact", test, "--test-threads=1"];
        let ended = self.run(program, &arguments, &[], TEST_TIMEOUT)?;
        let (package, target) = program;
        ensure!(
            ended.text.contains("running 1 test\n"),
            "`cargo test -p {package} --test {target}` has no test `{test}`"
        );
        Ok(ended)
    }

    /// Builds a program, and runs it in the source tree.
    pub(crate) fn run(
        &self,
        (package, target): (&str, &str),
        arguments: &[&str],
        variables: &[(&str, String)],
        timeout: Duration,
    ) -> anyhow::Result<Ended> {
        let mut command = limited(&self.build(package, target)?, "unlimited");
        command.args(arguments).current_dir(&self.directory);
        command.envs(variables.iter().map(|(name, value)| (name, value)));
        command.env("RUST_BACKTRACE", "0").env_remove("BUG");
        if let Some(variant) = &self.variant {
            command.env("BUG", variant);
        }
        run(command.stderr(Stdio::null()), timeout)
    }
}

/// The programs in the messages of cargo.
pub(crate) fn executables(messages: &[Value]) -> Vec<Executable> {
    let executable = |message: &Value| {
        let path = PathBuf::from(message["executable"].as_str()?);
        let target =
            match (message["target"]["kind"][0].as_str()?, message["profile"]["test"] == true) {
                ("test" | "example", _) => message["target"]["name"].as_str()?,
                (_, true) => "unit",
                ("bin", false) => "bin",
                _ => return None,
            };
        let manifest = Path::new(message["manifest_path"].as_str()?);
        let package: toml::Table = read_toml(manifest).ok()?;
        let package = package.get("package")?.get("name")?.as_str()?.to_owned();
        Some(Executable {
            package,
            target: target.to_owned(),
            path,
            directory: manifest.parent()?.to_owned(),
        })
    };
    messages.iter().filter_map(executable).collect()
}

/// The compiler's messages of a level, as text.
pub(crate) fn rendered(messages: &[Value], level: &str) -> String {
    let messages = messages.iter().map(|message| &message["message"]);
    let of_level = messages.filter(|message| message["level"] == level);
    of_level.filter_map(|message| message["rendered"].as_str()).collect()
}

/// A command that runs a program with limited memory, and with limited processor time for each
/// process.
fn limited(program: &Path, cpu_max: &str) -> Command {
    let mut command = Command::new("sh");
    let limits = "ulimit -v \"$0\" 2>/dev/null; ulimit -t \"$1\"; shift; exec \"$@\"";
    command.args(["-c", limits, MEMORY_MAX_KIB, cpu_max]);
    command.arg(program);
    command
}

/// Runs a command to its end, or kills it after the timeout.
fn run(command: &mut Command, timeout: Duration) -> anyhow::Result<Ended> {
    let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
    let mut child = child.with_context(|| format!("cannot start {command:?}"))?;
    let mut output = child.stdout.take().context("the output is a pipe")?;
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        let mut kept = Vec::new();
        let read = output.by_ref().take(OUTPUT_MAX).read_to_end(&mut kept);
        let _ = read.and_then(|_| io::copy(&mut output, &mut io::sink()));
        let _ = sender.send(kept);
    });
    // The output ends with the process.
    let (text, is_late) = match receiver.recv_timeout(timeout) {
        Ok(text) => (text, false),
        Err(_) => {
            child.kill()?;
            (receiver.recv()?, true)
        }
    };
    let status = child.wait()?;
    Ok(Ended {
        code: status.code().filter(|_| !is_late),
        text: String::from_utf8_lossy(&text).into_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str, timeout: Duration) -> Ended {
        run(limited("sh".as_ref(), "10").args(["-c", script]), timeout).unwrap()
    }

    #[test]
    fn program_ends_by_itself_or_at_a_limit() {
        let minute = Duration::from_secs(60);
        let ended = shell("echo fine; exit 3", minute);
        assert_eq!((ended.code, &*ended.text), (Some(3), "fine\n"));
        let endless = shell("while :; do :; done", Duration::from_millis(50));
        assert_eq!(endless.code, None);
        let limits = shell("ulimit -v; ulimit -t", minute);
        assert_eq!(limits.text, format!("{MEMORY_MAX_KIB}\n10\n"));
    }
}
