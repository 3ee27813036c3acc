//! Order of the records that recovery accepts. A disk that returns old bytes, or a bug, can put
//! valid records into another order.

use std::sync::Arc;

use kv::fs::FileSystem;
use kv::fs::memory::MemoryFileSystem;
use kv::wal::record::Record;
use kv::wal::{WalConfig, open, whitening};
use kv_core::{Epoch, LogEpochs, Offset, Version};

use super::finish;

const NAME: &str = "wal/0000000001";

fn version(epoch: u64, offset: u64) -> Version {
    Version::new(Epoch(epoch), Offset(offset))
}

/// Writes a log file with these records, and returns the number that recovery accepts.
fn accepted_count(records: &[Record<'_>]) -> usize {
    let files: Arc<dyn FileSystem> = Arc::new(MemoryFileSystem::default());
    let config = WalConfig { preallocate_bytes: 0, ..WalConfig::default() };
    let recover = || finish(open(&files, config, &LogEpochs::default())).unwrap().2;
    recover(); // Creates the file with its header.

    let file = files.open(NAME).unwrap();
    let header_bytes = file.len().unwrap() as usize;
    let mut bytes = vec![0; header_bytes];
    let mut starts = Vec::new();
    for record in records {
        starts.push(bytes.len() as u64);
        record.encode(bytes.len() as u64, &mut bytes);
    }

    let written = &mut bytes[header_bytes..];
    whitening::apply(header_bytes as u64, written);
    file.write_at(header_bytes as u64, written).unwrap();
    match recover().suspect {
        Some((_, byte)) => starts.iter().position(|start| *start == byte).unwrap(),
        None => records.len(),
    }
}

#[test]
fn r21_offset_rises_by_one() {
    let records = |offsets: [u64; 3]| offsets.map(|offset| Record::EpochStart(version(1, offset)));
    assert_eq!(accepted_count(&records([1, 2, 3])), 3);
    assert_eq!(accepted_count(&records([1, 3, 4])), 1, "entry 1.2 is missing");
    assert_eq!(accepted_count(&records([1, 1, 2])), 1, "entry 1.1 occurs twice");
    assert_eq!(accepted_count(&records([2, 3, 4])), 0, "entry 1.1 is missing");
}

#[test]
fn r21_writes_and_deletes_follow_the_entry_before_them() {
    let set = |offset| Record::Set { version: version(1, offset), key: b"k", value: b"v" };
    let delete = |offset| Record::Delete { version: version(1, offset), key: b"k" };
    assert_eq!(
        accepted_count(&[set(1), delete(2)]),
        2,
        "a write 1.1 and a delete 1.2 are in order"
    );
    assert_eq!(accepted_count(&[set(1), set(3)]), 1, "entry 1.2 is missing before a write");
    assert_eq!(accepted_count(&[set(1), delete(3)]), 1, "entry 1.2 is missing before a delete");
}

#[test]
fn r21_epoch_never_falls() {
    let records = |epochs: [u64; 2]| [(1, epochs[0]), (2, epochs[1])];
    let records =
        |epochs| records(epochs).map(|(offset, epoch)| Record::EpochStart(version(epoch, offset)));
    assert_eq!(accepted_count(&records([2, 4])), 2);
    assert_eq!(accepted_count(&records([2, 1])), 1, "entry 1.2 is older than 2.1");
}

#[test]
fn truncation_names_an_entry_of_the_log() {
    let records = |end| {
        let entries =
            [(1, 1), (3, 2)].map(|(epoch, offset)| Record::EpochStart(version(epoch, offset)));
        entries.into_iter().chain([Record::Truncate(end)]).collect::<Vec<_>>()
    };
    assert_eq!(accepted_count(&records(version(1, 1))), 3);
    assert_eq!(accepted_count(&records(Version::ZERO)), 3);
    assert_eq!(accepted_count(&records(version(3, 1))), 2, "the entry at offset 1 is 1.1");
    assert_eq!(accepted_count(&records(version(3, 3))), 2, "the log ends at 3.2");

    let mut records = records(version(1, 1));
    records.push(Record::EpochStart(version(2, 2)));
    assert_eq!(accepted_count(&records), 4, "after the truncation, entry 2.2 follows 1.1");
}

#[test]
fn r3_promise_never_falls() {
    let records = |epochs: [u64; 2]| epochs.map(|epoch| Record::Promise(Epoch(epoch)));
    assert_eq!(accepted_count(&records([3, 3])), 2, "a promise may repeat the last one");
    assert!(
        accepted_count(&records([3, 2])) == 1,
        "a log has a promise of epoch 3, and after it old bytes: a promise of epoch 2.\n\
         Recovery must accept the first record and refuse the second one."
    );
}
