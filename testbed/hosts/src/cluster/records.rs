//! What is kept of a cluster after its run: messages, logs and data.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

use testbed::cluster::Endpoint;
use testbed::cluster::messages::Message;

use super::ServerCluster;
use crate::error::Error;
use crate::host::data;
use crate::host::process::tail;

/// Maximum size of a log that is kept.
const LOG_BYTES_MAX: u64 = 16 << 20;
/// The same for all logs together in virtual time, where each core has a run in memory.
const VIRTUAL_LOGS_BYTES_MAX: u64 = 24 << 20;

impl ServerCluster {
    /// The messages that the nodes have recorded, in the order of their times.
    pub(crate) fn messages(&self) -> Vec<Message> {
        let Some(file) =
            self.layout.system().events.as_ref().and_then(|events| events.messages.as_ref())
        else {
            return Vec::new();
        };

        let mut messages: Vec<Message> = Vec::new();
        for node in self.layout.nodes() {
            let text = std::fs::read(self.layout.dir(node).join(file)).unwrap_or_default();
            let moment = |reading| self.clock.moment(node.node(), reading);
            for line in text.split(|byte| *byte == b'\n') {
                // The last line is cut off if the process was killed while it wrote it.
                let Ok(mut message) = serde_json::from_slice::<Message>(line) else { continue };
                message.sent = message.sent.map(moment);
                message.received = message.received.map(moment);
                messages.extend(message.since(self.clock.origin()));
            }
        }

        messages.sort_by_key(|message| message.received.or(message.sent));
        messages
    }

    /// The logs of all processes, and the log of the faults, by their paths in a run's directory.
    pub(crate) fn artifacts(&self) -> BTreeMap<String, Vec<u8>> {
        self.hosts.write_logs();
        let mut artifacts =
            BTreeMap::from([("faults.jsonl".to_owned(), self.fault_log.take().into())]);

        let dirs = self.layout.hosts().chain([Endpoint::Clients]).map(|host| self.layout.dir(host));
        let mut logs: Vec<_> = dirs
            .filter_map(|dir| std::fs::read_dir(dir).ok())
            .flatten()
            .flatten()
            .filter(|file| file.file_name().to_string_lossy().ends_with(".log"))
            .filter(|file| file.file_type().is_ok_and(|kind| kind.is_file()))
            .collect();

        // The small logs come first, and leave the rest of their shares to the large ones.
        logs.sort_by_cached_key(|file| (file.metadata().map_or(0, |log| log.len()), file.path()));
        let mut budget = if self.hosts.is_virtual() { VIRTUAL_LOGS_BYTES_MAX } else { u64::MAX };
        for (done, file) in logs.iter().enumerate() {
            let share = LOG_BYTES_MAX.min(budget / (logs.len() - done) as u64);
            let log = File::open(file.path()).map(|log| tail(&log, 0, share)).unwrap_or_default();
            budget -= log.len() as u64;
            if !log.is_empty() {
                artifacts.insert(format!("logs/{}", file.file_name().display()), log);
            }
        }
        artifacts
    }

    /// Kills the hosts, and copies their data into a directory.
    pub(crate) fn copy_data(&self, to: &Path) -> Result<(), Error> {
        for host in self.layout.hosts() {
            self.hosts.kill(host)?;
        }

        for host in self.layout.hosts() {
            data::copy(&self.layout.data(host), &to.join(host.to_string()))?;
        }
        Ok(())
    }
}
