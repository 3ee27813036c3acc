//! The state of a machine that its disk does not follow, so that no fault can reach it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Files that a program may keep its data in, although they are durable at once. Their paths are
/// absolute, as programs see them.
#[derive(Clone, Debug, Default)]
pub struct Outside {
    changed: BTreeMap<PathBuf, Age>,
    /// Those that had changed when the watch began, if it has.
    watched: Option<BTreeSet<PathBuf>>,
    read_back: BTreeSet<PathBuf>,
    /// On a hermetic machine, the last read-only path that a program has tried to change.
    pub refused: Option<PathBuf>,
    /// On a hermetic machine, the last file that a program has created in `/tmp` or the like.
    pub temporary: Option<PathBuf>,
}

/// Whether a path existed before its first change. If not, its removal leaves no trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Age {
    Old,
    New,
}

impl Outside {
    /// The paths that were written, created or removed. A directory is left out if something in it
    /// is listed.
    pub fn changed(&self) -> impl Iterator<Item = &Path> {
        let paths = self.changed.keys().map(PathBuf::as_path);
        paths.filter(|path| self.beneath(path).nth(1).is_none())
    }

    /// The files that were opened for reading while they had content, if they are
    /// [exempt](super::DiskConfig::exempt) or [watched](super::Disk::watch_outside). Mere output is
    /// never read again.
    pub fn read_back(&self) -> impl Iterator<Item = &Path> {
        self.read_back.iter().map(PathBuf::as_path)
    }

    /// The known paths that are this one, or in it.
    fn beneath<'a>(&'a self, top: &'a Path) -> impl Iterator<Item = &'a PathBuf> {
        let later = self.changed.range(top.to_owned()..).map(|(path, _)| path);
        later.take_while(move |path| path.starts_with(top))
    }

    pub(super) fn watch(&mut self) {
        self.watched.get_or_insert_with(|| self.changed.keys().cloned().collect());
    }

    pub(crate) fn note_read(&mut self, path: PathBuf, is_exempt: bool) {
        if is_exempt || self.watched.as_ref().is_some_and(|watched| watched.contains(&path)) {
            self.read_back.insert(path);
        }
    }

    pub(crate) fn note_written(&mut self, path: &Path) {
        self.changed.entry(path.to_owned()).or_insert(Age::Old);
    }

    pub(crate) fn note_created(&mut self, path: &Path) {
        self.changed.entry(path.to_owned()).or_insert(Age::New);
    }

    /// Notes that a path has a new name. What is new in it moves along.
    pub(crate) fn note_renamed(&mut self, old: &Path, new: &Path) {
        for moved in Vec::from_iter(self.beneath(old).cloned()) {
            let rest = moved.components().skip(old.components().count());
            self.note_created(&new.components().chain(rest).collect::<PathBuf>());
        }
        self.note_removed(old);
    }

    /// Notes that a path is gone, with all that was in it.
    pub(crate) fn note_removed(&mut self, path: &Path) {
        self.note_written(path);
        for gone in Vec::from_iter(self.beneath(path).cloned()) {
            if self.changed[&gone] == Age::New {
                self.changed.remove(&gone);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_leaves_a_trace_is_listed() {
        let mut outside = Outside::default();
        for path in ["/logs", "/logs/a", "/logs.d", "/work", "/work/a"] {
            outside.note_created(Path::new(path));
        }
        outside.note_written(Path::new("/work/a"));
        outside.note_removed(Path::new("/work"));
        outside.note_removed(Path::new("/old"));

        assert_eq!(
            Vec::from_iter(outside.changed()),
            ["/logs/a", "/logs.d", "/old"].map(Path::new)
        );
    }
}
