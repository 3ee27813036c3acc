//! The course: labs in which students write functions of the store, and the real test bed checks
//! them.
//!
//! A lab is data: `docs/labs/NAME/lab.toml` names functions of the product, with the bodies from
//! which students start. The product itself is the solution. `docs/teaching.md` describes the
//! commands for instructors.

mod check;
mod definition;
mod exam;
mod grade;
mod report;
mod repository;
mod score;
mod submission;

use std::path::{Path, PathBuf};

use anyhow::ensure;
use clap::Subcommand;

use crate::programs::Programs;
use crate::steps::root;
use check::{Extent, check};
pub(crate) use definition::plant;
use definition::{Lab, plant_where_possible};
use score::Solution;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// List the labs.
    List,
    /// Start a lab: create its branch, where the functions to write have naive bodies.
    Start {
        /// Start this lab.
        name: String,
    },
    /// Check your solution, and show its points and one run that breaks it.
    Test {
        /// Check this lab [default: the one of the branch].
        name: Option<String>,
        /// Use random runs from this seed on.
        #[arg(long, default_value_t = 0)]
        first_seed: u64,
    },
    /// Open the playground, with your functions.
    #[command(disable_help_flag = true)]
    Play {
        /// Pass these flags to `cargo model play`.
        #[arg(allow_hyphen_values = true)]
        flags: Vec<String>,
    },
    /// Explain the run of a broken store that your ID selects.
    Exam {
        /// Use this ID: any text that is yours.
        #[arg(long)]
        student: String,
        /// Answer: the rule that the store breaks, such as R14.
        #[arg(long, requires = "step")]
        rule: Option<String>,
        /// Answer: the first step that a correct store takes differently.
        #[arg(long, requires = "rule")]
        step: Option<usize>,
        /// Print the solution, for instructors.
        #[arg(long, conflicts_with = "rule")]
        reveal: bool,
    },
    /// Write the repository for students, without the solutions of some labs. For instructors.
    Handout {
        /// Leave out the solutions of these labs: elect,fence.
        #[arg(value_delimiter = ',', required = true)]
        names: Vec<String>,
        /// Write to this new directory.
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
    /// Grade a directory of submissions, DIR/STUDENT/FILE. An interrupted run continues. For
    /// instructors.
    Grade(grade::Flags),
    /// Print a file of a lab with the functions of a submitted one, as JSON. The grader calls this.
    #[command(hide = true)]
    Graft { name: String, file: String, path: PathBuf },
    /// Check the labs: the product has all points, the starter none, and wrong solutions some. For
    /// authors.
    Check {
        /// Check only these labs.
        names: Vec<String>,
        /// Check only the tests of the protocol core.
        #[arg(long)]
        sample: bool,
        /// Check the grader instead: submit our own solution of each lab.
        #[arg(long, conflicts_with = "sample")]
        grader: bool,
    },
}

pub(crate) fn run(command: Command) -> anyhow::Result<()> {
    let root = root();
    match command {
        Command::List => {
            for name in definition::names(&root)? {
                println!("{name:<10} {}", Lab::load(&root, &name)?.title);
            }
            Ok(())
        }
        Command::Start { name } => repository::start(&root, &name),
        Command::Test { name, first_seed } => test(&root, name, first_seed),
        Command::Play { flags } => play(&root, &flags),
        Command::Exam { student, rule, step, reveal } => {
            let answer = rule.as_deref().zip(step);
            let answer = answer.map(|(rule, step)| exam::Answer { rule, step });
            let programs = Programs::planted(&root, &plant_where_possible(&root)?);
            print!("{}", exam::hold(&root, &programs, &student, answer.as_ref(), reveal)?);
            Ok(())
        }
        Command::Handout { names, out } => repository::hand_out(&root, &names, &out),
        Command::Grade(flags) => grade::grade(&root, &flags),
        Command::Graft { name, file, path } => grade::print_graft(&root, &name, &file, &path),
        Command::Check { names, sample, grader } => {
            let names = if names.is_empty() { definition::names(&root)? } else { names };
            if grader {
                return names.iter().try_for_each(|name| grade::check(&root, name));
            }
            check(&root, &names, if sample { Extent::Sample } else { Extent::All })
        }
    }
}

/// Checks the labs by the tests of the protocol core, as a step of the repository's tests.
pub(crate) fn check_sample() -> anyhow::Result<()> {
    let root = root();
    check(&root, &definition::names(&root)?, Extent::Sample)
}

/// Runs the playground of the model checker that `cargo lab test` uses. Builds the tests, too, so
/// that a student waits once.
fn play(root: &Path, flags: &[String]) -> anyhow::Result<()> {
    let programs = Programs::of_student(root, &[]);
    programs.build("kv-core", "it")?;
    let mut model = std::process::Command::new(programs.build("model", "bin")?);
    ensure!(model.arg("play").args(flags).status()?.success(), "the playground has failed");
    Ok(())
}

fn test(root: &Path, name: Option<String>, first_seed: u64) -> anyhow::Result<()> {
    let name = name.map_or_else(|| repository::current(root), Ok)?;
    let lab = Lab::load(root, &name)?;
    let programs = match (lab.needs_bugs(), lab.needs_simulator()) {
        (true, _) => Programs::planted(root, &plant_where_possible(root)?),
        (_, true) => Programs::simulated(root),
        _ => Programs::of_student(root, &[]),
    };
    let solution = Solution { lab: &lab, programs: &programs, files: root, first_seed };
    let parts = solution.score(&mut |part| println!("{}", report::line(part)))?;
    print!("{}", report::end(root, &parts));
    for note in submission::notes(root, &lab) {
        println!("\n{note}");
    }
    ensure!(report::total(&parts) == 100, "the solution does not have all points yet");
    Ok(())
}
