//! Chooses the memory that goes into a core.
//!
//! Go and the JVM reserve gigabytes, and use a few megabytes. So only the pages that a process has
//! touched are read. A debugger finds the unchanged ones of a program in its file.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use nix::unistd::Pid;

use crate::mapping::Mapping;
use crate::sys;

pub(super) const PAGE: u64 = 4096;

/// Bytes of memory that a core holds at most.
const BYTES_MAX: u64 = 1 << 30;

/// A larger mapping is not searched for pages. Sanitizers have some of terabytes.
const MAPPING_MAX: u64 = 64 << 30;

/// A larger gap begins a new segment. Not every tool that copies a core keeps its holes.
const HOLE_MAX: u64 = 4 << 20;

/// Number of pages that are read at once.
const BATCH: usize = 512;

/// Bits of an entry of `/proc/PID/pagemap`: the page is in memory or in swap; it belongs to a file.
const IS_USED: u64 = 0b11 << 62;
const IS_OF_FILE: u64 = 1 << 61;

/// A mapping or a piece of one, and the parts of it that the core has.
pub(super) struct Segment<'a> {
    pub(super) mapping: &'a Mapping,
    pub(super) addresses: Range<u64>,
    /// Addresses, in rising order.
    parts: Vec<Range<u64>>,
}

impl Segment<'_> {
    /// Its length in the file. What lies between its parts is a hole.
    pub(super) fn length(&self) -> u64 {
        self.parts.last().map_or(0, |last| last.end - self.addresses.start)
    }

    fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.end - part.start).sum()
    }

    /// Copies its parts to a file, in which it begins at `offset`.
    pub(super) fn copy(&self, pid: Pid, file: &File, offset: u64) -> io::Result<()> {
        for batch in self.parts.iter().flat_map(batches) {
            let mut bytes = vec![0; (batch.end - batch.start) as usize];
            sys::read_bytes(pid, batch.start, &mut bytes);
            if bytes.iter().any(|byte| *byte != 0) {
                file.write_all_at(&bytes, offset + batch.start - self.addresses.start)?;
            }
        }
        Ok(())
    }
}

/// The segments of all mappings that the process can read.
pub(super) fn segments(pid: Pid, mappings: &[Mapping]) -> Vec<Segment<'_>> {
    let pagemap = File::open(format!("/proc/{pid}/pagemap")).ok();
    mappings
        .iter()
        .filter(|mapping| mapping.is_readable)
        .filter(|mapping| mapping.addresses.end - mapping.addresses.start <= MAPPING_MAX)
        .flat_map(|mapping| split(mapping, parts(pagemap.as_ref(), mapping)))
        .collect()
}

/// Covers a mapping with segments, so that each large gap is at the end of one.
fn split(mapping: &Mapping, parts: Vec<Range<u64>>) -> Vec<Segment<'_>> {
    let from =
        |start| Segment { mapping, addresses: start..mapping.addresses.end, parts: Vec::new() };

    let mut segments = Vec::new();
    let mut last = from(mapping.addresses.start);
    for part in parts {
        if part.start > last.addresses.start + last.length() + HOLE_MAX {
            last.addresses.end = part.start;
            segments.push(std::mem::replace(&mut last, from(part.start)));
        }
        last.parts.push(part);
    }
    segments.push(last);
    segments
}

/// The parts of a mapping that a debugger cannot find elsewhere.
fn parts(pagemap: Option<&File>, mapping: &Mapping) -> Vec<Range<u64>> {
    let all = mapping.addresses.clone();
    if mapping.inode == 0 || mapping.is_shared {
        return pages(pagemap, &all, |entry| entry & IS_USED != 0);
    }

    // A hole would hide the content of the file, so one changed page brings all others along.
    let is_changed = |entry| entry & IS_USED != 0 && entry & IS_OF_FILE == 0;
    if !pages(pagemap, &all, is_changed).is_empty() {
        return vec![all];
    }

    // The first page has the build id, by which a debugger knows that it has the right file.
    Vec::from_iter((mapping.offset == 0).then_some(all.start..all.start + PAGE))
}

/// The pages whose entries meet a condition. If the map cannot be read, all count as used.
fn pages(
    pagemap: Option<&File>,
    addresses: &Range<u64>,
    is_wanted: impl Fn(u64) -> bool,
) -> Vec<Range<u64>> {
    let mut parts: Vec<Range<u64>> = Vec::new();
    for batch in batches(addresses) {
        let mut entries = [IS_USED; BATCH];
        if let Some(pagemap) = pagemap {
            let offset = batch.start / PAGE * size_of::<u64>() as u64;
            let _ = pagemap.read_at(bytemuck::cast_slice_mut(&mut entries), offset);
        }

        let pages = batch.step_by(PAGE as usize).zip(entries);
        for (page, _) in pages.filter(|(_, entry)| is_wanted(*entry)) {
            match parts.last_mut() {
                Some(last) if last.end == page => last.end += PAGE,
                _ => parts.push(page..page + PAGE),
            }
        }
    }
    parts
}

fn batches(addresses: &Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let length = BATCH as u64 * PAGE;
    let starts = addresses.clone().step_by(length as usize);
    starts.map(move |start| start..addresses.end.min(start + length))
}

/// Removes the largest segments until the rest is within the limit, and returns their bytes. Those
/// with one of these stack pointers go last.
pub(super) fn limit(segments: &mut Vec<Segment>, stacks: &[u64]) -> u64 {
    segments.sort_by_cached_key(|segment| {
        let has_stack = stacks.iter().any(|stack| segment.addresses.contains(stack));
        (!has_stack, segment.bytes())
    });

    let mut kept = 0;
    let mut left_out = 0;
    segments.retain(|segment| {
        let fits = kept + segment.bytes() <= BYTES_MAX;
        if fits {
            kept += segment.bytes();
        } else {
            left_out += segment.bytes();
        }
        fits
    });

    segments.sort_by_key(|segment| segment.addresses.start);
    left_out
}
