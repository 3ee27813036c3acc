//! The test command, in two sizes, and the tests of the night.
//!
//! Two builds run side by side. The normal one has the tests with real clocks, processes and
//! servers, which often wait. The simulated one is optimized, and uses the processors meanwhile. In
//! the short size it is that of `cargo sim`, otherwise a copy with planted bugs
//! (`grader::planted`).
//!
//! The short size needs only Rust. The others use cargo-nextest where it is installed.
//!
//! A test that `cargo test` ignores gives its reason: `#[ignore = "long"]` runs from the long size
//! on, `#[ignore = "nightly"]` only in `nightly.rs`, and `#[ignore = "needs TOOL"]` where the
//! machine has that tool (`test/tools.rs`). A test may be both: `"long, needs ZooKeeper"`.

mod libtest;
mod nextest;
pub(crate) mod pages;
mod tally;
mod times;
pub(crate) mod tools;

use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail, ensure};
use grader::files::root;
use grader::programs::{Executable, PACKAGES, Programs, Target};
use parking_lot::Mutex;

use self::libtest::{Outcome, Test};
use self::pages::Labs;
use self::tally::Tally;
use self::times::Times;
use crate::steps::{build, captured, in_parallel, simulated, timed, with_low_priority};
use crate::workspace::{for_store, for_workspace};
use crate::{bugs, lint, tidy};

/// Packages whose integration tests run in the simulated build only.
pub(crate) const SIMULATED_ONLY: [&str; 2] = ["model", "sim"];

/// Packages whose tests in the normal build belong to the long size, since it does not optimize.
pub(crate) const SLOW_IN_NORMAL_BUILD: [&str; 2] = ["bench", "model"];

/// How many tests run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Size {
    Short,
    /// A test of every feature, those of the short size included.
    Long,
    /// Only repetitions: more seeds, more scenarios, more solutions of the course.
    Nightly,
}

/// A share of CI that can run on a machine of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(crate) enum Part {
    /// `cargo xtask tidy`, and in the long size the format and the lints.
    Lint,
    /// The store, with real processes and servers. Alone, it builds no test bed.
    Store,
    /// The program `splitbrain`, with nodes, real servers and containers.
    Servers,
    /// All other crates, among them the checker, the tracer and the grader.
    Crates,
    /// The simulator, the models, the planted bugs and the labs.
    Simulated,
    /// The examples of the API documentation, the README and the tutorials.
    Examples,
}

impl Part {
    /// Its name on the command line.
    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// The part that runs a package's tests in the normal build.
    pub(crate) fn of(package: &str) -> Self {
        if package == "splitbrain" {
            Self::Servers
        } else if package.starts_with("kv") {
            Self::Store
        } else {
            Self::Crates
        }
    }
}

/// Which tests run.
pub(crate) struct Selection<'a> {
    pub(crate) size: Size,
    pub(crate) parts: &'a [Part],
    pub(crate) is_chosen: &'a Filter<'a>,
    /// Whether the run passes although a test lacks its tool.
    pub(crate) may_skip: bool,
}

/// Runs the tests, and prints their numbers in the last line. A failure does not stop the others.
pub(crate) fn run(selection: Selection<'_>) -> ExitCode {
    let Selection { size, parts, is_chosen, may_skip } = selection;
    let run = Run { size, parts, is_chosen, times: Times::new(), tally: Mutex::default() };
    if run.includes(Part::Lint) {
        run.lint();
    }
    let ended = if size >= Size::Long {
        run.long()
    } else {
        in_parallel(|| run.normal(), || run.simulated())
    };

    let tally = run.finish(ended, may_skip);
    if tally.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs those nightly tests of a build whose `PACKAGE::NAME` is chosen.
///
/// # Errors
/// If one fails or lacks its tool, or if there is none.
pub(crate) fn run_nightly(build: Build, is_chosen: &Filter<'_>) -> anyhow::Result<()> {
    let parts: &[Part] = match build {
        Build::Normal => &[Part::Store, Part::Servers, Part::Crates],
        Build::Simulated => &[Part::Simulated],
    };
    let run =
        Run { size: Size::Nightly, parts, is_chosen, times: Times::new(), tally: Mutex::default() };

    let ended = run.long();
    let tally = run.finish(ended, false);
    ensure!(tally.failed.is_empty(), "tests have failed");
    ensure!(tally.passed > 0, "no test belongs to this part; correct it in xtask/src/nightly.rs");
    Ok(())
}

/// Selects tests by their `PACKAGE::NAME`.
pub(crate) type Filter<'a> = dyn Fn(&str) -> bool + Sync + 'a;

/// The build that a test program belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Build {
    Normal,
    Simulated,
}

impl Build {
    fn title(self, name: &str) -> String {
        if self == Self::Simulated { format!("{name}, simulated") } else { name.to_owned() }
    }

    /// Load cannot disturb a simulated test, but it can fail one with a real clock.
    fn prioritized(self, tests: Command) -> Command {
        if self == Self::Simulated { with_low_priority(&tests) } else { tests }
    }
}

/// One run of the test command.
struct Run<'a> {
    size: Size,
    parts: &'a [Part],
    is_chosen: &'a Filter<'a>,
    times: Times,
    tally: Mutex<Tally>,
}

impl Run<'_> {
    fn includes(&self, part: Part) -> bool {
        self.parts.contains(&part)
    }

    /// Prints the times, the errors and the numbers of the tests.
    fn finish(self, built: anyhow::Result<()>, may_skip: bool) -> Tally {
        self.times.print();

        let mut tally = self.tally.into_inner();
        if let Err(error) = built {
            tally.fail("build", &error);
        }
        if !may_skip {
            tally.refuse_skipped();
        }

        for error in &tally.errors {
            eprintln!("error: {error}");
        }
        println!("{tally}");
        tally
    }

    fn lint(&self) {
        self.step("tidy", || tidy::check(&root()));
        if self.size == Size::Short {
            return;
        }

        self.step("Rust's format and lints", lint::rust);
        let name = "lints of other languages";
        if self.has("linters", name).expect("it is in the list of tools") {
            self.step(name, || lint::scripts::check(&root()));
        }
    }

    /// Runs the long or the nightly size.
    fn long(&self) -> anyhow::Result<()> {
        if !self.includes(Part::Simulated) && !self.includes(Part::Examples) {
            return self.normal();
        }

        let copy = grader::lab::plant(&root())?;
        let programs = Programs::planted(&root(), &copy);
        in_parallel(
            || self.normal().and_then(|()| self.pages(&programs)),
            || self.planted(&copy, &programs),
        )
    }

    /// Runs the commands of the README and the tutorials. No planted bug is enabled.
    fn pages(&self, simulated: &Programs) -> anyhow::Result<()> {
        if !self.includes(Part::Examples) {
            return Ok(());
        }

        // The normal build has put its programs beside this one.
        let xtask = std::env::current_exe()?;
        let programs = [
            ("splitbrain", xtask.with_file_name("splitbrain")),
            ("kv", xtask.with_file_name("kv")),
            ("lab", xtask.with_file_name("lab")),
            ("xtask", xtask.with_file_name("xtask")),
            ("sim", simulated.build(Target::SIMULATOR)?),
            ("model", simulated.build(Target::MODEL)?),
        ];

        'pages: for (page, tools) in pages::PAGES {
            for tool in tools {
                if !self.has(tool, page)? {
                    continue 'pages;
                }
            }
            self.step(page, || pages::run(&root(), page, &programs, Labs::LookedUp));
        }
        Ok(())
    }

    /// Runs the tests of the normal build.
    fn normal(&self) -> anyhow::Result<()> {
        if self.parts.iter().all(|part| matches!(part, Part::Lint | Part::Simulated)) {
            return Ok(());
        }

        // Any other part needs the whole workspace, since tests start programs of other packages.
        let cargo = if self.parts == [Part::Store] { for_store } else { for_workspace };

        // A build without RocksDB lacks the tests of that engine, so they count as skipped here.
        if self.size >= Size::Long && self.includes(Part::Store) {
            self.has("RocksDB", "tests of the engine")?;
        }

        let test = || cargo(&["test", "--tests", "--no-run"]);
        let mut programs = timed("build", || build_tests(test()))?;
        programs.retain(|Executable { package, target, .. }| {
            let is_simulated = target != "unit" && SIMULATED_ONLY.contains(&&**package);
            let is_slow = self.size == Size::Short && SLOW_IN_NORMAL_BUILD.contains(&&**package);
            self.includes(Part::of(package)) && !is_simulated && !is_slow
        });
        self.test(&test(), programs, Build::Normal)?;

        if self.size >= Size::Long && self.includes(Part::Examples) {
            self.step("examples in the documentation", || {
                captured(&mut cargo(&["test", "--doc"])).map(drop)
            });
        }
        Ok(())
    }

    /// Runs the tests of the simulator in the build of `cargo sim`.
    fn simulated(&self) -> anyhow::Result<()> {
        if !self.includes(Part::Simulated) {
            return Ok(());
        }

        let test = simulated(&root(), "test", &["--no-run", "-p", "sim", "--test", "it"]);
        let programs = timed("build, simulated", || build_tests(with_low_priority(&test)))?;
        self.test(&test, programs, Build::Simulated)
    }

    /// Runs the tests of the simulator and the models in a copy with planted bugs.
    fn planted(&self, copy: &Path, programs: &Programs) -> anyhow::Result<()> {
        if !self.includes(Part::Simulated) {
            return Ok(());
        }

        let mut test = simulated(copy, "test", &["--no-run", "--features", "model/planted"]);
        test.args(["--test", "it", "--test", "planted"]);
        test.args(PACKAGES.iter().flat_map(|package| ["-p", package]));
        let mut tests = timed("build, simulated", || build_tests(with_low_priority(&test)))?;

        // The normal build runs those of the other packages. Only the labs need them here.
        tests.retain(|program| SIMULATED_ONLY.contains(&&*program.package));
        let run_tests = || self.test(&test, tests, Build::Simulated);
        if self.size == Size::Nightly {
            return run_tests();
        }

        // Many of the tests use one core. These steps use what they leave.
        in_parallel(run_tests, || {
            self.step("labs", || grader::check::sample(&root()));
            self.step("planted bugs", || bugs::check(&root(), programs));
            Ok(())
        })
    }

    /// Runs those tests of some programs that belong to this run, and counts them. `cargo` is the
    /// command that has built the programs.
    fn test(&self, cargo: &Command, programs: Vec<Executable>, build: Build) -> anyhow::Result<()> {
        let mut chosen = Vec::new();
        for program in programs {
            let mut names = Vec::new();
            for test in libtest::list(&program)? {
                if self.wants(&program.package, &test)? {
                    names.push(test.name);
                }
            }
            if !names.is_empty() {
                chosen.push((program, names));
            }
        }

        if self.size > Size::Short && !chosen.is_empty() && tools::is_there("nextest")? {
            let profile = if self.size == Size::Nightly { "nightly" } else { "default" };
            let command = build.prioritized(nextest::command(cargo, profile, &chosen));
            let count = chosen.iter().map(|(_, names)| names.len()).sum();
            self.count_all(&build.title("tests"), "", || nextest::run(command, count));
            return Ok(());
        }

        for (program, names) in &chosen {
            let mut command = build.prioritized(libtest::command(program));

            // Many of these sleep. In the long size, the simulated build takes the cores meanwhile.
            if self.size == Size::Short && Part::of(&program.package) == Part::Servers {
                let threads = 2 * std::thread::available_parallelism()?.get();
                command.arg(format!("--test-threads={threads}"));
            }

            let Executable { package, target, .. } = program;
            let title = build.title(&format!("{package}, {target}"));
            self.count_all(&title, &format!("{package}::"), || libtest::run(command, names));
        }
        Ok(())
    }

    /// Runs some tests, and counts each of them, with a prefix before its name.
    fn count_all(
        &self,
        title: &str,
        prefix: &str,
        tests: impl FnOnce() -> anyhow::Result<Vec<Outcome>>,
    ) {
        let outcomes = match timed(title, tests) {
            Ok(outcomes) => outcomes,
            Err(error) => return self.tally.lock().fail(title, &error),
        };
        for Outcome { name, time, failure } in outcomes {
            let name = format!("{prefix}{name}");
            self.count(&name, time, failure.map(|output| anyhow!("{name}\n{output}")));
        }
    }

    /// Whether a test belongs to this run.
    fn wants(&self, package: &str, test: &Test) -> anyhow::Result<bool> {
        let name = format!("{package}::{}", test.name);
        let reasons: Vec<&str> = test.ignore_message.split(", ").collect();
        let (size, rest) = match &reasons[..] {
            _ if !test.ignore => (Size::Short, &[][..]),
            ["long", rest @ ..] => (Size::Long, rest),
            ["nightly", rest @ ..] => (Size::Nightly, rest),
            rest => (Size::Short, rest),
        };

        let has_the_size = size == self.size || (size, self.size) == (Size::Short, Size::Long);
        let belongs = has_the_size && (self.is_chosen)(&name);
        match rest {
            [] => Ok(belongs),
            [reason] if let Some(tool) = reason.strip_prefix("needs ") => {
                Ok(belongs && self.has(tool, &name)?)
            }
            _ => bail!(
                "{name} is ignored; as the reason, give `long` or `nightly`, `needs TOOL`, or both"
            ),
        }
    }

    /// Whether the machine has a tool. If not, the test counts as skipped.
    fn has(&self, tool: &str, test: &str) -> anyhow::Result<bool> {
        let is_there = tools::is_there(tool)?;
        if !is_there {
            self.tally.lock().skipped.entry(tool.to_owned()).or_default().push(test.to_owned());
        }
        Ok(is_there)
    }

    /// Runs a step that counts as one test.
    fn step(&self, name: &str, work: impl FnOnce() -> anyhow::Result<()>) {
        let began = Instant::now();
        let ended = timed(name, work);
        self.count(name, began.elapsed(), ended.err());
    }

    /// Counts a test that has ended.
    fn count(&self, name: &str, time: Duration, failure: Option<anyhow::Error>) {
        self.times.add_test(name.to_owned(), time);

        let mut tally = self.tally.lock();
        match failure {
            None => tally.passed += 1,
            Some(error) => {
                // The details come at the end of the run, which may be half an hour away.
                eprintln!("── failed: {name}");
                tally.fail(name, &error);
            }
        }
    }
}

/// Runs a cargo command that builds tests. Returns the test programs, those of unit tests first.
fn build_tests(command: Command) -> anyhow::Result<Vec<Executable>> {
    let mut programs = build(command)?;
    programs.retain(|program| program.target != "bin");
    programs.sort_by(|a, b| (&b.target, &a.package).cmp(&(&a.target, &b.package)));
    Ok(programs)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::ValueEnum as _;

    use super::*;
    use crate::steps::cargo;

    #[test]
    fn github_has_a_job_for_each_part() {
        let parts: Vec<String> = Part::value_variants().iter().map(|part| part.name()).collect();
        let matrix = format!("part: [{}]", parts.join(", "));
        let workflow = std::fs::read_to_string(root().join(".github/workflows/ci.yml")).unwrap();
        assert!(workflow.contains(&matrix), "ci.yml lacks `{matrix}`");
    }

    /// Regression: a new feature of `rand` made the tests compile the store a second time.
    #[test]
    fn tests_of_the_simulator_reuse_the_build_of_cargo_sim() {
        let crates_with_features = |edges: &str| {
            let mut tree = cargo(&["tree", "-p", "sim", "--prefix=none", "--format={p} {f}"]);
            tree.args(["--config", "target.'cfg(all())'.rustflags=['--cfg','madsim']"]);
            let lines = captured(tree.args(["--edges", edges])).unwrap().replace(" (*)", "");
            BTreeSet::from_iter(lines.lines().map(str::to_owned))
        };

        let changed = &crates_with_features("no-dev") - &crates_with_features("normal,build,dev");
        assert!(
            changed.is_empty(),
            "in sim/Cargo.toml, add the features of the tests: {changed:?}"
        );
    }
}
