//! Which overlays it takes to show a directory of the host.
//!
//! Without privileges, Linux refuses an overlay of a directory that has mounts below it, since that
//! would reveal what they cover. Such a directory is split: each of its entries is shown by itself.

use std::collections::{BTreeSet, VecDeque};
use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::process::{getegid, geteuid};

use crate::entry::Entry;
use crate::{FIXED, TEMPORARY};

/// The directories that the kernel fills.
const OF_KERNEL: [&str; 3] = ["/proc", "/sys", "/dev"];

/// The state of container engines. It has hundreds of mounts, which come and go.
const OF_CONTAINERS: [&str; 4] =
    ["/var/lib/docker", "/var/lib/containerd", "/var/lib/containers", "/var/lib/kubelet"];

/// No program runs without these.
const OF_PROGRAMS: [&str; 3] = ["/usr", "/etc", "/nix"];

/// A larger file in a directory that is split is read-only, since each machine would copy it.
const COPY_BYTES_MAX: u64 = 1 << 20;

/// Limits on the entries that one overlay [adopts](adopted), and on their bytes.
const ADOPTED_MAX: usize = 1000;
const ADOPTED_BYTES_MAX: u64 = 8 << 20;

/// The directories that a machine does not take from the host's root.
pub(crate) fn left_out() -> impl Iterator<Item = &'static Path> {
    OF_KERNEL.into_iter().chain(TEMPORARY).chain(OF_CONTAINERS).chain([FIXED]).map(Path::new)
}

/// The mounts of the host at one moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Host {
    mount_points: Vec<PathBuf>,
    /// The points at which a lookup would mount something, which may take minutes.
    automatic: Vec<PathBuf>,
}

impl Host {
    pub(crate) fn read() -> Self {
        // `procfs-core` leaves spaces escaped, and refuses the table if one path is not UTF-8.
        let table = fs::read("/proc/thread-self/mounts").unwrap_or_default();

        let mut host = Self::default();
        for line in table.split(|byte| *byte == b'\n') {
            let mut fields = line.split(|byte| *byte == b' ').skip(1);
            let Some(point) = fields.next().map(unescaped) else { continue };

            if fields.next() == Some(b"autofs") {
                host.automatic.push(point.clone());
            } else {
                host.automatic.retain(|automatic| !point.starts_with(automatic));
            }
            host.mount_points.push(point);
        }
        host
    }

    /// The entries that show the file or directory `top` at the path `seen`.
    pub(crate) fn entries(&self, top: &Path, seen: &Path) -> Vec<(PathBuf, Entry)> {
        let mut entries = Vec::new();
        let mut pending = vec![(top.to_owned(), seen.to_owned())];

        while let Some((real, seen)) = pending.pop() {
            if self.automatic.contains(&real) || (real != top && left_out().any(|dir| dir == real))
            {
                continue;
            }

            if self.mount_points.iter().any(|point| point.starts_with(&real) && *point != real) {
                let children = fs::read_dir(&real).into_iter().flatten().flatten();
                pending.extend(children.map(|child| (child.path(), seen.join(child.file_name()))));
                entries.push((seen, Entry::Directory));
            } else {
                let is_optional =
                    top == "/" && !OF_PROGRAMS.iter().any(|dir| real.starts_with(dir));
                entries.extend(entry_of(real, is_optional).map(|entry| (seen, entry)));
            }
        }
        entries
    }
}

/// The entries that let the user change those files of an overlay that belong to others.
///
/// An overlay cannot copy a file whose user or group has no id in the namespace, as in a directory
/// that a team shares. So the private layer gets them in advance, the topmost first. The search
/// does not enter the user's own directories, or it would read each project in full.
pub(crate) fn adopted(source: &Path, seen: &Path) -> Vec<(PathBuf, Entry)> {
    let own = (geteuid().as_raw(), getegid().as_raw());
    let is_writable = |path: &Path| access(path, Access::READ_OK | Access::WRITE_OK).is_ok();

    let mut entries = Vec::new();
    let mut bytes = 0;
    let mut pending = VecDeque::from([(source.to_owned(), seen.to_owned())]);
    while let Some((dir, seen)) = pending.pop_front() {
        let children = fs::read_dir(&dir).into_iter().flatten().flatten();
        for name in BTreeSet::from_iter(children.map(|child| child.file_name())) {
            let path = dir.join(&name);
            let Ok(file) = path.symlink_metadata() else { continue };
            if (file.uid(), file.gid()) == own || name == ".git" || !is_writable(&path) {
                continue;
            }

            if entries.len() == ADOPTED_MAX {
                return entries;
            } else if file.is_dir() {
                entries.push((seen.join(&name), Entry::Directory));
                pending.push_back((path, seen.join(name)));
            } else if file.is_file() && bytes + file.len() <= ADOPTED_BYTES_MAX {
                bytes += file.len();
                entries.push((seen.join(name), Entry::Copy(path)));
            }
        }
    }
    entries
}

/// How to show a path that has no mounts below it. Sockets, FIFOs and devices are left out.
fn entry_of(source: PathBuf, is_optional: bool) -> Option<Entry> {
    let file = source.symlink_metadata().ok()?;

    if file.is_symlink() {
        source.read_link().ok().map(Entry::Link)
    } else if file.is_dir() {
        // A mount takes ten times as long as these two looks.
        let shows_nothing = access(&source, Access::EXEC_OK).is_err()
            || source.read_dir().is_ok_and(|mut entries| entries.next().is_none());
        Some(if shows_nothing { Entry::Directory } else { Entry::Overlay { source, is_optional } })
    } else if !file.is_file() || access(&source, Access::READ_OK).is_err() {
        None
    } else if file.len() <= COPY_BYTES_MAX {
        Some(Entry::Copy(source))
    } else {
        Some(Entry::ReadOnly(source))
    }
}

/// Reads a path of the table of mounts, in which `\040` is a space.
fn unescaped(field: &[u8]) -> PathBuf {
    let mut parts = field.split(|byte| *byte == b'\\');
    let mut path = parts.next().unwrap_or_default().to_vec();
    for (digits, rest) in parts.filter_map(|part| part.split_at_checked(3)) {
        path.push(digits.iter().fold(0, |byte, digit| (byte << 3) | (digit & 7)));
        path.extend(rest);
    }
    OsString::from_vec(path).into()
}
