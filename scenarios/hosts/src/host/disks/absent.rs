//! Takes the place of `disks.rs` where there is no virtual time. No value of its type exists.

use std::time::Duration;

use checker::NodeEvent;
use rand::rngs::StdRng;
use testbed::cluster::{Cluster, Endpoint, Unsupported};
use testbed::run::result::RunResult;
use testbed::spec::scenario::{DiskFault, Scenario};

use super::data::NodeDirs;

pub(crate) enum Disks {}

impl Disks {
    pub(crate) fn new(_: &Scenario, _seed: u64, _: impl Fn(Endpoint) -> NodeDirs) -> Self {
        unreachable!("virtual time is refused before the run")
    }

    pub(crate) fn begin(&self, _now: Duration) {}

    pub(crate) fn set_delay(&self, _host: Endpoint, _: Duration) {}

    pub(crate) fn is_slow(&self, _host: Endpoint, _now: Duration) -> bool {
        match *self {}
    }

    pub(crate) fn excuses_exit(&self, _host: Endpoint) -> bool {
        match *self {}
    }

    pub(crate) fn lose_power(&self, _: &dyn Cluster, _host: Endpoint) {}

    pub(crate) async fn break_disk(
        &self,
        _: &dyn Cluster,
        _host: Endpoint,
        _: DiskFault,
        _: StdRng,
    ) -> Result<String, Unsupported> {
        match *self {}
    }

    pub(crate) async fn repair_disk(&self, _: &dyn Cluster, _host: Endpoint, _: DiskFault) {}

    pub(crate) fn drain(&self) -> Vec<NodeEvent> {
        match *self {}
    }

    pub(crate) fn complete(&self, _: &mut RunResult) {}
}
