//! Runs a program that reads a core.

use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use testbed::interrupt;

use crate::host::files::PROJECT;
use crate::host::process::{ProcessGroup, tail};

/// Time for one core. The symbols of a large program take many seconds to load.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Bytes that are read of each stream.
const OUTPUT_MAX: u64 = 64 << 20;

/// Runs a tool, and parses its stdout.
///
/// # Errors
/// If it cannot be started or takes too long. If `parse` finds nothing, its last line on stderr.
#[expect(clippy::disallowed_methods, reason = "it waits for a real process")]
pub(super) fn read<T>(command: &mut Command, parse: impl Fn(&str) -> Option<T>) -> io::Result<T> {
    let stdout = tempfile::tempfile()?;
    let stderr = tempfile::tempfile()?;
    command.stdin(Stdio::null()).stdout(stdout.try_clone()?).stderr(stderr.try_clone()?);
    let mut process = ProcessGroup::spawn(command)?;

    let began = Instant::now();
    while process.ended().is_none() {
        if interrupt::is_requested() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        if began.elapsed() > TIMEOUT {
            return Err(io::ErrorKind::TimedOut.into());
        }
        std::thread::sleep(POLL_INTERVAL);
    }

    let text = |file| String::from_utf8_lossy_owned(tail(file, 0, OUTPUT_MAX));
    parse(&text(&stdout)).ok_or_else(|| {
        io::Error::other(text(&stderr).trim().lines().last().unwrap_or("it prints no stack"))
    })
}

/// Whether an error says that a tool is not installed. A directory in `PATH` that the user may not
/// enter changes its kind.
pub(super) fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied)
}

/// A frame as all stacks show it. `source` is `FILE:LINE`, and loses the working directory.
pub(super) fn frame(function: &str, source: &str) -> String {
    let here = std::env::current_dir().ok().filter(|here| here.parent().is_some());
    let relative = here.and_then(|here| Path::new(source).strip_prefix(here).ok());
    let relative = relative.or(Path::new(source).strip_prefix(PROJECT).ok());
    format!("{function} at {}", relative.unwrap_or(Path::new(source)).display())
}
