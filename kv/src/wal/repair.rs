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
    versions: &LogEpochs,
    aside: &str,
) -> Result<Vec<String>, WalError> {
    let files = file_system.list(DIR).context("find the log")?;
    let mut old = Vec::new();
    let mut copies = Vec::new();
    for file in &files {
        let from = format!("{DIR}/{file}");
        let to = format!("{aside}/{file}");
        back_up(file_system, &from, &to).await.context("back up the log")?;

        if !file.ends_with(UNFINISHED) {
            old.push(from); // The next start removes unfinished files.
        }
        copies.push(to);
    }

    let last = files.iter().filter_map(|file| segment::sequence_of(file)).max();
    let sequence = last.unwrap_or(0) + 1;
    let log_state = LogState {
        versions: versions.clone(),
        suspect: Some(LogPosition { file: sequence, byte: 0 }),
        ..LogState::default()
    };
    segment::begin(file_system, sequence, Kind::Restart, &log_state)
        .await
        .context("restart the log")?;

    // Recovery ignores the files before a restart, so a crash from here on does no harm.
    segment::remove(file_system, &old).await.context("remove the damaged log segments")?;
    Ok(copies)
}

/// Copies a file. The copy and its name are durable afterwards.
async fn back_up(file_system: &dyn FileSystem, from: &str, to: &str) -> io::Result<()> {
    let source = file_system.open(from)?;
    let target = file_system.open(to)?;
    target.set_len(0)?;
    copy(source.as_ref(), 0..source.len()?, target.as_ref(), 0)?;

    target.sync().await?;
    file_system.sync_names().await
}
