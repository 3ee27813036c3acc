//! What the disks of a run have lost: events for the timeline and the page, notes for the summary.

use std::time::Duration;

use checker::text::{counted, printable, seconds};
use checker::{NodeEvent, NodeEventKind};
use serde_json::{Value, json};
use testbed::cluster::{Cluster, Endpoint};
use testbed::run::result::{Failure, Kind, RunResult};
use testbed::units::nanoseconds;
use tracer::{Loss, LossKind};

/// Maximum number of events of one power loss. The file [`ARTIFACT`] has all losses.
const EVENTS_MAX: usize = 10;
const ARTIFACT: &str = "disk-losses.txt";

/// Maximum number of losses in the summary.
const NOTES_MAX: usize = 3;

/// The losses of all disks so far.
#[derive(Default)]
pub(super) struct Report {
    /// The time at which the workload began.
    pub(super) origin: Duration,
    pub(super) events: Vec<NodeEvent>,
    /// Why faults have not worked.
    pub(super) errors: Vec<String>,
    /// A sentence for each loss.
    lines: Vec<String>,
}

impl Report {
    /// Records what a disk has lost at one power loss or reboot.
    pub(super) fn add(&mut self, cluster: &dyn Cluster, host: Endpoint, losses: &[Loss]) {
        let now = seconds(self.time(cluster.now()));
        for (number, loss) in losses.iter().enumerate() {
            let what = self.describe(loss);
            self.lines.push(format!("at {now}, the disk of {host} loses {what}"));
            if number < EVENTS_MAX {
                self.note(cluster, host, &format!("loses {what}"), self.fields(loss));
            }
        }
        if losses.len() > EVENTS_MAX {
            let more = counted(losses.len() - EVENTS_MAX, "more change");
            self.note(cluster, host, &format!("loses {more}; see {ARTIFACT}"), Vec::new());
        }
    }

    /// Nanoseconds since the workload began.
    fn time(&self, time: Duration) -> u64 {
        nanoseconds(time.saturating_sub(self.origin))
    }

    fn describe(&self, loss: &Loss) -> String {
        let verb = if matches!(loss.what, LossKind::Bytes(_)) { "written" } else { "done" };
        let first = seconds(self.time(loss.first));
        let last = seconds(self.time(loss.last));
        let when = if loss.last < self.origin {
            "during start-up".to_owned()
        } else if loss.first < self.origin {
            format!("from start-up to {last}")
        } else if first == last {
            format!("at {first}")
        } else {
            format!("from {first} to {last}")
        };
        printable(&format!("{loss}, {verb} {when}")).into()
    }

    fn fields(&self, loss: &Loss) -> Vec<(&'static str, Value)> {
        let mut fields = vec![
            ("file", json!(loss.file.to_string_lossy())),
            ("written_ns", json!([self.time(loss.first), self.time(loss.last)])),
        ];
        if let LossKind::Bytes(range) = &loss.what {
            fields.push(("range", json!([range.start, range.end])));
        }
        fields
    }

    /// Records an event. `what` continues a sentence about the disk.
    fn note(
        &mut self,
        cluster: &dyn Cluster,
        host: Endpoint,
        what: &str,
        mut fields: Vec<(&'static str, Value)>,
    ) {
        fields.insert(0, ("what", json!(what)));
        if host.node().is_none() {
            fields.push(("service", json!(host)));
        }

        self.events.push(NodeEvent {
            index: cluster.stamp(),
            time: nanoseconds(cluster.now()),
            node: host.node(),
            incarnation: 0,
            sequence: 0,
            kind: NodeEventKind::other("disk_loss", fields),
        });
    }

    /// Adds the failures, the notes and the file [`ARTIFACT`] to the result of the run.
    pub(super) fn complete(self, result: &mut RunResult) {
        result
            .failures
            .extend(self.errors.iter().cloned().map(|why| Failure::new(Kind::FaultFailed, why)));

        result.notes.extend(self.lines.iter().take(NOTES_MAX).cloned());
        if self.lines.len() > NOTES_MAX {
            let more = counted(self.lines.len() - NOTES_MAX, "more change");
            result.notes.push(format!("the disks lose {more}; a kept run has all in {ARTIFACT}"));
        }

        if !self.lines.is_empty() {
            result.artifacts.insert(ARTIFACT.to_owned(), (self.lines.join("\n") + "\n").into());
        }
    }
}
