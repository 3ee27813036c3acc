//! Invariant checks modelled on Jepsen's: a [`Set`], a [`Counter`], a [`Bank`] and a [`Queue`].
//!
//! Each key of a history is a separate object. The checks need no search and take roughly linear
//! time. They are weaker than linearizability: each read must be possible on its own, but the reads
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

/// The first example of each kind of anomaly, and the number of all.
#[derive(Default)]
pub(crate) struct Tally<'h>(Map<&'static str, (usize, String, Vec<&'h Operation>)>);

impl<'h> Tally<'h> {
    pub(crate) fn add(
        &mut self,
        name: &'static str,
        example: impl FnOnce() -> (String, Vec<&'h Operation>),
    ) {
        let new = || {
            let (why, operations) = example();
            (0, why, operations)
        };
        self.0.entry(name).or_insert_with(new).0 += 1;
    }

    /// The anomalies in the order of `kinds`, each a name and whether it is forbidden. `unit` is
    /// what was counted, in the plural.
    pub(crate) fn anomalies(
        mut self,
        history: &History,
        kinds: &[(&str, bool)],
        unit: &str,
    ) -> Vec<Anomaly> {
        let anomaly = |&(name, forbidden): &(&str, bool)| {
            debug_assert!(registry::explain(name).is_some(), "the registry explains {name}");
            let (count, mut why, operations) = self.0.swap_remove(name)?;
            if count > 1 {
                why += &format!(" ({count} such {unit} in all)");
            }
            Some(Anomaly::new(name, forbidden, history.evidence(why, operations)))
        };
        kinds.iter().filter_map(anomaly).collect()
    }
}
