//! The columns of the table of faults.

use super::capability::Need;
use super::read::{Field, WrittenFault};
use crate::problem::Located;
use crate::spec::scenario::{DiskFault, FaultKind, Scenario};

/// The facts about a kind of fault.
pub(super) struct Row {
    /// Its name in snake case is its field in a file.
    pub(super) kind: FaultKind,
    /// A backend that lacks one of these refuses it.
    pub(super) needs: &'static [Need],
    pub(super) targets: Targets,
    pub(super) tolerated: Tolerated,
    /// Reads its field, and checks the values.
    pub(super) read: fn(Field<'_>, &Scenario) -> Located<WrittenFault>,
}

/// The facts about a fault of a disk.
pub(super) struct DiskRow {
    /// The fault, with its default values.
    pub(super) fault: DiskFault,
    pub(super) needs: &'static [Need],
    pub(super) tolerated: Tolerated,
    /// Whether `random` draws it. Only a user can say in which files a bit may flip.
    pub(super) is_drawn: bool,
}

/// What a fault can hit.
#[derive(Clone, Copy)]
pub(super) enum Targets {
    Nodes,
    /// Also services that have machines.
    Hosts,
    /// Also clients that have a machine.
    Machines,
    /// Also the services and clients that a simulator only models.
    Any,
}

/// When a system claims to survive a fault.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Tolerated {
    /// If `tolerates` lists it, or there is no `tolerates`.
    ByDefault,
    /// If `tolerates` lists it.
    IfListed,
    /// If `tolerates` lists it, or the system tolerates that other kind.
    With(FaultKind),
    /// Each fault of a disk has a row and a name of its own.
    PerDiskFault,
    /// It cannot be listed, and only a simulator draws it.
    Never,
}
