//! What an overlay refuses, although the file system of the host allows it.

use std::fmt;

/// A reason for which a correct program may fail in a root. It is shown with its remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The owner or the group of a file has no id in the namespace, so it cannot be copied.
    ForeignFile,
    /// Before Linux 6.6, `tmpfs` lacks the attribute that hides a directory of the host.
    OldKernel,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ForeignFile => {
                "a program could not change a file that has another user or group than yours; use \
                 a copy that is yours"
            }
            Self::OldKernel => {
                "programs cannot remove or replace your directories before Linux 6.6; remove them \
                 before the run, or use a newer kernel"
            }
        })
    }
}
