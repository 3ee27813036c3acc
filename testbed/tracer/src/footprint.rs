//! The paths that programs have looked at and changed, for a caller that caches their work.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use root::{RUN, is_temporary};

use crate::files::Files;
use crate::init::Init;

/// How programs have used the files outside the directory of their run.
#[derive(Debug)]
pub struct Footprint {
    /// The paths of the host that their calls have named, also those that do not exist.
    pub seen: BTreeMap<PathBuf, Access>,
    /// Whether they may have left a change that ends with their machines.
    pub leaves_private_files: bool,
}

/// All paths of all calls, as programs see them.
#[derive(Default)]
pub(crate) struct Paths {
    pub(crate) seen: BTreeMap<PathBuf, Access>,
    /// Those that they may have created, written or removed.
    pub(crate) changed: BTreeSet<PathBuf>,
}

/// How much of a path programs have seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// Whether it exists, and the content of a file.
    Named,
    /// The entries of a directory.
    Listed,
}

impl Paths {
    /// What these paths mean for the host, and for the machines of the `inits`.
    pub(crate) fn footprint(&self, files: &Files, inits: &[&Init]) -> Footprint {
        let mut seen = BTreeMap::new();
        for (path, access) in &self.seen {
            if let Some(real) = files.host_path(path) {
                let known = seen.entry(real).or_insert(*access);
                *known = (*known).max(*access);
            }
        }

        // `mkdir -p` names each directory on the way to that of the run.
        let is_left = |path: &PathBuf| {
            let path = without_parents(path);
            if path.starts_with(RUN) || Path::new(RUN).starts_with(&path) || is_of_kernel(&path) {
                return false;
            }
            inits.iter().any(|init| init.device_of(&path).is_some())
                || files.host_path(&path).is_some_and(|real| real.symlink_metadata().is_ok())
        };
        Footprint { seen, leaves_private_files: self.changed.iter().any(is_left) }
    }
}

/// Whether the kernel makes up what is at a path.
pub(crate) fn is_of_kernel(path: &Path) -> bool {
    ["/proc", "/sys", "/dev"].iter().any(|dir| path.starts_with(dir)) && !is_temporary(path)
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
