//! The invariants of a system file: commands that look at the data once the system has recovered.
//!
//! A background job may still have to restore one, so each is repeated
//! [with patience](crate::cluster::patience).

use std::time::Duration;

use checker::text::printable;

use super::result::{Failure, Kind};
use crate::cluster::record::RunRecorder;
use crate::cluster::{Breach, Cluster, Endpoint};
use crate::spec::scenario::Scenario;

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// One invariant on one host.
pub(super) struct Invariant<'a> {
    pub(super) name: &'a str,
    pub(super) host: Endpoint,
    script: &'a str,
}

/// All those of a scenario's system.
pub(super) fn of(scenario: &Scenario) -> Vec<Invariant<'_>> {
    let mut all = Vec::new();
    for part in scenario.topology().parts() {
        for (name, script) in part.section.invariants.entries() {
            all.extend(part.hosts.iter().map(|&host| Invariant { name, host, script }));
        }
    }
    all
}

impl Invariant<'_> {
    /// Waits until it holds.
    pub(super) async fn check(
        &self,
        cluster: &dyn Cluster,
        record: &RunRecorder,
    ) -> Result<(), Failure> {
        let Self { name, host, script } = *self;
        let shown = printable(name);

        let wait = record.patience.wait();
        loop {
            match cluster.check_invariant(host, script, record.patience.limit).await {
                Ok(()) => return Ok(()),
                Err(Breach::CannotRun(why)) => {
                    let what = format!("the invariant {shown} cannot run on {host}: {why}");
                    return Err(Failure::new(Kind::BadWorkload, what));
                }
                Err(Breach::Found(how)) if wait.is_over() => {
                    let what = format!("on {host}, its command {how}");
                    return Err(Failure::new(Kind::Invariant, what).labelled(shown));
                }
                Err(Breach::Found(_)) => wait.pause(RETRY_AFTER).await,
            }
        }
    }
}
