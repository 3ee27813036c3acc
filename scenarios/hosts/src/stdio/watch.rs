//! Ends a run in which a node hangs, or fills its directory.

use std::path::Path;
use std::time::Duration;

use testbed::cluster::Endpoint;
use testbed::run::result::Failure;
use testbed::spec::system::text;
use testbed::units::ByteSize;
use tokio::time::timeout;

use super::fatal::Fatal;
use super::hosts::RoutedHosts;
use super::port::WATCH_INTERVAL;
use crate::host::Hosts as _;

/// Time for the reply to `init`. A large cluster has a second for each node.
const INIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for which a node may leave its input unread.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The same at the end of a run.
const FINAL_UNREAD_TIMEOUT: Duration = Duration::from_secs(5);

impl RoutedHosts {
    /// Waits until a node cannot continue, for these reasons or for one that the router has found.
    pub(super) async fn broken(&self) -> Failure {
        let failure = self.router.lock().failure.clone();
        loop {
            if let Ok(failure) = timeout(WATCH_INTERVAL, failure.wait()).await {
                return failure.clone();
            }
            self.check_for_hangs(UNREAD_TIMEOUT);
            self.check_directories();
        }
    }

    /// Takes a last look at the end of a run.
    pub(super) fn broken_at_end(&self) -> Option<Failure> {
        self.check_for_hangs(FINAL_UNREAD_TIMEOUT);
        self.router.lock().failure.get().cloned()
    }

    fn check_for_hangs(&self, unread_timeout: Duration) {
        let scenario = self.layout().scenario();
        let init_timeout = INIT_TIMEOUT.max(Duration::from_secs(scenario.cluster.nodes.into()));

        for id in scenario.nodes() {
            let node = Endpoint::Node(id);
            if self.hardware().is_some_and(|hardware| hardware.is_slowed_down(node)) {
                continue;
            }

            let unread = self.machines.unread_input(node);
            let mut router = self.router_now();
            if let Some(port) = router.ports.get_mut(&id).filter(|port| !port.is_paused)
                && let Some(fatal) = port.check_for_hang(unread, init_timeout, unread_timeout)
            {
                router.fail(id, fatal);
            }
        }
    }

    fn check_directories(&self) {
        let scenario = self.layout().scenario();
        let limit = scenario.parameter("max_dir_size").map(text).unwrap_or_default();
        let Ok(limit) = limit.parse::<ByteSize>() else { return };

        for id in scenario.nodes() {
            if size(&self.layout().dir(Endpoint::Node(id))) > limit.0 {
                self.router_now().fail(id, Fatal::LargeDir { limit });
            }
        }
    }
}

/// The bytes of all files in a directory.
fn size(dir: &Path) -> u64 {
    let mut bytes = 0;
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        bytes += if metadata.is_dir() { size(&entry.path()) } else { metadata.len() };
    }
    bytes
}
