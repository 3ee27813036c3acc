//! The commands that run a student's solution in the student's own clone.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;

use crate::lab::{LABS, Lab, plant_where_possible};
use crate::programs::{Programs, Target};
use crate::score::Solution;
use crate::submission::{Grafted, graft};
use crate::{report, repository};

/// Runs the playground of the model checker that `cargo lab test` uses.
pub(crate) fn play(root: &Path, flags: &[String]) -> anyhow::Result<()> {
    let programs = Programs::of_student(root, None);
    // The tests are built as well, so that a student waits only once.
    programs.build(Target::CORE_TESTS)?;
    let model = programs.build(Target::MODEL)?;

    let status = Command::new(model).arg("play").args(flags).status()?;
    ensure!(status.success(), "the playground exited with an error");
    Ok(())
}

/// Prints the report on a lab, by default that of the current branch.
///
/// # Errors
/// If the solution does not compile, or lacks points.
pub(crate) fn test(root: &Path, name: Option<String>, first_seed: u64) -> anyhow::Result<()> {
    let name = match name {
        Some(name) => name,
        None => repository::current(root)?,
    };
    let lab = Lab::load(root, &name)?;
    let programs = if lab.needs_bugs() {
        Programs::planted(root, &plant_where_possible(root)?)
    } else if lab.needs_simulator() {
        Programs::simulated(root)
    } else {
        Programs::of_student(root, None)
    };

    let solution = Solution { lab: &lab, programs: &programs, files: root, first_seed };
    let parts = solution.score(&mut |part| println!("{}", report::line(part)))?;
    print!("{}", report::end(root, &parts));
    for note in notes(root, &lab) {
        println!("\n{note}");
    }

    let chapter = format!("{LABS}/{name}/README.md");
    match parts.iter().find(|part| part.points < part.points_max) {
        Some(part) => println!(
            "\nNext: make the part `{}` pass. \"Task\" in {chapter} says what to write.\n\
             Then run `cargo lab test` again.",
            part.name
        ),
        None => println!("\nNext: commit your work, and answer the questions in {chapter}."),
    }

    ensure!(report::total(&parts) == 100, "the solution does not have a full score yet");
    Ok(())
}

/// Messages about changes in a student's files that a grader would ignore or refuse.
fn notes(root: &Path, lab: &Lab) -> Vec<String> {
    let mut notes = Vec::new();
    for (file, holes) in lab.holes() {
        let Some(starter) = repository::starter_of(root, file) else { continue };
        let Ok(solution) = fs::read_to_string(root.join(file)) else { continue };

        match graft(&starter, &solution, &holes) {
            Ok(Grafted { ignored, .. }) if ignored.is_empty() => {}
            Ok(Grafted { ignored, .. }) => notes.push(format!(
                "The grader takes only the lab's functions, and new private functions that they \
                 call. It ignores these changes in {file}: {}",
                ignored.join(", ")
            )),
            Err(error) => notes.push(format!("The grader would reject {file}: {error:#}")),
        }
    }
    notes
}
