//! The files to which programs write assertions in the format of Antithesis.
//!
//! Each program has its own for its SDK, which its children inherit. Each host has one more for the
//! programs without an SDK. Older SDKs empty their file whenever a process starts. In virtual time
//! that has no effect, and in real time the next process gets another file. No fault of a disk
//! affects any of them.

#[cfg(target_os = "linux")]
pub(super) mod rotation;

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use testbed::cluster::Endpoint;
use testbed::run::assertions::{Assertions, VARIABLE};

use super::layout::Layout;
pub(crate) use super::layout::{ASSERTIONS_BY_HAND as BY_HAND, ASSERTIONS_SUFFIX as SUFFIX};

/// The environment variable with the directory of [`BY_HAND`].
const DIRECTORY_VARIABLE: &str = "ANTITHESIS_OUTPUT_DIR";

/// Where a program writes assertions, as it sees the paths.
pub(crate) struct Outputs {
    dir: PathBuf,
    of_sdk: Option<PathBuf>,
}

impl Outputs {
    /// Prepares the start of a program. `name` is that of the file of its SDK, if it gets one.
    pub(crate) fn prepare(layout: &Layout, host: Endpoint, name: Option<&str>) -> Self {
        if let Some(name) = name {
            search_logs(layout, host);
            read(layout, host, name);
        }

        let dir = layout.seen_dir(host);
        Self { of_sdk: name.map(|name| dir.join(name)), dir }
    }

    /// The variables of the program. They override the user's, or its assertions would be lost.
    pub(crate) fn variables(&self) -> impl Iterator<Item = (&'static str, &PathBuf)> {
        let of_sdk = self.of_sdk.iter().map(|file| (VARIABLE, file));
        of_sdk.chain([(DIRECTORY_VARIABLE, &self.dir)])
    }

    pub(crate) fn files(&self) -> Vec<PathBuf> {
        self.of_sdk.iter().cloned().chain([self.dir.join(BY_HAND)]).collect()
    }
}

/// Adds the assertions in a file of a host, if it exists. To read it twice changes nothing.
fn read(layout: &Layout, host: Endpoint, name: impl AsRef<Path>) {
    let path = layout.dir(host).join(name);
    if path.is_file()
        && let Ok(file) = File::open(path)
    {
        layout.assertions.lock().read(&host.to_string(), BufReader::new(file));
    }
}

/// Adds all that the programs of a host have asserted and logged so far.
pub(crate) fn read_all(layout: &Layout, host: Endpoint) {
    search_logs(layout, host);
    for path in files(layout, host, SUFFIX) {
        read(layout, host, path);
    }
    read(layout, host, BY_HAND);
}

/// All assertions of a cluster whose run is over, with those about its logs.
pub(crate) fn collect(layout: &Layout) -> Assertions {
    for host in layout.hosts().chain([Endpoint::Clients]) {
        read_all(layout, host);
    }
    std::mem::take(&mut *layout.assertions.lock())
}

/// Looks for `log_failures`. That must precede each start, which may empty a log, and each power
/// loss.
pub(crate) fn search_logs(layout: &Layout, host: Endpoint) {
    if host == Endpoint::Clients {
        return;
    }

    for pattern in &layout.scope(host).variant.log_failures {
        for log in files(layout, host, ".log").iter().flat_map(File::open) {
            layout.assertions.lock().search_log(&host.to_string(), pattern, BufReader::new(log));
        }
    }
}

/// The files of a host whose names have this end, sorted.
fn files(layout: &Layout, host: Endpoint, suffix: &str) -> Vec<PathBuf> {
    let files = std::fs::read_dir(layout.dir(host)).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = files.map(|file| file.path()).collect();
    paths.retain(|path| path.is_file() && path.to_string_lossy().ends_with(suffix));
    paths.sort();
    paths
}
