//! The course: labs in which students write functions of the store, and the test bed checks them.
//!
//! A lab is data: `docs/labs/NAME/lab.toml` names functions of the store, and the starter code that
//! replaces their bodies. The store itself is the reference solution. `docs/teaching.md` describes
//! the commands for instructors.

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
    /// Start a lab: create its branch, with starter code in the functions to write.
    Start {
        /// Name of the lab, as shown by `cargo lab list`.
        name: String,
    },
    /// Check your solution: print its score, and a failing run if there is one.
    Test {
        /// Name of the lab [default: the lab of the current branch].
        name: Option<String>,
        /// Start the random runs at this seed.
        #[arg(long, default_value_t = 0)]
        first_seed: u64,
    },
    /// Open the model checker's playground with your solution.
    #[command(disable_help_flag = true)]
    Play {
        /// Pass these flags to `cargo model play`.
        #[arg(allow_hyphen_values = true)]
        flags: Vec<String>,
    },
    /// Take a personal exam: find the bug in a trace that your student ID selects.
    Exam {
        /// Use this student ID (any text).
        #[arg(long)]
        student: String,
        /// Answer with the rule that the store violates, such as R14.
        #[arg(long, requires = "step")]
        rule: Option<String>,
        /// Answer with the number of the first step that differs from a correct store.
        #[arg(long, requires = "rule")]
        step: Option<usize>,
        /// Print the solution (for instructors).
        #[arg(long, conflicts_with = "rule")]
        reveal: bool,
    },
    /// Create a student repository without the solutions of the given labs (for instructors).
    Handout {
        /// Names of the labs, separated by commas: elect,fence.
        #[arg(value_delimiter = ',', required = true)]
        names: Vec<String>,
        /// Create the repository in this new or empty directory.
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
    /// Grade a directory of submissions, or resume an interrupted grading run (for instructors).
    Grade(grade::Flags),
    /// Graft the submitted functions into a lab's file, and print the result as JSON (internal).
    #[command(hide = true)]
    Graft { name: String, file: String, path: PathBuf },
    /// Verify each lab's grader against the solution, the starter and wrong solutions (for
    /// authors).
    Check {
        /// Names of the labs [default: all].
        names: Vec<String>,
        /// Run only the parts that are tests of the protocol core.
        #[arg(long)]
        sample: bool,
        /// Test `cargo lab grade` instead, by submitting each lab's reference solution.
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
            print!("{}", exam::run(&root, &programs, &student, answer.as_ref(), reveal)?);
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
    ensure!(
        model.arg("play").args(flags).status()?.success(),
        "the playground exited with an error"
    );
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
    ensure!(report::total(&parts) == 100, "the solution does not have a full score yet");
    Ok(())
}
