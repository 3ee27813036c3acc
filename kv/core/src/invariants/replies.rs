//! The replies of the members of all shards, compared with what writers and electors conclude from
//! them.
//!
//! | invariant | rules |
//! |---|---|
//! | A reply that others count has the epoch of its sender's newest promise. | R3 |
//! | A follower reports only entries that its writer has. | R4 |
//! | A writer counts only what a follower has reported in the same epoch. | R2, R4 |
//! | The follower's log equals the writer's up to the offset in its reply. | R4 |
//! | A writer commits no entry before its `EpochStart` is committed. | R6 |
//! | A restarted process has the promise and the entries on which others count, unless it repairs its disk. | R3, R4, R18 |
//! | A repaired disk has them again. | R18 |
//! | A process never returns to an older shard record. | R12 |
//! | A writer is published only after E voters were sealed in its epoch. | R13, R14 |
//!
//! The observer sees whole replicas, so it notices a mistake before a client can.

use std::collections::BTreeMap;
use std::fmt;

use super::Incarnation;
use crate::{Body, Epoch, Event, LogEpochs, Message, NodeId, Offset, Replica, ShardId, Version};

/// A reply, or a conclusion from replies, that breaks an invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyViolation {
    /// A process replied in another epoch than that of its newest promise.
    OldReply {
        /// The sender.
        process: Incarnation,
        /// The epoch of the reply.
        epoch: Epoch,
        /// The newest promise of the sender.
        promised: Epoch,
    },
    /// A follower reports entries of earlier epochs that the writer does not hold.
    NotVerified {
        /// The follower.
        follower: Incarnation,
        /// The epoch of the reply.
        epoch: Epoch,
        /// The last reported entry.
        version: Version,
    },
    /// A writer counts entries that a follower has not reported in this epoch, or does not hold.
    NotReported {
        /// The writer.
        writer: Incarnation,
        /// The epoch.
        epoch: Epoch,
        /// The follower.
        follower: NodeId,
        /// The last entry that the writer counts.
        upto: Offset,
    },
    /// A writer committed entries of earlier epochs before its `EpochStart`.
    CommittedBeforeStart {
        /// The writer.
        writer: Incarnation,
        /// The committed entry.
        version: Version,
    },
    /// A process is the writer in another session than the one in which it was published.
    OtherSession {
        /// The writer.
        writer: Incarnation,
        /// The epoch.
        epoch: Epoch,
    },
    /// A process has restarted without a promise or an entry that its node had reported as synced.
    Forgotten {
        /// The process.
        process: Incarnation,
        /// The highest epoch in which the node had replied.
        epoch: Epoch,
        /// The last entry that it had reported.
        version: Version,
    },
    /// A process uses an older shard record than before.
    OlderRecord {
        /// The process.
        process: Incarnation,
        /// The revision of the record.
        revision: u64,
        /// The revision of the record that it had observed.
        newest: u64,
    },
    /// The repair of a disk ended before it held the committed entries that it had lost.
    RepairedTooEarly {
        /// The process.
        process: Incarnation,
        /// The last entry on the disk.
        synced: Offset,
        /// The last entry that it needs.
        needed: Offset,
    },
    /// An elector published a writer before enough voters were sealed.
    TooFewSealed {
        /// The epoch.
        epoch: Epoch,
        /// The published writer.
        writer: NodeId,
        /// The number of sealed voters.
        sealed: usize,
    },
}

impl fmt::Display for ReplyViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OldReply { process, epoch, promised } => {
                write!(f, "{process} replies in {epoch} after it has promised {promised}")
            }
            Self::NotVerified { follower, epoch, version } => write!(
                f,
                "{follower} reports {version} to the writer of {epoch}, which has another entry there, or none"
            ),
            Self::NotReported { writer, epoch, follower, upto } => write!(
                f,
                "{writer}, the writer of {epoch}, counts the entries up to {upto} for {follower}, which has not reported them in this epoch, or holds others"
            ),
            Self::CommittedBeforeStart { writer, version } => write!(
                f,
                "{writer} commits {version} of an earlier epoch before an entry of its own"
            ),
            Self::OtherSession { writer, epoch } => write!(
                f,
                "{writer} is the writer of {epoch}, although the session in which it was published has ended"
            ),
            Self::Forgotten { process, epoch, version } => write!(
                f,
                "{process} restarts without the promise of {epoch} or without {version}, on which others count"
            ),
            Self::OlderRecord { process, revision, newest } => write!(
                f,
                "{process} returns to revision {revision} of the shard record after revision {newest}"
            ),
            Self::RepairedTooEarly { process, synced, needed } => write!(
                f,
                "{process} ends the repair of its disk at offset {synced}, but the disk had held committed entries up to {needed}"
            ),
            Self::TooFewSealed { epoch, writer, sealed } => write!(
                f,
                "{writer} is published as the writer of {epoch} after only {sealed} voters were sealed"
            ),
        }
    }
}

impl std::error::Error for ReplyViolation {}

/// All replies so far.
#[derive(Debug, Default)]
pub struct Replies {
    senders: BTreeMap<Incarnation, Sender>,
    /// The process of each node that was observed last. It need not be the newest one: a node may
    /// outlive its copy.
    last: BTreeMap<NodeId, Incarnation>,
    reported: BTreeMap<(ShardId, Epoch, NodeId), Reported>,
}

/// The last observed state of a process.
#[derive(Debug, Default)]
struct Sender {
    shard: ShardId,
    promised: Epoch,
    log: LogEpochs,
    /// The epoch in which it is the writer.
    writes: Option<Epoch>,
    /// The highest epoch of a reply of this node, and the last entry that it has reported as
    /// synced.
    replied: Epoch,
    synced: Version,
    committed: Offset,
    /// The last committed entry that the disk of this node has lost.
    lost: Offset,
    /// The revision of the shard record that it has observed.
    revision: u64,
}

/// The reports of a member in one epoch.
#[derive(Clone, Copy, Debug, Default)]
struct Reported {
    /// The last synced entry that equals the writer's.
    prepared: Version,
    committed: Offset,
    sealed: bool,
    repairing: bool,
}

impl Replies {
    /// A process has recorded an event. `replica` is its state after the step that caused the
    /// event.
    ///
    /// # Errors
    /// If the process counts more than others have reported.
    pub fn observed(
        &mut self,
        shard: ShardId,
        process: Incarnation,
        event: &Event,
        replica: &Replica,
    ) -> Result<(), ReplyViolation> {
        let last = self.last.insert(process.node, process);
        let own = self.senders.get_key_value(&process);
        let earlier = own.or_else(|| self.senders.get_key_value(&last?));
        let (replied, synced, mut lost) =
            earlier.map_or_else(Default::default, |(_, it)| (it.replied, it.synced, it.lost));
        let is_restarted = earlier.is_some_and(|(it, _)| *it != process);
        let has_promise = replica.promised() >= replied;
        let has_all = has_promise && replica.log().holds(synced);
        let lacks_data = is_restarted && !has_all;
        // A member under repair reports its loss after it has promised the epoch of the record.
        let lacks_promise = !has_promise && matches!(event, Event::DataLost { .. });
        if lacks_promise || (lacks_data && !replica.is_repairing()) {
            return Err(ReplyViolation::Forgotten { process, epoch: replied, version: synced });
        }
        if lacks_data {
            let members = self.senders.values().filter(|it| it.shard == shard);
            let committed = members.map(|it| it.committed).max().unwrap_or_default();
            lost = lost.max(committed.min(synced.offset));
        }
        match event {
            Event::LossAccepted => {
                lost = Offset::ZERO;
                for member in self.senders.values_mut().filter(|it| it.shard == shard) {
                    (member.committed, member.lost) = (Offset::ZERO, Offset::ZERO);
                }
            }
            Event::RepairFinished => {
                let (synced, needed) = (replica.synced().offset, std::mem::take(&mut lost));
                if synced < needed {
                    return Err(ReplyViolation::RepairedTooEarly { process, synced, needed });
                }
            }
            _ => {}
        }
        let sender = self.senders.entry(process).or_default();
        sender.shard = shard;
        sender.promised = replica.promised();
        sender.log.clone_from(replica.log());
        sender.writes = replica.role_of();
        sender.replied = replied;
        // After a truncation, no member counts the removed entries.
        sender.synced = if has_all { synced } else { Version::ZERO };
        (sender.committed, sender.lost) = (replica.committed(), lost);
        let revision = replica.observed().map_or(0, |it| it.revision);
        let newest = std::mem::replace(&mut sender.revision, revision);
        if revision < newest {
            return Err(ReplyViolation::OlderRecord { process, revision, newest });
        }
        let published = replica.observed().map(|it| &it.record);
        if let Some(epoch) = replica.role_of()
            && let Some(writer) = published.filter(|it| it.epoch == epoch).and_then(|it| it.writer)
            && (writer.node, Some(writer.session)) != (process.node, replica.session())
        {
            let writer = process;
            return Err(ReplyViolation::OtherSession { writer, epoch });
        }
        match (event, replica.role_of()) {
            (Event::Elected { epoch, writer }, _) => {
                self.check_election(shard, process, *epoch, *writer, replica)
            }
            (Event::Committed { version, .. }, Some(_)) if replica.writer_of().is_none() => {
                Err(ReplyViolation::CommittedBeforeStart { writer: process, version: *version })
            }
            (_, Some(epoch)) => self.check_progress(shard, process, epoch, replica),
            _ => Ok(()),
        }
    }

    fn check_progress(
        &self,
        shard: ShardId,
        writer: Incarnation,
        epoch: Epoch,
        replica: &Replica,
    ) -> Result<(), ReplyViolation> {
        for (follower, matched, committed) in replica.followers_known() {
            let reported = self.reported(shard, epoch, follower);
            let is_reported =
                matched <= reported.prepared.offset && committed <= reported.committed;
            if !is_reported || !replica.log().holds(reported.prepared) {
                return Err(ReplyViolation::NotReported {
                    writer,
                    epoch,
                    follower,
                    upto: matched.max(committed),
                });
            }
        }
        Ok(())
    }

    fn check_election(
        &self,
        shard: ShardId,
        elector: Incarnation,
        epoch: Epoch,
        writer: NodeId,
        replica: &Replica,
    ) -> Result<(), ReplyViolation> {
        let Some(seen) = replica.observed().filter(|it| it.record.epoch == epoch) else {
            return Ok(()); // A newer record may have other voters.
        };
        let is_sealed =
            |node: &&NodeId| **node == elector.node || self.reported(shard, epoch, **node).sealed;
        let is_repairing = |node: &&NodeId| self.reported(shard, epoch, **node).repairing;
        let voters = || seen.record.voters.iter();
        let sealed = voters().filter(is_sealed).count();
        let repairing = voters().filter(is_repairing).count();
        // R18: members whose disks are being repaired cannot be sealed.
        let returns = repairing > 0 && sealed + repairing >= seen.record.write_quorum;
        if sealed >= seen.record.election_quorum || returns {
            Ok(())
        } else {
            Err(ReplyViolation::TooFewSealed { epoch, writer, sealed })
        }
    }

    /// A writer appends only entries of its own epoch. So all earlier ones that a follower may
    /// report are in the writer's log already.
    fn check_verified(
        &self,
        follower: Incarnation,
        epoch: Epoch,
        body: &Body,
    ) -> Result<(), ReplyViolation> {
        let (&Body::Prepared { upto, .. }, Some(sender)) = (body, self.senders.get(&follower))
        else {
            return Ok(());
        };
        let version = sender.log.version_at(upto).unwrap_or_default();
        if version.epoch >= epoch {
            return Ok(());
        }
        let writer =
            self.senders.values().find(|it| it.shard == sender.shard && it.writes == Some(epoch));
        if writer.is_none_or(|writer| writer.log.holds(version)) {
            Ok(())
        } else {
            Err(ReplyViolation::NotVerified { follower, epoch, version })
        }
    }

    fn reported(&self, shard: ShardId, epoch: Epoch, node: NodeId) -> Reported {
        let reported = self.reported.get(&(shard, epoch, node));
        reported.copied().unwrap_or_default()
    }

    /// A process sends a message.
    ///
    /// # Errors
    /// If it is a reply in another epoch than that of the newest promise.
    pub fn sent(&mut self, process: Incarnation, message: &Message) -> Result<(), ReplyViolation> {
        let Message { epoch, ref body } = *message;
        self.check_verified(process, epoch, body)?;
        let Some(sender) = self.senders.get_mut(&process) else {
            return Ok(());
        };
        let key = (sender.shard, epoch, process.node);
        let reported = self.reported.entry(key).or_default();
        match *body {
            Body::Prepared { upto, committed } => {
                let prepared = sender.log.version_at(upto).unwrap_or_default();
                reported.prepared = prepared.max(reported.prepared);
                sender.synced = prepared;
                reported.committed = committed.max(reported.committed);
            }
            Body::Committed { upto } => reported.committed = upto.max(reported.committed),
            Body::Sealed { .. } => reported.sealed = true,
            Body::RepairRequest { .. } => {
                reported.repairing = true;
                return Ok(());
            }
            _ => return Ok(()),
        }
        sender.replied = epoch.max(sender.replied);
        if sender.promised == epoch {
            Ok(())
        } else {
            Err(ReplyViolation::OldReply { process, epoch, promised: sender.promised })
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::{Fencing, Input, ObservedRecord, Recovered, SessionId, ShardRecord, WriterRecord};

    const SHARD: ShardId = ShardId(0);
    const EPOCH: Epoch = Epoch(2);

    fn process(node: u64, incarnation: u64) -> Incarnation {
        let node = NodeId(node);
        Incarnation { node, incarnation }
    }

    /// A member that has promised `EPOCH`, with a log of that epoch.
    fn member(node: u64, last: u64, suspect: bool) -> Replica {
        let log = LogEpochs::from_runs(&[(EPOCH, Offset(1), Offset(last))]);
        Replica::new(Recovered {
            promised: EPOCH,
            log,
            suspect,
            ..Recovered::empty(NodeId(node), Fencing::Epoch)
        })
    }

    fn synced(last: u64) -> Event {
        Event::Synced(Version::new(EPOCH, Offset(last)))
    }

    fn prepared(epoch: Epoch, upto: u64) -> Message {
        let (upto, committed) = (Offset(upto), Offset::ZERO);
        let body = Body::Prepared { upto, committed };
        Message { epoch, body }
    }

    #[test]
    fn a_reply_has_the_epoch_of_the_newest_promise() {
        let mut replies = Replies::default();
        let sender = process(1, 0);
        let seen = replies.observed(SHARD, sender, &synced(3), &member(1, 3, false));
        assert_eq!(seen, Ok(()));
        assert_eq!(replies.sent(sender, &prepared(EPOCH, 3)), Ok(()));
        let old = replies.sent(sender, &prepared(Epoch(1), 3));
        assert!(matches!(old, Err(ReplyViolation::OldReply { .. })));
    }

    #[test]
    fn a_restarted_process_has_what_others_count_on() {
        let mut replies = Replies::default();
        let first = process(1, 0);
        let mut observed =
            |process, replica: &Replica| replies.observed(SHARD, process, &synced(1), replica);
        assert_eq!(observed(first, &member(1, 3, false)), Ok(()));
        assert_eq!(replies.sent(first, &prepared(EPOCH, 3)), Ok(()));
        let mut observed =
            |process, replica: &Replica| replies.observed(SHARD, process, &synced(1), replica);
        let forgotten = observed(process(1, 1), &member(1, 2, false));
        assert!(matches!(forgotten, Err(ReplyViolation::Forgotten { .. })));
        assert_eq!(observed(process(1, 2), &member(1, 2, true)), Ok(()));
    }

    #[test]
    fn a_repaired_disk_has_the_committed_entries_that_it_had_lost() {
        for (last, is_whole) in [(3, true), (2, false)] {
            let mut replies = Replies::default();
            let first = process(1, 0);
            let committed = Replica::new(Recovered {
                applied: Offset(3),
                promised: EPOCH,
                log: LogEpochs::from_runs(&[(EPOCH, Offset(1), Offset(3))]),
                ..Recovered::empty(NodeId(1), Fencing::Epoch)
            });
            let seen = replies.observed(SHARD, first, &synced(3), &committed);
            assert_eq!(seen, Ok(()));
            assert_eq!(replies.sent(first, &prepared(EPOCH, 3)), Ok(()));
            let second = process(1, 1);
            let loss = Event::DataLost { after: Offset(1) };
            let started = replies.observed(SHARD, second, &loss, &member(1, 1, true));
            assert_eq!(started, Ok(()));
            let repaired = member(1, last, false);
            let ended = replies.observed(SHARD, second, &Event::RepairFinished, &repaired);
            assert_eq!(ended.is_ok(), is_whole, "{ended:?}");
        }
    }

    /// The writer of `EPOCH` with an `EpochStart`, which counts a reply of a follower.
    fn writer() -> Replica {
        let session = SessionId(1);
        let record = ShardRecord {
            shard: SHARD,
            epoch: EPOCH,
            writer: Some(WriterRecord { node: NodeId(1), session }),
            released_by: None,
            last_writer: None,
            voters: BTreeSet::from([1, 2, 3].map(NodeId)),
            write_quorum: 2,
            election_quorum: 2,
            slots: Vec::new(),
            fencing: Fencing::Epoch,
            requested: None,
            migrations: Vec::new(),
            replaced_disks: [].into(),
        };
        let mut writer = Replica::new(Recovered::empty(NodeId(1), Fencing::Epoch));
        let record =
            Input::Record(ObservedRecord { revision: 1, record, writer_session: Some(session) });
        let reply = Input::Message { from: NodeId(2), message: prepared(EPOCH, 1) };
        // The promise, then the `EpochStart`.
        for input in [Input::Session(Some(session)), record, Input::Synced(1), reply] {
            writer.step(input, &mut Vec::new());
        }
        writer
    }

    #[test]
    fn a_follower_reports_only_what_its_writer_has() {
        let mut replies = Replies::default();
        let promoted = Event::Promoted(EPOCH);
        let _ = replies.observed(SHARD, process(1, 0), &promoted, &writer());
        let log = LogEpochs::from_runs(&[(Epoch(1), Offset(1), Offset(1))]);
        let other = Replica::new(Recovered {
            promised: EPOCH,
            log,
            ..Recovered::empty(NodeId(2), Fencing::Epoch)
        });
        let follower = process(2, 0);
        assert_eq!(replies.observed(SHARD, follower, &synced(1), &other), Ok(()));
        let reported = replies.sent(follower, &prepared(EPOCH, 1));
        assert!(matches!(reported, Err(ReplyViolation::NotVerified { .. })));
    }

    #[test]
    fn a_writer_counts_only_what_a_follower_has_reported() {
        let promoted = Event::Promoted(EPOCH);
        let writer = writer();
        let mut replies = Replies::default();
        let counted = replies.observed(SHARD, process(1, 0), &promoted, &writer);
        assert!(matches!(counted, Err(ReplyViolation::NotReported { .. })));
        let follower = process(2, 0);
        let seen = replies.observed(SHARD, follower, &synced(1), &member(2, 1, false));
        assert_eq!(seen, Ok(()));
        assert_eq!(replies.sent(follower, &prepared(EPOCH, 1)), Ok(()));
        let counted = replies.observed(SHARD, process(1, 0), &promoted, &writer);
        assert_eq!(counted, Ok(()));
    }
}
