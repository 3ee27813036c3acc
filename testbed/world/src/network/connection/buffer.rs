//! A queue of bytes.

use std::collections::VecDeque;
use std::ops::Range;

/// Capacity that an empty buffer keeps, so that idle connections need little memory.
const IDLE_CAPACITY: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct Buffer(VecDeque<u8>);

impl Buffer {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.0.extend(bytes);
    }

    pub(super) fn copy(&self, Range { start, end }: Range<usize>) -> Vec<u8> {
        let (front, back) = self.0.as_slices();
        let seam = front.len();

        let front = &front[start.min(seam)..end.min(seam)];
        let back = &back[start.saturating_sub(seam)..end.saturating_sub(seam)];
        [front, back].concat()
    }

    /// Removes the first `length` bytes.
    pub(super) fn consume(&mut self, length: usize) {
        self.0.drain(..length);
        if self.0.is_empty() {
            self.0.shrink_to(IDLE_CAPACITY);
        }
    }
}
