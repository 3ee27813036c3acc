//! A personal exam: a student explains the trace of a planted bug, selected by the student's ID.

use std::path::Path;

use anyhow::{Context, ensure};

use crate::programs::Programs;
use crate::score::{Counterexample, drawn};
use crate::{bugs, lab};

/// The exam of one student.
pub(crate) struct Exam {
    student: String,
    bug: String,
    /// The mistake that the bug makes.
    title: String,
    counterexample: Counterexample,
}

impl Exam {
    /// Draws the student's bug, and runs the model checker to find its trace.
    pub(crate) fn of(root: &Path, student: &str) -> anyhow::Result<Self> {
        ensure!(!student.trim().is_empty(), "--student must not be empty; pass your ID");
        let bug =
            drawn(&bugs::of_model(root)?, student, 1).pop().context("there is no planted bug")?;
        let title = bugs::all(root)?[&bug].title.clone();

        let programs = Programs::planted(root, &lab::plant_where_possible(root)?);
        let counterexample = Counterexample::of(&programs, &bug)?;
        Ok(Self { student: student.to_owned(), bug, title, counterexample })
    }

    pub(crate) fn question(&self) -> String {
        format!(
            "This store has a bug. The trace below is the shortest one that exposes it.\n\n{}\n\
             1. Which rule of docs/store/protocol.md does the store violate?\n\
             2. Which is the first step that differs from a correct store?\n\n\
             Answer: cargo lab exam --student {} --rule R1 --step 1\n",
            self.counterexample.text, self.student
        )
    }

    /// Says whether an answer names the broken rule, and the first wrong step.
    pub(crate) fn verdict(&self, rule: &str, step: usize) -> String {
        let word = |is_right| if is_right { "right" } else { "wrong" };
        format!(
            "rule {rule}: {}\nstep {step}: {}\n",
            word(self.counterexample.is_rule(rule)),
            word(self.counterexample.first_wrong_step == step)
        )
    }

    pub(crate) fn solution(&self) -> String {
        let Self { student, bug, title, counterexample } = self;
        let Counterexample { rule, first_wrong_step, .. } = counterexample;
        format!("{student}: rule {rule}, step {first_wrong_step}. {title} (`{bug}`)\n")
    }
}
