//! The disk of a machine.

/// The disk of a machine.
pub struct Disk;
