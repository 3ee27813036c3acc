//! Read-only inspection of a log: the content of its files, and whether a node could start with
//! them.

use kv_core::migration::SlotEntry;
use kv_core::{Epoch, LogEpochs, Offset, Version};

pub use super::recovery::{Part, Visit};
use super::segment::{self, named};
use super::torn_tail::Tail;
use super::{LogPosition, WalError, recovery};
use crate::fs::{Context as _, FileSystem};

/// Summary of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspection {
    /// Its files, in order, with their sizes in bytes.
    pub files: Vec<(String, u64)>,
    /// The highest promised epoch (R3); zero before the first promise.
    pub promised: Epoch,
    /// The first entry that the files hold; the offset after the last entry if there is none.
    pub first: Offset,
    /// The last entry; `Version::ZERO` for an empty log.
    pub end: Version,
    /// The versions of all entries, also of those that the files no longer hold.
    pub names: LogEpochs,
    /// The end of the intact records.
    pub found_end: LogPosition,
    /// Start of a torn tail: file and byte. It was never synced, and recovery would cut it off.
    pub torn: Option<(String, u64)>,
    /// Start of a damaged tail that may have been synced: file and byte. Recovery would back it up.
    pub damaged: Option<(String, u64)>,
    /// Start of a tail that was found damaged before: file and byte. `None` once its repair has
    /// finished.
    pub suspect: Option<(String, u64)>,
    /// The entries that change slots, without their rows.
    pub slots: Vec<(Version, SlotEntry)>,
}

/// Reads a whole log as recovery does. Calls `visit` for the start of each file and for each
/// record, with the file, the first byte and the content. If a node is running on the log, a record
/// that is being written may look torn.
///
/// # Errors
/// If there is no log, the file system fails, or the log is damaged before its tail. `visit` has
/// been called for all records before the damage.
pub fn inspect(
    file_system: &dyn FileSystem,
    visit: &mut Visit<'_>,
) -> Result<Inspection, WalError> {
    let files = segment::find(file_system)?;
    let Some(last) = files.segments.last() else {
        return Err(WalError::NoLog { dir: file_system.describe() });
    };
    let state = recovery::replay(&files, visit)?;

    let sizes = files.segments.iter().map(|segment| {
        let bytes = segment.file.len().context("read the log")?;
        Ok((segment.name.clone(), bytes))
    });

    let end_if = |tail| (state.tail == tail).then(|| (last.name.clone(), state.end));

    Ok(Inspection {
        files: sizes.collect::<Result<_, WalError>>()?,
        promised: state.log_state.promised,
        first: state.first,
        end: state.log_state.versions.end(),
        names: state.log_state.versions,
        found_end: state.found_end,
        torn: end_if(Tail::Torn),
        damaged: end_if(Tail::MaybeSynced),
        suspect: state.log_state.suspect.map(named),
        slots: state.slots,
    })
}
