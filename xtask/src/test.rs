//! The test command, in three sizes.
//!
//! Two builds run side by side. The normal one has the tests with real clocks, processes and
//! servers, which often wait. The simulated one is optimized, and uses the processors meanwhile. In
//! the short size it is that of `cargo sim`, in the others a copy with planted bugs
//! (`planted.rs`).
//!
//! A test that `cargo test` ignores gives its reason: `#[ignore = "long"]` runs from the long size
//! on, `#[ignore = "nightly"]` only in the nightly size, and `#[ignore = "needs TOOL"]` where the
//! machine has that tool (`test/tools.rs`). A test may be both: `"long, needs ZooKeeper"`.

mod pages;
mod tally;
pub(crate) mod tools;

use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context, bail, ensure};
use serde_json::Value;

use self::tally::{Tally, results};
use crate::programs::{Executable, PACKAGES, Programs, executables};
use crate::steps::{captured, cargo, in_parallel, root, simulated, timed, with_low_priority};
use crate::{lab, score, tidy};

/// Packages whose integration tests run in the simulated build only.
const SIMULATED_ONLY: [&str; 2] = ["model", "sim"];

/// How many tests run. Each size includes the smaller ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Size {
    Short,
    /// A test of every feature.
    Long,
    /// Also repetitions: more seeds, more scenarios, more solutions of the course.
    Nightly,
}

/// Runs the tests, and prints their numbers in the last line. A failure does not stop the others.
pub(crate) fn run(size: Size) -> ExitCode {
    let run = Run { size, tally: Mutex::default() };
    run.step("tidy", || tidy::check(&root()));
    let ended = if size >= Size::Long {
        run.long()
    } else {
        in_parallel(|| run.normal(), || run.simulated())
    };
    let mut tally = run.tally();
    if let Err(error) = ended {
        tally.failed.push("build".to_owned());
        tally.errors.push(format!("{error:#}"));
    }
    for error in &tally.errors {
        eprintln!("error: {error}");
    }
    println!("{tally}");
    if tally.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// One run of the test command.
struct Run {
    size: Size,
    tally: Mutex<Tally>,
}

impl Run {
    fn long(&self) -> anyhow::Result<()> {
        let copy = lab::plant(&root())?;
        let programs = Programs::planted(&root(), &copy);
        in_parallel(
            || self.normal().and_then(|()| self.pages(&programs)),
            || self.planted(&copy, &programs),
        )
    }

    /// Runs the commands of the README and the tutorials. No planted bug is enabled.
    fn pages(&self, simulated: &Programs) -> anyhow::Result<()> {
        let xtask = std::env::current_exe()?;
        let programs = [
            ("splitbrain", xtask.with_file_name("splitbrain")),
            ("kv", xtask.with_file_name("kv")),
            ("xtask", xtask.with_file_name("xtask")),
            ("sim", simulated.build("sim", "bin")?),
            ("model", simulated.build("model", "bin")?),
        ];
        'pages: for (page, tools) in pages::PAGES {
            for tool in tools {
                if !self.has(tool, page)? {
                    continue 'pages;
                }
            }
            self.step(page, || pages::run(&root(), page, &programs));
        }
        Ok(())
    }

    fn normal(&self) -> anyhow::Result<()> {
        let with_rocksdb = self.size >= Size::Long && self.has("RocksDB", "tests of the engine")?;
        let test = |arguments: &[&str]| {
            let mut command = cargo(&[&["test", "--workspace"], arguments].concat());
            if with_rocksdb {
                enable_rocksdb(&mut command);
            } else if self.size == Size::Short {
                // The allocator takes two minutes to build.
                command.args(["--no-default-features"]);
                command
                    .args(["bench", "model", "sim"].into_iter().flat_map(|it| ["--exclude", it]));
            }
            command
        };
        for program in timed("build", || build(test(&["--tests", "--no-run"])))? {
            if program.target == "unit" || !SIMULATED_ONLY.contains(&&*program.package) {
                self.test(&program, false);
            }
        }
        if self.size >= Size::Long {
            self.step("examples in the documentation", || {
                captured(&mut test(&["--doc"])).map(drop)
            });
        }
        Ok(())
    }

    fn simulated(&self) -> anyhow::Result<()> {
        let test = simulated(&root(), "test", &["--no-run", "-p", "sim", "--test", "it"]);
        for program in timed("build, simulated", || build(with_low_priority(&test)))? {
            self.test(&program, true);
        }
        Ok(())
    }

    fn planted(&self, copy: &Path, programs: &Programs) -> anyhow::Result<()> {
        let mut test = simulated(copy, "test", &["--no-run", "--features", "model/planted"]);
        test.args(["--test", "it", "--test", "planted"]);
        test.args(PACKAGES.iter().flat_map(|package| ["-p", package]));
        let mut tests = timed("build, simulated", || build(with_low_priority(&test)))?;
        // The normal build runs those of the other packages. Only the labs need them here.
        tests.retain(|it| SIMULATED_ONLY.contains(&&*it.package));
        let run_tests = || {
            tests.iter().for_each(|program| self.test(program, true));
            Ok(())
        };
        // Many of the tests use one core. These steps use what they leave.
        in_parallel(run_tests, || {
            self.step("labs", lab::check_sample);
            self.step("planted bugs", || score::check(&root(), programs));
            // It succeeds if it visits every state, every property holds, and every milestone is
            // reached.
            self.step("the model within the quick bounds", || {
                let mut quick = Command::new(programs.build("model", "bin")?);
                captured(&mut with_low_priority(quick.args(["check", "--preset", "quick"])))
                    .map(drop)
            });
            Ok(())
        })
    }

    /// Runs the tests of a program, then those of its ignored tests that belong to this run.
    fn test(&self, program: &Executable, is_simulated: bool) {
        let Executable { package, target, .. } = program;
        let name = format!("{package}, {target}{}", if is_simulated { ", simulated" } else { "" });
        let failed_before = self.tally().failed.len();
        let tested = timed(&name, || {
            let (output, passed) = self.execute(program, is_simulated, &[])?;
            let mut chosen = Vec::new();
            for (test, result) in results(&output) {
                if result.starts_with("ignored") && self.wants(package, test, result)? {
                    chosen.push(test);
                }
            }
            if chosen.is_empty() {
                return passed;
            }
            chosen.extend(["--ignored", "--exact"]);
            let (_, also_passed) = self.execute(program, is_simulated, &chosen)?;
            if let (Err(first), Err(second)) = (&passed, &also_passed) {
                bail!("{first}\n{second}");
            }
            passed.and(also_passed)
        });
        if let Err(error) = tested {
            let mut tally = self.tally();
            if tally.failed.len() == failed_before {
                tally.failed.push(name); // The program itself has failed.
            }
            tally.errors.push(format!("{error:#}"));
        }
    }

    /// Runs a test program, and counts its tests. Returns its output, and the failures in it.
    fn execute(
        &self,
        program: &Executable,
        is_simulated: bool,
        arguments: &[&str],
    ) -> anyhow::Result<(String, anyhow::Result<()>)> {
        let mut command = Command::new(&program.path);
        command.args(arguments).current_dir(&program.directory).env_remove("BUG");
        if is_simulated {
            command = with_low_priority(&command);
        }
        let ended = command.stdin(Stdio::null()).output();
        let ended = ended.with_context(|| format!("cannot start {command:?}"))?;
        let output = String::from_utf8_lossy(&ended.stdout).into_owned();
        self.tally().add(&output);
        let failures =
            output.split_once("\nfailures:\n").map_or(&*output, |(_, failures)| failures);
        let passed = if ended.status.success() {
            Ok(())
        } else {
            let stderr = String::from_utf8_lossy(&ended.stderr);
            Err(anyhow::anyhow!(
                "{} ({})\n{stderr}{failures}",
                program.path.display(),
                ended.status
            ))
        };
        Ok((output, passed))
    }

    /// Whether an ignored test belongs to this run. `result` has its reasons.
    fn wants(&self, package: &str, test: &str, result: &str) -> anyhow::Result<bool> {
        let reasons: Vec<&str> = result.split(", ").skip(1).collect();
        let (size, rest) = match &reasons[..] {
            ["long", rest @ ..] => (Size::Long, rest),
            ["nightly", rest @ ..] => (Size::Nightly, rest),
            rest => (Size::Short, rest),
        };
        match rest {
            [] if size > Size::Short => Ok(self.size >= size),
            [reason] if let Some(tool) = reason.strip_prefix("needs ") => {
                Ok(self.size >= size && self.has(tool, &format!("{package}::{test}"))?)
            }
            _ => bail!("{test} is {result}; give `long` or `nightly`, `needs TOOL`, or both"),
        }
    }

    /// Whether the machine has a tool. If not, the test counts as skipped.
    fn has(&self, tool: &str, test: &str) -> anyhow::Result<bool> {
        let is_there = tools::is_there(tool)?;
        if !is_there {
            self.tally().skipped.entry(tool.to_owned()).or_default().push(test.to_owned());
        }
        Ok(is_there)
    }

    /// Runs a step that counts as one test.
    fn step(&self, name: &str, work: impl FnOnce() -> anyhow::Result<()>) {
        let ended = timed(name, work);
        let mut tally = self.tally();
        match ended {
            Ok(()) => tally.passed += 1,
            Err(error) => {
                tally.failed.push(name.to_owned());
                tally.errors.push(format!("{error:#}"));
            }
        }
    }

    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Adds the engine RocksDB to a cargo command, with Debian's library. The crate's own copy takes
/// many minutes to build.
pub(crate) fn enable_rocksdb(command: &mut Command) {
    command.args(["--features", "kv-server/rocksdb"]);
    command.env("ROCKSDB_LIB_DIR", format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH));
    command.env("ROCKSDB_INCLUDE_DIR", "/usr/include");
}

/// Runs a cargo command that builds tests. Returns the test programs.
fn build(mut command: Command) -> anyhow::Result<Vec<Executable>> {
    command.arg("--message-format=json-render-diagnostics").stderr(Stdio::inherit());
    let output = command.output().context("cannot start cargo")?;
    ensure!(output.status.success(), "the tests do not compile: see the messages above");
    let messages = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    let mut programs = executables(&messages.collect::<Result<Vec<Value>, _>>()?);
    programs.retain(|program| program.target != "bin");
    programs.sort_by(|a, b| (&b.target, &a.package).cmp(&(&a.target, &b.package)));
    Ok(programs)
}
