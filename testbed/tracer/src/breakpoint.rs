//! Ends a run at the write that completes a certain line of a log.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Bytes of a line that are searched.
const LINE_MAX: usize = 64 << 10;

/// Waits for a line of a program. The step in which it is written fails with
/// [`Error::Breakpoint`](crate::Error::Breakpoint), before any thread has run again.
#[derive(Clone)]
pub struct Breakpoint {
    is_wanted: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    directory: Option<PathBuf>,
    /// The line that has no end yet, for each file. Stderr has no path.
    unfinished: BTreeMap<Option<PathBuf>, Vec<u8>>,
}

impl Breakpoint {
    /// Watches stderr, and the files `*.log` in a directory, as the program sees it.
    pub fn new(
        is_wanted: impl Fn(&str) -> bool + Send + Sync + 'static,
        directory: Option<PathBuf>,
    ) -> Self {
        Self { is_wanted: Arc::new(is_wanted), directory, unfinished: BTreeMap::new() }
    }

    pub(crate) fn watches(&self, file: &Path) -> bool {
        file.extension().is_some_and(|end| end == "log")
            && file.parent() == self.directory.as_deref()
    }

    /// Continues a log. Returns the wanted line, if these bytes complete it.
    pub(crate) fn find(&mut self, file: Option<PathBuf>, bytes: &[u8]) -> Option<String> {
        let line = self.unfinished.entry(file).or_default();
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            line.extend(piece.iter().take(LINE_MAX - line.len()));
            if piece.ends_with(b"\n") {
                let text = String::from_utf8_lossy(line.trim_ascii_end()).into_owned();
                line.clear();
                if (self.is_wanted)(&text) {
                    return Some(text);
                }
            }
        }
        None
    }
}

impl fmt::Debug for Breakpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Breakpoint").finish_non_exhaustive()
    }
}
