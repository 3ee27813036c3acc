//! Backups of a running cluster, and restores into a new one or into some slots of a live one.
//!
//! Both run as clients. A backup is a scan with values (R38), so it contains each key as it was at
//! some moment during the backup. A restore writes keys, so the two clusters may have different
//! shards and engines. `files.rs` describes the format.
//!
//! A restore is stateless and idempotent. It accepts a cluster whose keys are all in the backup
//! with the same values, and never overwrites a different value. A restore of chosen slots accepts
//! any data, and writes only the keys of which the cluster knows neither a value nor a delete.

mod files;

use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::try_join_all;
use kv::client::Client;
use kv::credentials::cluster_name;
use kv::error::{ClientError, Outcome};
use kv::request::MANY_MAX;
use kv::scan::{LIMIT_MAX, Page, Scan};
use kv_core::{Condition, Level, SLOT_COUNT, Slot, SlotRange, slot_of};
use parking_lot::Mutex;

pub use files::Manifest;
use files::{Reader, Writer};

/// Number of batches of a restore in flight, and the size in bytes at which a batch ends.
const BATCHES_MAX: u64 = 4;
const BATCH_BYTES: usize = 512 * 1024;

/// Wait before a request is repeated that has failed at once.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Reason why a backup or a restore has failed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The directory of a new backup has other files.
    #[error("{} is not an empty directory; choose a new directory for the backup", .0.display())]
    NotEmpty(PathBuf),
    /// A file cannot be written. What was written is removed.
    #[error("cannot write {}: {why}; no backup was made; free some space, or choose another directory", path.display())]
    Unwritable {
        /// The file or directory.
        path: PathBuf,
        /// Error of the operating system.
        why: std::io::Error,
    },
    /// A file cannot be read.
    #[error("cannot read {}: {why}", path.display())]
    Unreadable {
        /// The file or directory.
        path: PathBuf,
        /// Error of the operating system.
        why: std::io::Error,
    },
    /// The directory has no manifest.
    #[error("{} is not a complete backup: it has no manifest.json, which is written last; use another \
         backup", .0.display())]
    Incomplete(PathBuf),
    /// A file does not have the content that was written.
    #[error("{} is damaged: {what}; use another copy of the backup", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        what: String,
    },
    /// The cluster has other data, and nothing was written.
    #[error("the cluster contains data that differs from the backup, such as the key `{}`; nothing \
         was written; restore into a new cluster, or add only the missing keys of some slots with \
         --slots, such as --slots 512..1024", .0.escape_ascii())]
    OtherData(Bytes),
    /// The backup may be of another cluster than the one whose slots it is to fill.
    #[error("{}; nothing was written; if its keys belong into this cluster, add --from-other-cluster", match .0 {
    Some(cluster) => format!("the backup is of another cluster, {cluster}"),
    None => "the backup was made by an earlier version, and does not name its cluster".to_owned(),
})]
    OtherCluster(Option<String>),
    /// Another client has written during the restore.
    #[error("another client has changed the key `{}` during the restore; stop it, and restore into a new cluster", .0.escape_ascii())]
    Changed(Bytes),
    /// The cluster has not served a request in time.
    #[error("{0}; run the command again when the cluster is available (see `kv info`)")]
    Cluster(String),
}

/// Progress callback: receives the name of the step and the completed fraction, from 0 to 1.
pub type Progress<'a> = &'a (dyn Fn(&'static str, f64) + Sync);

/// Whether a request that has failed like this may succeed later. A disk that is full during many
/// writes has space again after its next checkpoint.
fn is_transient(error: &ClientError) -> bool {
    !matches!(
        error,
        ClientError::Limits(_)
            | ClientError::Rejected(_)
            | ClientError::PlainToken { .. }
            | ClientError::SeveralClusters(..)
    )
}

/// Reads a page and advances the scan's cursor. Retries for up to `retry_for`, so that a scan
/// survives a failover.
///
/// # Errors
/// The last error of the client.
pub async fn next_page(
    client: &mut Client,
    scan: &mut Scan,
    retry_for: Duration,
) -> Result<Page, ClientError> {
    let began = Instant::now();
    loop {
        match client.scan_joined(scan).await {
            Ok(page) => {
                scan.cursor.clone_from(&page.cursor);
                return Ok(page);
            }
            Err(error) if is_transient(&error) && began.elapsed() < retry_for => {
                tokio::time::sleep(RETRY_AFTER).await;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Passes all keys and values of a cluster to `take`, in order.
async fn read_all(
    client: &mut Client,
    retry_for: Duration,
    progress: impl Fn(f64),
    mut take: impl FnMut(Vec<(Bytes, Bytes)>) -> Result<(), BackupError>,
) -> Result<(), BackupError> {
    // A confirmation for each page costs little, and the result does not depend on clocks.
    let mut scan = Scan { values: true, limit: LIMIT_MAX, level: Level::Quorum, ..Scan::default() };

    loop {
        let page = next_page(client, &mut scan, retry_for)
            .await
            .map_err(|error| BackupError::Cluster(error.to_string()))?;
        take(page.rows.into_iter().map(|row| (row.key, row.value.unwrap_or_default())).collect())?;

        if scan.cursor.is_none() {
            return Ok(());
        }
        progress(fraction_before(scan.slot()));
    }
}

/// The fraction of all slots that lie before this one. Keys are read in the order of their slots.
fn fraction_before(slot: Slot) -> f64 {
    f64::from(slot.number()) / f64::from(SLOT_COUNT)
}

/// Backs up a cluster into a new or empty directory, retrying each request for up to `retry_for`.
/// If the future fails or is dropped, its files are removed.
///
/// # Errors
/// If the directory has other files or cannot be written, or the cluster does not serve.
pub async fn create(
    client: &mut Client,
    dir: &Path,
    retry_for: Duration,
    progress: Progress<'_>,
) -> Result<Manifest, BackupError> {
    let mut writer = Writer::create(dir)?;
    read_all(client, retry_for, |done| progress("copying", done), |rows| writer.add(&rows)).await?;
    writer.finish(client.cluster().id.map(cluster_name))
}

/// Reads a whole backup, and checks it.
///
/// # Errors
/// If it is incomplete, damaged or unreadable.
pub fn verify(dir: &Path, progress: Progress<'_>) -> Result<Manifest, BackupError> {
    let mut reader = Reader::open(dir)?;
    for row in &mut reader {
        let (key, _) = row?;
        progress("verifying", fraction_before(slot_of(&key)));
    }
    Ok(reader.manifest)
}

/// Restores a backup into a cluster and then compares the two, retrying each request for up to
/// `retry_for`. Every key gets a new version.
///
/// # Errors
/// Before any write, if the backup is not intact or the cluster has other data. Later, if the
/// cluster does not serve or another client writes.
pub async fn restore(
    client: &mut Client,
    dir: &Path,
    retry_for: Duration,
    progress: Progress<'_>,
) -> Result<Manifest, BackupError> {
    let manifest = verify(dir, progress)?;

    let before =
        compare(client, dir, retry_for, |done| progress("checking the cluster", done)).await?;
    if let Some(key) = before.other {
        return Err(BackupError::OtherData(key));
    }

    // A key with another value is not overwritten. The second comparison finds it.
    write_all(client, Reader::open(dir)?, &Condition::Absent, retry_for, progress).await?;

    let after = compare(client, dir, retry_for, |done| progress("comparing", done)).await?;
    after.other.or(after.missing).map_or(Ok(manifest), |key| Err(BackupError::Changed(key)))
}

/// The slots of a live cluster that a restore fills.
#[derive(Clone, Debug)]
pub struct Fill {
    /// The slots.
    pub slots: Vec<SlotRange>,
    /// Whether the backup may be of another cluster.
    pub allows_other_cluster: bool,
}

/// The numbers of keys of a backup that a restore has handled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FillCounts {
    /// Keys that it has written.
    pub written: u64,
    /// Keys that the cluster had written or deleted already.
    pub kept: u64,
}

/// Restores the keys of some slots while other clients use them. A key that has a value, or that
/// was deleted, stays as it is.
///
/// # Errors
/// Before any write, if the backup is not intact or is of another cluster. Later, if the cluster
/// does not serve.
pub async fn fill(
    client: &Client,
    dir: &Path,
    fill: &Fill,
    retry_for: Duration,
    progress: Progress<'_>,
) -> Result<FillCounts, BackupError> {
    let cluster = verify(dir, progress)?.cluster;
    let is_own = cluster.is_some() && cluster == client.cluster().id.map(cluster_name);
    if !is_own && !fill.allows_other_cluster {
        return Err(BackupError::OtherCluster(cluster));
    }

    let is_chosen = |key: &Bytes| fill.slots.iter().any(|range| range.contains(slot_of(key)));
    let rows =
        Reader::open(dir)?.filter(|row| row.as_ref().map_or(true, |(key, _)| is_chosen(key)));
    write_all(client, rows, &Condition::Unwritten, retry_for, progress).await
}

/// Writes rows on a condition, many at a time.
async fn write_all(
    client: &Client,
    rows: impl Iterator<Item = Result<(Bytes, Bytes), BackupError>>,
    condition: &Condition,
    retry_for: Duration,
    progress: Progress<'_>,
) -> Result<FillCounts, BackupError> {
    let rows = Mutex::new(rows);
    let next = || next_batch(&mut *rows.lock());

    let write = async |mut session: Client| {
        let mut counts = FillCounts::default();
        while let batch = next()?
            && let Some((first, _)) = batch.first()
        {
            progress("writing", fraction_before(slot_of(first)));
            let all = batch.len() as u64;
            let rest = session.try_set_many(batch, condition).await;

            let kept = put_each(&mut session, rest, condition, retry_for).await?;
            counts.written += all - kept;
            counts.kept += kept;
        }
        Ok::<_, BackupError>(counts)
    };

    let sessions =
        try_join_all((0..BATCHES_MAX).map(|seed| write(client.new_session(seed)))).await?;

    Ok(FillCounts {
        written: sessions.iter().map(|session| session.written).sum(),
        kept: sessions.iter().map(|session| session.kept).sum(),
    })
}

/// Takes the rows for one call. It is empty after the last row.
fn next_batch(
    rows: &mut impl Iterator<Item = Result<(Bytes, Bytes), BackupError>>,
) -> Result<Vec<(Bytes, Bytes)>, BackupError> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while batch.len() < MANY_MAX
        && bytes < BATCH_BYTES
        && let Some((key, value)) = rows.next().transpose()?
    {
        bytes += key.len() + value.len();
        batch.push((key, value));
    }
    Ok(batch)
}

/// Writes rows with a request for each. Returns the number of those whose condition did not hold.
async fn put_each(
    client: &mut Client,
    mut rows: Vec<(Bytes, Bytes)>,
    condition: &Condition,
    retry_for: Duration,
) -> Result<u64, BackupError> {
    // One write goes ahead, so that the client learns of a new writer.
    let Some((key, value)) = rows.pop() else { return Ok(0) };
    let is_written = put(client, key, value, condition.clone(), retry_for).await?;

    let write = async |(seed, (key, value))| {
        put(&mut client.new_session(seed), key, value, condition.clone(), retry_for).await
    };
    let others = try_join_all((0..).zip(rows).map(write)).await?;
    Ok(others.into_iter().chain([is_written]).map(|is_written| u64::from(!is_written)).sum())
}

/// Writes a key on a condition. Returns whether the condition held at the last attempt.
async fn put(
    client: &mut Client,
    key: Bytes,
    value: Bytes,
    mut condition: Condition,
    retry_for: Duration,
) -> Result<bool, BackupError> {
    let began = Instant::now();
    loop {
        let why = match client.set_if(key.clone(), value.clone(), condition.clone()).await {
            Outcome::Ok(_) => return Ok(true),
            // An earlier run may have written it. It gets a new version like all others.
            Outcome::Fail(ClientError::Mismatch(_)) if condition == Condition::Absent => {
                condition = Condition::Value(value.clone());
                continue;
            }
            Outcome::Fail(ClientError::Mismatch(_)) => return Ok(false),
            Outcome::Fail(error) if !is_transient(&error) => {
                return Err(BackupError::Cluster(error.to_string()));
            }
            Outcome::Fail(error) => error.to_string(),
            // With its condition, the write does no harm if it happens twice.
            Outcome::Info(reason) => reason.to_string(),
        };

        if began.elapsed() >= retry_for {
            return Err(BackupError::Cluster(why));
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// The first differences between a cluster and a backup.
struct Difference {
    /// A key of the cluster that the backup does not have with this value.
    other: Option<Bytes>,
    /// A key of the backup that the cluster lacks.
    missing: Option<Bytes>,
}

/// Compares a cluster with a backup, up to the first key with other data. Both have one order.
async fn compare(
    client: &mut Client,
    dir: &Path,
    retry_for: Duration,
    progress: impl Fn(f64),
) -> Result<Difference, BackupError> {
    let mut saved = Reader::open(dir)?.peekable();
    let mut missing = None;

    let take = |rows: Vec<(Bytes, Bytes)>| {
        for row in rows {
            while let Some((key, _)) = next_before(&mut saved, &row.0)? {
                missing.get_or_insert(key);
            }
            if saved.next().transpose()?.as_ref() != Some(&row) {
                // The error ends the scan early.
                return Err(BackupError::OtherData(row.0));
            }
        }
        Ok(())
    };

    match read_all(client, retry_for, progress, take).await {
        Err(BackupError::OtherData(key)) => Ok(Difference { other: Some(key), missing }),
        Err(error) => Err(error),
        Ok(()) => {
            let rest = saved.next().transpose()?.map(|(key, _)| key);
            Ok(Difference { other: None, missing: missing.or(rest) })
        }
    }
}

/// Takes the next row of a backup if it comes before a key.
fn next_before(
    saved: &mut Peekable<Reader>,
    key: &[u8],
) -> Result<Option<(Bytes, Bytes)>, BackupError> {
    let limit = (slot_of(key), key);
    saved
        .next_if(|row| row.as_ref().is_ok_and(|(next, _)| (slot_of(next), &next[..]) < limit))
        .transpose()
}
