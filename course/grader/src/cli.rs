//! The command line of `cargo lab`.

use std::path::PathBuf;

use clap::Parser;

use crate::check::{Extent, check};
use crate::exam::Exam;
use crate::lab::{self, Lab};
use crate::{files, grade, handout, programs, repository, student};

/// Start, test or grade a lab of the course.
#[derive(Parser)]
#[command(bin_name = "cargo lab")]
enum Command {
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
        #[arg(long = "seed", value_name = "N", default_value_t = 0)]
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

/// Runs the command in the arguments of this process.
///
/// # Errors
/// If the command fails, or a tested solution lacks points.
pub fn run() -> anyhow::Result<()> {
    let command = Command::parse();
    programs::refuse_rustflags(std::env::var_os("RUSTFLAGS").as_deref())?;

    let root = files::root();
    match command {
        Command::List => {
            for name in lab::names(&root)? {
                println!("{name:<10} {}", Lab::load(&root, &name)?.title);
            }
            Ok(())
        }
        Command::Start { name } => repository::start(&root, &name),
        Command::Test { name, first_seed } => student::test(&root, name, first_seed),
        Command::Play { flags } => student::play(&root, &flags),
        Command::Exam { student, rule, step, reveal } => {
            let exam = Exam::of(&root, &student)?;
            let text = match rule.zip(step) {
                Some((rule, step)) => exam.verdict(&rule, step),
                None if reveal => exam.solution(),
                None => exam.question(),
            };
            print!("{text}");
            Ok(())
        }
        Command::Handout { names, out } => handout::create(&root, &names, &out),
        Command::Grade(flags) => grade::grade(&root, &flags),
        Command::Graft { name, file, path } => grade::print_graft(&root, &name, &file, &path),
        Command::Check { names, sample, grader } => {
            let names = if names.is_empty() { lab::names(&root)? } else { names };
            if grader {
                return names.iter().try_for_each(|name| grade::check(&root, name));
            }
            check(&root, &names, if sample { Extent::Sample } else { Extent::All })
        }
    }
}
