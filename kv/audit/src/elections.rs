//! Changes of the shard record, and of the writer role (R11, R12, R14, R17).

use std::collections::{BTreeMap, BTreeSet};

use kv_core::{
    Body, Effect, Epoch, Event, Input, NodeId, ObservedRecord, ShardRecord, Timer, Version,
    WriterRecord,
};

use crate::{Checked, Step, require};

/// What a process has learned about writers and candidates.
#[derive(Debug, Default)]
pub(crate) struct Elections {
    /// The newest revision of the record that it has used.
    revision: u64,
    /// The writer of the last record that had one, if its session is known to have ended.
    ended: Option<WriterRecord>,
    /// The lowest and the highest end of its log that each voter has reported. A voter may answer a
    /// seal again after a sync.
    sealed: BTreeMap<(Epoch, NodeId), (Version, Version)>,
    /// The epochs in which a member has reported a repair.
    with_repair: BTreeSet<Epoch>,
    /// The epoch in the conditional set that is in flight.
    proposed: Option<Epoch>,
    /// Whether the input of this step makes a writer step down at once.
    is_quorum_timeout: bool,
    /// The highest epoch from which it has stepped down.
    left: Epoch,
}

impl Elections {
    pub(crate) fn on_input(&mut self, input: &Input) {
        self.is_quorum_timeout = matches!(input, Input::Timer(Timer::Release) | Input::TooSlow);
        match input {
            Input::Set(_) => self.proposed = None,
            Input::Message { from, message } => match message.body {
                Body::Sealed { end, .. } => {
                    let ends = self.sealed.entry((message.epoch, *from)).or_insert((end, end));
                    *ends = (end.min(ends.0), end.max(ends.1));
                }
                Body::RepairRequest { .. } => drop(self.with_repair.insert(message.epoch)),
                _ => {}
            },
            _ => {}
        }
    }

    pub(crate) fn on_step(&mut self, step: &Step<'_>, seen: &ObservedRecord) -> Checked {
        let Step { process, replica, .. } = *step;
        let (revision, newest) = (seen.revision, self.revision);
        require!(
            12,
            revision >= newest,
            "{process} returns to revision {revision} of the shard record after revision {newest}"
        );
        self.revision = revision;
        let ShardRecord { epoch, write_quorum, election_quorum, ref voters, .. } = seen.record;
        require!(
            14,
            write_quorum + election_quorum > voters.len(),
            "{process} has a record of {} voters whose quorums need not overlap: \
             Q = {write_quorum}, E = {election_quorum}",
            voters.len()
        );
        let Some(writer) = seen.record.writer else { return Ok(()) };
        // A writer itself may go on until it learns of the end of its session (R16).
        let has_ended = seen.writer_session != Some(writer.session) && writer.node != process.node;
        self.ended = has_ended.then_some(writer);
        require!(
            11,
            replica.role_of() != Some(epoch) || is_own(step, writer),
            "{process} is the writer of {epoch}, although the record names another session"
        );
        Ok(())
    }

    pub(crate) fn on_effect(
        &mut self,
        step: &Step<'_>,
        effect: &Effect,
        seen: &ObservedRecord,
    ) -> Checked {
        match effect {
            Effect::SetRecord { record, ends, .. } => {
                self.proposed = Some(record.epoch);
                self.check_set(step, seen, record, ends.is_some())?;
            }
            Effect::Emit(Event::Demoted(epoch)) => {
                let proposed = self.proposed.filter(|_| self.is_quorum_timeout);
                self.left = proposed.unwrap_or_default().max(*epoch);
            }
            Effect::Emit(Event::Promoted(epoch)) => require!(
                17,
                *epoch > self.left,
                "{} becomes the writer of {epoch} after it has stepped down from it",
                step.process
            ),
            _ => {}
        }
        Ok(())
    }

    fn check_set(
        &self,
        step: &Step<'_>,
        seen: &ObservedRecord,
        new: &ShardRecord,
        ends_migration: bool,
    ) -> Checked {
        let (process, old) = (step.process, &seen.record);
        match (old.writer, new.writer) {
            _ if ends_migration => require!(
                24,
                new.writer == old.writer,
                "{process} changes the writer while it ends a migration"
            ),
            (None, Some(writer)) => self.check_published(step, old, new, writer)?,
            (Some(writer), None) if is_own(step, writer) => {} // It releases the role.
            (Some(writer), _) if !is_own(step, writer) => {
                require!(
                    12,
                    seen.writer_session != Some(writer.session) && new.writer.is_none(),
                    "{process} replaces the record of {}, which is still the writer",
                    writer.node
                );
                check_raised(step, old, new)?;
            }
            _ => check_raised(step, old, new)?,
        }
        Ok(())
    }

    /// E sealed voters have logs that do not end above that of the new writer. Or it is the last
    /// writer, and disks are being repaired (R42).
    fn check_published(
        &self,
        step: &Step<'_>,
        old: &ShardRecord,
        new: &ShardRecord,
        writer: WriterRecord,
    ) -> Checked {
        let (process, node, epoch) = (step.process, writer.node, new.epoch);
        require!(
            14,
            self.ended != Some(writer),
            "{process} publishes {node} in a session that it knows to have ended"
        );
        require!(
            42,
            new.last_writer == Some(node),
            "{process} publishes {node}, and leaves another node as the last writer in the record"
        );
        let synced = step.replica.synced();
        let ends = |voter: NodeId| {
            let own = (voter == process.node).then_some((synced, synced));
            own.or_else(|| self.sealed.get(&(epoch, voter)).copied())
        };
        let end = ends(node).map(|(_, highest)| highest);
        let sealed = old.voters.iter().copied().filter_map(ends);
        let count = sealed.filter(|(lowest, _)| Some(*lowest) <= end).count();
        let returns = old.last_writer == Some(node) && self.with_repair.contains(&epoch);
        require!(
            14,
            count >= old.election_quorum || returns,
            "{process} publishes {node} as the writer of {epoch}, whose log covers those of \
             {count} sealed voters; it needs {}",
            old.election_quorum
        );
        Ok(())
    }
}

/// An election, a rollback and a change of the members each begin a new epoch.
fn check_raised(step: &Step<'_>, old: &ShardRecord, new: &ShardRecord) -> Checked {
    let (process, epoch) = (step.process, old.epoch);
    require!(12, new.epoch > epoch, "{process} sets the shard record without leaving {epoch}");
    Ok(())
}

/// Whether the record names this process in its current session.
fn is_own(step: &Step<'_>, writer: WriterRecord) -> bool {
    writer.node == step.process.node && Some(writer.session) == step.replica.session()
}
