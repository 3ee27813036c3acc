//! Finds the stores to a mapped file, by comparing the file with a copy.
//!
//! The file is read, and not the memory of a process. So `mprotect`, `munmap`, `fork` and the death
//! of a process need no stop. What a page has held between two comparisons is missed, which can
//! hide a bug but cannot invent one.

use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use rustix::fs::{SeekFrom, seek};

use super::change::{Edit, PAGE, WHOLE_FILE, whole_pages};

/// Bytes that are read at once.
const CHUNK: u64 = 16 * PAGE;
static ZEROS: [u8; PAGE as usize] = [0; PAGE as usize];

/// A page that differs from its copy.
pub(super) struct ChangedPage {
    /// It ends early at the end of the file.
    pub(super) range: Range<u64>,
    pub(super) old_bytes: Vec<u8>,
}

/// The content of a mapped file, as far as its undo log explains it.
#[derive(Debug)]
pub(super) struct Shadow {
    pub(super) file: File,
    /// `None` if the content is unknown.
    size: Option<u64>,
    /// By their offsets. A missing page has only zeros.
    pages: BTreeMap<u64, Vec<u8>>,
    /// The pages of the last write. It has no stop at its end, so they are copied later.
    outdated: Range<u64>,
}

impl Shadow {
    pub(super) fn new(file: File) -> Self {
        let mut shadow = Self { file, size: None, pages: BTreeMap::new(), outdated: 0..0 };
        shadow.catch_up();
        shadow
    }

    /// Notes a change that cannot be followed.
    pub(super) fn invalidate(&mut self) {
        self.size = None;
    }

    /// Notes that a system call is about to edit the file, which has this size.
    pub(super) fn expect(&mut self, edit: &Edit, size: u64) {
        self.size = Some(edit.new_size(size));
        match edit {
            Edit::Write(range) => self.outdated = whole_pages(range),
            Edit::Resize(size) => {
                self.pages.split_off(size);
                if let Some(last) = self.pages.get_mut(&(size - size % PAGE)) {
                    last[(size % PAGE) as usize..].fill(0);
                }
            }
        }
    }

    /// Copies what has changed other than by stores. Returns the size of the file, or `None` if
    /// the file has changed unexpectedly.
    pub(super) fn catch_up(&mut self) -> Option<u64> {
        let size = self.file.metadata().ok()?.len();
        let is_expected = self.size.replace(size) == Some(size);
        let written = std::mem::take(&mut self.outdated);
        let outdated = if is_expected { written } else { WHOLE_FILE };

        // A comparison skips holes, and these pages may have become one.
        self.pages.extract_if(outdated.clone(), |_, _| true).for_each(drop);
        self.compare(&outdated, drop);
        is_expected.then_some(size)
    }

    /// Reports the pages of a range that differ from their copies, and copies them.
    pub(super) fn compare(&mut self, range: &Range<u64>, mut report: impl FnMut(ChangedPage)) {
        let Range { mut start, end } = whole_pages(range);
        let end = end.min(self.size.unwrap_or(0));
        let mut chunk = Vec::new();

        // Programs map gigabytes, of which they use little.
        while start < end
            && let Ok(data) = seek(&self.file, SeekFrom::Data(start))
        {
            start = data - data % PAGE;
            chunk.resize(end.saturating_sub(start).min(CHUNK) as usize, 0);
            if self.file.read_exact_at(&mut chunk, start).is_err() {
                return self.invalidate();
            }

            for new in chunk.chunks(PAGE as usize) {
                let old = &self.pages.get(&start).map_or(&ZEROS[..], Vec::as_slice)[..new.len()];
                if old != new {
                    let range = start..start + new.len() as u64;
                    report(ChangedPage { range, old_bytes: old.to_vec() });
                    self.pages.insert(start, [new, &ZEROS[new.len()..]].concat());
                }
                start += PAGE;
            }
        }
    }
}
