//! The solutions of the project, and their typical mistakes.
//!
//! Goal: solutions that differ in their language and their design have all points, and each mistake
//! that a chapter names costs points by itself. `PROJECT_SEED` selects other seeds.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::{SOLUTIONS, copy_sources, replace, solved, use_system_python};
use crate::program::{Ended, Site};

const CHAPTERS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../course/project");

/// What a mistake leads to, unless it says otherwise. Which of these comes first depends on the
/// seed: a node that has lost committed entries may answer wrongly, hang, or index beyond its log.
const SYMPTOMS: [&str; 3] = ["is violated", "has ended with exit code", " answered"];

/// Signs that a mistake has broken the program itself, which would cost points in any scenario.
const TYPOS: [&str; 4] = ["SyntaxError", "IndentationError", "NameError", "AttributeError"];

#[derive(Clone, Copy, Debug)]
enum Solution {
    Python,
    Go,
    PreVote,
    Paxos,
}

/// An entry of `wrong.toml`.
#[derive(Deserialize)]
struct Mistake {
    stage: u8,
    part: String,
    shows: Option<String>,
    #[serde(flatten)]
    edit: Edit,
    #[serde(default)]
    also: Vec<Edit>,
}

#[derive(Deserialize)]
struct Edit {
    file: String,
    find: String,
    replace: String,
}

impl Solution {
    fn dir(self) -> PathBuf {
        match self {
            Self::Python => SOLUTIONS.into(),
            Self::Go => Path::new(SOLUTIONS).join("go"),
            Self::PreVote => Path::new(SOLUTIONS).join("prevote"),
            Self::Paxos => Path::new(SOLUTIONS).join("paxos"),
        }
    }

    /// A project with this solution in it.
    fn project(self) -> Site {
        if matches!(self, Self::Python) {
            return solved();
        }

        let site = Site::new();
        copy_sources(&self.dir(), &site);
        fs::copy(self.dir().join("project.toml"), site.path("project.toml")).unwrap();
        if !matches!(self, Self::Go) {
            use_system_python(&site);
        }
        site
    }

    fn mistakes(self) -> BTreeMap<String, Mistake> {
        toml::from_str(&fs::read_to_string(self.dir().join("wrong.toml")).unwrap()).unwrap()
    }

    /// A project with one mistake in it.
    fn with(self, mistake: &Mistake) -> Site {
        let site = self.project();
        for edit in [&mistake.edit].into_iter().chain(&mistake.also) {
            replace(&site, &edit.file, &edit.find, &edit.replace);
        }
        site
    }

    /// Scores stages, each of which may be followed by flags.
    fn assert_all_points(self, stages: &[&str]) {
        let site = self.project();
        for stage in stages {
            score(&site, stage).assert(0, &["Next: "]);
        }
    }

    fn assert_mistakes_lose_points(self, is_chosen: impl Fn(&str) -> bool) {
        let mut mistakes = self.mistakes();
        mistakes.retain(|name, _| is_chosen(name));
        assert!(!mistakes.is_empty());

        let mut missed = Vec::new();
        for (name, mistake) in mistakes {
            let Mistake { stage, part, shows, .. } = &mistake;
            let ended = score(&self.with(&mistake), &format!("{stage} --part {part}"));

            let symptoms = shows.as_deref().map_or(SYMPTOMS.to_vec(), |symptom| vec![symptom]);
            // A node that runs away gets the advice for that, in place of the hint of the part.
            let advice = ["This part looks for ", "exceeds its budget", "a storm of messages"];
            let is_caught = ended.code == 1
                && advice.iter().any(|text| ended.text.contains(text))
                && symptoms.iter().any(|symptom| ended.after("  0/").contains(symptom))
                && !TYPOS.iter().any(|typo| ended.text.contains(typo));
            if !is_caught {
                missed.push(format!("{name} in {self:?}:\n{}", ended.text));
            }
        }
        assert!(missed.is_empty(), "{}", missed.join("\n"));
    }
}

fn score(site: &Site, arguments: &str) -> Ended {
    let seed = std::env::var("PROJECT_SEED").unwrap_or_else(|_| "1".to_owned());
    // The build of the tests is hardly optimized.
    let flags = format!("--seed {seed} --shrink-for 0s --time-limit 15m");
    site.line(&format!("project score {arguments} {flags}"))
}

#[test]
fn every_mistake_applies_to_its_solution() {
    for solution in [Solution::Python, Solution::Go, Solution::PreVote] {
        for mistake in solution.mistakes().values() {
            let mut files = BTreeMap::new();
            for Edit { file, find, replace } in [&mistake.edit].into_iter().chain(&mistake.also) {
                let read = || fs::read_to_string(solution.dir().join(file)).unwrap();
                let text = files.entry(file).or_insert_with(read);
                assert_eq!(text.matches(find).count(), 1, "{file}: {find}");
                *text = text.replace(find, replace);
            }
        }
    }
}

#[test]
fn every_trap_of_a_chapter_has_a_diagram_of_a_tested_mistake() {
    let mistakes = Solution::Python.mistakes();

    for stage in 3..=6 {
        let chapter = fs::read_to_string(format!("{CHAPTERS}/{stage}/README.md")).unwrap();
        let traps = chapter.split("\n## ").find(|section| section.starts_with("Traps")).unwrap();

        for trap in traps.split("\n### ").skip(1) {
            let (before, _) = trap.split_once(".svg)").unwrap_or_else(|| panic!("{trap}"));
            let (_, name) = before.rsplit_once('(').unwrap();
            assert_eq!(mistakes.get(name).map(|mistake| mistake.stage), Some(stage), "{name}");
        }
    }
}

#[test]
#[ignore = "long, needs virtual time"]
fn some_solutions_have_all_points() {
    Solution::Python.assert_all_points(&["1", "4 --milestone log"]);
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn the_solution_in_python_has_all_points() {
    Solution::Python.assert_all_points(&["2", "3", "4", "5", "6", "6 --milestone move"]);
}

#[test]
#[ignore = "nightly, needs Go and Node.js and Java"]
fn the_solution_in_go_has_all_points() {
    Solution::Go.assert_all_points(&["1", "2", "3", "4", "5", "6"]);
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn other_designs_have_all_points() {
    Solution::PreVote.assert_all_points(&["4", "5"]);
    Solution::Paxos.assert_all_points(&["4"]);
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn typical_mistakes_with_pre_vote_lose_points() {
    Solution::PreVote.assert_mistakes_lose_points(|_| true);
}

#[test]
#[ignore = "long, needs virtual time"]
fn some_mistakes_lose_points() {
    // Two of a single node, one of storage, and one of Raft. The night has all.
    let sample = ["cas-always-writes", "zero-is-no-key", "no-sync", "vote-for-any-log"];
    Solution::Python.assert_mistakes_lose_points(|name| sample.contains(&name));
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn typical_mistakes_in_python_lose_points() {
    Solution::Python.assert_mistakes_lose_points(|_| true);
}

#[test]
#[ignore = "nightly, needs Go and Node.js and Java"]
fn typical_mistakes_in_go_lose_points() {
    Solution::Go.assert_mistakes_lose_points(|_| true);
}
