//! The long checks, in named parts: those of the night, and those of a release's packages.
//!
//! A part is skipped if it has passed with the same inputs (`passes.rs`).

use std::process::Command;
use std::time::Instant;

use anyhow::ensure;
use clap::builder::{PossibleValue, PossibleValuesParser};
use grader::files::root;
use grader::programs::{Programs, Target};

use crate::passes::{Inputs, State};
use crate::steps::{build_programs, cargo, step, timed, tool};
use crate::test::pages::{self, Labs};
use crate::test::{self, Build};

/// A long check that can run on a machine of its own.
pub(crate) struct Part {
    name: &'static str,
    about: &'static str,
    inputs: Inputs,
    work: Work,
}

enum Work {
    /// The tests with `#[ignore = "nightly"]` whose `PACKAGE::NAME` has one of these prefixes. A
    /// test belongs to the part with the longest one.
    Tests(Build, &'static [&'static str]),
    /// The arguments of a cargo command.
    Cargo(&'static str),
    Function(fn() -> anyhow::Result<()>),
}

impl Part {
    fn run(&self) -> anyhow::Result<()> {
        match self.work {
            Work::Tests(build, _) => test::run_nightly(build, &|test| self.has(test, build)),
            Work::Cargo(arguments) => step(arguments, cargo(&Vec::from_iter(arguments.split(' ')))),
            Work::Function(function) => function(),
        }
    }

    /// Whether a nightly test belongs to it.
    fn has(&self, test: &str, build: Build) -> bool {
        let is_own = part_of(test, build) == self.name;
        let (package, _) = test.split_once("::").unwrap_or_default();
        assert!(!is_own || self.inputs.cover(package), "{test} is not in the inputs of its part");
        is_own
    }

    /// Runs it, unless it has passed with these inputs. Returns whether it has run.
    fn run_once(&self, is_forced: bool) -> anyhow::Result<bool> {
        let state = State::of(self.name, self.inputs)?;
        if state.has_passed() && !is_forced {
            return Ok(false);
        }

        let ended = timed(self.name, || self.run());
        // If a file has changed meanwhile, the result belongs to neither state.
        if state == State::of(self.name, self.inputs)? {
            state.record(ended.is_ok())?;
        }
        ended.map(|()| true)
    }
}

const fn tests(prefixes: &'static [&'static str]) -> Work {
    Work::Tests(Build::Normal, prefixes)
}

const TEST_BED: Inputs = Inputs::Packages(&["splitbrain"]);
/// The grader plants the bugs in its copy of the sources.
const SIMULATOR: Inputs = Inputs::Packages(&["grader", "model", "sim"]);

pub(crate) const NIGHTLY: &[Part] = &[
    Part {
        name: "crates",
        about: "The checker, the tracer and the store",
        inputs: Inputs::Packages(&["kv*", "splitbrain-*"]),
        work: tests(&[""]),
    },
    Part {
        name: "testbed",
        about: "Tests of `splitbrain` that no other part has",
        inputs: TEST_BED,
        work: tests(&["splitbrain::"]),
    },
    Part {
        name: "applications",
        about: "Services, HTTP, commands as workloads, and upgrades",
        inputs: TEST_BED,
        work: tests(&[
            "splitbrain::commands::",
            "splitbrain::composition::",
            "splitbrain::connections::",
            "splitbrain::http::",
            "splitbrain::libraries::",
            "splitbrain::shop::",
            "splitbrain::templates::",
            "splitbrain::upgrades::",
        ]),
    },
    Part {
        name: "images",
        about: "Deployments from their Compose files, and replays in other places",
        inputs: TEST_BED,
        work: tests(&["splitbrain::images::", "splitbrain::places::"]),
    },
    Part {
        name: "disks",
        about: "Storage engines, crash points and lost data",
        inputs: TEST_BED,
        work: tests(&[
            "splitbrain::crash_points::",
            "splitbrain::engines::",
            "splitbrain::losses::",
            "splitbrain::reach::",
        ]),
    },
    Part {
        name: "servers",
        about: "Real servers repeat their runs, and survive random faults",
        inputs: TEST_BED,
        work: tests(&["splitbrain::traced::", "splitbrain::tried::"]),
    },
    Part {
        name: "gallery",
        about: "Each entry of the gallery",
        inputs: TEST_BED,
        work: tests(&["splitbrain::databases::"]),
    },
    Part {
        name: "project",
        about: "The project's solutions and mistakes",
        inputs: TEST_BED,
        work: tests(&["splitbrain::project::"]),
    },
    Part {
        name: "search",
        about: "Soaks find the planted bugs of nodes",
        inputs: TEST_BED,
        work: tests(&["splitbrain::search::"]),
    },
    Part {
        name: "suites",
        about: "Third-party suites agree with Linux",
        inputs: TEST_BED,
        work: tests(&["splitbrain::suites::"]),
    },
    Part {
        name: "simulated",
        about: "More seeds of the simulator, and long searches of the models",
        inputs: SIMULATOR,
        work: Work::Tests(Build::Simulated, &[""]),
    },
    Part {
        name: "bugs",
        about: "The store's planted bugs, each in its own scenario",
        inputs: SIMULATOR,
        work: Work::Cargo("xtask score --seeds 0"),
    },
    Part {
        name: "coverage",
        about: "`random` passes, and enters each branch of recovery",
        inputs: Inputs::Packages(&["sim"]),
        work: Work::Cargo("xtask coverage"),
    },
    Part {
        name: "labs",
        about: "The right and wrong solutions of all labs, and their grading",
        inputs: Inputs::Packages(&[
            "grader",
            "kv-core",
            "model",
            "sim",
            "splitbrain",
            "splitbrain-checker",
        ]),
        work: Work::Function(labs),
    },
    Part {
        name: "lint",
        about: "The API documentation, and the builds that CI lacks",
        inputs: Inputs::Everything,
        work: Work::Cargo("xtask lint"),
    },
];

pub(crate) const PACKAGING: &[Part] = &[
    Part {
        name: "installed",
        about: "The README and the pages of the store, with installed programs",
        inputs: Inputs::Everything,
        work: Work::Function(installed),
    },
    Part {
        name: "packages",
        about: "The crates, the archive, and the tutorials with only the wheel",
        inputs: Inputs::Everything,
        work: Work::Function(packages),
    },
    Part {
        name: "dockerfile",
        about: "The image of the store, built from source",
        inputs: Inputs::Everything,
        work: Work::Function(dockerfile),
    },
];

/// The names of some parts, for the command line.
pub(crate) fn names(parts: &[Part]) -> PossibleValuesParser {
    parts.iter().map(|part| PossibleValue::new(part.name).help(part.about)).into()
}

/// Runs the named parts, or all if there are no names. A failure does not stop the others.
///
/// # Errors
/// Names the parts that have failed.
pub(crate) fn run(parts: &[Part], names: &[String], is_forced: bool) -> anyhow::Result<()> {
    let is_chosen = |part: &&Part| names.is_empty() || names.iter().any(|name| name == part.name);

    let mut failed = Vec::new();
    let mut rows = Vec::new();
    for part in parts.iter().filter(is_chosen) {
        let began = Instant::now();
        let result = match part.run_once(is_forced) {
            Ok(true) => "passed",
            Ok(false) => "skipped: it has passed with the same inputs; --force runs it again",
            Err(error) => {
                eprintln!("error: {error:#}");
                failed.push(part.name);
                "FAILED"
            }
        };
        let minutes = began.elapsed().as_secs_f64() / 60.0;
        rows.push(format!("{minutes:>6.1} min  {:<12}  {result}", part.name));
    }

    println!("{}", rows.join("\n"));
    ensure!(failed.is_empty(), "these parts have failed: {}", failed.join(" "));
    Ok(())
}

/// The name of the part that runs a nightly test of a build.
fn part_of(test: &str, build: Build) -> &'static str {
    let mut matches = Vec::new();
    for part in NIGHTLY {
        if let Work::Tests(its_build, prefixes) = part.work
            && its_build == build
        {
            let matching = prefixes.iter().filter(|prefix| test.starts_with(**prefix));
            matches.extend(matching.map(|prefix| (prefix.len(), part.name)));
        }
    }

    let (_, name) = matches.into_iter().max().expect("each build has the empty prefix");
    name
}

fn labs() -> anyhow::Result<()> {
    let solutions = step("solutions", cargo(&["lab", "check"]));
    solutions.and(step("grading", cargo(&["lab", "check", "--grader"])))
}

/// Runs the pages that need a clone, with the programs that a user gets. CI has only those of the
/// tests.
fn installed() -> anyhow::Result<()> {
    let root = root();
    let prefix = tempfile::tempdir()?;
    let mut install = cargo(&["xtask", "install", "--root"]);
    install.arg(prefix.path());
    step("install", install)?;

    let [model] = build_programs(["model"], &["--release"])?;
    let [lab] = build_programs(["lab"], &["-p", "grader"])?;
    let programs = [
        ("splitbrain", prefix.path().join("bin/splitbrain")),
        ("kv", prefix.path().join("bin/kv")),
        ("xtask", lab.with_file_name("xtask")),
        ("lab", lab),
        ("sim", Programs::simulated(&root).build(Target::SIMULATOR)?),
        ("model", model),
    ];

    for (page, _) in pages::PAGES.into_iter().filter(|(page, _)| pages::needs_clone(page)) {
        // The reader of the tour solves a lab between its commands.
        let labs = if page == "docs/course/tour.md" { Labs::LookedUp } else { Labs::Real };
        timed(page, || pages::run(&root, page, &programs, labs))?;
    }

    // The README promises that this finds no violation.
    step("the model", cargo(&["model", "check"]))
}

/// Builds all that a release publishes, and tries it.
fn packages() -> anyhow::Result<()> {
    step("dist", cargo(&["xtask", "dist"]))?;

    let mut try_packages = Command::new("bash");
    try_packages.arg(".ci/try-packages").current_dir(root());
    step("the archive and the wheel", try_packages)?;

    let venv = tempfile::tempdir()?;
    let mut install = tool("sh");
    install.args(["-c", "pip install --quiet --no-index --target \"$0\" target/archive/*.whl"]);
    install.arg(venv.path());
    step("install the wheel", install)?;

    let programs = [("splitbrain", venv.path().join("bin/splitbrain"))];
    for (page, _) in pages::PAGES.into_iter().filter(|(page, _)| !pages::needs_clone(page)) {
        timed(page, || pages::run(&root(), page, &programs, Labs::LookedUp))?;
    }

    step("the crates", cargo(&["package", "--locked", "--allow-dirty", "-p", "splitbrain*"]))
}

/// Runs the Dockerfile's stage `build-kv`. The images of CI have the binary of the tests instead.
fn dockerfile() -> anyhow::Result<()> {
    let mut try_image = Command::new("bash");
    try_image.arg(".ci/try-image").current_dir(root());
    step("the image", try_image)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn github_has_a_job_for_each_part() {
        for (parts, workflow) in [(NIGHTLY, "nightly.yml"), (PACKAGING, "release.yml")] {
            let text = std::fs::read_to_string(root().join(".github/workflows").join(workflow));
            let matrix =
                String::from_iter(parts.iter().map(|part| format!("{:10}- {}\n", "", part.name)));
            assert!(text.unwrap().contains(&matrix), "{workflow} lacks\n{matrix}");
        }
    }

    #[test]
    fn every_test_has_a_part() {
        assert_eq!(part_of("splitbrain::shop::new", Build::Normal), "applications");
        assert_eq!(part_of("splitbrain::new::new", Build::Normal), "testbed");
        assert_eq!(part_of("splitbrain-new::new", Build::Normal), "crates");
        assert_eq!(part_of("sim::new", Build::Simulated), "simulated");
    }
}
