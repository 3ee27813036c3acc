//! Applies layers to a directory, as the OCI image specification describes in "Applying
//! Changesets".
//!
//! Each path of a layer is resolved as if the directory were the root, so neither `..` nor a link
//! leads out of it. No call follows a link in the last part of a path.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use root::{Owner, Owners};
use tar::EntryType;

/// The beginning of the name of an entry that removes a file of a lower layer, and the rest of the
/// name of one that removes all in its directory.
const WHITEOUT: &str = ".wh.";
const OPAQUE: &str = ".wh..opq";

/// Maximum number of links in a path, as on Linux.
const LINKS_MAX: u32 = 40;

/// The permissions that are kept. No program may run as the user who has unpacked it.
const OF_FILE: u32 = 0o777;
const OF_DIRECTORY: u32 = 0o3777;

/// The layers that have been applied so far. Its paths are absolute within the image.
pub(super) struct Tree {
    dir: PathBuf,
    owners: Owners,
    /// The entries of the present layer with their directories, which its whiteouts spare.
    added: BTreeSet<PathBuf>,
}

impl Tree {
    pub(super) fn create(dir: PathBuf) -> io::Result<Self> {
        fs::create_dir_all(&dir)?;
        Ok(Self { dir, owners: Owners::new(), added: BTreeSet::new() })
    }

    /// The owners of the files that do not belong to root.
    pub(super) fn into_owners(self) -> Owners {
        self.owners
    }

    /// Applies the tar file of the next layer.
    pub(super) fn apply(&mut self, layer: &mut dyn Read) -> io::Result<()> {
        self.added.clear();
        for entry in tar::Archive::new(layer).entries()? {
            let mut entry = entry?;
            let Some(path) = self.place_of(&entry.path()?)? else { continue };

            let name = path.file_name().unwrap_or_default().to_string_lossy();
            match name.strip_prefix(WHITEOUT) {
                Some(OPAQUE) => self.remove_lower_in(&path.with_file_name(""))?,
                Some("" | "." | "..") => {}
                Some(removed) => self.remove_lower(&path.with_file_name(removed))?,
                None => self.add(&path, &mut entry)?,
            }
        }
        Ok(())
    }

    /// The path of an entry, with no link before its last part. `None` for the root itself.
    fn place_of(&self, written: &Path) -> io::Result<Option<PathBuf>> {
        let path = normalized(written);
        let Some((parent, name)) = path.parent().zip(path.file_name()) else { return Ok(None) };
        Ok(Some(resolve(&self.dir, parent)?.join(name)))
    }

    fn add(&mut self, path: &Path, entry: &mut tar::Entry<'_, &mut dyn Read>) -> io::Result<()> {
        let header = entry.header().clone();
        let kind = header.entry_type();
        if kind.is_pax_global_extensions() {
            return Ok(());
        }

        // A directory merges with one that is there. Anything else is replaced.
        let real = within(&self.dir, path);
        match real.symlink_metadata() {
            Ok(old) if old.is_dir() && kind.is_dir() => {}
            Ok(_) => self.remove(path)?,
            Err(_) => self.create_parents(path)?,
        }

        // The user must be able to read all, and to remove it.
        let mode =
            |kept, needed| header.mode().map(|own| Permissions::from_mode(own & kept | needed));
        let target = entry.link_name()?.unwrap_or_default().into_owned();
        match kind {
            EntryType::Directory => {
                fs::create_dir_all(&real)?;
                fs::set_permissions(&real, mode(OF_DIRECTORY, 0o700)?)?;
            }
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                let mut file = File::create_new(&real)?;
                io::copy(entry, &mut file)?;
                file.set_permissions(mode(OF_FILE, 0o400)?)?;

                // Caches of compiled code depend on this time.
                let time = UNIX_EPOCH.checked_add(Duration::from_secs(header.mtime()?));
                file.set_modified(time.unwrap_or(UNIX_EPOCH))?;
            }
            EntryType::Symlink => symlink(target, &real)?,
            EntryType::Link => {
                let original = self.place_of(&target)?.ok_or(io::ErrorKind::IsADirectory)?;
                fs::hard_link(within(&self.dir, &original), &real)?;
            }
            EntryType::Fifo => {
                mkfifo(&real, Mode::empty())?;
                fs::set_permissions(&real, mode(OF_FILE, 0o400)?)?;
            }
            _ => return Ok(()), // A machine has its own devices.
        }

        let id = |field: io::Result<u64>| field.map_or(0, |id| id as u32);
        let owner = Owner { user: id(header.uid()), group: id(header.gid()) };
        self.owners.remove(path);
        if owner != Owner::default() && path.to_str().is_some() {
            self.owners.insert(path.to_owned(), owner);
        }
        self.added.extend(path.ancestors().map(Path::to_owned));
        Ok(())
    }

    /// A layer need not list the directories of its files.
    fn create_parents(&self, path: &Path) -> io::Result<()> {
        let missing = path.ancestors().skip(1).map(|dir| within(&self.dir, dir));
        for dir in Vec::from_iter(missing.take_while(|dir| !dir.exists())).iter().rev() {
            fs::create_dir(dir)?;
            fs::set_permissions(dir, Permissions::from_mode(0o755))?;
        }
        Ok(())
    }

    fn remove(&mut self, path: &Path) -> io::Result<()> {
        let real = within(&self.dir, path);
        match real.symlink_metadata() {
            Ok(file) if file.is_dir() => fs::remove_dir_all(real)?,
            Ok(_) => fs::remove_file(real)?,
            Err(_) => {}
        }

        let later = self.owners.range(path.to_owned()..).map(|(other, _)| other);
        for gone in Vec::from_iter(later.take_while(|other| other.starts_with(path)).cloned()) {
            self.owners.remove(&gone);
        }
        Ok(())
    }

    /// Removes what the lower layers have at a path.
    fn remove_lower(&mut self, path: &Path) -> io::Result<()> {
        if self.added.contains(path) { self.remove_lower_in(path) } else { self.remove(path) }
    }

    /// Removes what they have in a directory.
    fn remove_lower_in(&mut self, dir: &Path) -> io::Result<()> {
        let real = within(&self.dir, dir);
        if real.symlink_metadata().is_ok_and(|file| file.is_dir()) {
            for child in fs::read_dir(real)? {
                self.remove_lower(&dir.join(child?.file_name()))?;
            }
        }
        Ok(())
    }
}

/// The name of an entry of a tar file as a relative path without `.` and `..`.
pub(super) fn normalized(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => plain.push(name),
            Component::ParentDir => _ = plain.pop(),
            _ => {}
        }
    }
    plain
}

/// Where a directory has a path of the image that is unpacked in it.
pub(super) fn within(files: &Path, path: &Path) -> PathBuf {
    files.iter().chain(&normalized(path)).collect()
}

/// Follows all links of a path in the image that is unpacked in `files`. It need not exist.
pub(super) fn resolve(files: &Path, path: &Path) -> io::Result<PathBuf> {
    fn walk(files: &Path, reached: &mut PathBuf, rest: &Path, links: &mut u32) -> io::Result<()> {
        for part in rest.components() {
            match part {
                Component::CurDir => continue,
                Component::ParentDir => _ = reached.pop(),
                _ => reached.push(part),
            }

            if let Ok(target) = within(files, reached).read_link() {
                *links += 1;
                if *links > LINKS_MAX {
                    return Err(nix::errno::Errno::ELOOP.into());
                }
                reached.pop();
                walk(files, reached, &target, links)?;
            }
        }
        Ok(())
    }

    let mut resolved = PathBuf::from("/");
    walk(files, &mut resolved, path, &mut 0)?;
    Ok(resolved)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A layer of entries such as `dir/`, `file`, `link -> target` and `hard => file`, which belong
    /// to the user 7. The builder of `tar` would refuse the hostile ones.
    fn layer(entries: &[&str]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for entry in entries {
            let (kind, name, target) = match Vec::from_iter(entry.split(' '))[..] {
                [name, "->", target] => (EntryType::Symlink, name, target),
                [name, "=>", target] => (EntryType::Link, name, target),
                _ if entry.ends_with('/') => (EntryType::Directory, *entry, ""),
                _ => (EntryType::Regular, *entry, ""),
            };

            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
            header.set_entry_type(kind);
            header.set_size(0);
            header.set_mode(0o4000);
            header.set_uid(7);
            header.set_cksum();
            builder.append(&header, io::empty()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    fn names(dir: &Path) -> Vec<String> {
        let entries = walkdir::WalkDir::new(dir).min_depth(1).sort_by_file_name().into_iter();
        entries
            .map(|entry| entry.unwrap().path().strip_prefix(dir).unwrap().display().to_string())
            .collect()
    }

    #[test]
    fn whiteouts_remove_only_what_lower_layers_have() {
        let dir = tempfile::tempdir().unwrap();
        let mut tree = Tree::create(dir.path().to_owned()).unwrap();
        let lower = layer(&["usr/", "bin -> usr", "a/old", "a/sub/old", "b/file", "c/file", "d"]);
        let upper = layer(&["a/sub/new", "a/.wh..wh..opq", ".wh.b", "c", "d/", "bin/sh", "e => c"]);
        for layer in [lower, upper] {
            tree.apply(&mut &layer[..]).unwrap();
        }

        let left = ["a", "a/sub", "a/sub/new", "bin", "c", "d", "e", "usr", "usr/sh"];
        assert_eq!(names(dir.path()), left);
        assert_eq!(dir.path().join("c").metadata().unwrap().permissions().mode() & 0o7777, 0o400);

        let owners = tree.into_owners();
        assert_eq!(owners[Path::new("/usr/sh")].user, 7);
        assert!(!owners.contains_key(Path::new("/b/file")));
    }

    #[test]
    fn no_layer_reaches_outside() {
        let dir = tempfile::tempdir().unwrap();
        let outside = dir.path().join("outside");
        fs::create_dir(&outside).unwrap();
        fs::write(outside.join("kept"), "mine").unwrap();

        let absolute = format!("door -> {}", outside.display());
        let to_file = format!("{absolute}/kept");
        let attacks: [&[&str]; 11] = [
            &["../outside/new"],
            &[&format!("{}/new", outside.display())],
            &["door -> ../outside", "door/new"],
            &[&absolute, "door/new"],
            &[&absolute, "door/"],
            &[&absolute, "door/.wh.kept"],
            &[&absolute, "door/.wh..wh..opq"],
            &[&absolute, ".wh.door"],
            &[&to_file, "door", "hard => door"],
            &[&absolute, "hard => door/kept", "other => ../outside/kept"],
            &[".wh...", "loop -> loop", "loop/new"],
        ];
        for (number, attack) in attacks.into_iter().enumerate() {
            let before = outside.metadata().unwrap().permissions();
            let mut tree = Tree::create(dir.path().join(number.to_string())).unwrap();
            let _ = tree.apply(&mut &layer(attack)[..]);

            let kept = outside.join("kept").metadata().unwrap();
            assert_eq!(names(&outside), ["kept"], "{attack:?}");
            assert_eq!((kept.len(), std::os::unix::fs::MetadataExt::nlink(&kept)), (4, 1));
            assert_eq!(outside.metadata().unwrap().permissions(), before);
        }
    }
}
