//! The record of all emulated calls: always a hash, and on request a line for each.
//!
//! Two runs can differ inside a program long before a client sees it. The first line in which their
//! logs differ is close to the cause.

use std::fmt::{self, Write as _};
use std::hash::{Hash, Hasher as _};
use std::io::{LineWriter, Write};

use siphasher::sip::SipHasher13;

/// Number of written bytes that a line shows.
const SHOWN_MAX: usize = 48;

pub(crate) struct Log {
    pub(crate) calls: u64,
    digest: SipHasher13,
    /// Each line is written at once, since the tracers of several nodes may share the file.
    file: Option<LineWriter<Box<dyn Write + Send>>>,
    /// The paths and the bytes of the present call.
    details: String,
}

impl Log {
    pub(crate) fn new(file: Option<Box<dyn Write + Send>>) -> Self {
        let file = file.map(LineWriter::new);
        Self { calls: 0, digest: SipHasher13::new(), file, details: String::new() }
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest.finish()
    }

    pub(crate) fn flush(&mut self) -> std::io::Result<()> {
        self.file.as_mut().map_or(Ok(()), Write::flush)
    }

    /// Records a path that the present call uses.
    pub(crate) fn path(&mut self, path: &[u8]) {
        self.digest.write(path);
        if self.file.is_some() {
            let _ = write!(self.details, " \"{}\"", path.escape_ascii());
        }
    }

    /// Records bytes that the present call writes.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        let hash = SipHasher13::new().hash(bytes);
        self.digest.write_u64(hash);
        if self.file.is_some() {
            let shown = bytes[..bytes.len().min(SHOWN_MAX)].escape_ascii();
            let _ = write!(self.details, " `{shown}` #{:08x}", hash as u32);
        }
    }

    /// Ends the record of a call. `describe` shows the facts, and is called only for a file.
    pub(crate) fn call(
        &mut self,
        facts: impl Hash,
        result: impl Hash + fmt::Display,
        describe: impl FnOnce() -> String,
    ) {
        self.calls += 1;
        (facts, &result).hash(&mut self.digest);

        if let Some(file) = &mut self.file {
            // A full disk must not change the run.
            let _ = writeln!(file, "{}{} = {result}", describe(), self.details);
            self.details.clear();
        }
    }
}
