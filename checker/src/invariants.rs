//! Invariant checks modelled on Jepsen's: a [`Set`], a [`Counter`], a [`Bank`] and a [`Queue`].
//!
//! Each key of a history is a separate object. A counter must be linearizable. The other checks
//! are weaker, and take roughly linear time: each read must be possible on its own, but the reads
//! need not agree on one order.

mod bank;
pub(crate) mod counter;
mod queue;
pub(crate) mod set;

pub use self::{bank::Bank, counter::Counter, queue::Queue, set::Set};
use crate::{
    check::Anomaly,
    history::{History, Operation},
    map::Map,
    registry,
};

/// A kind of anomaly that a check reports.
#[derive(Clone, Copy)]
pub(crate) struct Kind {
    name: &'static str,
    is_forbidden: bool,
}

impl Kind {
    pub(crate) const fn forbidden(name: &'static str) -> Self {
        Self { name, is_forbidden: true }
    }
}

/// The first example of each kind of anomaly, and the number of all.
#[derive(Default)]
pub(crate) struct Tally<'h>(Map<&'static str, AnomalyCount<'h>>);

/// The number of the anomalies of one kind, and the evidence of the first.
struct AnomalyCount<'h> {
    count: usize,
    why: String,
    operations: Vec<&'h Operation>,
}

impl<'h> Tally<'h> {
    /// Counts an anomaly. `example` gives its explanation and its witnesses, and is called only for
    /// the first of a kind.
    pub(crate) fn add(
        &mut self,
        name: &'static str,
        example: impl FnOnce() -> (String, Vec<&'h Operation>),
    ) {
        let found = self.0.entry(name).or_insert_with(|| {
            let (why, operations) = example();
            AnomalyCount { count: 0, why, operations }
        });
        found.count += 1;
    }

    /// The anomalies in the order of `kinds`. `unit` is what was counted, in the plural.
    pub(crate) fn anomalies(
        mut self,
        history: &History,
        kinds: &[Kind],
        unit: &str,
    ) -> Vec<Anomaly> {
        let mut anomalies = Vec::new();
        for &Kind { name, is_forbidden } in kinds {
            assert!(registry::explain(name).is_some(), "the registry explains {name}");
            let Some(AnomalyCount { count, mut why, operations }) = self.0.swap_remove(name) else {
                continue;
            };

            if count > 1 {
                why += &format!(" ({count} such {unit} in all)");
            }
            anomalies.push(Anomaly::new(name, is_forbidden, history.evidence(why, operations)));
        }
        anomalies
    }
}

/// Whether any `read` is `ok`. Without one, a check has nothing to compare the updates with.
fn has_ok_read(history: &History) -> bool {
    history.operations().iter().any(|operation| operation.f() == "read" && operation.is_ok())
}
