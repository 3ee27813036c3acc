//! Builds the programs that check a solution of a lab or search for a planted bug, and runs them
//! within limits of time and memory.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use parking_lot::Mutex;
use serde_json::Value;

use crate::files::read_toml;
use crate::process::{self, Ended, limited};
use crate::sandbox::{Mount, Sandbox};

/// Maximum duration of a build: the first one compiles all dependencies.
const BUILD_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Maximum duration of a single test. The product needs less than a second.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Cargo arguments of the simulated build. The alias `cargo sim` has the same.
pub const SIMULATED: [&str; 4] =
    ["--profile", "sim", "--config", "target.'cfg(all())'.rustflags=['--cfg','madsim']"];

/// The packages in which a search of the model and a random run spend their time. A student's build
/// optimizes only these, which the time limits of the labs assume.
const OPTIMIZED: [&str; 9] = [
    "kv-core",
    "kv-audit",
    "model",
    "stateright",
    "ahash",
    "bytes",
    "dashmap",
    "rand",
    "rand_chacha",
];

/// Packages of a copy with planted bugs.
pub const PACKAGES: [&str; 4] = ["kv-core", "splitbrain-checker", "model", "sim"];

/// A program of a package.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Target<'a> {
    pub package: &'a str,
    /// As in [`Executable::target`].
    pub name: &'a str,
}

impl Target<'_> {
    pub const SIMULATOR: Self = Self { package: "sim", name: "bin" };
    pub const MODEL: Self = Self { package: "model", name: "bin" };
    /// The tests that search for planted bugs with the models.
    pub const MODEL_BUGS: Self = Self { package: "model", name: "planted" };
    pub const CORE_TESTS: Self = Self { package: "kv-core", name: "it" };
    /// The example of the checker that checks one guarantee of a history.
    pub const CHECKER: Self = Self { package: "splitbrain-checker", name: "guarantee" };
}

/// How a source tree is compiled.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Build {
    /// With the profile `dev`, which is incremental and checks for overflows.
    Student,
    /// As `cargo sim` does.
    Simulated,
    /// As `cargo sim` does, in a copy with planted bugs.
    Planted,
}

#[derive(Clone)]
struct Isolation {
    sandbox: Sandbox,
    /// Directory of the submitted files that are not code.
    answers: PathBuf,
}

/// Programs of a source tree, built when they are needed.
#[derive(Clone)]
pub struct Programs {
    pub(crate) directory: PathBuf,
    build: Build,
    /// `None` leaves the choice to cargo.
    target_dir: Option<PathBuf>,
    /// The planted variant that the programs choose at run time.
    variant: Option<String>,
    isolation: Option<Isolation>,
    /// Shared among clones, since all variants are in the same programs.
    built: Arc<Mutex<Vec<Executable>>>,
}

/// A program that cargo has built.
#[derive(Clone, Debug)]
pub struct Executable {
    pub package: String,
    /// `bin`, `unit` for the unit tests of a library or a program, or the name of an example or an
    /// integration test.
    pub target: String,
    pub path: PathBuf,
    /// Directory of the package.
    pub directory: PathBuf,
}

/// Why a build failed.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// Has the JSON messages of cargo.
    #[error("the sources do not compile:\n{}", rendered(.0, "error"))]
    Sources(Vec<Value>),
    #[error(
        "the build failed without an error in the sources: see the message of cargo, or limits of \
         memory and time"
    )]
    Aborted,
}

impl BuildError {
    /// The file and the byte of each error of the compiler.
    pub fn places(&self) -> Vec<(&str, usize)> {
        let Self::Sources(messages) = self else { return Vec::new() };

        let mut places = Vec::new();
        for error in diagnostics(messages, "error") {
            for span in error["spans"].as_array().into_iter().flatten() {
                if span["is_primary"] == true
                    && let Some(file) = span["file_name"].as_str()
                    && let Some(byte) = span["byte_start"].as_u64()
                {
                    places.push((file, byte as usize));
                }
            }
        }
        places
    }
}

impl Programs {
    fn new(directory: &Path, build: Build, target_dir: Option<PathBuf>) -> Self {
        Self {
            directory: directory.to_owned(),
            build,
            target_dir,
            variant: None,
            isolation: None,
            built: Arc::default(),
        }
    }

    /// The programs with a student's functions.
    pub(crate) fn of_student(directory: &Path, target_dir: Option<PathBuf>) -> Self {
        Self::new(directory, Build::Student, target_dir)
    }

    /// The simulated programs of the repository. They share their dependencies with `cargo sim`.
    pub fn simulated(root: &Path) -> Self {
        Self::new(root, Build::Simulated, Some(root.join("target/sim")))
    }

    /// The simulated programs of a copy with planted bugs.
    pub fn planted(root: &Path, copy: &Path) -> Self {
        Self { build: Build::Planted, ..Self::simulated(root).of_copy(copy) }
    }

    /// The same programs, from the sources of a copy.
    pub fn of_copy(self, copy: &Path) -> Self {
        Self { directory: copy.to_owned(), ..self }
    }

    /// The same programs with a planted variant.
    pub fn with_variant(&self, variant: &str) -> Self {
        Self { variant: Some(variant.to_owned()), ..self.clone() }
    }

    /// The same programs, built and run in a sandbox if there is one. A run sees `answers`.
    pub(crate) fn within(&self, sandbox: Option<&Sandbox>, answers: &Path) -> Self {
        let isolation =
            sandbox.cloned().map(|sandbox| Isolation { sandbox, answers: answers.to_owned() });
        Self { isolation, ..self.clone() }
    }

    /// Builds a program unless that is done, and returns its path.
    ///
    /// # Errors
    /// A [`BuildError`] if cargo fails.
    pub fn build(&self, target: Target<'_>) -> anyhow::Result<PathBuf> {
        let Target { package, name } = target;
        let is_wanted = |program: &Executable| program.package == package && program.target == name;

        // The lock is held during the build, so that two threads do not both start it.
        let mut built = self.built.lock();
        if !built.iter().any(is_wanted) {
            built.extend(executables(&self.build_target(target)?));
        }

        match built.iter().find(|program| is_wanted(program)) {
            Some(program) => Ok(program.path.clone()),
            None => bail!("cargo built no program {package} {name}"),
        }
    }

    fn build_target(&self, target: Target<'_>) -> anyhow::Result<Vec<Value>> {
        let is_example = target == Target::CHECKER;
        let is_test = !is_example && target.name != "bin";
        let mut arguments = if is_test {
            vec!["test", "--no-run", "--test", target.name]
        } else if self.build == Build::Planted {
            // With `--examples`, the dependencies have the same features as for the copy's tests.
            vec!["build", "--bins", "--examples"]
        } else if is_example {
            vec!["build", "--example", target.name]
        } else {
            vec!["build"]
        };
        if self.build != Build::Planted {
            return self.cargo(&arguments, &[target.package]);
        }

        // Cargo would compile everything again for each selection of packages and features.
        arguments.extend(["--features", "model/planted"]);
        self.cargo(&arguments, &PACKAGES)
    }

    /// Runs cargo on some packages, and returns its messages.
    ///
    /// # Errors
    /// A [`BuildError`] if cargo fails.
    pub fn cargo(&self, arguments: &[&str], packages: &[&str]) -> anyhow::Result<Vec<Value>> {
        let mut command = self.cargo_command()?;
        command.args(arguments).arg("--message-format=json");
        command.args(packages.iter().flat_map(|package| ["-p", package]));
        if let Some(target_dir) = &self.target_dir {
            command.arg("--target-dir").arg(target_dir);
        }
        if self.build == Build::Student {
            for package in OPTIMIZED {
                command.arg("--config").arg(format!("profile.dev.package.{package}.opt-level=1"));
            }
        } else {
            command.args(SIMULATED);
        }

        let Ended { code, text } = process::run(&mut command, "", BUILD_TIMEOUT)?;
        let messages: Vec<Value> =
            text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        if code == Some(0) {
            Ok(messages)
        } else if diagnostics(&messages, "error").next().is_some() {
            Err(BuildError::Sources(messages).into())
        } else {
            Err(BuildError::Aborted.into())
        }
    }

    /// Cargo in the source tree, without arguments.
    fn cargo_command(&self) -> anyhow::Result<Command> {
        let source = &*self.directory;
        let Some(Isolation { sandbox, .. }) = &self.isolation else {
            return Ok(limited(source, env!("CARGO").as_ref()));
        };

        // Only a directory that exists can be mounted.
        let target = self.target_dir.clone().unwrap_or_else(|| source.join("target"));
        std::fs::create_dir_all(&target)?;
        Ok(sandbox.cargo(&[Mount::Write(source, source), Mount::Write(&target, &target)], source))
    }

    /// Runs a single test, in a process of its own.
    ///
    /// # Errors
    /// When there is no such test, or it does not compile.
    pub fn run_test(&self, target: Target<'_>, test: &str) -> anyhow::Result<Ended> {
        let arguments = ["--exact", test, "--test-threads=1"];
        let ended = self.run(target, &arguments, &[], TEST_TIMEOUT)?;

        // A test program also succeeds if its filter matches nothing.
        let Target { package, name } = target;
        ensure!(
            ended.text.contains("running 1 test\n"),
            "`cargo test -p {package} --test {name}` has no test `{test}`"
        );
        Ok(ended)
    }

    /// Builds a program, and runs it in the source tree.
    pub fn run(
        &self,
        target: Target<'_>,
        arguments: &[&str],
        variables: &[(&str, String)],
        timeout: Duration,
    ) -> anyhow::Result<Ended> {
        let program = self.build(target)?;
        let source = &self.directory;
        let mut command = match &self.isolation {
            None => limited(source, &program),
            Some(Isolation { sandbox, answers }) => {
                // The sources are not mounted: they contain the solutions.
                let histories = source.join("checker/testdata");
                let results = source.join("target/lab");
                let mounts = [
                    Mount::Read(&program, &program),
                    Mount::Read(answers, answers),
                    Mount::Read(&histories, &histories),
                    Mount::Scratch(&results),
                ];
                sandbox.command(&mounts, source, &program)
            }
        };

        command.args(arguments);
        command.envs(variables.iter().map(|(name, value)| (name, value)));
        command.env("RUST_BACKTRACE", "0").env_remove("BUG");
        if let Some(variant) = &self.variant {
            command.env("BUG", variant);
        }
        process::run(command.stderr(Stdio::null()), "", timeout)
    }
}

/// The programs in the messages of cargo.
pub fn executables(messages: &[Value]) -> Vec<Executable> {
    messages.iter().filter_map(executable).collect()
}

fn executable(message: &Value) -> Option<Executable> {
    let path = PathBuf::from(message["executable"].as_str()?);
    let target = match message["target"]["kind"][0].as_str()? {
        "test" | "example" => message["target"]["name"].as_str()?,
        _ if message["profile"]["test"] == true => "unit",
        "bin" => "bin",
        _ => return None,
    };

    let manifest_path = Path::new(message["manifest_path"].as_str()?);
    let manifest: toml::Table = read_toml(manifest_path).ok()?;
    Some(Executable {
        package: manifest.get("package")?.get("name")?.as_str()?.to_owned(),
        target: target.to_owned(),
        path,
        directory: manifest_path.parent()?.to_owned(),
    })
}

/// The compiler's messages of a level, among those of cargo.
fn diagnostics<'a>(messages: &'a [Value], level: &str) -> impl Iterator<Item = &'a Value> {
    messages
        .iter()
        .map(|message| &message["message"])
        .filter(move |message| message["level"] == level)
}

/// The compiler's messages of a level, as text.
pub fn rendered(messages: &[Value], level: &str) -> String {
    diagnostics(messages, level).filter_map(|message| message["rendered"].as_str()).collect()
}

/// Rejects `RUSTFLAGS` in the environment, which would silently replace the flags that enable the
/// simulator.
pub fn refuse_rustflags(flags: Option<&OsStr>) -> anyhow::Result<()> {
    match flags {
        Some(flags) if !flags.is_empty() => bail!(
            "RUSTFLAGS is set in the environment ({}), and would replace the flags that enable the \
             simulator; unset it, and run the command again",
            flags.to_string_lossy()
        ),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rustflags_in_the_environment_are_refused() {
        assert!(refuse_rustflags(None).is_ok());
        assert!(refuse_rustflags(Some("".as_ref())).is_ok());
        let refusal = refuse_rustflags(Some("-Ctarget-cpu=native".as_ref())).unwrap_err();
        assert!(refusal.to_string().contains("unset it"), "{refusal}");
    }
}
