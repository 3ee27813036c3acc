//! Builds the programs that check a solution of a lab or search for a planted bug, and runs them
//! within limits of time and memory.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::Value;

use crate::files::read_toml;
use crate::sandbox::{self, Ended, Mount, Sandbox, limited};

/// Maximum duration of a build: the first one compiles all dependencies.
const BUILD_TIMEOUT: Duration = Duration::from_secs(30 * 60);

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
    /// A grader's isolation, and the directory of the submitted files that are no code.
    sandbox: Option<(Sandbox, PathBuf)>,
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

impl Programs {
    pub(crate) fn new(directory: &Path, cargo: &[&str]) -> Self {
        Self {
            directory: directory.to_owned(),
            cargo: cargo.iter().map(|&argument| argument.to_owned()).collect(),
            is_student: false,
            has_bugs: false,
            variant: None,
            sandbox: None,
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
        Self { has_bugs: true, ..Self::simulated(root).of_copy(copy) }
    }

    /// The same programs, from the sources of a copy.
    pub(crate) fn of_copy(self, copy: &Path) -> Self {
        Self { directory: copy.to_owned(), ..self }
    }

    /// The same programs with a planted variant.
    pub(crate) fn with_variant(&self, variant: &str) -> Self {
        Self { variant: Some(variant.to_owned()), ..self.clone() }
    }

    /// The same programs, built and run in a sandbox if there is one. A run sees `files`.
    pub(crate) fn within(&self, sandbox: Option<&Sandbox>, files: &Path) -> Self {
        Self { sandbox: sandbox.map(|it| (it.clone(), files.to_owned())), ..self.clone() }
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
        let source = &*self.directory;
        let mut command = match &self.sandbox {
            None => limited(source, env!("CARGO").as_ref()),
            Some((sandbox, _)) => {
                let target = self.cargo.iter().skip_while(|it| *it != "--target-dir").nth(1);
                let target = source.join(target.map_or("target", String::as_str));
                std::fs::create_dir_all(&target)?;
                sandbox
                    .cargo(&[Mount::Write(source, source), Mount::Write(&target, &target)], source)
            }
        };
        command.args(arguments).args(&self.cargo);
        command.args(packages.iter().flat_map(|package| ["-p", package]));
        command.arg("--message-format=json");
        let Ended { code, text } = sandbox::run(&mut command, "", BUILD_TIMEOUT)?;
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
        let (program, source) = (self.build(package, target)?, &self.directory);
        let mut command = match &self.sandbox {
            None => limited(source, &program),
            Some((sandbox, files)) => {
                let (histories, results) =
                    (source.join("checker/testdata"), source.join("target/lab"));
                let [program_file, files, histories] =
                    [&program, files, &histories].map(|it| Mount::Read(it, it));
                sandbox.command(
                    &[program_file, files, histories, Mount::Scratch(&results)],
                    source,
                    &program,
                )
            }
        };
        command.args(arguments);
        command.envs(variables.iter().map(|(name, value)| (name, value)));
        command.env("RUST_BACKTRACE", "0").env_remove("BUG");
        if let Some(variant) = &self.variant {
            command.env("BUG", variant);
        }
        sandbox::run(command.stderr(Stdio::null()), "", timeout)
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
