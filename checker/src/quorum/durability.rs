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
    records::{Acknowledgement, Commit, Configuration, NodeEventIndex, Proof},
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

    Verdict::of_all(history.acknowledged_writes().map(|write| {
        match Claim::new(history, records, write) {
            Ok(claim) => claim.check_durable(),
            Err(unknown) => unknown,
        }
    }))
}

/// What the members that a writer has counted show of an entry.
#[derive(Default)]
struct Tally<'e> {
    /// Number of the members that had the entry.
    have: usize,
    /// The members without any events.
    silent: Vec<u64>,
    /// One of the members that did not have it.
    lacking: Option<MissingCopy<'e>>,
}

/// A member that was counted for an entry, and does not show it.
struct MissingCopy<'e> {
    member: u64,
    /// The end of a sentence about the member.
    why: &'static str,
    event: Option<&'e NodeEvent>,
}

impl<'e> Claim<'_, 'e> {
    fn check_durable(&self) -> Verdict {
        let acknowledged = match self.acknowledged() {
            Ok(acknowledged) => acknowledged,
            Err(verdict) => return verdict,
        };

        let mut worst: Option<Verdict> = None;
        for configuration in self.configurations(acknowledged) {
            let verdict = self.quorum(acknowledged, &configuration);
            if verdict.holds() {
                return verdict;
            }

            // The newest configuration gives the best explanation; if an older one leaves the
            // verdict open, it stays open.
            if worst.is_none() || verdict.is_unknown() {
                worst = Some(verdict);
            }
        }

        worst.unwrap_or_else(|| {
            Verdict::unknown(format!(
                "no shard_record describes shard {} at the acknowledgement of {}",
                self.shard, self.version
            ))
        })
    }

    /// The acknowledgement that led to the client's `ok` (point 1).
    fn acknowledged(&self) -> Result<&Acknowledgement<'e>, Verdict> {
        let begun = self.write.invocation.index;
        let ended = self.write.completion.and_then(|event| event.index);
        let of_entry = self.records.acknowledged(self.shard, self.version);
        let is_this = |found: &&Acknowledgement<'_>| {
            let is_by_node = self.write.node().is_none() || found.event.node == self.write.node();
            is_by_node && (begun..ended).contains(&Some(found.event.index))
        };
        if let Some(found) = of_entry.iter().find(is_this) {
            return Ok(found);
        }

        // A missing acknowledgement proves nothing if all events around it are missing, too.
        let version = self.version;
        if let Some(node) = self.write.node().filter(|node| !self.records.is_present(*node)) {
            let reason = format!("n{node}, which acknowledged {version}, recorded no events");
            return Err(Verdict::unknown(reason));
        }
        let configurations = self.records.configurations(self.shard);
        if configurations.is_empty() && of_entry.is_empty() {
            let reason = format!(
                "there are no events of shard {}, in which {version} was acknowledged",
                self.shard
            );
            return Err(Verdict::unknown(reason));
        }

        let missing = match self.write.node() {
            Some(node) => format!("n{node} recorded no acknowledgement"),
            None => "no node recorded an acknowledgement".to_owned(),
        };
        let why = format!("{} {missing} of it in that time", self.text());
        let elsewhere = of_entry.iter().map(|found| found.event).take(2);
        let published =
            configurations.iter().map(|known| known.event).rfind(|event| Some(event.index) < ended);
        Err(self.violated(why, published.into_iter().chain(elsewhere)))
    }

    /// The configurations under which the writer may have acted, the newest first (point 2).
    fn configurations(&self, acknowledged: &Acknowledgement<'e>) -> Vec<Configuration<'e>> {
        let earlier = self
            .records
            .configurations(self.shard)
            .iter()
            .rev()
            .filter(|known| known.event.index < acknowledged.event.index);
        let as_writer = |known: &&Configuration<'e>| {
            known.epoch >= self.version.epoch
                && known.writer.is_some()
                && known.writer == acknowledged.event.node
        };

        let mut found: Vec<Configuration<'e>> =
            earlier.clone().filter(as_writer).cloned().collect();
        if found.is_empty() {
            found = earlier.filter(|known| known.epoch == self.version.epoch).cloned().collect();
        }
        found.dedup_by(|next, last| next.has_same_write_quorums(last));
        found
    }

    /// Checks that a quorum of this configuration is shown (points 2 to 4).
    fn quorum(
        &self,
        acknowledged: &Acknowledgement<'e>,
        configuration: &Configuration<'e>,
    ) -> Verdict {
        let mut counted: Vec<u64> = acknowledged.members.clone();
        counted.retain(|member| configuration.voters.contains(member));
        counted.sort_unstable();
        counted.dedup();

        let needed = configuration.write_quorum;
        let epoch = configuration.epoch;
        let events = [configuration.event, acknowledged.event];
        if counted.len() < needed {
            let why = format!(
                "{} the writer counted {} of epoch {epoch}, and the write quorum is {needed}",
                self.text(),
                crate::text::counted(counted.len(), "voter"),
            );
            return self.violated(why, events);
        }

        let Tally { have, silent, lacking } = self.tally(&counted, acknowledged.event);
        if have >= needed {
            return Verdict::Holds;
        }
        if have + silent.len() >= needed {
            return Verdict::unknown(format!(
                "n{} was counted for entry {} of shard {}, but recorded no events",
                silent[0], self.version, self.shard
            ));
        }

        let MissingCopy { member, why: reason, event } = lacking.unwrap_or_else(|| MissingCopy {
            member: silent[0],
            why: "recorded no events",
            event: None,
        });
        let why = format!(
            "{} only {have} of {needed} required voters had synced and committed it: \
             the writer counted n{member}, which {reason}",
            self.text(),
        );
        self.violated(why, events.into_iter().chain(event))
    }

    /// Looks the entry up in the events of each member before the acknowledgement (points 3 and 4).
    fn tally(&self, counted: &[u64], acknowledgement: &NodeEvent) -> Tally<'e> {
        let mut tally = Tally::default();
        let mut shown = Vec::new();
        for &member in counted {
            match self.records.proof(self.shard, member, self.version, acknowledgement.index) {
                Proof::Shown(committed) => shown.push((member, committed)),
                Proof::Installed(snapshot) if self.records.agree_on(self.shard, &snapshot) => {
                    tally.have += 1;
                }
                Proof::Installed(snapshot) => {
                    let why = "had installed a snapshot of another log";
                    tally.lacking.get_or_insert(MissingCopy {
                        member,
                        why,
                        event: Some(snapshot.event),
                    });
                }
                Proof::NoLog => tally.silent.push(member),
                Proof::Lacking { why, event } => {
                    tally.lacking.get_or_insert(MissingCopy { member, why, event });
                }
            }
        }

        // Two sides of a split brain can give one version to different entries.
        if let Some((member, other)) = keep_same_entry(&mut shown, acknowledgement.node) {
            let why = "had committed another entry with that version";
            tally.lacking.get_or_insert(MissingCopy { member, why, event: Some(other.event) });
        }
        tally.have += shown.len();
        tally
    }

    fn violated(&self, why: String, events: impl IntoIterator<Item = &'e NodeEvent>) -> Verdict {
        self.history.violation(why, events, [self.write])
    }
}

/// Keeps the members whose entry is the writer's (or, without the writer, the most common), and
/// returns a member with another one.
fn keep_same_entry<'e>(
    shown: &mut Vec<(u64, Commit<'e>)>,
    writer: Option<u64>,
) -> Option<(u64, Commit<'e>)> {
    let of_writer = shown.iter().find(|(member, _)| Some(*member) == writer);
    let count = |chain: u32| shown.iter().filter(|(_, found)| found.chain == chain).count();
    let (_, reference) =
        of_writer.or_else(|| shown.iter().max_by_key(|(_, found)| count(found.chain)))?;

    let chain = reference.chain;
    let other = shown.iter().find(|(_, found)| found.chain != chain).copied();
    shown.retain(|(_, found)| found.chain == chain);
    other
}
