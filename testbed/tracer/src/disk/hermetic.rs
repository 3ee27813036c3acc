//! A disk on which only a sync makes anything durable.
//!
//! An ordinary disk counts what it cannot follow as durable, so that it never invents a bug. A
//! program that is graded could keep all its data that way. So a
//! [hermetic](super::DiskConfig::is_hermetic) disk follows more, and refuses a power loss once it
//! has missed a change.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use super::cache::{Cache, Unfollowed};
use crate::inodes::Serial;

/// How much larger the log of names may grow than that of an ordinary disk.
const LIMIT_FACTOR: usize = 4;

/// The permissions of all files and directories after a power loss. They could otherwise hold
/// data.
const MODE: u32 = 0o700;

impl Cache {
    /// The factor for the limits of the log of names.
    pub(super) fn limit_factor(&self) -> usize {
        if self.config.is_hermetic { LIMIT_FACTOR } else { 1 }
    }

    pub(super) fn note_unfollowed(&mut self, change: Unfollowed) {
        self.unfollowed.get_or_insert(change);
    }

    /// Fails if a hermetic disk has missed a change.
    pub(super) fn check_followed(&self) -> io::Result<()> {
        match self.unfollowed {
            Some(change) if self.config.is_hermetic => {
                Err(io::Error::other(format!("a power loss cannot be simulated: {change}")))
            }
            _ => Ok(()),
        }
    }

    /// Corrects the log of a file that has another size than expected. Nobody else changes the
    /// files of a hermetic disk, so the kernel has refused the last change, or a part of it.
    pub(super) fn note_failed_change(&mut self, file: Serial, size: u64) {
        if self.config.is_hermetic
            && let Some(log) = self.logs.get_mut(&file)
        {
            self.memory += log.lead_to(size);
        }
    }

    /// On a hermetic disk, removes what the files hold beside their names and their content.
    pub(super) fn reset_attributes(&mut self) -> io::Result<()> {
        if !self.config.is_hermetic {
            return Ok(());
        }
        self.inodes.lose_times();
        self.reset_directory(Path::new(""))
    }

    fn reset_directory(&self, directory: &Path) -> io::Result<()> {
        let real = self.config.directory.join(directory);
        fs::set_permissions(&real, Permissions::from_mode(MODE))?;

        for entry in fs::read_dir(real)? {
            let entry = entry?;
            let name = directory.join(entry.file_name());
            let kind = entry.file_type()?;

            if kind.is_dir() {
                self.reset_directory(&name)?;
            } else if kind.is_file() {
                self.reset_file(&name)?;
            } else if !kind.is_symlink() {
                fs::set_permissions(entry.path(), Permissions::from_mode(MODE))?;
            }
        }
        Ok(())
    }

    fn reset_file(&self, name: &Path) -> io::Result<()> {
        let file = self.open(name)?;
        file.set_permissions(Permissions::from_mode(MODE))?;

        // A mapping reaches the rest of the last page, too. A truncation clears that.
        let size = file.metadata()?.len();
        file.set_len(size + 1)?;
        file.set_len(size)
    }
}
