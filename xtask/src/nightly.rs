//! What CI runs each night, in named parts. On two cores, all of them take at most five hours.

use std::process::Command;
use std::time::Instant;

use anyhow::ensure;
use clap::builder::{PossibleValue, PossibleValuesParser};
use grader::files::root;
use grader::programs::{Programs, Target};

use crate::steps::{build_programs, cargo, step, timed, tool};
use crate::test::pages::{self, Labs};
use crate::test::{self, Build, times};

/// A share of the night that can run on a machine of its own.
struct Part {
    name: &'static str,
    about: &'static str,
    /// Its budget on two cores, with the builds that no earlier part has made.
    minutes: u64,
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
            Work::Tests(build, _) => {
                test::run_nightly(build, &|test| part_of(test, build) == self.name)
            }
            Work::Cargo(arguments) => step(arguments, cargo(&Vec::from_iter(arguments.split(' ')))),
            Work::Function(function) => function(),
        }
    }
}

const fn tests(prefixes: &'static [&'static str]) -> Work {
    Work::Tests(Build::Normal, prefixes)
}

const PARTS: &[Part] = &[
    Part {
        name: "crates",
        about: "The checker, the tracer and the store",
        minutes: 18,
        work: tests(&[""]),
    },
    Part {
        name: "testbed",
        about: "Tests of `splitbrain` that no other part has",
        minutes: 20,
        work: tests(&["splitbrain::"]),
    },
    Part {
        name: "applications",
        about: "Services, HTTP, commands as workloads, and upgrades",
        minutes: 15,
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
        minutes: 20,
        work: tests(&["splitbrain::images::", "splitbrain::places::"]),
    },
    Part {
        name: "disks",
        about: "Storage engines, crash points and lost data",
        minutes: 10,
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
        minutes: 15,
        work: tests(&["splitbrain::traced::", "splitbrain::tried::"]),
    },
    Part {
        name: "gallery",
        about: "Each entry of the gallery",
        minutes: 10,
        work: tests(&["splitbrain::databases::"]),
    },
    Part {
        name: "project",
        about: "The project's solutions and mistakes",
        minutes: 35,
        work: tests(&["splitbrain::project::"]),
    },
    Part {
        name: "search",
        about: "Soaks find the planted bugs of nodes",
        minutes: 15,
        work: tests(&["splitbrain::search::"]),
    },
    Part {
        name: "suites",
        about: "Third-party suites agree with Linux",
        minutes: 20,
        work: tests(&["splitbrain::suites::"]),
    },
    Part {
        name: "simulated",
        about: "More seeds of the simulator, and long searches of the models",
        minutes: 10,
        work: Work::Tests(Build::Simulated, &[""]),
    },
    Part {
        name: "bugs",
        about: "The store's planted bugs, each in its own scenario",
        minutes: 10,
        work: Work::Cargo("xtask score --seeds 0"),
    },
    Part {
        name: "coverage",
        about: "`random` passes, and enters each branch of recovery",
        minutes: 15,
        work: Work::Cargo("xtask coverage"),
    },
    Part {
        name: "labs",
        about: "The right and wrong solutions of all labs, and their grading",
        minutes: 15,
        work: Work::Function(labs),
    },
    Part {
        name: "lint",
        about: "The API documentation, and the builds that CI lacks",
        minutes: 5,
        work: Work::Cargo("xtask lint"),
    },
    Part {
        name: "installed",
        about: "The README and the pages of the store, with installed programs",
        minutes: 20,
        work: Work::Function(installed),
    },
    Part {
        name: "packages",
        about: "The crates, the archive, and the tutorials with only the wheel",
        minutes: 35,
        work: Work::Function(packages),
    },
    Part {
        name: "dockerfile",
        about: "The image of the store, built from source",
        minutes: 12,
        work: Work::Function(dockerfile),
    },
];

/// The names of the parts, for the command line.
pub(crate) fn names() -> PossibleValuesParser {
    PARTS.iter().map(|part| PossibleValue::new(part.name).help(part.about)).into()
}

/// Runs the named parts, or all if there are no names. A failure does not stop the others.
///
/// # Errors
/// Names the parts that have failed.
pub(crate) fn run(names: &[String]) -> anyhow::Result<()> {
    let is_chosen = |part: &&Part| names.is_empty() || names.iter().any(|name| name == part.name);

    let mut failed = Vec::new();
    let mut rows = Vec::new();
    for part in PARTS.iter().filter(is_chosen) {
        let began = Instant::now();
        if let Err(error) = timed(part.name, || part.run()) {
            eprintln!("error: {error:#}");
            failed.push(part.name);
        }
        rows.push(times::row(part.name, began.elapsed(), part.minutes));
    }

    times::print_budgets(&rows);
    ensure!(failed.is_empty(), "to repeat what failed: cargo xtask nightly {}", failed.join(" "));
    Ok(())
}

/// The name of the part that runs a nightly test of a build.
fn part_of(test: &str, build: Build) -> &'static str {
    let mut matches = Vec::new();
    for part in PARTS {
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
        let path = root().join(".github/workflows/nightly.yml");
        let matrix =
            String::from_iter(PARTS.iter().map(|part| format!("{:10}- {}\n", "", part.name)));
        assert!(std::fs::read_to_string(path).unwrap().contains(&matrix), "it lacks\n{matrix}");
    }

    #[test]
    fn budgets_fit_into_five_hours() {
        assert!(PARTS.iter().map(|part| part.minutes).sum::<u64>() <= 5 * 60);
    }

    #[test]
    fn every_test_has_a_part() {
        assert_eq!(part_of("splitbrain::shop::new", Build::Normal), "applications");
        assert_eq!(part_of("splitbrain::new::new", Build::Normal), "testbed");
        assert_eq!(part_of("splitbrain-new::new", Build::Normal), "crates");
        assert_eq!(part_of("sim::new", Build::Simulated), "simulated");
    }
}
