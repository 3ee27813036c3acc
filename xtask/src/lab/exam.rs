//! A personal exam: a student explains the trace of a planted bug, selected by the student's ID.

use std::path::Path;

use anyhow::{Context, ensure};

use super::score::{Counterexample, drawn};
use crate::programs::Programs;

/// An answer: the broken rule, and the first wrong step.
pub(super) struct Answer<'a> {
    pub(super) rule: &'a str,
    pub(super) step: usize,
}

/// Returns the exam question, or the verdict on `answer`. With `reveals`, returns the solution.
pub(super) fn run(
    root: &Path,
    programs: &Programs,
    student: &str,
    answer: Option<&Answer<'_>>,
    reveals: bool,
) -> anyhow::Result<String> {
    ensure!(!student.trim().is_empty(), "--student must not be empty; pass your ID");
    let bug = drawn(&crate::bugs::of_model(root)?, student, 1)
        .pop()
        .context("there is no planted bug")?;
    let counterexample = Counterexample::of(programs, &bug)?;
    if reveals {
        let title = &crate::bugs::all(root)?[&bug].title;
        let Counterexample { rule, first_wrong_step, .. } = &counterexample;
        return Ok(format!("{student}: rule {rule}, step {first_wrong_step}. {title} (`{bug}`)\n"));
    }
    let Some(Answer { rule, step }) = answer else {
        return Ok(format!(
            "This store has a bug. The trace below is the shortest one that exposes it.\n\n{}\n\
             1. Which rule of docs/protocol.md does the store violate?\n\
             2. Which is the first step that differs from a correct store?\n\n\
             Answer: cargo lab exam --student {student} --rule R1 --step 1\n",
            counterexample.text
        ));
    };
    let verdict = |is_right| if is_right { "right" } else { "wrong" };
    Ok(format!(
        "rule {rule}: {}\nstep {step}: {}\n",
        verdict(counterexample.is_rule(rule)),
        verdict(counterexample.first_wrong_step == *step)
    ))
}
