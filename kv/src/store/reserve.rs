//! The free space that a copy of a whole store leaves on its disk.
//!
//! The size of such a copy is known only roughly before it is made. So the copy checks the free
//! space before each write, and gives up in time.

use super::{StoreConfig, StoreError};
use crate::fs::{DiskSpace, FileSystem};

/// An engine's files may grow by this many times the bytes that it is given.
pub(crate) const ENGINE_FACTOR: u64 = 3;

/// The reserve is at most this fraction (1/8) of a disk.
const RESERVE_PART: u64 = 8;

/// Bytes of a disk that must stay free.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reserve(pub u64);

impl StoreConfig {
    /// The reserve of a disk. A disk that does not report its space has none.
    #[must_use]
    pub fn reserve(&self, disk: Option<DiskSpace>) -> Reserve {
        Reserve(disk.map_or(0, |disk| self.reserve_bytes.min(disk.total / RESERVE_PART)))
    }
}

impl Reserve {
    /// The free bytes beyond the reserve. A disk that does not report its space has no limit.
    pub(super) fn room(self, file_system: &dyn FileSystem) -> u64 {
        file_system.disk_space().map_or(u64::MAX, |disk| disk.free.saturating_sub(self.0))
    }

    /// Checks that `bytes` more leave the reserve free.
    ///
    /// # Errors
    /// Returns [`StoreError::NoSpace`] otherwise.
    pub fn check(self, file_system: &dyn FileSystem, bytes: u64) -> Result<(), StoreError> {
        match file_system.disk_space() {
            Some(disk) if disk.free < self.0.saturating_add(bytes) => {
                Err(StoreError::NoSpace { dir: file_system.describe() })
            }
            _ => Ok(()),
        }
    }
}
