//! Takes the place of `disks.rs` where there is no virtual time. No value of its type exists.

use std::path::PathBuf;

use checker::NodeEvent;
use rand::rngs::StdRng;
use testbed::cluster::{Cluster, Endpoint, Unsupported};
use testbed::spec::scenario::DiskFault;

pub(crate) enum Disks {}

impl Disks {
    pub(crate) fn excuses_exit(&self, _host: Endpoint) -> bool {
        match *self {}
    }

    pub(crate) fn changed_outside(&self, _host: Endpoint) -> Vec<PathBuf> {
        match *self {}
    }

    pub(crate) fn read_back(&self, _host: Endpoint) -> Vec<PathBuf> {
        match *self {}
    }

    pub(crate) fn refused_path(&self, _host: Endpoint) -> Option<PathBuf> {
        match *self {}
    }

    pub(crate) fn temporary_file(&self, _host: Endpoint) -> Option<PathBuf> {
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
}
