//! The directory of a run. It is removed even if this program is killed.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use checker::text::quoted;

use super::process::Guard;
use super::strays::MARK;

/// A new directory in `TMPDIR`. Dropping it removes it.
pub(crate) struct Scratch {
    path: PathBuf,
    _guard: Guard,
}

impl Scratch {
    pub(crate) fn create() -> io::Result<Self> {
        let dir = tempfile::Builder::new().prefix("splitbrain-run-").tempdir()?;
        let guard = Guard::new(&clean_up(dir.path()))?;
        Ok(Self { path: dir.keep(), _guard: guard })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if fs::remove_dir_all(&self.path).is_err() {
            let _ = Command::new("sh").args(["-c", &clean_up(&self.path)]).output();
        }
    }
}

/// A shell script that removes the directory of a run, whatever its permissions. Before that, it
/// kills processes that have left the group of their node, where /proc shows them.
fn clean_up(dir: &Path) -> String {
    let mark = quoted(&format!("{MARK}={}/", dir.display()));
    let dir = quoted(&dir.to_string_lossy());
    format!(
        "kill -KILL $(grep -lsF {mark} /proc/[0-9]*/environ | cut -d/ -f3); sleep 1; \
         chmod -R u+rwx {dir}; rm -rf {dir}"
    )
}
