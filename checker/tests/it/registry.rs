//! The registry knows every name that the checker prints.

use std::collections::BTreeSet;

use clap::ValueEnum as _;
use splitbrain_checker::maelstrom::Promise;
use splitbrain_checker::{
    Analysis, Bank, Check, Consistency, Counter, Guarantee, History, ModelName, Options, Queue,
    Set, registry,
};

use crate::known;

#[test]
fn registry_has_exactly_the_checks() {
    let mut names = vec!["one_leader_per_term"];
    names.extend(Guarantee::ALL.map(Guarantee::name));
    names.extend(Promise::ALL.iter().map(|&promise| promise.name()));
    names.extend(Consistency::value_variants().iter().map(|level| level.name()));
    let invariants: [&dyn Check; 4] =
        [&Set::default(), &Counter, &Bank::default(), &Queue::default()];
    names.extend(invariants.map(Check::name));

    let registered: BTreeSet<_> = registry::all().map(|entry| entry.name).collect();
    assert_eq!(registered, names.iter().copied().collect());
    assert_eq!(registry::all().count(), names.len());

    for entry in registry::all() {
        assert_eq!(registry::find(&entry.name.replace('_', "-")), Some(entry));
        assert_eq!(registry::find(&entry.name.replace('-', "_")), Some(entry));
        assert!(entry.summary.ends_with('.') && !entry.summary.contains(". "), "{}", entry.name);
    }
    assert!(Counter.explanation().starts_with("counter: Each read"));
    assert_eq!(registry::explain("G1a-session"), None);
}

/// The checks of sets, counters, banks and logs also assert that all their kinds are explained.
#[test]
fn every_model_anomaly_and_dependency_is_explained() {
    let mut names: Vec<String> =
        ModelName::value_variants().iter().map(ModelName::to_string).collect();
    for cycle in ["G0", "G1c", "G-single", "G-nonadjacent", "G2"] {
        names.extend(["", "-session", "-realtime"].map(|order| format!("{cycle}{order}")));
    }

    for known in known::of_models() {
        let history = History::read(&known.path).unwrap();
        for named in Analysis::new(&history, None, &Options::default()).unwrap().verdicts {
            names.push(named.guarantee);
            for anomaly in named.checked.anomalies {
                names.push(anomaly.name);
                names.extend(anomaly.evidence.cycle.into_iter().map(|link| link.kind));
            }
        }
    }

    for name in names {
        assert!(registry::explain(&name).is_some(), "{name}");
    }
}
