//! The checks of transactions agree with an oracle that executes them by brute force: in both
//! directions, for lists and registers, at every level, and never with `unknown`.

mod case;
mod oracle;
mod stores;

use std::collections::BTreeMap;

use clap::ValueEnum;
use splitbrain_checker::{Check, Consistency, History, ListAppend, RwRegister, Verdict};

use self::{
    case::{Case, Datatype},
    oracle::{Isolation, Precedence},
};

/// The definition of each level.
const LEVELS: [(&str, Isolation, Precedence); 17] = [
    ("strong-session-read-uncommitted", Isolation::ReadUncommitted, Precedence::Session),
    ("strong-read-uncommitted", Isolation::ReadUncommitted, Precedence::RealTime),
    ("strong-session-read-committed", Isolation::ReadCommitted, Precedence::Session),
    ("strong-read-committed", Isolation::ReadCommitted, Precedence::RealTime),
    ("monotonic-atomic-view", Isolation::MonotonicView, Precedence::None),
    ("causal-cerone", Isolation::Causal, Precedence::None),
    ("read-uncommitted", Isolation::ReadUncommitted, Precedence::None),
    ("read-committed", Isolation::ReadCommitted, Precedence::None),
    ("read-atomic", Isolation::ReadAtomic, Precedence::Session),
    ("causal", Isolation::Causal, Precedence::Session),
    ("snapshot-isolation", Isolation::Snapshot, Precedence::None),
    ("strong-session-snapshot-isolation", Isolation::Snapshot, Precedence::Session),
    ("strong-snapshot-isolation", Isolation::Snapshot, Precedence::RealTime),
    // It differs from serializability only in reads of predicates, which these histories lack.
    ("repeatable-read", Isolation::Serial, Precedence::None),
    ("serializable", Isolation::Serial, Precedence::None),
    ("strong-session-serializable", Isolation::Serial, Precedence::Session),
    ("strict-serializable", Isolation::Serial, Precedence::RealTime),
];

/// Each level, and one that is the next stronger.
const NEIGHBOURS: [(&str, &str); 18] = [
    ("read-uncommitted", "strong-read-uncommitted"),
    ("read-committed", "strong-read-committed"),
    ("read-committed", "monotonic-atomic-view"),
    ("monotonic-atomic-view", "causal-cerone"),
    ("causal-cerone", "causal"),
    ("causal-cerone", "snapshot-isolation"),
    ("read-uncommitted", "read-committed"),
    ("read-committed", "read-atomic"),
    ("read-committed", "snapshot-isolation"),
    ("read-atomic", "causal"),
    ("causal", "strong-session-snapshot-isolation"),
    ("snapshot-isolation", "strong-session-snapshot-isolation"),
    ("snapshot-isolation", "serializable"),
    ("strong-session-snapshot-isolation", "strong-snapshot-isolation"),
    ("strong-session-snapshot-isolation", "strong-session-serializable"),
    ("strong-snapshot-isolation", "strict-serializable"),
    ("serializable", "strong-session-serializable"),
    ("strong-session-serializable", "strict-serializable"),
];

/// Whether a history is legal, by the name of the level.
type Legality = BTreeMap<&'static str, bool>;

fn check(case: &Case, history: &History, level: &str) -> Verdict {
    let level = Consistency::from_str(level, false).unwrap();
    match case.datatype {
        Datatype::List => ListAppend(level).check(history).unwrap(),
        Datatype::Register => RwRegister(level).check(history).unwrap(),
    }
}

/// Compares the checker with the oracle on a number of histories. A failure shows the shortest
/// history for each kind of mismatch.
fn compare(datatype: Datatype, count: usize) {
    // A history without any result may be `unknown`.
    let cases = (0..).map(|seed| stores::generate(datatype, seed));
    let cases = cases.filter(|case| case.reads().next().is_some());

    let mut legalities = Vec::new();
    let mut mismatches: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for case in cases.take(count) {
        let history = History::from_events(&case.events()).unwrap();
        let mut legality = Legality::new();

        for (level, isolation, precedence) in LEVELS {
            let is_legal = oracle::is_legal(&case, isolation, precedence);
            legality.insert(level, is_legal);

            let verdict = check(&case, &history, level);
            let is_right = if is_legal { verdict.holds() } else { verdict.is_violated() };
            if !is_right {
                let truth = if is_legal { "legal" } else { "illegal" };
                let kind = format!("{truth} at {level}, but the verdict is `{}`", verdict.word());
                let example = format!("{}{verdict}", case.json_lines());
                mismatches.entry(kind).or_default().push(example);
            }
        }
        legalities.push(legality);
    }

    for (kind, examples) in &mismatches {
        let shortest = examples.iter().min_by_key(|example| example.len()).unwrap();
        eprintln!("{} histories are {kind}, such as:\n{shortest}\n", examples.len());
    }
    assert!(mismatches.is_empty(), "the checker disagrees with the oracle");
    assert_levels_are_told_apart(&legalities);
}

/// The comparison is only worth something if a checker that mistook one level for another would
/// fail it. That stronger levels imply weaker ones is a test of the oracle.
fn assert_levels_are_told_apart(legalities: &[Legality]) {
    let total = legalities.len();
    for (level, ..) in LEVELS {
        let legal = legalities.iter().filter(|legality| legality[level]).count();
        assert!(legal.min(total - legal) >= total / 100, "{legal} of {total} are legal at {level}");
    }

    let all = Consistency::value_variants();
    for stronger in all {
        for weaker in all.iter().filter(|weaker| stronger.implies(**weaker)) {
            let agrees =
                |legality: &Legality| legality[weaker.name()] || !legality[stronger.name()];
            assert!(legalities.iter().all(agrees), "{stronger} does not imply {weaker}");
        }
    }

    for (weaker, stronger) in NEIGHBOURS {
        let only = |legal: &str, illegal: &str| {
            legalities.iter().filter(|legality| legality[legal] && !legality[illegal]).count()
        };
        assert_eq!(only(stronger, weaker), 0, "{stronger} implies {weaker}");

        let between = only(weaker, stronger);
        eprintln!("{between} are {weaker}, but not {stronger}");
        assert!(between >= total / 1_000, "only {between} are {weaker}, but not {stronger}");
    }
}

#[test]
fn every_level_has_a_definition() {
    for level in Consistency::value_variants() {
        let name = level.to_possible_value().unwrap();
        assert!(LEVELS.iter().any(|(defined, ..)| *defined == name.get_name()), "{level}");
    }
}

#[test]
fn lists_agree_with_the_oracle() {
    compare(Datatype::List, 2_000);
}

#[test]
fn registers_agree_with_the_oracle() {
    compare(Datatype::Register, 2_000);
}

#[test]
#[ignore = "nightly"]
fn many_lists_agree_with_the_oracle() {
    compare(Datatype::List, 20_000);
}

#[test]
#[ignore = "nightly"]
fn many_registers_agree_with_the_oracle() {
    compare(Datatype::Register, 20_000);
}
