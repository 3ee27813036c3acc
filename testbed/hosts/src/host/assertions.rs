//! The files to which the Antithesis SDKs write the assertions of programs.
//!
//! Most SDKs empty their file when they start. So each program has its own, and it is read before
//! the program starts again. No fault of a disk affects it.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use testbed::cluster::Endpoint;
use testbed::run::assertions::Assertions;

use super::confined::Dir;
pub(crate) use super::layout::ASSERTIONS_SUFFIX as SUFFIX;
use super::layout::Layout;

/// Adds the assertions in a file, and removes it. Only a program with an SDK creates one.
pub(crate) fn take(assertions: &mut Assertions, program: &str, path: &Path) {
    if let Ok(file) = File::open(path) {
        assertions.read(program, BufReader::new(file));
        let _ = remove(path); // To read it twice would change nothing.
    }
}

/// Removes a file from the directory of a host, which is an entry of the sandbox.
fn remove(path: &Path) -> Option<()> {
    let dir = path.parent()?;
    Dir::root(dir.parent()?).ok()?.descend(dir).ok()?.remove(path.file_name()?).ok()
}

/// Prepares the start of a program whose file has this name. Returns the path of the file, as the
/// program sees it.
pub(crate) fn renew(layout: &Layout, host: Endpoint, name: &str) -> PathBuf {
    search_logs(layout, host);
    take(&mut layout.assertions.lock(), &host.to_string(), &layout.dir(host).join(name));
    layout.seen_dir(host).join(name)
}

/// All assertions of a cluster whose run is over, with those about its logs.
pub(crate) fn collect(layout: &Layout) -> Assertions {
    for host in layout.hosts().chain([Endpoint::Clients]) {
        search_logs(layout, host);
        for path in files(layout, host, SUFFIX) {
            take(&mut layout.assertions.lock(), &host.to_string(), &path);
        }
    }

    // Test commands without an SDK append to this file in `ANTITHESIS_OUTPUT_DIR`.
    let by_hand = layout.dir(Endpoint::Clients).join("sdk.jsonl");
    take(&mut layout.assertions.lock(), &Endpoint::Clients.to_string(), &by_hand);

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
