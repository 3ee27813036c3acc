//! A personal exam: a student explains the run of a broken store that the student's ID selects.

use std::path::Path;

use anyhow::{Context, ensure};

use super::score::{Story, drawn};
use crate::programs::Programs;

/// An answer: the broken rule, and the first wrong step.
pub(super) struct Answer<'a> {
    pub(super) rule: &'a str,
    pub(super) step: usize,
}

/// Tells the story of a student, or checks the answer. With `reveals`, it prints the solution.
pub(super) fn hold(
    root: &Path,
    programs: &Programs,
    student: &str,
    answer: Option<&Answer<'_>>,
    reveals: bool,
) -> anyhow::Result<String> {
    ensure!(!student.trim().is_empty(), "--student needs your ID");
    let bug = drawn(&crate::bugs::of_model(root)?, student, 1)
        .pop()
        .context("there is no planted bug")?;
    let story = Story::of(programs, &bug)?;
    if reveals {
        let title = &crate::bugs::all(root)?[&bug].title;
        let Story { rule, first_wrong_step, .. } = &story;
        return Ok(format!("{student}: rule {rule}, step {first_wrong_step}. {title} (`{bug}`)\n"));
    }
    let Some(Answer { rule, step }) = answer else {
        return Ok(format!(
            "This store has a bug. The run below is the shortest one that shows it.\n\n{}\n\
             1. Which rule of docs/protocol.md does the store break?\n\
             2. Which step is the first one that a correct store would take differently?\n\n\
             Answer: cargo lab exam --student {student} --rule R1 --step 1\n",
            story.text
        ));
    };
    let verdict = |is_right| if is_right { "right" } else { "wrong" };
    Ok(format!(
        "rule {rule}: {}\nstep {step}: {}\n",
        verdict(story.is_rule(rule)),
        verdict(story.first_wrong_step == *step)
    ))
}
