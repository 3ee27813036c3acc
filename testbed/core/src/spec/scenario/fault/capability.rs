//! What backends can do. Each lists its capabilities, and the table says which a fault needs.

use std::fmt;

/// Something that not every backend can do. All can kill, stop, pause and start a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub enum Capability {
    /// Cuts single links.
    Cuts,
    /// Loses, duplicates, reorders and delays messages, and limits the bandwidth.
    LinkConditions,
    /// Bounds the time for which a reordered message is held back.
    ReorderDelay,
    /// Delivers a copy of a message long after it was sent.
    LateCopies,
    /// Sees single TCP connections, and can reset and hold them.
    Connections,
    /// Kills and pauses clients.
    ClientProcesses,
    /// Runs two machines with the identity of one node.
    Clones,
    /// Gives each machine its own clock.
    Clocks,
    /// Sees the system calls of programs, and can hold a thread back at one.
    SystemCalls,
    /// Knows what is durable on each disk, and can let a write or a sync fail.
    DiskModel,
    /// Lets a disk run out of space.
    FullDisks,
    /// Replaces the data of a machine.
    DataDirectories,
    /// Starts a host again with other parameters.
    Upgrades,
    /// Selects files by their names.
    FilePatterns,
    /// Knows the roles of the files of a store, and what it is doing.
    StoreInternals,
    /// Performs actions that have no command.
    BuiltInActions,
}

impl Capability {
    /// All capabilities.
    pub const ALL: &[Self] = <Self as strum::VariantArray>::VARIANTS;

    /// What is true of a backend that lacks it.
    fn lack(self) -> &'static str {
        match self {
            Self::Cuts => "it cannot cut links",
            Self::LinkConditions => "its traffic does not pass through Splitbrain's router",
            Self::ReorderDelay => "it holds messages back for seconds anyway",
            Self::LateCopies => "only nodes on stdin and stdout can get a message again",
            Self::Connections => "it has no control over single TCP connections",
            Self::ClientProcesses => "its clients cannot be killed or paused",
            Self::Clones => "two processes cannot share a node's address and data",
            Self::Clocks => "all its processes share one clock",
            Self::SystemCalls => "it does not see system calls",
            Self::DiskModel => "all its processes share one disk, whose cache survives them",
            Self::FullDisks => "it cannot limit the size of a disk",
            Self::DataDirectories => "it does not manage the data of its nodes",
            Self::Upgrades => "it cannot start a node with other parameters",
            Self::FilePatterns => "it selects files by their roles",
            Self::StoreInternals => "only the simulator knows enough of a store for this",
            Self::BuiltInActions => "the action has no command",
        }
    }

    /// The need for it, with what the user can do without it.
    pub(super) const fn or(self, remedy: &'static str) -> Need {
        Need { capability: self, remedy }
    }
}

/// A capability that a fault needs. Its text is the reason for a refusal, with the remedy.
#[derive(Clone, Copy, Debug)]
pub struct Need {
    capability: Capability,
    remedy: &'static str,
}

impl Need {
    /// What a backend with these capabilities lacks to change the parameters of a host.
    pub fn of_upgrades(capabilities: &[Capability]) -> Option<Self> {
        let need = Capability::Upgrades.or("use the backend virtual, local or plain");
        Self::first_unmet(&[need], capabilities)
    }

    /// The first of some needs that a backend with these capabilities does not meet.
    pub(super) fn first_unmet(needs: &[Self], capabilities: &[Capability]) -> Option<Self> {
        needs.iter().copied().find(|need| !capabilities.contains(&need.capability))
    }
}

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.capability.lack(), self.remedy)
    }
}
