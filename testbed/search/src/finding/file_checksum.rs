//! The checksums of a finding's files. Git may change their line endings, so these do not count.

use testbed::run::repeat::hash;

pub(super) fn of(bytes: &[u8]) -> String {
    hash(Vec::from_iter(bytes.iter().copied().filter(|byte| *byte != b'\r')))
}

/// Whether a file has a recorded checksum. In that of version 0.5, carriage returns count.
pub(super) fn matches(bytes: &[u8], recorded: &str) -> bool {
    of(bytes) == recorded || hash(bytes) == recorded
}
