//! What the programs themselves say about a run: the assertions of the Antithesis SDKs, and lines
//! of a log that their system file calls failures.
//!
//! Outside of Antithesis, an SDK writes one line of JSON for each assertion that it knows of, and
//! for its first success and its first failure, to the file that [`VARIABLE`] names.

use std::collections::{BTreeMap, BTreeSet};
use std::io::BufRead;

use checker::text::{printable, shortened};
use checker::{Evidence, Verdict};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::spec::pattern::{Pattern, without_colours};

/// The environment variable with the path of an SDK's output.
pub const VARIABLE: &str = "ANTITHESIS_SDK_LOCAL_OUTPUT";

/// Maximum number of characters of the details of a failure.
const DETAILS_MAX: usize = 300;

/// The assertions of one run or of many, by their messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Assertions {
    outcomes: BTreeMap<String, Outcome>,
    /// Of a run that has just ended: the machines on which each has failed.
    #[serde(skip)]
    culprits: BTreeMap<String, BTreeSet<String>>,
}

/// What is known of an assertion. A later variant outweighs an earlier one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    /// It should be true in some run, and has not been yet.
    Unmet,
    Met,
    /// It has failed, as this sentence says.
    Failed(String),
}

/// A line of an SDK's output that is about an assertion.
#[derive(Deserialize)]
struct Line {
    antithesis_assert: Report,
}

#[derive(Deserialize)]
struct Report {
    message: String,
    assert_type: Type,
    /// False if the line only declares the assertion.
    hit: bool,
    must_hit: bool,
    condition: bool,
    #[serde(default)]
    location: Value,
    #[serde(default)]
    details: Value,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Type {
    Always,
    Sometimes,
    /// With `must_hit` it is `reachable`, and otherwise `unreachable`.
    Reachability,
}

impl Report {
    fn outcome(&self, program: &str) -> Outcome {
        if !self.hit {
            return if self.must_hit { Outcome::Unmet } else { Outcome::Met };
        }

        match self.assert_type {
            Type::Always if !self.condition => self.failure(program),
            Type::Reachability if !self.must_hit => self.failure(program),
            Type::Sometimes if !self.condition => Outcome::Unmet,
            _ => Outcome::Met,
        }
    }

    fn failure(&self, program: &str) -> Outcome {
        let mut why = format!("the assertion \"{}\" of {program} has failed", self.message);
        if let Some(file) = self.location["file"].as_str() {
            why += &format!(" ({file}:{})", self.location["begin_line"]);
        }
        if self.details.as_object().is_some_and(|details| !details.is_empty()) {
            why += &format!(": {}", shortened(&self.details.to_string(), DETAILS_MAX));
        }
        Outcome::Failed(printable(&why).into())
    }
}

impl Assertions {
    /// Adds the output of a program's SDK. It also has other events, and a kill may cut a line.
    pub fn read(&mut self, program: &str, output: impl BufRead) {
        for line in output.split(b'\n').map_while(Result::ok) {
            // The end of a line may be a write of its own, so two reports may share a line.
            let values = serde_json::Deserializer::from_slice(&line).into_iter::<Value>();
            let lines = values.map_while(Result::ok).flat_map(serde_json::from_value);
            for Line { antithesis_assert: report } in lines {
                self.add_of(program, printable(&report.message).into(), report.outcome(program));
            }
        }
    }

    /// Adds the assertion that no line of a program's log matches a pattern.
    pub fn search_log(&mut self, program: &str, pattern: &Pattern, log: impl BufRead) {
        let matching = log
            .split(b'\n')
            .map_while(Result::ok)
            .map(|line| without_colours(&String::from_utf8_lossy(&line)).trim_end().to_owned())
            .find(|line| pattern.matches(line));

        let outcome = matching.map_or(Outcome::Met, |line| {
            let line = shortened(&printable(&line), DETAILS_MAX);
            Outcome::Failed(format!("{program} has logged a line that matches `{pattern}`: {line}"))
        });

        self.add_of(program, format!("no log has {pattern}"), outcome);
    }

    /// Adds the assertions of another run.
    pub fn merge(&mut self, other: &Self) {
        for (message, outcome) in other.outcomes.clone() {
            self.add(message, outcome);
        }
    }

    /// The names of the machines on which an assertion has failed.
    pub(super) fn culprits(&self, message: &str) -> Vec<String> {
        self.culprits.get(message).into_iter().flatten().cloned().collect()
    }

    fn add_of(&mut self, program: &str, message: String, outcome: Outcome) {
        if matches!(outcome, Outcome::Failed(_)) {
            self.culprits.entry(message.clone()).or_default().insert(program.to_owned());
        }
        self.add(message, outcome);
    }

    /// Keeps the weightier outcome of an assertion. Of several failures, the first stays.
    fn add(&mut self, message: String, outcome: Outcome) {
        let known = self.outcomes.entry(message).or_insert(Outcome::Unmet);
        if outcome > *known && !matches!(known, Outcome::Failed(_)) {
            *known = outcome;
        }
    }

    /// Number of assertions.
    #[must_use]
    pub fn count(&self) -> usize {
        self.outcomes.len()
    }

    /// The messages of those that should be true in some run, and never were.
    pub fn unmet(&self) -> impl Iterator<Item = &str> {
        self.outcomes
            .iter()
            .filter(|(_, outcome)| **outcome == Outcome::Unmet)
            .map(|(message, _)| message.as_str())
    }

    /// The messages of those that have failed, each with a sentence about its first failure.
    pub fn failed(&self) -> impl Iterator<Item = (&str, &str)> {
        self.outcomes.iter().filter_map(|(message, outcome)| match outcome {
            Outcome::Failed(why) => Some((message.as_str(), why.as_str())),
            Outcome::Unmet | Outcome::Met => None,
        })
    }

    /// The verdict of the check `assertions`.
    pub(super) fn verdict(&self) -> Verdict {
        let why = Vec::from_iter(self.failed().map(|(_, why)| why)).join("; ");
        if why.is_empty() {
            return Verdict::Holds;
        }
        Verdict::Violated(Evidence { why, ..Evidence::default() })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A declaration, and a hit for each condition.
    fn asserted(kind: &str, must_hit: bool, conditions: &[bool]) -> Assertions {
        let mut output = String::from("{\"antithesis_sdk\": {}}\n");
        for condition in [None].into_iter().chain(conditions.iter().map(Some)) {
            let report = json!({
                "message": "m",
                "assert_type": kind,
                "must_hit": must_hit,
                "hit": condition.is_some(),
                "condition": condition == Some(&true),
            });
            output += &format!("{}\n", json!({ "antithesis_assert": report }));
        }

        let mut assertions = Assertions::default();
        assertions.read("n1", (output + "{\"antithesis_ass").as_bytes());
        assertions
    }

    #[test]
    fn each_type_fails_and_stays_unmet_as_the_sdks_define_it() {
        for (kind, must_hit, conditions, failed, unmet) in [
            ("always", true, &[true][..], 0, 0),
            ("always", true, &[false, true], 1, 0),
            ("always", true, &[], 0, 1),
            ("always", false, &[], 0, 0),
            ("sometimes", true, &[false], 0, 1),
            ("sometimes", true, &[true, false], 0, 0),
            ("reachability", true, &[], 0, 1),
            ("reachability", true, &[true], 0, 0),
            ("reachability", false, &[], 0, 0),
            ("reachability", false, &[false], 1, 0),
        ] {
            let assertions = asserted(kind, must_hit, conditions);
            let counts = (assertions.failed().count(), assertions.unmet().count());
            assert_eq!(counts, (failed, unmet), "{kind} {must_hit} {conditions:?}");
        }
    }
}
