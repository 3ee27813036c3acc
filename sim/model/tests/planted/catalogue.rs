//! The planted bugs of `sim/bugs/` that a model finds, and searches with them.

use std::collections::BTreeMap;
use std::fs;

use kv_core::planted::{BUGS, plant};
use model::bounds::Bounds;
use model::checked_system::Goal;
use model::exploration::{Findings, Order, Plan, explore};
use model::ghost::Property;
use model::resharding::Limits;
use parking_lot::Mutex;
use serde::Deserialize;

/// A planted bug that the model of a shard finds.
pub(crate) struct Bug {
    pub(crate) name: String,
    /// The rule that it breaks.
    pub(crate) rule: String,
    /// The smallest sufficient bounds.
    pub(crate) bounds: Bounds,
    /// The property that it breaks.
    pub(crate) breaks: Property,
}

impl Bug {
    /// Searches for the shortest path to the property that the bug breaks.
    pub(crate) fn search(&self) -> Findings {
        explored(Some(&self.name), self.bounds, Goal::Each(vec![self.breaks]), Order::BreadthFirst)
    }
}

#[derive(Deserialize)]
struct Entry {
    rule: String,
    model: Option<Search>,
    resharding: Option<Search>,
}

#[derive(Deserialize)]
struct Search {
    #[serde(default)]
    breaks: String,
    flags: String,
}

/// The bugs that the model of a shard finds, by name.
pub(crate) fn bugs() -> Vec<Bug> {
    let bug = |(name, entry): (String, Entry)| {
        let search = entry.model?;
        let bounds = model::cli::bounds(&search.flags).unwrap_or_else(|error| panic!("{error}"));
        // The search goes breadth first, for the shortest path.
        let bounds = Bounds { symmetric: false, ..bounds };
        Some(Bug { name, rule: entry.rule, bounds, breaks: search.breaks.parse().unwrap() })
    };
    planted().into_iter().filter_map(bug).collect()
}

/// The bugs that the model of resharding finds: name, rule, and the smallest sufficient limits.
pub(crate) fn resharding_bugs() -> Vec<(String, String, Limits)> {
    let bug = |(name, entry): (String, Entry)| {
        let limits = model::cli::limits(&entry.resharding?.flags);
        Some((name, entry.rule, limits.unwrap_or_else(|error| panic!("{error}"))))
    };
    planted().into_iter().filter_map(bug).collect()
}

/// The entries of the bugs that this copy has.
fn planted() -> BTreeMap<String, Entry> {
    let mut entries = BTreeMap::<String, Entry>::new();
    for file in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../bugs")).unwrap() {
        let path = file.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "toml") {
            entries.append(&mut toml::from_str(&fs::read_to_string(path).unwrap()).unwrap());
        }
    }
    entries.retain(|name, _| BUGS.contains(&name.as_str()));
    entries
}

/// Calls `act` while a bug, or none, is planted in the whole process. So tests take turns. `act`
/// gets a new thread, since the model caches steps per thread.
pub(crate) fn with<T: Send>(bug: Option<&str>, act: impl FnOnce() -> T + Send) -> T {
    static CHOICE: Mutex<()> = Mutex::new(());
    let _one_at_a_time = CHOICE.lock();
    plant(bug);
    std::thread::scope(|scope| scope.spawn(act).join()).expect("what panics is caught")
}

/// Explores with a bug, or without any.
pub(crate) fn explored(bug: Option<&str>, bounds: Bounds, goal: Goal, order: Order) -> Findings {
    let plan =
        Plan { bounds, properties: Property::ALL.to_vec(), goal, order, threads: 1, timeout: None };
    with(bug, || {
        let hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(|_| {})); // An assertion of the core that fails is a finding.
        let findings = explore(&plan, &mut |_| {});
        std::panic::set_hook(hook);
        findings.expect("the bounds are right")
    })
}
