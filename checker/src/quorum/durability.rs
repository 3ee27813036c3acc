//! Quorum durability: before each `ok` write, at least Q voters had synced and committed its entry.
//!
//! For each `ok` write with version (epoch, offset):
//! 1. the node that replied recorded `acknowledged` for that entry, between the write's invocation
//!    and its `ok`;
//! 2. it counted at least Q voters of the epoch in which it acknowledged. That is any epoch that
//!    was published with it as the writer and is not older than the entry. During a change of
//!    members a writer may still act under the earlier configuration;
//! 3. at least Q of these voters recorded, before the acknowledgement, first `synced` covering the
//!    entry and then `committed` of it, and had not removed it from their logs in between; or
//!    `installed` a snapshot that covers it; and
//! 4. their entries with that version are the same: the chained checksums agree with the writer's.
//!    The checksum of a snapshot must agree with that of a member that committed the snapshot's
//!    last entry.
//!
//! Later events do not matter: a later power loss violates other guarantees. The order of events is
//! their global index, never a clock. A member without any record makes the verdict `unknown`, if
//! it could have completed the quorum. A member with a record that does not show the entry makes it
//! `violated`.

use super::{
    Claim,
    records::{Acknowledged, Committed, Configuration, NodeEventIndex, Proof},
};
use crate::{history::History, node_events::NodeEvent, verdict::Verdict, versions::VersionIndex};

/// Checks quorum durability.
pub(crate) fn check(
    history: &History,
    versions: &VersionIndex<'_>,
    records: &NodeEventIndex<'_>,
) -> Verdict {
    if let Some(violated) = versions.duplicate_versions() {
        return violated;
    }
    let writes = history.acknowledged_writes();
    Verdict::of_all(writes.filter_map(|write| {
        let claim = Claim::new(history, records, write);
        claim.map_or_else(Some, |claim| claim.check_durable())
    }))
}

impl<'e> Claim<'_, 'e> {
    /// Checks one write. `None` means that the guarantee holds.
    fn check_durable(&self) -> Option<Verdict> {
        let acknowledged = match self.acknowledged() {
            Ok(acknowledged) => acknowledged,
            Err(verdict) => return Some(verdict),
        };
        let configurations = self.configurations(acknowledged);
        if configurations.is_empty() {
            return Some(Verdict::unknown(format!(
                "no shard_record describes shard {} at the acknowledgement of {}",
                self.shard, self.version
            )));
        }
        let mut worst: Option<Verdict> = None;
        for configuration in configurations {
            let verdict = self.quorum(acknowledged, &configuration)?;
            // The newest configuration gives the best explanation; if an older one leaves the
            // verdict open, it stays open.
            worst = Some(match worst {
                Some(worst) if !verdict.is_unknown() => worst,
                _ => verdict,
            });
        }
        worst
    }

    /// The acknowledgement that led to the client's `ok` (point 1).
    fn acknowledged(&self) -> Result<&Acknowledged<'e>, Verdict> {
        let begun = self.write.invocation.index;
        let ended = self.write.completion.and_then(|event| event.index);
        let of_entry = self.records.acknowledged(self.shard, self.version);
        let is_this = |found: &&Acknowledged<'_>| {
            let by_it = self.write.node().is_none() || number(found.event) == self.write.node();
            by_it && (begun..ended).contains(&Some(found.event.index))
        };
        if let Some(found) = of_entry.iter().find(is_this) {
            return Ok(found);
        }
        let version = self.version;
        if let Some(node) = self.write.node().filter(|node| !self.records.is_present(*node)) {
            let reason = format!("node {node}, which acknowledged {version}, recorded no events");
            return Err(Verdict::unknown(reason));
        }
        let shard = self.records.configurations(self.shard);
        if shard.is_empty() && of_entry.is_empty() {
            let reason = format!(
                "there are no events of shard {}, in which {version} was acknowledged",
                self.shard
            );
            return Err(Verdict::unknown(reason));
        }
        let missing = match self.write.node() {
            Some(node) => format!("node {node} recorded no acknowledgement"),
            None => "no node recorded an acknowledgement".to_owned(),
        };
        let why = format!("{} {missing} of it in that time", self.text());
        let elsewhere = of_entry.iter().map(|found| found.event).take(2);
        let published =
            shard.iter().rfind(|shard| Some(shard.event.index) < ended).map(|shard| shard.event);
        Err(self.violated(why, published.into_iter().chain(elsewhere)))
    }

    /// The configurations under which the writer may have acted, the newest first (point 2).
    fn configurations(&self, acknowledged: &Acknowledged<'e>) -> Vec<Configuration<'e>> {
        let known = self.records.configurations(self.shard).iter().rev();
        let earlier = known.filter(|known| known.event.index < acknowledged.event.index);
        let as_writer = |known: &&Configuration<'e>| {
            known.epoch >= self.version.epoch
                && known.writer.is_some()
                && known.writer == number(acknowledged.event)
        };
        let mut found: Vec<Configuration<'e>> =
            earlier.clone().filter(as_writer).cloned().collect();
        if found.is_empty() {
            found = earlier.filter(|known| known.epoch == self.version.epoch).cloned().collect();
        }
        found.dedup_by(|a, b| (&a.voters, a.write_quorum) == (&b.voters, b.write_quorum));
        found
    }

    /// Checks that a quorum of this configuration is shown (points 2 to 4). `None` means that it
    /// is.
    fn quorum(
        &self,
        acknowledged: &Acknowledged<'e>,
        configuration: &Configuration<'e>,
    ) -> Option<Verdict> {
        let mut counted: Vec<u64> = acknowledged.members.clone();
        counted.retain(|member| configuration.voters.contains(member));
        counted.sort_unstable();
        counted.dedup();
        let needed = configuration.write_quorum;
        let (version, epoch) = (self.version, configuration.epoch);
        let events = [configuration.event, acknowledged.event];
        if counted.len() < needed {
            let why = format!(
                "{} the writer counted {} voters of epoch {epoch}, and {needed} are needed",
                self.text(),
                counted.len(),
            );
            return Some(self.violated(why, events));
        }
        let mut shown: Vec<(u64, Committed<'_>)> = Vec::new();
        let mut installed = 0;
        let mut silent: Vec<u64> = Vec::new();
        let mut lacking: Option<(u64, &str, Option<&NodeEvent>)> = None;
        for &member in &counted {
            match self.records.proof(self.shard, member, version, acknowledged.event.index) {
                Proof::Shown(committed) => shown.push((member, committed)),
                Proof::Installed(snapshot) if self.records.agree_on(self.shard, &snapshot) => {
                    installed += 1;
                }
                Proof::Installed(snapshot) => {
                    let why = "had installed a snapshot of another log";
                    lacking = lacking.or(Some((member, why, Some(snapshot.event))));
                }
                Proof::NoLog => silent.push(member),
                Proof::Lacking { why, event } => lacking = lacking.or(Some((member, why, event))),
            }
        }
        let other = keep_same_entry(&mut shown, number(acknowledged.event));
        let have = shown.len() + installed;
        if have >= needed {
            return None;
        }
        if have + silent.len() >= needed {
            let reason = format!(
                "node {} was counted for entry {version} of shard {}, but recorded no events",
                silent[0], self.shard
            );
            return Some(Verdict::unknown(reason));
        }
        let (member, reason, event) = match (lacking, other) {
            (Some(lacking), _) => lacking,
            (None, Some((member, found))) => {
                (member, "had committed another entry with that version", Some(found.event))
            }
            (None, None) => (silent[0], "recorded no events", None),
        };
        let why = format!(
            "{} only {have} of {needed} required voters had synced and committed it: \
             the writer counted node {member}, which {reason}",
            self.text(),
        );
        Some(self.violated(why, events.into_iter().chain(event)))
    }

    fn violated(&self, why: String, events: impl IntoIterator<Item = &'e NodeEvent>) -> Verdict {
        self.history.violation(why, events, [self.write])
    }
}

/// Number of the node that recorded an event.
fn number(event: &NodeEvent) -> Option<u64> {
    event.node
}

/// Keeps the members whose entry is the writer's (or, without the writer, the most common), and
/// returns a member with another one.
fn keep_same_entry<'e>(
    shown: &mut Vec<(u64, Committed<'e>)>,
    writer: Option<u64>,
) -> Option<(u64, Committed<'e>)> {
    let of_writer = shown.iter().find(|(member, _)| Some(*member) == writer);
    let count = |chain: u32| shown.iter().filter(|(_, found)| found.chain == chain).count();
    let (_, reference) =
        of_writer.or_else(|| shown.iter().max_by_key(|(_, found)| count(found.chain)))?;
    let chain = reference.chain;
    let other = shown.iter().find(|(_, found)| found.chain != chain).copied();
    shown.retain(|(_, found)| found.chain == chain);
    other
}
