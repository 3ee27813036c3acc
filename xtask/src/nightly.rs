//! What CI runs each night, in named parts. Each must take less than an hour on two cores.

use std::process::Command;
use std::time::Instant;

use anyhow::ensure;
use clap::builder::{PossibleValue, PossibleValuesParser};
use grader::files::root;
use grader::programs::{Programs, Target};

use crate::steps::{build_programs, cargo, step, timed};
use crate::test::pages::{self, Labs};
use crate::test::{self, Build, times};

/// Budget of a part on two cores, with its builds.
const PART_MINUTES: u64 = 60;

/// A share of the night that can run on a machine of its own.
struct Part {
    name: &'static str,
    about: &'static str,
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
    const fn cargo(name: &'static str, about: &'static str, arguments: &'static str) -> Self {
        Self { name, about, work: Work::Cargo(arguments) }
    }

    const fn tests(
        name: &'static str,
        about: &'static str,
        prefixes: &'static [&'static str],
    ) -> Self {
        Self { name, about, work: Work::Tests(Build::Normal, prefixes) }
    }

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

const PARTS: &[Part] = &[
    Part::cargo("lint", "The API documentation, and lints of the simulated build", "xtask lint"),
    Part {
        name: "installed",
        about: "The README and the tutorials, with installed programs",
        work: Work::Function(installed),
    },
    Part {
        name: "packages",
        about: "The crates, and the archive and the wheel in an empty container",
        work: Work::Function(packages),
    },
    Part {
        name: "dockerfile",
        about: "The image of the store, built from source",
        work: Work::Function(dockerfile),
    },
    Part::tests("crates", "The checker, the tracer and the store", &[""]),
    Part::tests("testbed", "Tests of `splitbrain` that no other part has", &["splitbrain::"]),
    Part::tests(
        "applications",
        "Services, HTTP, commands as workloads, and upgrades",
        &[
            "splitbrain::commands::",
            "splitbrain::composition::",
            "splitbrain::connections::",
            "splitbrain::http::",
            "splitbrain::libraries::",
            "splitbrain::shop::",
            "splitbrain::templates::",
            "splitbrain::upgrades::",
        ],
    ),
    Part::tests("images", "Deployments, from their Compose files", &["splitbrain::images::"]),
    Part::tests(
        "disks",
        "Storage engines, crash points and lost data",
        &[
            "splitbrain::crash_points::",
            "splitbrain::engines::",
            "splitbrain::losses::",
            "splitbrain::reach::",
        ],
    ),
    Part::tests("servers", "The table of examples/servers/README.md", &["splitbrain::tried::"]),
    Part::tests("gallery", "Each entry of the gallery", &["splitbrain::databases::"]),
    Part::tests("flaws", "Each flawed store, in each workload", &["splitbrain::flaws::"]),
    Part::tests("project", "The project's solutions and mistakes", &["splitbrain::project::"]),
    Part::tests("search", "Soaks find the planted bugs of nodes", &["splitbrain::search::"]),
    Part::tests("kv-engines", "Our server on each engine", &["splitbrain::traced::every_engine_"]),
    Part::tests("repeats", "Each shipped system repeats", &["splitbrain::traced::every_system_"]),
    Part::tests("pace", "Verdicts stay if timeouts are multiplied", &["splitbrain::pace::"]),
    Part::tests("places", "Failures replay in other places", &["splitbrain::places::"]),
    Part::tests("suites", "Third-party suites agree with Linux", &["splitbrain::suites::"]),
    Part::tests("random-etcd", "etcd under random faults", &["splitbrain::traced::etcd_"]),
    Part::tests("random-kv", "Our server under random faults", &["splitbrain::traced::our_store_"]),
    Part {
        name: "simulated",
        about: "More seeds of the simulator, and long searches of the models",
        work: Work::Tests(Build::Simulated, &[""]),
    },
    Part::cargo("bugs-1", "The first quarter of the planted bugs", "xtask score --share 1/4"),
    Part::cargo("bugs-2", "The second quarter", "xtask score --share 2/4"),
    Part::cargo("bugs-3", "The third quarter", "xtask score --share 3/4"),
    Part::cargo("bugs-4", "The last quarter", "xtask score --share 4/4"),
    Part::cargo("coverage", "`random` enters each branch of recovery", "xtask coverage"),
    Part::cargo("model", "The model, in wider bounds", "model check --preset quick"),
    Part::cargo("labs", "The right and wrong solutions of all labs", "lab check"),
    Part::cargo("grader", "A submission for each lab", "lab check --grader"),
    Part::cargo("soak", "New seeds of the simulator", "sim soak --for 45m"),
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
        rows.push(times::row(part.name, began.elapsed(), PART_MINUTES));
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

/// Runs the pages with the programs that a user gets. CI has only those of the tests.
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

    for (page, _) in pages::PAGES {
        // The reader of the tour solves a lab between its commands.
        let labs = if page == "docs/course/tour.md" { Labs::LookedUp } else { Labs::Real };
        timed(page, || pages::run(&root, page, &programs, labs))?;
    }
    Ok(())
}

/// Builds all that a release publishes, and tries it.
fn packages() -> anyhow::Result<()> {
    step("dist", cargo(&["xtask", "dist"]))?;

    let mut try_packages = Command::new("bash");
    try_packages.arg(".ci/try-packages").current_dir(root());
    step("the archive and the wheel", try_packages)?;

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
    fn every_test_has_a_part() {
        assert_eq!(part_of("splitbrain::shop::new", Build::Normal), "applications");
        assert_eq!(part_of("splitbrain::new::new", Build::Normal), "testbed");
        assert_eq!(part_of("splitbrain-new::new", Build::Normal), "crates");
        assert_eq!(part_of("sim::new", Build::Simulated), "simulated");
    }
}
