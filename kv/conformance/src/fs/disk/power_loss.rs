//! Results of a power loss: all of them, or one that the caller chooses.
//!
//! Changes that were not synced are kept or lost **sector by sector**, in any combination. The
//! length of a file is kept or lost separately. Changes of names are kept or lost one by one, in
//! any combination. The last write may also be torn at any byte.

use std::collections::BTreeSet;

use super::{Disk, FileId, Operation};

const SECTOR_BYTES: usize = 512;

/// Smallest change that is kept or lost as a whole.
enum Unit {
    /// Change of a name or a length, or the part of a write that is in one sector.
    Part(Operation),
    /// Growth of a file to its length in the page cache.
    Length(FileId),
}

impl Disk {
    /// Disk after a power loss that keeps the units for which `keeps` returns true. It is called
    /// once for each unit, in order.
    pub fn after_power_loss(&self, mut keeps: impl FnMut() -> bool) -> Self {
        self.keeping(self.units().iter().filter(|_| keeps()))
    }

    /// Passes every disk that a power loss may leave to `visit`. With at most `exhaustive` units,
    /// these are all combinations. Otherwise, they are a prefix, a suffix, a single unit, or all
    /// units but one, at each position, and 2^`exhaustive` mixed selections. In addition, the last
    /// write is torn at every `tear_step`-th byte.
    pub fn for_each_power_loss(
        &self,
        exhaustive: usize,
        tear_step: usize,
        visit: &mut dyn FnMut(Self),
    ) {
        let units = self.units();
        let mut keep = |is_kept: &dyn Fn(usize) -> bool| {
            let kept = units.iter().enumerate().filter(|(index, _)| is_kept(*index));
            visit(self.keeping(kept.map(|(_, unit)| unit)));
        };

        if units.len() <= exhaustive {
            for mask in 0..1_u64 << units.len() {
                keep(&|index| mask >> index & 1 == 1);
            }
        } else {
            for at in 0..=units.len() {
                keep(&|index| index < at);
                keep(&|index| index >= at);
                keep(&|index| index == at);
                keep(&|index| index != at);
            }

            // Knuth's linear congruential generator. Its low bits have short periods.
            let mut mixed = 1_u64;
            for _ in 0..1 << exhaustive {
                mixed =
                    mixed.wrapping_mul(0x5851_F42D_4C95_7F2D).wrapping_add(0x1405_7B7E_F767_814F);
                keep(&|index| mixed >> (20 + index % 40) & 1 == 1);
            }
        }

        self.for_each_torn_write(tear_step, visit);
    }

    /// Keeps everything before the last write, and a part of that write, up to every `step`-th
    /// byte.
    fn for_each_torn_write(&self, step: usize, visit: &mut dyn FnMut(Self)) {
        let Some((&Operation::Write { file, position, ref bytes }, before)) =
            self.pending.split_last()
        else {
            return;
        };

        let before: Vec<_> = before.iter().cloned().map(Unit::Part).collect();
        for end in (1..bytes.len()).step_by(step) {
            let torn = Unit::Part(Operation::Write { file, position, bytes: bytes[..end].into() });
            visit(self.keeping(before.iter().chain([&torn])));
        }
    }

    /// Splits the pending changes into units.
    fn units(&self) -> Vec<Unit> {
        let mut units = Vec::new();
        let mut written = BTreeSet::new();
        for change in &self.pending {
            let Operation::Write { file, position, ref bytes } = *change else {
                units.push(Unit::Part(change.clone()));
                continue;
            };

            let end = position + bytes.len();
            let mut at = position;
            while at < end {
                let next = (at + 1).next_multiple_of(SECTOR_BYTES).min(end);
                let part = bytes[at - position..next - position].into();
                units.push(Unit::Part(Operation::Write { file, position: at, bytes: part }));
                at = next;
            }
            written.insert(file);
        }

        units.extend(written.into_iter().map(Unit::Length));
        units
    }

    /// Disk after a power loss that keeps these units.
    fn keeping<'a>(&self, kept: impl Iterator<Item = &'a Unit>) -> Self {
        let mut files = self.durable.clone();
        for unit in kept {
            match unit {
                Unit::Part(change) => files.apply(change),
                Unit::Length(file) => files.grow(*file, self.cached.contents[*file].len()),
            }
        }

        Self { cached: files.clone(), durable: files, pending: Vec::new() }
    }
}
