//! The paths that programs have looked at and changed, for a caller that caches their work.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use crate::init::Init;

/// The directories that the kernel makes up.
const SYNTHETIC: [&str; 3] = ["/proc", "/sys", "/dev"];

/// How programs have used the files of the machine, outside the directory of their run.
#[derive(Debug, Default)]
pub struct Footprint {
    /// The paths that their calls have named, also those that do not exist.
    pub seen: BTreeMap<PathBuf, Access>,
    /// The paths that they may have created, written or removed.
    pub changed: BTreeSet<PathBuf>,
    /// Whether they have left something in a private directory, such as `/tmp`.
    pub leaves_private_files: bool,
}

/// How much of a path programs have seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Whether it exists, and the content of a file.
    Named,
    /// The entries of a directory.
    Listed,
}

impl Footprint {
    /// Leaves out the paths that belong to the run, or to the machine of one of the `inits`.
    pub(crate) fn outside(&self, seen_directory: &Path, inits: &[&Init]) -> Self {
        // All machines have the same private directories. A path that does not exist belongs to
        // its nearest ancestor that does.
        let is_private = |path: &Path| {
            inits.first().is_some_and(|init| {
                path.ancestors().find_map(|ancestor| init.device_of(ancestor))
                    == init.private_device
            })
        };
        let exists = |path: &Path| inits.iter().any(|init| init.device_of(path).is_some());
        let is_of_run = |path: &Path| {
            let path = without_parents(path);
            path.starts_with(seen_directory) || seen_directory.starts_with(path)
        };
        let is_outside = |path: &Path| {
            !is_of_run(path)
                && !is_private(path)
                && !SYNTHETIC.iter().any(|dir| path.starts_with(dir))
        };
        let is_left = |path: &Path| !is_of_run(path) && is_private(path) && exists(path);

        let mut seen = self.seen.clone();
        seen.retain(|path, _| is_outside(path));
        Self {
            seen,
            changed: self.changed.iter().filter(|path| is_outside(path)).cloned().collect(),
            leaves_private_files: self.changed.iter().any(|path| is_left(path)),
        }
    }
}

/// Resolves each `..` of a path, without regard to links.
fn without_parents(path: &Path) -> PathBuf {
    let mut resolved = PathBuf::new();
    for component in path.components() {
        if component == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(component);
        }
    }
    resolved
}
