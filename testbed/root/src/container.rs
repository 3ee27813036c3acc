//! What the root of an image has in addition to the image's files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::SHARED_MEMORY;

/// The user and the group of a file, as programs see them. The default is root.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The id of the user.
    pub user: u32,
    /// The id of the group.
    pub group: u32,
}

/// The owners of files, by their absolute paths without links.
pub type Owners = BTreeMap<PathBuf, Owner>;

/// An image with its mounts.
#[derive(Clone, Debug)]
pub struct Container {
    /// The directory of the host into which the image is unpacked.
    pub image: PathBuf,
    /// The files in it that do not belong to root. On the host, all belong to the user.
    pub owners: Arc<Owners>,
    /// Each comes after those above it.
    pub volumes: Vec<Volume>,
    /// The working directory, which is created if it is missing.
    pub working_dir: PathBuf,
    /// Whether programs can write only to its mounts.
    pub is_read_only: bool,
}

/// A mount of a container. Each boot renews it, since a fault may have replaced its source.
#[derive(Clone, Debug)]
pub struct Volume {
    /// What is mounted.
    pub source: VolumeSource,
    /// Where that is. The path has no links.
    pub target: PathBuf,
    /// Whether programs cannot change it.
    pub is_read_only: bool,
    /// The owner of the files that it begins with. Default: those of the image at the same paths.
    pub owner: Option<Owner>,
}

/// What a [`Volume`] shows. Paths are those of the same root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumeSource {
    /// A directory.
    Directory(PathBuf),
    /// A regular file.
    File(PathBuf),
    /// An empty directory in memory.
    Memory,
}

impl Container {
    /// The volume that has a path.
    pub fn volume_of(&self, path: &Path) -> Option<&Volume> {
        self.volumes.iter().rfind(|volume| path.starts_with(&volume.target))
    }

    /// Whether a path is in a directory that each start empties.
    pub fn is_in_memory(&self, path: &Path) -> bool {
        let source = self.volume_of(path).map(|volume| &volume.source);
        source.map_or(path.starts_with(SHARED_MEMORY), |source| *source == VolumeSource::Memory)
    }

    /// The path of a file below the source of its volume, if it is in one.
    pub fn at_source(&self, path: &Path) -> Option<PathBuf> {
        let volume = self.volume_of(path)?;
        let (VolumeSource::Directory(source) | VolumeSource::File(source)) = &volume.source else {
            return None;
        };
        Some(source.iter().chain(path.strip_prefix(&volume.target).ok()?).collect())
    }

    /// The owner of a file that no program has created or given away.
    pub fn first_owner(&self, path: &Path) -> Owner {
        let of_volume = self.volume_of(path).and_then(|volume| volume.owner);
        of_volume.or_else(|| self.owners.get(path).copied()).unwrap_or_default()
    }
}
