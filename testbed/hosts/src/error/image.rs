//! Errors of images.

use std::io;
use std::path::PathBuf;

/// Why an image cannot be used. The text follows its name.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    #[error("{0}; check its name, and build it or log in to its registry")]
    Unavailable(String),
    #[error(
        "nothing can fetch it; install Podman or skopeo, start Docker and get the right to use it, \
         or name an archive"
    )]
    NoProgram,
    #[error("there is no file {0}; correct its path, which begins at the file that names it")]
    NoFile(PathBuf),
    #[error("{0}; make the archive with `docker save`, `podman save` or `skopeo copy`")]
    Invalid(String),
    #[error(
        "it is for {0}, and virtual time runs only linux/amd64; build or pull it with --platform \
         linux/amd64"
    )]
    Platform(String),
    #[error("it has no user or group \"{0}\"; name one that it has, or give an id")]
    NoAccount(String),
    #[error("it has no entry point and no command; state `command`")]
    NoCommand,
    #[error("\"{0}\" is no signal; correct `stop_signal`")]
    NoSignal(String),
    #[error("there is no directory to unpack it into; set HOME or XDG_CACHE_HOME")]
    NoCache,
    #[error("{0}; check the permissions, and the free space for ~/.cache/splitbrain/images")]
    File(#[from] io::Error),
}
