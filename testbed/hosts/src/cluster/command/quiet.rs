//! The program of `ANTITHESIS_STOP_FAULTS`, with which a test command asks for a quiet period.
//!
//! It leaves its argument in a file, and returns once the runner has removed that. Unlike a
//! connection, a file meets no fault.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::time::Duration;

use testbed::cluster::{Endpoint, QuietRequest};

use crate::host::layout::Layout;

pub(super) const VARIABLE: &str = "ANTITHESIS_STOP_FAULTS";

/// The directory of the program and its requests, in that of the clients.
const DIR: &str = ".quiet";
const PROGRAM: &str = "stop-faults";

const SCRIPT: &str = r#"#!/bin/sh
case $1 in '' | . | *[!0-9.]* | *.*.*) echo "usage: $0 SECONDS" >&2; exit 2;; esac
echo "$1" > "$0.$$" || exit
while [ -e "$0.$$" ]; do sleep 0.05; done
"#;

/// No workload lasts as long.
const SECONDS_MAX: f64 = 1e6;

/// Creates the program if it is missing. Returns its path, as commands see it.
pub(super) fn install(layout: &Layout) -> io::Result<PathBuf> {
    let dir = layout.dir(Endpoint::Clients).join(DIR);
    if !dir.exists() {
        fs::create_dir(&dir)?;
        let file =
            fs::File::options().write(true).create_new(true).mode(0o755).open(dir.join(PROGRAM));
        file?.write_all(SCRIPT.as_bytes())?;
    }
    Ok(layout.seen_dir(Endpoint::Clients).join(DIR).join(PROGRAM))
}

/// The requests that have not been granted.
pub(in crate::cluster) fn requests(layout: &Layout) -> Vec<QuietRequest> {
    let entries = fs::read_dir(layout.dir(Endpoint::Clients).join(DIR)).into_iter().flatten();
    let mut paths = Vec::from_iter(entries.flatten().map(|entry| entry.path()));
    paths.retain(|path| path.file_stem() == Some(PROGRAM.as_ref()) && path.extension().is_some());
    paths.sort();

    let request = |path: PathBuf| {
        // A file without a whole line is still being written.
        let seconds: f64 = fs::read_to_string(&path).ok()?.strip_suffix('\n')?.parse().ok()?;
        Some(QuietRequest {
            length: Duration::try_from_secs_f64(seconds.min(SECONDS_MAX)).ok()?,
            grant: Box::new(move || _ = fs::remove_file(path)),
        })
    };
    paths.into_iter().filter_map(request).collect()
}
