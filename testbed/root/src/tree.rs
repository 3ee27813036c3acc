//! What a machine has at which path.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Component, Path, PathBuf};

use crate::container::Container;
use crate::entry::Entry;
use crate::host::{self, Host};
use crate::{FIXED, SHARED_MEMORY, TEMPORARY};

/// The directories in which programs expect to write. The user owns them, whoever does on the host.
const USUAL_PLACES: &str = "/etc /home /mnt /opt /srv /usr/local /usr/local/bin /var/cache \
                            /var/lib /var/log /var/spool";

/// The devices of a machine. None of them leads to a file.
const DEVICES: [&str; 6] = ["full", "null", "random", "tty", "urandom", "zero"];

const LINKS_IN_DEV: [(&str, &str); 5] = [
    ("fd", "/proc/self/fd"),
    ("ptmx", "pts/ptmx"),
    ("stderr", "/proc/self/fd/2"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
];

/// Maximum number of links in a path, as on Linux.
const LINKS_MAX: u32 = 40;

/// The description of a root file system. All its paths are absolute.
#[derive(Clone, Debug)]
pub struct Root {
    /// Whether programs can write only to the shared and the temporary directories.
    pub is_read_only: bool,
    /// Whether programs keep the access that root has to the files of other users.
    pub ignores_permissions: bool,
    /// The bytes that the private layer holds, and likewise the temporary directories together.
    pub bytes_max: u64,
    /// The image that lies beneath the entries, if it has one.
    pub container: Option<Container>,
    /// Each entry has one for its parent.
    pub(crate) entries: BTreeMap<PathBuf, Entry>,
    /// What is at another path than on the host. A directory comes before those in it.
    moves: Vec<Move>,
    host: Host,
}

#[derive(Clone, Debug)]
struct Move {
    real: PathBuf,
    seen: PathBuf,
}

impl Root {
    /// A root with the files of the host as they are now, except the temporary ones.
    pub fn of_host() -> Self {
        let host = Host::read();
        let mut root = Self::new(host.entries("/".as_ref(), "/".as_ref()), host);

        for dir in USUAL_PLACES.split(' ').flat_map(fs::canonicalize) {
            root.put(dir, Entry::Directory);
        }
        for dir in TEMPORARY {
            root.put(dir, Entry::Directory);
        }

        // Packages expect their directories, such as `/run/mysqld`. NixOS reaches all programs
        // through a link.
        for path in fs::read_dir("/run").into_iter().flatten().flatten().map(|entry| entry.path()) {
            if let Ok(target) = path.read_link() {
                root.put(path, Entry::Link(target));
            } else if path.is_dir() {
                root.put(path, Entry::Directory);
            }
        }
        root
    }

    /// A root with the files of an image. It has nothing of the host but what is
    /// [shown](Self::show).
    pub fn of_container(container: Container) -> Self {
        // To the kernel, all users of the image are one, so none must be kept from a file.
        let root = Self::new(Vec::new(), Host::read());
        Self { ignores_permissions: true, container: Some(container), ..root }
    }

    /// A root with some entries, the devices, and the directories of the kernel.
    fn new(entries: Vec<(PathBuf, Entry)>, host: Host) -> Self {
        let mut root = Self {
            is_read_only: false,
            ignores_permissions: false,
            bytes_max: 4 << 30,
            container: None,
            entries: entries.into_iter().collect(),
            moves: Vec::new(),
            host,
        };
        for dir in [FIXED, "/proc", "/dev/pts", SHARED_MEMORY] {
            root.put(dir, Entry::Directory);
        }

        let dev = Path::new("/dev");
        for device in DEVICES.map(|name| dev.join(name)).into_iter().filter(|path| path.exists()) {
            root.put(&device, Entry::ReadOnly(device.clone()));
        }
        for (name, target) in LINKS_IN_DEV {
            root.put(dev.join(name), Entry::Link(target.into()));
        }
        root
    }

    /// Puts an entry at a path, in place of what is there. Missing directories appear, too.
    pub fn put(&mut self, path: impl AsRef<Path>, entry: Entry) {
        let Some((parent, name)) = path.as_ref().parent().zip(path.as_ref().file_name()) else {
            return;
        };
        let path = self.resolve(parent).join(name);

        for dir in path.ancestors().skip(1) {
            match self.entries.entry(dir.to_owned()).or_insert(Entry::Directory) {
                Entry::Hidden if entry == Entry::Hidden => return,
                hidden @ Entry::Hidden => *hidden = Entry::EmptyDirectory,
                _ => {}
            }
        }

        if entry == Entry::Directory {
            self.entries.entry(path).or_insert(entry);
            return;
        }
        if self.entries.contains_key(&path) {
            self.entries.retain(|other, _| !other.starts_with(&path));
        }
        self.entries.insert(path, entry);
    }

    /// Shows a file or a directory of the host at another path. Its real path must have no links.
    /// Show a directory before those in it.
    pub fn show(&mut self, real: &Path, seen: &Path) {
        self.put(seen, Entry::Directory);
        for (path, entry) in self.host.entries(real, seen) {
            // Root has an id for everybody.
            if let Entry::Overlay { source, .. } = &entry
                && !rustix::process::geteuid().is_root()
            {
                self.entries.extend(host::adopted(source, &path));
            }
            self.entries.insert(path, entry);
        }
        self.moves.push(Move { real: real.to_owned(), seen: seen.to_owned() });
    }

    /// The same, and the real path becomes a link to the other one.
    pub fn move_to(&mut self, real: &Path, seen: &Path) {
        self.show(real, seen);

        // A link cannot take the place of a directory such as `/tmp` or `/var`.
        let mut standard = host::left_out().chain(USUAL_PLACES.split(' ').map(Path::new));
        if !standard.any(|dir| dir.starts_with(real)) && !real.starts_with(FIXED) {
            self.put(real, Entry::Link(seen.to_owned()));
        }
    }

    /// Hides a path of the host wherever the root shows it.
    pub fn hide(&mut self, real: &Path) {
        let moved = self.moves.iter().filter_map(|moved| rebased(real, &moved.real, &moved.seen));
        for seen in Vec::from_iter(moved.chain([real.to_owned()])) {
            if self.host_path(&seen).is_some() {
                self.put(seen, Entry::Hidden);
            }
        }
    }

    /// The paths of the host that have moved.
    pub fn moved(&self) -> impl Iterator<Item = &Path> {
        self.moves.iter().map(|moved| &*moved.real)
    }

    /// Whether the root has an entry of its own at this very path.
    pub fn has(&self, path: &Path) -> bool {
        self.entries.contains_key(path)
    }

    /// The path at which programs see a path of the host.
    pub fn seen_path(&self, real: &Path) -> PathBuf {
        let moved =
            self.moves.iter().rev().find_map(|moved| rebased(real, &moved.real, &moved.seen));
        moved.unwrap_or_else(|| real.to_owned())
    }

    /// The path of the host that programs see at a path, unless they have changed it. It need not
    /// exist. `None` if the root has something of its own there.
    pub fn host_path(&self, seen: &Path) -> Option<PathBuf> {
        let in_volume = self.container.as_ref().and_then(|container| container.at_source(seen));
        let seen = self.resolve(in_volume.as_deref().unwrap_or(seen));
        let mut entries = seen.ancestors().filter_map(|path| self.entries.get(path));
        if entries
            .any(|entry| matches!(entry, Entry::File(_) | Entry::Hidden | Entry::EmptyDirectory))
        {
            return None;
        }

        let moved = self.moves.iter().find_map(|moved| rebased(&seen, &moved.seen, &moved.real));
        let is_in_place =
            || self.container.is_none() && !host::left_out().any(|dir| seen.starts_with(dir));
        moved.or_else(|| is_in_place().then(|| seen.clone()))
    }

    /// The same, or else the path of the file in the unpacked image.
    pub fn source_of(&self, seen: &Path) -> Option<PathBuf> {
        match &self.container {
            Some(container) if container.volume_of(seen).is_none() => {
                rebased(seen, "/".as_ref(), &container.image)
            }
            _ => self.host_path(seen),
        }
    }

    /// Follows the root's own links, and each `..`. The links within an overlay stay.
    fn resolve(&self, path: &Path) -> PathBuf {
        let mut resolved = PathBuf::new();
        self.walk(&mut resolved, path, &mut 0);
        resolved
    }

    fn walk(&self, reached: &mut PathBuf, rest: &Path, links: &mut u32) {
        for part in rest.components() {
            match part {
                Component::CurDir => {}
                Component::ParentDir => _ = reached.pop(),
                _ => reached.push(part),
            }

            if let Some(Entry::Link(target)) = self.entries.get(reached)
                && *links < LINKS_MAX
            {
                *links += 1;
                reached.pop();
                self.walk(reached, target, links);
            }
        }
    }
}

/// A path with `to` in place of its beginning `from`, if it has that.
fn rebased(path: &Path, from: &Path, to: &Path) -> Option<PathBuf> {
    Some(to.iter().chain(path.strip_prefix(from).ok()?).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn project_in_a_moved_home_has_one_path_however_it_is_reached() {
        let dir = tempfile::tempdir().unwrap();
        let home = dir.path().canonicalize().unwrap();
        let project = home.join("src/db");
        fs::create_dir_all(&project).unwrap();

        let mut root = Root::of_host();
        root.move_to(&home, "/splitbrain/home".as_ref());
        root.move_to(&project, "/splitbrain/db".as_ref());
        root.hide(&project.join("runs"));

        assert_eq!(root.seen_path(&project.join("a")), Path::new("/splitbrain/db/a"));
        for way in [&*project, "/splitbrain/db".as_ref(), "/splitbrain/home/src/db".as_ref()] {
            assert_eq!(root.resolve(way), Path::new("/splitbrain/db"));
            assert_eq!(root.host_path(&way.join("a")), Some(project.join("a")));
            assert_eq!(root.host_path(&way.join("runs/1")), None);
        }
        assert_eq!(root.host_path("/tmp/other".as_ref()), None);
    }
}
