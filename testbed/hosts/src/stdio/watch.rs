//! Ends a run in which a node hangs, or fills its directory.

use std::io;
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
use crate::cluster::AFTER_KNOWN_CRASH;
use crate::host::Hosts as _;

/// Time for the reply to `init`. A large cluster has a second for each node.
const INIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for which a node may leave its input unread.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The same at the end of a run.
const FINAL_UNREAD_TIMEOUT: Duration = Duration::from_secs(5);

/// Bytes of the two times that a program can give a file.
const TIMES_BYTES: u64 = 16;

impl RoutedHosts {
    /// Waits until a node cannot continue, for these reasons or for one that the router has found.
    pub(super) async fn broken(&self) -> Failure {
        let failure = self.router.lock().failure.clone();
        loop {
            if let Ok(failure) = timeout(WATCH_INTERVAL, failure.wait()).await {
                return failure.clone();
            }

            let known_crash = self.router.lock().known_crash.clone();
            if let Some(known) = known_crash {
                return timeout(AFTER_KNOWN_CRASH, failure.wait()).await.cloned().unwrap_or(known);
            }
            self.check_for_hangs(UNREAD_TIMEOUT);
            self.check_directories();
        }
    }

    /// Takes a last look at the end of a run.
    pub(super) fn broken_at_end(&self) -> Option<Failure> {
        self.check_for_hangs(FINAL_UNREAD_TIMEOUT);
        let router = self.router.lock();
        router.failure.get().or(router.known_crash.as_ref()).cloned()
    }

    fn check_for_hangs(&self, unread_timeout: Duration) {
        let scenario = self.layout().scenario();
        let init_timeout = INIT_TIMEOUT.max(Duration::from_secs(scenario.cluster.nodes.into()));

        for id in scenario.topology().nodes() {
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
        let limit = scenario.topology().parameter("max_dir_size").map(text).unwrap_or_default();
        let Ok(limit) = limit.parse::<ByteSize>() else { return };

        for id in scenario.topology().nodes() {
            match size(&self.layout().dir(Endpoint::Node(id))) {
                Ok(bytes) if bytes > limit.0 => {
                    self.router_now().fail(id, Fatal::LargeDir { limit });
                }
                Err(error) if scenario.topology().is_hermetic() => {
                    self.router_now().fail(id, Fatal::UnreadableDir(error));
                }
                _ => {}
            }
        }
    }
}

/// The bytes of all files in a directory, with their names and their times.
///
/// In real time, a file that is removed meanwhile is an error. The next poll then finds the size.
fn size(dir: &Path) -> io::Result<u64> {
    let mut bytes = 0_u64;
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        let content = if metadata.is_dir() { size(&entry.path())? } else { metadata.len() };
        let overhead = entry.file_name().len() as u64 + TIMES_BYTES;
        bytes = bytes.saturating_add(content).saturating_add(overhead);
    }
    Ok(bytes)
}
