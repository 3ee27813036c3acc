//! The rules of the shard record: each conditional set makes one of the changes that the protocol
//! allows (R9, R12, R14, R17, R18, R24).

use std::collections::{BTreeMap, BTreeSet};

use kv::coordination::records::{decode_shard, encode_shard};
use kv_core::{Body, Effect, Epoch, Input, NodeId, Replica, ShardRecord, Version};

use super::{Checked, require};

/// The replies to the seals of a process.
#[derive(Debug, Default)]
pub(super) struct RecordRules {
    /// The lowest and the highest end of its log that each voter has reported. It may answer a seal
    /// again after a sync.
    sealed: BTreeMap<(Epoch, NodeId), (Version, Version)>,
    /// The epochs in which a member has reported a repair.
    with_repair: BTreeSet<Epoch>,
}

impl RecordRules {
    pub(super) fn before_step(&mut self, input: &Input) {
        let Input::Message { from, message } = input else {
            return;
        };
        match message.body {
            Body::Sealed { end, .. } => {
                let ends = self.sealed.entry((message.epoch, *from));
                let (lowest, highest) = ends.or_insert((end, end));
                (*lowest, *highest) = (end.min(*lowest), end.max(*highest));
            }
            Body::RepairRequest { .. } => drop(self.with_repair.insert(message.epoch)),
            _ => {}
        }
    }

    pub(super) fn after_step(&self, effects: &[Effect], replica: &Replica) -> Checked {
        effects.iter().try_for_each(|effect| {
            let (Effect::SetRecord { record, ends, .. }, Some(seen)) = (effect, replica.observed())
            else {
                return Ok(());
            };
            let stored = decode_shard(&encode_shard(record));
            require(stored.as_ref() == Ok(&**record), || {
                format!("sets a shard record that is read back as {stored:?}")
            })?;
            let (old, new) = (&seen.record, &**record);
            if ends.is_some() {
                return require(new.writer == old.writer, || {
                    "changes the writer while it ends a migration (R24)".to_owned()
                });
            }
            let has_lived = old.writer.map(|writer| writer.session) == seen.writer_session;
            let is_writer = old.writer.is_some_and(|writer| {
                (writer.node, Some(writer.session)) == (replica.id(), replica.session())
            });
            match (old.writer, new.writer) {
                (None, Some(_)) => self.check_published(old, new, replica),
                (Some(_), Some(_)) if is_writer => check_continued(old, new),
                (Some(_), None) if is_writer => check_released(old, new, replica.id()),
                (Some(writer), _) if has_lived || new.writer.is_some() => Err(format!(
                    "replaces the record of {}, which is still the writer (R12)",
                    writer.node
                )),
                _ => check_raised(old, new),
            }
        })
    }

    /// R14: E sealed voters have logs that do not end above that of the new writer. R18: or it is
    /// the last writer, and disks are being repaired.
    fn check_published(&self, old: &ShardRecord, new: &ShardRecord, replica: &Replica) -> Checked {
        let writer = new.writer.map(|writer| writer.node);
        let expected = ShardRecord {
            writer: new.writer,
            released_by: None,
            last_writer: writer,
            ..old.clone()
        };
        check_equal("publishes a writer (R14)", new, &expected)?;
        let ends = |node: NodeId| {
            if node == replica.id() {
                Some((replica.synced(), replica.synced()))
            } else {
                self.sealed.get(&(new.epoch, node)).copied()
            }
        };
        let own = writer.and_then(ends).map(|(_, highest)| highest);
        let sealed = old.voters.iter().copied().filter_map(ends);
        let count = sealed.filter(|(lowest, _)| Some(*lowest) <= own).count();
        let returns = old.last_writer == writer && self.with_repair.contains(&new.epoch);
        require(count >= old.election_quorum || returns, || {
            format!(
                "publishes a writer of {} whose log covers those of {count} sealed voters, and needs {} (R14)",
                new.epoch, old.election_quorum
            )
        })
    }
}

/// R12: an election begins with a higher epoch and no writer.
fn check_raised(old: &ShardRecord, new: &ShardRecord) -> Checked {
    let expected =
        ShardRecord { epoch: new.epoch.max(old.epoch.next()), writer: None, ..old.clone() };
    check_equal("begins an election (R12)", new, &expected)
}

fn check_released(old: &ShardRecord, new: &ShardRecord, writer: NodeId) -> Checked {
    let expected = ShardRecord { writer: None, released_by: Some(writer), ..old.clone() };
    check_equal("releases the writer role (R17)", new, &expected)
}

/// R9, R18: a writer continues in the next epoch. It changes the members only on request, and the
/// quorums still overlap.
fn check_continued(old: &ShardRecord, new: &ShardRecord) -> Checked {
    let members = if old.requested.is_some() { new } else { old };
    let expected = ShardRecord {
        epoch: old.epoch.next(),
        voters: members.voters.clone(),
        write_quorum: members.write_quorum,
        election_quorum: members.election_quorum,
        requested: members.requested.clone(),
        ..old.clone()
    };
    check_equal("continues in a new epoch (R9, R18)", new, &expected)?;
    let (q, e, n) = (new.write_quorum, new.election_quorum, new.voters.len());
    require(q + e > n, || {
        format!("proposes {n} voters with Q = {q} and E = {e}, which need not overlap (R18)")
    })
}

/// Names the first field that differs.
fn check_equal(action: &str, new: &ShardRecord, expected: &ShardRecord) -> Checked {
    require(new == expected, || {
        let (new, expected) = (format!("{new:#?}"), format!("{expected:#?}"));
        let is_field =
            |line: &&str| line.starts_with("    ") && line[4..].starts_with(char::is_lowercase);
        let same = new.lines().zip(expected.lines());
        let same = same.take_while(|(new, expected)| new == expected).count();
        let field = new.lines().take(same + 1).filter(is_field).last();
        let field = field.and_then(|line| line.trim().split(':').next());
        format!("{action} with a wrong `{}` in the shard record", field.unwrap_or_default())
    })
}
