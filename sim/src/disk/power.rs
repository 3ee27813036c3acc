//! Power loss at a chosen moment: after a number of operations, or in the middle of one.
//!
//! A crash at a random time hardly ever falls between two operations of one checkpoint. A power
//! loss that is scheduled by operation count can hit every such point, if a test tries all counts.

use std::io;

use super::{OperationFilter, SimDisk, State};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ScheduledPowerLoss {
    /// Number of counted operations until the power loss. The last one is still performed.
    left: u64,
    counted: OperationFilter,
    /// Whether the last of them is a write that is torn.
    tears: bool,
}

/// Change of a file or a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change<'a> {
    /// Write to a file. `bytes` does not count the zeros at its end.
    Write {
        name: &'a str,
        inode: usize,
        bytes: usize,
    },
    /// Change of a file's length, or a sync of the file.
    File(&'a str),
    /// Creation or renaming of a file.
    Name(&'a str),
    /// Removal of a file or directory.
    Remove(&'a str),
    SyncNames,
}

impl OperationFilter {
    fn counts(&self, change: Change<'_>) -> bool {
        match (self, change) {
            (Self::Everything, _) => true,
            (Self::OfFiles(prefix), change) => change.name().starts_with(prefix.as_str()),
            (Self::OfCheckpoints, Change::Remove(_)) => true,
            (Self::OfCheckpoints, change) => change.name().starts_with(super::part::ENGINE),
        }
    }
}

impl Change<'_> {
    fn name(&self) -> &str {
        match self {
            Self::Write { name, .. } | Self::File(name) | Self::Name(name) | Self::Remove(name) => {
                name
            }
            Self::SyncNames => "",
        }
    }
}

impl SimDisk {
    /// Schedules a power loss after that number of counted operations. The last one is still
    /// performed. After it, nothing reaches the disk, and every later operation of this incarnation
    /// fails. A task that [watches](Self::watch) the disk is notified, and must call
    /// [`power_loss`](Self::power_loss). This replaces an earlier schedule.
    ///
    /// # Panics
    /// If `operations` is 0.
    pub fn power_off_after(&self, operations: u64, counted: OperationFilter) {
        assert!(operations > 0, "a power loss needs at least one operation");
        self.state().scheduled_loss =
            Some(ScheduledPowerLoss { left: operations, counted, tears: false });
    }

    /// Schedules a power loss in the middle of the next write to a file whose name begins with the
    /// prefix. The power loss keeps a part of that write. Only writes of more than one byte count.
    /// Zeros at the end are not included, because they are preallocated space.
    pub fn power_off_in_write(&self, prefix: &str) {
        self.state().scheduled_loss = Some(ScheduledPowerLoss {
            left: 1,
            counted: OperationFilter::OfFiles(prefix.to_owned()),
            tears: true,
        });
    }

    /// Cancels a scheduled power loss that has not happened yet.
    pub fn cancel_power_loss(&self) {
        self.state().scheduled_loss = None;
    }

    /// Whether a scheduled power loss has happened since the machine's last start.
    pub fn is_off(&self) -> bool {
        self.state().is_off
    }
}

impl State {
    /// Counts an operation that was performed. The power loss may follow it.
    pub(super) fn after(&mut self, change: Change<'_>) {
        let Some(loss) = &mut self.scheduled_loss else { return };

        let torn = match change {
            Change::Write { inode, bytes, .. } if bytes > 1 => Some(inode),
            _ => None,
        };
        if !loss.counted.counts(change) || (loss.tears && torn.is_none()) {
            return;
        }

        loss.left -= 1;
        if loss.left > 0 {
            return;
        }

        self.torn = torn.filter(|_| loss.tears);
        self.scheduled_loss = None;
        self.is_off = true;
        self.counters.power_cuts += 1;
        self.notify();
    }

    /// Fails if the power is off. Every operation calls it.
    pub(super) fn powered(&self) -> io::Result<()> {
        if self.is_off {
            let why = format!("{}: the power is off", self.name);
            return Err(io::Error::other(why));
        }
        Ok(())
    }
}
