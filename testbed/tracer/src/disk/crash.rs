//! Decides which unsynced changes survive a power loss.
//!
//! Pages reach a disk in any order. So any set of changes can survive that has, with each change,
//! those that it needs:
//!
//! - A write needs the earlier writes to its page, since a page is written whole.
//! - A write needs the last change of the size that has affected its page.
//! - A change of a size needs the earlier ones of its file. An append is one, and so has no gaps.
//!   But the growth is a change of its own, which needs no data, if it is in the committed part of
//!   the journal, or if all appends can leave zeros.
//! - With a journal, a name, a size or a new block needs the earlier entries of all files.

use std::collections::{BTreeMap, BTreeSet};

use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use rand::{Rng, RngExt as _};

use super::change::{Cause, Change, Progress, SECTOR, pages, tears};
use super::names::NameLog;
use super::undo::UndoLog;
use crate::inodes::Serial;

/// Number of the newest changes of a file that [`Survival::AllButOne`] prefers. Recovery has to
/// decide about these.
const RECENT: usize = 4;

/// The unsynced changes that survive a power loss, together with those that they need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survival {
    /// None.
    Nothing,
    /// The last write.
    LastWrite,
    /// All but one page or one change of a size, and those that need it.
    AllButOne,
    /// All before the last write, and that one up to a sector.
    Torn,
    /// A random subset.
    Subset,
    /// The changes of sizes and names.
    Sizes,
}

impl Survival {
    /// Draws what survives of the changes that have led up to a torn write.
    pub(super) fn draw(rng: &mut impl Rng) -> Self {
        *[Self::Torn, Self::Torn, Self::LastWrite, Self::Subset].choose(rng).expect("not empty")
    }

    /// How many of the unsynced changes of names survive, oldest first.
    pub(super) fn names(self, count: usize, rng: &mut impl Rng) -> usize {
        match self {
            Self::Nothing => 0,
            Self::AllButOne | Self::Torn | Self::Subset if rng.random() => {
                rng.random_range(0..=count)
            }
            // The content of a file tells nothing without its name.
            _ => count,
        }
    }
}

/// One power loss.
pub(super) struct Crash<'a> {
    pub(super) survival: Survival,
    /// The sequence number of the change during which the disk has stopped, if any.
    pub(super) torn: Option<u64>,
    pub(super) appends_leave_zeros: bool,
    pub(super) has_journal: bool,
    pub(super) progress: Progress,
    /// The files that programs have ever synced.
    pub(super) synced: &'a BTreeSet<Serial>,
}

/// A change among those of all files.
struct Step {
    file: Serial,
    change: Change,
    /// Indexes of earlier steps without which it cannot be on the disk.
    needs: Vec<usize>,
    survives: bool,
}

/// The changes of all files, oldest first.
struct Steps(Vec<Step>);

impl Crash<'_> {
    /// Marks the changes that survive as durable. Returns the sequence number up to which the
    /// changes of names survive.
    pub(super) fn decide(
        mut self,
        logs: &mut BTreeMap<Serial, UndoLog>,
        names: &NameLog,
        rng: &mut impl Rng,
    ) -> u64 {
        let mut steps = Steps::take_from(logs);
        let last = match self.torn {
            // A header is too small to be chosen for a tear, but often follows before the sync.
            Some(torn) if self.survival == Survival::LastWrite => {
                Some(steps.last_overwrite_after(torn).unwrap_or(torn))
            }
            torn => torn.or_else(|| steps.last_write(self.synced, rng)),
        };
        let is_torn = self.torn.is_some() || self.survival == Survival::Torn;

        // A write within one sector is atomic. If it were always lost, no small header could
        // survive without its data.
        let uncut = if self.survival == Survival::Torn { 0 } else { u64::MAX };
        let tear =
            last.filter(|_| is_torn).map(|last| (last, steps.tear(last, rng).unwrap_or(uncut)));

        // A disk on which an append can leave zeros can also leave a shorter file.
        let loses_all_data = matches!(self.survival, Survival::Nothing | Survival::Sizes);
        if self.appends_leave_zeros && (loses_all_data || rng.random()) {
            steps.separate_growth(|_| true);
        }
        if self.has_journal && self.survival == Survival::Sizes && self.torn.is_none() {
            self.progress.committed = u64::MAX;
        }
        self.link(&mut steps);

        self.select(&mut steps, last, rng);
        if !self.appends_leave_zeros {
            steps.complete_first_writes();
        }
        if let Some(tear) = tear {
            steps.lose(|_, change| match change.written() {
                Some(range) => (change.sequence, range.start) >= tear,
                None => (change.sequence, 0) >= tear,
            });
        }

        // The journal may have committed at any time, and has done so if anything needs that.
        let mut committed = self.last_name(names, rng);
        if self.has_journal {
            committed = committed.max(steps.needed_commit()).max(self.progress.committed);
            self.progress.committed = committed;
            self.progress.flushed = self.progress.flushed.max(committed);
            self.link(&mut steps);
        }

        steps.keep(|_, change| self.is_certain(change));
        steps.keep_flushed(self.progress);

        for Step { file, change, survives, .. } in steps.0 {
            logs.entry(file).or_default().push(Change { is_durable: survives, ..change });
        }
        committed
    }

    /// Finds what each step needs.
    fn link(&self, steps: &mut Steps) {
        steps.separate_growth(|change| self.progress.covers_size(change));
        steps.link_within_files();
        if self.has_journal {
            steps.link_through_journal();
        }
    }

    /// Draws the sequence number up to which the changes of names survive.
    fn last_name(&self, names: &NameLog, rng: &mut impl Rng) -> u64 {
        let sequences = names.sequences();
        let kept = &sequences[..self.survival.names(sequences.len(), rng)];
        let last = kept.last().copied().unwrap_or(0);

        // The journal of a disk that has stopped takes no more entries.
        self.torn.filter(|_| self.has_journal).map_or(last, |torn| last.min(torn - 1))
    }

    /// Whether a change survives in every state, with all that it needs. Flushed data in an old
    /// block needs nothing, and is left to [`Steps::keep_flushed`].
    fn is_certain(&self, change: &Change) -> bool {
        if self.has_journal && self.progress.covers(change) {
            change.needs_journal()
        } else {
            change.is_durable
        }
    }

    /// Applies [`Self::survival`]. `last` is the sequence number of the last write.
    fn select(&self, steps: &mut Steps, last: Option<u64>, rng: &mut impl Rng) {
        match self.survival {
            Survival::Nothing => {}
            Survival::LastWrite => steps.keep(|_, change| Some(change.sequence) == last),
            Survival::Sizes => steps.keep(|_, change| change.written().is_none()),
            Survival::Torn => steps.keep(|_, _| true),
            Survival::AllButOne => {
                let is_open =
                    |step: &Step| !step.change.is_durable && !self.progress.covers(&step.change);
                let open = steps.of_one_file(is_open, rng);
                let skipped = if rng.random() { open.len().saturating_sub(RECENT) } else { 0 };
                let victim = open[skipped..].choose(rng).copied();

                steps.keep(|_, _| true);
                steps.lose(|index, _| Some(index) == victim);
            }
            Survival::Subset => {
                // Of a long chain, a fair coin for each change would leave all or nothing.
                let one_in = if rng.random() { 2 } else { (steps.0.len() as u32 / 2).max(2) };
                if rng.random() {
                    steps.keep(|_, _| rng.random_ratio(1, one_in));
                } else {
                    steps.keep(|_, _| true);
                    steps.lose(|_, _| rng.random_ratio(1, one_in));
                }
            }
        }
    }
}

impl Step {
    fn new(file: Serial, change: Change) -> Self {
        Self { file, change, needs: Vec::new(), survives: false }
    }

    /// The file and the number of the page of a write.
    fn page(&self) -> Option<(Serial, u64)> {
        Some((self.file, self.change.page()?))
    }
}

impl Steps {
    fn take_from(logs: &mut BTreeMap<Serial, UndoLog>) -> Self {
        let mut steps = Vec::new();
        for (file, log) in logs {
            steps.extend(log.drain().map(|change| Step::new(*file, change)));
        }
        steps.sort_by_key(|step| step.change.sequence);
        Self(steps)
    }

    /// The indexes of the wanted changes of one file. Each file that has any is equally likely, so
    /// that a busy log of messages does not crowd out the data.
    fn of_one_file(&self, is_wanted: impl Fn(&Step) -> bool, rng: &mut impl Rng) -> Vec<usize> {
        let wanted = || (0..).zip(&self.0).filter(|(_, step)| is_wanted(step));
        let files: BTreeSet<_> = wanted().map(|(_, step)| step.file).collect();
        let file = files.into_iter().choose(rng);
        wanted().filter(|(_, step)| Some(step.file) == file).map(|(index, _)| index).collect()
    }

    /// The sequence number of the last write. Any store that was found after it may be later.
    fn last_write(&self, synced: &BTreeSet<Serial>, rng: &mut impl Rng) -> Option<u64> {
        let mut changes = self.0.iter().map(|step| &step.change);
        let call = changes
            .rfind(|change| change.cause == Cause::Call && change.written().is_some())
            .map(|change| change.sequence);

        // A mapped file that is never synced mostly has locks, and its pages tell nothing.
        let is_later =
            |step: &Step| step.change.cause == Cause::Stores && Some(step.change.sequence) > call;
        let mut stores =
            self.of_one_file(|step| is_later(step) && synced.contains(&step.file), rng);
        if stores.is_empty() && call.is_none() {
            stores = self.of_one_file(is_later, rng);
        }

        // The first page is often a header, which is written last.
        let store = if rng.random() { stores.first() } else { stores.choose(rng) };
        let store = store.map(|index| self.0[*index].change.sequence);

        call.into_iter().chain(store).choose(rng)
    }

    /// The sequence number of the last write in place that follows a change in its file.
    fn last_overwrite_after(&self, sequence: u64) -> Option<u64> {
        let first = self.0.iter().position(|step| step.change.sequence == sequence)?;
        let file = self.0[first].file;
        let mut later = self.0[first..].iter().filter(|step| step.file == file);
        later.rfind(|step| !step.change.changes_size()).map(|step| step.change.sequence)
    }

    /// Splits a write at one of its sectors. Returns the offset, if it can be split.
    fn tear(&mut self, sequence: u64, rng: &mut impl Rng) -> Option<u64> {
        let first = self.0.partition_point(|step| step.change.sequence < sequence);
        let end = self.0.partition_point(|step| step.change.sequence <= sequence);
        let parts = self.0[first..end].iter().filter_map(|step| step.change.written().cloned());
        let write = parts.reduce(|head, tail| head.start..tail.end).unwrap_or_default();
        let offset = tears(&write).choose(rng)? * SECTOR;

        for index in first..end {
            if let Some(rest) = self.0[index].change.split_off(offset) {
                self.0.insert(index + 1, Step::new(self.0[index].file, rest));
            }
        }
        Some(offset)
    }

    /// Makes the growth of some appends a step of its own. That breaks the links between steps.
    fn separate_growth(&mut self, is_selected: impl Fn(&Change) -> bool) {
        for mut step in std::mem::take(&mut self.0) {
            step.needs.clear();
            if is_selected(&step.change)
                && let Some(growth) = step.change.take_growth()
            {
                self.0.push(Step { survives: step.survives, ..Step::new(step.file, growth) });
            }
            self.0.push(step);
        }
    }

    /// The sequence number up to which the journal must be committed for the steps that survive.
    fn needed_commit(&self) -> u64 {
        let last = self.0.iter().rfind(|step| step.survives && step.change.needs_journal());
        last.map_or(0, |step| step.change.sequence - 1)
    }

    /// Lets flushed data survive whose page has a block, as far as the size of its file reaches.
    fn keep_flushed(&mut self, progress: Progress) {
        self.separate_growth(|change| progress.covers_data(change) && !change.old_bytes.is_empty());

        let mut without_block = BTreeSet::new();
        for step in self.0.iter_mut().filter(|step| !step.survives) {
            if step.change.allocates {
                without_block.insert(step.page());
            }
            if step.change.is_journaled() && progress.covers_data(&step.change) {
                step.change.forget_rest_of_page();
            }

            step.survives = progress.covers_data(&step.change)
                && !step.change.changes_size()
                && !without_block.contains(&step.page());
        }
    }

    fn link_within_files(&mut self) {
        let mut write_of_page = BTreeMap::new();
        let mut size_of_file = BTreeMap::new();
        // Only pages with a write have an entry, since a size may change by terabytes.
        let mut size_of_page: BTreeMap<_, Option<usize>> =
            self.0.iter().filter_map(Step::page).map(|page| (page, None)).collect();

        for (index, step) in self.0.iter_mut().enumerate() {
            if let Some(page) = step.page() {
                step.needs.extend(write_of_page.insert(page, index));
                step.needs.extend(size_of_page[&page]);
            }

            if step.change.changes_size() {
                step.needs.extend(size_of_file.insert(step.file, index));

                let old = step.change.old_size;
                let new = step.change.new_size();
                let pages = pages(&(old.min(new)..old.max(new)));
                let affected = (step.file, pages.start)..(step.file, pages.end);
                for (_, size) in size_of_page.range_mut(affected) {
                    *size = Some(index);
                }
            }
        }
    }

    fn link_through_journal(&mut self) {
        let mut last_entry = None;
        for (index, Step { change, needs, .. }) in self.0.iter_mut().enumerate() {
            if change.needs_journal() {
                needs.extend(last_entry);
            }
            if change.is_journaled() {
                last_entry = Some(index);
            }
        }
    }

    /// Lets a write into an empty file survive whole, if its beginning does. With delayed
    /// allocation it gets its blocks and its size at once. LMDB relies on that.
    fn complete_first_writes(&mut self) {
        let begun = self
            .0
            .iter()
            .filter(|step| step.survives && step.page().is_some() && step.change.old_size == 0);
        let begun: BTreeSet<u64> = begun.map(|step| step.change.sequence).collect();
        self.keep(|_, change| begun.contains(&change.sequence));
    }

    /// Lets some more changes survive, and all that they need.
    fn keep(&mut self, mut is_kept: impl FnMut(usize, &Change) -> bool) {
        for index in (0..self.0.len()).rev() {
            let (step, earlier) = self.0[..=index].split_last_mut().expect("not empty");
            step.survives |= is_kept(index, &step.change);
            for needed in &step.needs {
                earlier[*needed].survives |= step.survives;
            }
        }
    }

    /// Loses some more changes, and all that need them.
    fn lose(&mut self, mut is_lost: impl FnMut(usize, &Change) -> bool) {
        for index in 0..self.0.len() {
            let Step { change, needs, .. } = &self.0[index];
            if is_lost(index, change) || needs.iter().any(|needed| !self.0[*needed].survives) {
                self.0[index].survives = false;
            }
        }
    }
}
