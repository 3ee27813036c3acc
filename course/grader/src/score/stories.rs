//! Scores the lab `model`, in which a student explains the traces of planted bugs, and writes tests
//! that detect them. The lab's files call such a trace a story.

use std::time::Duration;

use anyhow::{Context, ensure};
use serde::Deserialize;

use super::{Credit, Failure, Solution};
use crate::files::read_toml;
use crate::programs::{Programs, Target};

/// Timeout of the search for a planted bug's counterexample.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(300);

// Weights of the three answers for a bug: the rule, the first wrong step, and the test.
const RULE_WEIGHT: f64 = 0.15;
const STEP_WEIGHT: f64 = 0.25;
const TEST_WEIGHT: f64 = 0.6;

/// The shortest trace that exposes a planted bug.
#[derive(Debug, Deserialize)]
pub(crate) struct Counterexample {
    /// The rules that the bug breaks, such as `R3, R13`.
    pub(crate) rule: String,
    /// The first step that differs from that of the correct store, from 1.
    pub(crate) first_wrong_step: usize,
    /// The run, step by step.
    pub(crate) text: String,
}

impl Counterexample {
    /// Runs the model checker to find the counterexample of a planted bug.
    pub(crate) fn of(programs: &Programs, bug: &str) -> anyhow::Result<Self> {
        // No sandbox: this runs no student code, and has to read the catalogue of bugs.
        let programs = programs.with_variant(bug).within(None, &programs.directory);
        let ended =
            programs.run(Target::MODEL_BUGS, &["--nocapture", "exam::"], &[], SEARCH_TIMEOUT)?;

        let line = ended.text.lines().find(|line| line.starts_with('{'));
        let line = line.with_context(|| format!("the model did not find the bug `{bug}`"))?;
        Ok(serde_json::from_str(line)?)
    }

    pub(crate) fn is_rule(&self, answer: &str) -> bool {
        self.rule.split(", ").any(|rule| rule.eq_ignore_ascii_case(answer.trim()))
    }
}

/// Selects the planted bugs for a student. The same ID always gets the same bugs.
pub(crate) fn drawn(bugs: &[String], student: &str, count: usize) -> Vec<String> {
    let mut left: Vec<&String> = bugs.iter().collect();
    // FNV-1a: short, and the same on every machine.
    let mut hash = student.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });

    let mut drawn = Vec::new();
    while drawn.len() < count && !left.is_empty() {
        let index = (hash >> 32) as usize % left.len();
        drawn.push(left.remove(index).clone());
        hash = (hash ^ 0xff).wrapping_mul(0x0100_0000_01b3);
    }
    drawn
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Answers {
    student: String,
    #[serde(default)]
    story: Vec<Answer>,
}

/// The answers for one bug. They are in the order of the student's bugs.
#[derive(Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Answer {
    rule: String,
    step: usize,
    /// A test in `kv/core/tests/mine.rs` that fails with this bug only.
    test: String,
}

/// Scores the answers in a file, about the student's `count` bugs.
pub(super) fn check(solution: &Solution<'_>, file: &str, count: usize) -> anyhow::Result<Credit> {
    let answers = read_toml(&solution.files.join(file));
    let Answers { student, story } = answers.with_context(|| file.to_owned())?;
    ensure!(!student.is_empty(), "{file}: enter your ID as `student`");
    let bugs = drawn(&crate::bugs::of_model(&solution.programs.directory)?, &student, count);

    let mut share = 0.0;
    let mut failure = None;
    for (index, bug) in bugs.iter().enumerate() {
        let answer = story.get(index).cloned().unwrap_or_default();
        let expected = Counterexample::of(solution.programs, bug)?;

        let mut wrong = Vec::new();
        let mut mark = |is_right: bool, weight: f64, what: &str| {
            if is_right { share += weight / bugs.len() as f64 } else { wrong.push(what.to_owned()) }
        };
        mark(expected.is_rule(&answer.rule), RULE_WEIGHT, "the rule");
        mark(expected.first_wrong_step == answer.step, STEP_WEIGHT, "the step");
        let detects = !answer.test.is_empty()
            && passes(solution.programs, &answer.test)?
            && !passes(&solution.programs.with_variant(bug), &answer.test)?;
        mark(detects, TEST_WEIGHT, "the test, which must fail with this bug and pass without it");

        if !wrong.is_empty() {
            failure.get_or_insert_with(|| Failure {
                summary: format!("story {}: incorrect: {}", index + 1, wrong.join(", ")),
                run: Some(expected.text),
                ..Failure::default()
            });
        }
    }
    Ok(Credit { share, failure })
}

fn passes(programs: &Programs, test: &str) -> anyhow::Result<bool> {
    Ok(programs.run_test(Target { package: "kv-core", name: "mine" }, test)?.has_passed())
}
