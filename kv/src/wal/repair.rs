//! Restart of a damaged log: its files are backed up, and the log continues from what the engine
//! holds.

use std::io;

use kv_core::LogEpochs;

use super::log_state::LogState;
use super::segment::{self, DIR, Kind};
use super::{LogPosition, WalError};
use crate::fs::files::{UNFINISHED, copy};
use crate::fs::{Context as _, FileSystem};

/// Restarts the log of a directory at these versions, which the engine holds durably, and marks it
/// for repair: later entries and all promises are lost. Before that, it copies all files of the log
/// into the directory `aside`. Returns the names of the copies. A crash before the restart leaves
/// the log unchanged.
///
/// # Errors
/// Fails if the file system fails.
pub async fn start_over(
    file_system: &dyn FileSystem,
    names: &LogEpochs,
    aside: &str,
) -> Result<Vec<String>, WalError> {
    let files = file_system.list(DIR).context("find the log")?;
    let (mut old, mut copies) = (Vec::new(), Vec::new());
    for file in &files {
        let (from, to) = (format!("{DIR}/{file}"), format!("{aside}/{file}"));
        let copied = back_up(file_system, &from, &to).await;
        copied.context("back up the log")?;
        if !file.ends_with(UNFINISHED) {
            old.push(from); // The next start removes unfinished files.
        }
        copies.push(to);
    }
    let sequences = files.iter().filter_map(|file| segment::sequence_of(file));
    let sequence = sequences.max().unwrap_or(0) + 1;
    let log_state = LogState {
        names: names.clone(),
        suspect: Some(LogPosition { file: sequence, byte: 0 }),
        ..LogState::default()
    };
    let begun = segment::begin(file_system, sequence, Kind::Restart, &log_state).await;
    begun.context("restart the log")?;
    let removed = segment::remove(file_system, &old).await;
    removed.context("remove the damaged log segments")?;
    Ok(copies)
}

async fn back_up(file_system: &dyn FileSystem, from: &str, to: &str) -> io::Result<()> {
    let (source, target) = (file_system.open(from)?, file_system.open(to)?);
    target.set_len(0)?;
    copy(source.as_ref(), 0..source.len()?, target.as_ref(), 0)?;
    target.sync().await?;
    file_system.sync_names().await
}
