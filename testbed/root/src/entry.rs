//! What a root can have at a path.

use std::path::PathBuf;

/// What a [`Root`](crate::Root) has at a path. Paths of the host have no symbolic links.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// A directory in which the user may write. It has the entries of the host's, if there is one.
    Directory,
    /// The same without the entries of the host's.
    EmptyDirectory,
    /// The same, if programs cannot change what the root has put into it.
    ReadOnlyDirectory,
    /// A file with this content. It is executable if it begins with `#!`.
    File(String),
    /// A symbolic link with this target.
    Link(PathBuf),
    /// Nothing, whatever the host has there.
    Hidden,
    /// A directory of the host that has no mounts below it. Changes stay private.
    Overlay {
        /// The directory.
        source: PathBuf,
        /// Whether it stays empty if its file system allows no overlay, as FAT does not.
        is_optional: bool,
    },
    /// A private copy of this file of the host.
    Copy(PathBuf),
    /// This file, device or directory of the host, on a read-only mount.
    ReadOnly(PathBuf),
    /// This directory of the host itself. Changes reach the host.
    Shared(PathBuf),
}
