//! Looks for the reason why two runs of a seed differ, among the files that they have opened.
//!
//! The tracer does not see what a program does with a value, so these are suspects and no proofs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use crate::problem::listed;
use crate::run::subject::normalized;

/// Maximum number of files that are named for one cause.
const NAMED_MAX: usize = 3;

/// Libraries that have `rdrand`, but ask the kernel unless they are configured otherwise.
const PREFER_THE_KERNEL: [&str; 2] = ["libcrypto.", "libstdc++."];

/// Whether the kernel makes up the content of a file.
pub fn is_of_kernel(path: &Path) -> bool {
    ["/proc", "/sys", "/dev"].iter().any(|dir| path.starts_with(dir))
}

/// The size of a file, and the time of its last change.
#[derive(PartialEq)]
struct Stamp {
    bytes: u64,
    seconds: i64,
    nanoseconds: i64,
}

impl Stamp {
    fn of(path: &Path) -> Option<Self> {
        let file = path.metadata().ok().filter(fs::Metadata::is_file)?;
        Some(Self { bytes: file.len(), seconds: file.mtime(), nanoseconds: file.mtime_nsec() })
    }
}

/// The files that a run has opened, as they are before the next run.
pub struct Suspects {
    files: BTreeMap<PathBuf, Option<Stamp>>,
}

impl Suspects {
    /// Records the state of the files.
    #[must_use]
    pub fn new(files: &BTreeSet<PathBuf>) -> Self {
        Self { files: files.iter().map(|path| (path.clone(), Stamp::of(path))).collect() }
    }

    /// The possible causes with their remedies, the most likely first. Call this after the second
    /// run. `recent` has the files that were opened before the first difference, the latest first,
    /// if that is known.
    #[must_use]
    pub fn causes(&self, recent: &[PathBuf]) -> Vec<String> {
        let ordinary = || self.files.keys().filter(|path| !is_of_kernel(path));
        let changed = named(ordinary().filter(|path| Stamp::of(path) != self.files[*path]));
        let changed = changed.map(|files| {
            format!(
                "{files} changed between the runs; keep all state in the directories of the nodes"
            )
        });

        // A file whose content the tracer replaces is not among those of the run.
        let is_live = |path: &PathBuf| {
            is_of_kernel(path) && !path.starts_with("/dev") && self.files.contains_key(path)
        };
        let live = named(recent.iter().filter(|path| is_live(path))).map(|files| {
            format!(
                "a program has read the state of the real machine in {files}; turn off the \
                 feature that reads it"
            )
        });

        let random = named(ordinary().filter(|path| may_use_rdrand(path))).map(|files| {
            format!(
                "{files} can take random numbers from the processor (rdrand or rdseed); use \
                 getrandom or /dev/urandom, and in C++ link libstdc++ dynamically"
            )
        });

        // Most runtimes read some harmless files of the kernel when they start.
        let causes = if recent.first().is_some_and(is_live) {
            [changed, live, random]
        } else {
            [changed, random, live]
        };
        causes.into_iter().flatten().collect()
    }
}

/// Lists the first few paths. `None` if there are none.
fn named<'a>(paths: impl Iterator<Item = &'a PathBuf>) -> Option<String> {
    let names: Vec<_> = paths.take(NAMED_MAX).map(|path| normalized(path)).collect();
    (!names.is_empty()).then(|| listed(names))
}

/// Whether a file is a program or a library of the system under test with such an instruction.
fn may_use_rdrand(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_harmless = PREFER_THE_KERNEL.iter().any(|library| name.starts_with(library));
    if is_harmless || !path.is_file() || path.canonicalize().ok() == std::env::current_exe().ok() {
        return false;
    }

    let mut magic = [0; 4];
    let is_read = File::open(path).and_then(|mut file| file.read_exact(&mut magic)).is_ok();
    is_read && magic == *b"\x7fELF" && fs::read(path).is_ok_and(|code| has_rdrand(&code))
}

/// Searches x86-64 code for `rdrand` and `rdseed`. Their bytes occur by chance once in a megabyte,
/// so a test of the carry flag, in which they report success, must follow closely.
fn has_rdrand(code: &[u8]) -> bool {
    const WINDOW: usize = 16;

    memchr::memmem::find_iter(code, &[0x0f, 0xc7]).any(|at| {
        let [0xf0..=0xff, rest @ ..] = &code[at + 2..] else { return false };

        // A short jump has a single byte to recognize. It counts at once, or after a store.
        let jumps = matches!(rest, [0x72 | 0x73, ..] | [0x89, _, _, _, 0x72 | 0x73, ..]);

        // Any other test is a `cmov`, a near jump or a `set` on that flag.
        let mut pairs = rest.windows(2).take(WINDOW);
        jumps || pairs.any(|pair| matches!(pair, [0x0f, 0x42 | 0x43 | 0x82 | 0x83 | 0x92 | 0x93]))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_files_and_programs_with_rdrand_are_named() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, content: &[u8]| {
            fs::write(dir.path().join(name), content).unwrap();
            dir.path().join(name)
        };
        let suspects = Suspects::new(&BTreeSet::from([
            write("counter", b"1"),
            write("draws", b"\x7fELF\x0f\xc7\xf0\x73\xfb"),
            write("innocent-data", b"data\x0f\xc7\xf0\x73\xfb"),
            write("innocent-program", b"\x7fELF\x0f\xc7\xf0\xff\xff\x0f\xc7"),
        ]));
        write("counter", b"10");

        let causes = suspects.causes(&[]);
        assert!(causes[0].contains("counter changed"), "{causes:?}");
        assert!(causes[1].contains("draws can take random"), "{causes:?}");
        assert!(!causes.concat().contains("innocent"), "{causes:?}");
    }
}
