//! The checker reads every event that our store writes, with all its fields.

use checker::NodeEventKind;
use kv_core::migration::{MigrationId, SlotChange};
use kv_core::{
    Configuration, Epoch, Event, NodeId, Offset, ShardEvent, ShardId, SlotRange, Version,
};

/// One event of each kind, each with the next. A new kind does not compile until it is here.
fn next(event: &Event) -> Option<Event> {
    let (epoch, offset, from) = (Epoch(2), Offset(7), NodeId(3));
    let (version, after, why) = (Version::new(epoch, offset), offset, "why".to_owned());
    Some(match event {
        Event::Started { .. } => Event::ShardRecord(Configuration {
            epoch,
            revision: Some(4),
            voters: [from].into(),
            write_quorum: 1,
            election_quorum: Some(1),
            writer: Some(from),
            slots: SlotRange::new(0, 8).map(|range| vec![range]),
        }),
        Event::ShardRecord(_) => Event::Synced(version),
        Event::Synced(_) => Event::Committed { version, chain: 9 },
        Event::Committed { .. } => Event::Acknowledged { version, members: vec![from] },
        Event::Acknowledged { .. } => Event::Promoted(epoch),
        Event::Promoted(_) => Event::Demoted(epoch),
        Event::Demoted(_) => Event::Promised(epoch),
        Event::Promised(_) => Event::Elected { epoch, writer: from },
        Event::Elected { .. } => {
            Event::Slots { migration: MigrationId(5), change: SlotChange::Begin { at: offset } }
        }
        Event::Slots { .. } => Event::RolledBack { epoch, after },
        Event::RolledBack { .. } => Event::Released(epoch),
        Event::Released(_) => Event::Truncated { after },
        Event::Truncated { .. } => Event::CommittedTruncated { after },
        Event::CommittedTruncated { .. } => Event::RefusedStale { epoch, from },
        Event::RefusedStale { .. } => Event::CommitConflict { offset, from },
        Event::CommitConflict { .. } => Event::DataLost { after },
        Event::DataLost { .. } => Event::RepairFinished,
        Event::RepairFinished => Event::LossAccepted,
        Event::LossAccepted => Event::Installed { version, chain: 9 },
        Event::Installed { .. } => Event::SnapshotRefused { why },
        Event::SnapshotRefused { .. } => Event::Checkpoint(version),
        Event::Checkpoint(_) => Event::Stopped { why },
        Event::Stopped { .. } => return None,
    })
}

#[test]
fn checker_reads_every_event_of_the_store() {
    for event in std::iter::successors(Some(Event::Started { cut: None, suspect: None }), next) {
        let event = ShardEvent::new(Some(ShardId(1)), event).unwrap();
        let written = serde_json::to_string(&event).unwrap();
        let read: NodeEventKind = serde_json::from_str(&written).unwrap();
        assert!(read.node_event().is_some(), "{written}");
        assert_eq!(serde_json::to_string(&read).unwrap(), written);
        assert_eq!(sim::recorder::kind_of(event), read);
    }
}
