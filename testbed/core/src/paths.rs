//! Paths that several parts of the test bed compute.

use std::path::{Path, PathBuf};

/// The file by which a directory of `--output` is known to have only outputs.
pub const OUTPUT_MARK: &str = ".splitbrain-output";

/// The way from the directory `base` to `path`. Both begin in the same directory, and have no `..`.
#[must_use]
pub fn relative(path: &Path, base: &Path) -> PathBuf {
    let shared = path.iter().zip(base).take_while(|(own, other)| own == other).count();
    let up = base.iter().skip(shared).map(|_| "..".as_ref());
    up.chain(path.iter().skip(shared)).collect()
}

/// The absolute path without links of a file that need not exist.
#[must_use]
pub fn real_path(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolved = |dir: &Path| {
        Some(dir.canonicalize().ok()?.iter().chain(path.strip_prefix(dir).ok()?).collect())
    };
    path.ancestors().find_map(resolved).unwrap_or_else(|| path.clone())
}

/// What the test bed keeps in the user's directory for caches.
#[derive(Clone, Copy, Debug)]
pub enum Cache {
    /// The files that `setup` has made.
    Setup,
    /// The flags of the findings that the user has written.
    Findings,
    /// What the first runs of a system have shown.
    Survey,
    /// The programs that `go test` and `cargo test` have built.
    Builds,
    /// The files of OCI images.
    Images,
}

impl Cache {
    /// Its directory, if the user has one for caches. It need not exist yet.
    #[must_use]
    pub fn dir(self) -> Option<PathBuf> {
        let variable =
            |name| std::env::var_os(name).map(PathBuf::from).filter(|dir| dir.is_absolute());
        let caches =
            variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")))?;
        Some(caches.join(match self {
            Self::Setup => "splitbrain/setup",
            Self::Findings => "splitbrain/findings",
            Self::Survey => "splitbrain/survey",
            Self::Builds => "splitbrain/builds",
            Self::Images => "splitbrain/images",
        }))
    }
}
