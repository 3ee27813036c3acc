//! Operations on whole files, over any [`FileSystem`].

use std::io;
use std::ops::Range;

use super::{File, FileSystem};

/// Suffix of a file's name until the file is complete.
pub const UNFINISHED: &str = ".new";

/// Maximum size in bytes of one read or write of a copy.
const COPY_BYTES: usize = 1024 * 1024;

/// Whether there is a file or directory with this name. [`FileSystem::open`] would create a missing
/// file.
pub(crate) fn exists(file_system: &dyn FileSystem, name: &str) -> io::Result<bool> {
    let (dir, name) = name.rsplit_once('/').unwrap_or(("", name));
    Ok(file_system.list(dir)?.iter().any(|listed| listed == name))
}

/// Reads a whole file. `None` if there is no such file.
pub(crate) fn read(file_system: &dyn FileSystem, name: &str) -> io::Result<Option<Vec<u8>>> {
    if !exists(file_system, name)? {
        return Ok(None);
    }

    let file = file_system.open(name)?;
    let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
    let count = file.read_at(0, &mut bytes)?;
    bytes.truncate(count);
    Ok(Some(bytes))
}

/// Replaces a file atomically: writes a new one, syncs it, and renames it. The name is durable
/// after the next sync of the names.
pub(crate) async fn replace(
    file_system: &dyn FileSystem,
    name: &str,
    write: impl FnOnce(&dyn File) -> io::Result<()>,
) -> io::Result<()> {
    let unfinished = format!("{name}{UNFINISHED}");
    let file = file_system.open(&unfinished)?;
    file.set_len(0)?;
    write(file.as_ref())?;

    // Without this sync, a crash could leave the final name on an incomplete file.
    file.sync().await?;
    file_system.rename(&unfinished, name)
}

/// Copies a range of bytes to `position` of another file. With the same file and position it
/// rewrites the bytes, so that the next sync covers them.
pub(crate) fn copy(
    source: &dyn File,
    range: Range<u64>,
    target: &dyn File,
    position: u64,
) -> io::Result<()> {
    let mut buffer = vec![0; COPY_BYTES.min((range.end - range.start) as usize)];
    let mut from = range.start;
    while from < range.end {
        let wanted = buffer.len().min((range.end - from) as usize);
        let count = source.read_at(from, &mut buffer[..wanted])?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        target.write_at(position + (from - range.start), &buffer[..count])?;
        from += count as u64;
    }
    Ok(())
}
