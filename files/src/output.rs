//! The file for a result. It replaces only an earlier result of its kind, and only as a whole.

use std::fs::{self, File, Permissions};
use std::io::{self, Read as _, Write};
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use tempfile::TempPath;

/// Number of bytes at the start of a file by which its kind is recognized.
const START_BYTES: u64 = 64 << 10;

/// The names of open descriptors. They lead to a regular file if the shell has redirected them.
const DESCRIPTORS: [&str; 4] = ["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc/self/fd"];

/// Whether a path is a pipe, a terminal or the like. Writing to it destroys nothing.
#[must_use]
pub fn is_stream(path: &Path) -> bool {
    let kind = path.metadata().map(|file| file.file_type());
    kind.is_ok_and(|kind| kind.is_fifo() || kind.is_char_device() || kind.is_socket())
        || DESCRIPTORS.iter().any(|name| path.starts_with(name))
}

/// Checks that a result may replace the file at `path`, if there is one. `is_own` recognizes an
/// earlier result by its first 64 KiB, and `what` names it with its article.
///
/// # Errors
/// If the file has other content, or cannot be read. The message names the path.
pub fn check_replaceable(
    path: &Path,
    what: &str,
    is_own: impl FnOnce(&[u8]) -> bool,
) -> io::Result<()> {
    // No write replaces a directory.
    if !path.exists() || path.is_dir() || is_stream(path) {
        return Ok(());
    }

    let mut start = Vec::new();
    let read = File::open(path).and_then(|file| file.take(START_BYTES).read_to_end(&mut start));
    if path.is_file() && read.is_ok() && (start.is_empty() || is_own(&start)) {
        return Ok(());
    }
    let why = format!("{} exists and is not {what}", path.display());
    Err(io::Error::new(io::ErrorKind::AlreadyExists, why))
}

/// Checks that [`replace`] could write to a path, and changes nothing there.
///
/// # Errors
/// As [`Draft::create`].
pub fn check_writable(path: &Path) -> io::Result<()> {
    // The reader of a pipe would take this for the end of the result.
    if is_stream(path) { Ok(()) } else { Draft::create(path).map(drop) }
}

/// Writes a result. If that fails, an earlier one is intact.
///
/// # Errors
/// If the file cannot be written.
pub fn replace(path: &Path, content: impl AsRef<[u8]>) -> io::Result<()> {
    let mut draft = Draft::create(path)?;
    draft.write_all(content.as_ref())?;

    match draft.publish() {
        // A file that is mounted into a container can only be written in place.
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => fs::write(path, content),
        published => published,
    }
}

/// A result that is being written. It has a temporary name until it is published, and is removed
/// if that never happens. A stream is written directly.
#[derive(Debug)]
pub struct Draft {
    file: File,
    /// Its temporary name, and its final one.
    names: Option<(TempPath, PathBuf)>,
}

impl Draft {
    /// Begins a result for `path`. If that is a link, the result takes the place of its target.
    ///
    /// # Errors
    /// If the file or its directory cannot be written.
    pub fn create(path: &Path) -> io::Result<Self> {
        if is_stream(path) {
            return Ok(Self { file: File::options().append(true).open(path)?, names: None });
        }

        // A rename would ignore that the earlier file is read-only.
        let earlier = match File::options().write(true).open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            opened => Some(opened?.metadata()?.permissions()),
        };
        let target = path.canonicalize().or_else(|_| std::path::absolute(path))?;
        let dir = target.parent().unwrap_or(&target);

        // The error of `tempfile` would name a path that the user has never seen.
        let (file, temporary) = tempfile::Builder::new()
            .prefix(".unfinished-")
            .make_in(dir, |name| File::create_new(name))?
            .into_parts();
        if let Some(earlier) = earlier {
            // Some file systems have no permissions.
            let _ = file.set_permissions(Permissions::from_mode(earlier.mode() & 0o777));
        }
        Ok(Self { file, names: Some((temporary, target)) })
    }

    /// Gives it its final name. Later writes still go to it.
    ///
    /// # Errors
    /// If it cannot be renamed.
    pub fn publish(&mut self) -> io::Result<()> {
        let Some((temporary, target)) = self.names.take() else { return Ok(()) };
        Ok(temporary.persist(target)?)
    }
}

impl Write for Draft {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_earlier_result_is_replaceable() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("out");
        let check = |path: &Path| check_replaceable(path, "a log", |start| start == b"log");
        assert!(check(&path).is_ok());
        assert!(check("/dev/null".as_ref()).is_ok());

        for (content, is_replaceable) in [("", true), ("log", true), ("mine", false)] {
            fs::write(&path, content).unwrap();
            assert_eq!(check(&path).is_ok(), is_replaceable, "{content}");
        }
    }

    #[test]
    fn unpublished_draft_leaves_the_earlier_result() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("out");
        replace(&path, "old").unwrap();

        check_writable(&path).unwrap();
        Draft::create(&path).unwrap().write_all(b"new").unwrap();

        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
        assert!(check_writable(dir.path()).is_err());
        assert!(check_writable(&dir.path().join("missing/out")).is_err());
    }

    #[test]
    fn replaced_result_keeps_its_link_and_its_permissions() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("out");
        let link = dir.path().join("link");
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        std::os::unix::fs::symlink(&path, &link).unwrap();

        replace(&link, "new").unwrap();

        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}
