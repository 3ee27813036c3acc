//! Changes of parameters. A fault only announces its change. That takes effect at the next start of
//! the host, which another fault may delay, or prevent.

use std::collections::{BTreeMap, BTreeSet};

use super::{FaultResult, Nemesis};
use crate::cluster::Endpoint;
use crate::spec::scenario::Parameters;

/// The changes of a run.
#[derive(Default)]
pub(super) struct Changes {
    /// The indexes of the faults whose changes wait for the start of each host, in order.
    pending: BTreeMap<Endpoint, Vec<usize>>,
    /// The parameters in which each host differs from its first start.
    present: BTreeMap<Endpoint, Parameters>,
    /// The indexes of the faults after which some host has started with other parameters.
    effective: BTreeSet<usize>,
}

impl Nemesis {
    /// Lets the hosts of a fault get its change, if it has one, at their next start.
    pub(super) fn announce_change(&self, index: usize, hosts: impl Iterator<Item = Endpoint>) {
        if self.plan.scenario.faults[index].change.is_some() {
            for host in hosts {
                self.changes.lock().pending.entry(host).or_default().push(index);
            }
        }
    }

    /// Passes the pending changes of a host that is about to start on to the cluster.
    pub(super) fn apply_changes(&self, host: Endpoint) {
        let mut changes = self.changes.lock();
        let Some(pending) = changes.pending.remove(&host) else { return };

        let before = changes.present.get(&host).cloned().unwrap_or_default();
        let after = pending
            .iter()
            .filter_map(|index| self.plan.scenario.faults[*index].change.as_ref())
            .fold(before.clone(), |values, change| {
                self.plan.scenario.upgrade().changed(host, &values, change)
            });
        if after == before {
            return;
        }

        if let Err(error) = self.cluster.set_parameters(host, &after) {
            self.findings.refuse(format!("a change of the parameters of {host}: {error}"));
        }
        changes.present.insert(host, after);

        // After a command, no final reads would test the new version.
        if self.plan.scenario.command().is_none() || !self.time_left().is_zero() {
            changes.effective.extend(pending);
        }
    }

    /// Corrects the result of a fault whose change has had no effect, once all faults have ended.
    /// An optional one may have none, as long as another has.
    pub(crate) fn with_effect_of_change(&self, index: usize, result: FaultResult) -> FaultResult {
        let scheduled = &self.plan.scenario.faults[index];
        let changes = self.changes.lock();
        let is_excused = scheduled.start_by.is_some() && !changes.effective.is_empty();
        let is_missed = scheduled.change.is_some() && !changes.effective.contains(&index);
        if !is_missed || is_excused || !matches!(result, FaultResult::Fired | FaultResult::Skipped)
        {
            return result;
        }

        let why = "no host has started with other parameters in time; aim it at a host that \
                   uses them, and does not have these values yet";
        FaultResult::NoEffect(why.to_owned())
    }
}
