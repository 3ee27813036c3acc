//! State of a log: everything that is needed to continue it, except for the bytes of its entries.
//!
//! It is written at the start of every file, so that a file can be read without its predecessors,
//! which may have been dropped.

use kv_core::{Epoch, LogEpochs, Offset, follows};

use super::LogPosition;
use super::record::Record;

/// Size in bytes of a run: its epoch and its first offset.
pub(crate) const RUN_BYTES: usize = 16;

/// State of a log after some of its records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LogState {
    /// The highest promised epoch (R3).
    pub(super) promised: Epoch,
    /// The versions of all entries from the first one on, including dropped ones.
    pub(super) versions: LogEpochs,
    /// Start of a damaged tail that may have been synced. `None` once the repair has finished.
    pub(super) suspect: Option<LogPosition>,
}

impl LogState {
    /// Applies the record at this position, if it follows the records before it (R21). Returns
    /// whether it did.
    pub(super) fn apply(&mut self, record: &Record<'_>, position: LogPosition) -> bool {
        match *record {
            Record::Truncate(end) if self.versions.holds(end) => self.versions.truncate(end.offset),
            Record::Promise(epoch) if epoch >= self.promised => self.promised = epoch,
            Record::Truncate(_) | Record::Promise(_) => return false,
            Record::SyncMark(_) => {}
            Record::RepairFinished => self.suspect = None,
            Record::DataLost => self.suspect = Some(position),
            Record::EpochStart(version)
            | Record::Set { version, .. }
            | Record::Delete { version, .. }
            | Record::Slots { version, .. } => {
                if !follows(self.versions.end(), version) {
                    return false;
                }
                self.versions.append(version);
            }
        }
        true
    }
}

/// Encodes the runs of a log.
pub(crate) fn encode_runs(versions: &LogEpochs) -> Vec<u8> {
    let runs = versions.runs();
    let mut bytes = Vec::with_capacity(runs.len() * RUN_BYTES);
    for (epoch, first, _) in runs {
        bytes.extend_from_slice(&epoch.0.to_le_bytes());
        bytes.extend_from_slice(&first.0.to_le_bytes());
    }
    bytes
}

/// Decodes the log with these runs that ends at `end`; `None` if there is no such log. Never
/// panics, whatever the bytes are.
pub(crate) fn decode_runs(bytes: &[u8], end: Offset) -> Option<LogEpochs> {
    let (words, rest) = bytes.as_chunks::<8>();
    let (pairs, odd) = words.as_chunks::<2>();
    if !rest.is_empty() || !odd.is_empty() || pairs.is_empty() != (end == Offset::ZERO) {
        return None;
    }

    let mut runs = Vec::with_capacity(pairs.len());
    let mut epoch_before = Epoch(0);
    for (index, [epoch, first]) in pairs.iter().enumerate() {
        let epoch = Epoch(u64::from_le_bytes(*epoch));
        let first = Offset(u64::from_le_bytes(*first));
        // Only the first offset of a run is stored: it ends where the next one begins.
        let last = match pairs.get(index + 1) {
            Some([_, next]) => Offset(u64::from_le_bytes(*next)).previous(),
            None => end,
        };

        let misses_start = index == 0 && first != Offset(1);
        if misses_start || epoch <= epoch_before || last < first {
            return None;
        }

        epoch_before = epoch;
        runs.push((epoch, first, last));
    }
    Some(LogEpochs::from_runs(&runs))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn decoding_undoes_encoding(runs in proptest::collection::vec((1..5_u64, 1..5_u64), 0..20)) {
            let mut epoch = 0;
            let mut last = 0;
            let runs: Vec<_> = runs
                .into_iter()
                .map(|(step, count)| {
                    epoch += step;
                    let first = last + 1;
                    last += count;
                    (Epoch(epoch), Offset(first), Offset(last))
                })
                .collect();
            let versions = LogEpochs::from_runs(&runs);

            let bytes = encode_runs(&versions);
            prop_assert_eq!(decode_runs(&bytes, versions.end().offset), Some(versions.clone()));
            prop_assert_eq!(decode_runs(&bytes, Offset::ZERO).is_some(), runs.is_empty());
        }

        #[test]
        fn any_bytes_are_decoded_or_refused(
            numbers in proptest::collection::vec(prop_oneof![0..6_u64, any::<u64>()], 0..12),
            end in prop_oneof![0..8_u64, any::<u64>()],
            odd in 0..8_usize,
        ) {
            let mut bytes: Vec<u8> = numbers.iter().flat_map(|number| number.to_le_bytes()).collect();
            bytes.resize(bytes.len() + odd, 0);

            if let Some(versions) = decode_runs(&bytes, Offset(end)) {
                prop_assert_eq!(encode_runs(&versions), bytes);
                prop_assert_eq!(versions.end().offset, Offset(end));
            }
        }
    }

    #[test]
    fn million_epochs_are_supported() {
        let runs: Vec<_> =
            (1..=1_000_000).map(|number| (Epoch(number), Offset(number), Offset(number))).collect();
        let versions = LogEpochs::from_runs(&runs);
        assert_eq!(decode_runs(&encode_runs(&versions), Offset(1_000_000)), Some(versions));
    }
}
