//! Writes the core of a stopped process, in the format of Linux (`core(5)`).
//!
//! Nobody else can: a process has only one tracer, so `gcore` cannot attach, and the kernel writes
//! a core only of a dying process, to a place that root chooses. The process is only read.

mod memory;
mod notes;

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;

use bytemuck::{Pod, Zeroable, bytes_of, cast_slice};
use elf::abi;
use nix::unistd::Pid;
use rustix::process::{Resource, getrlimit};

use self::memory::{PAGE, Segment};
pub(crate) use self::notes::{Process, Thread};
use crate::mapping::Mapping;

/// `Elf64_Ehdr`.
#[derive(Clone, Copy, Default, Pod, Zeroable)]
#[repr(C)]
struct FileHeader {
    magic: [u8; 4],
    format: [u8; 3],
    padding: [u8; 9],
    kind: u16,
    machine: u16,
    version: u32,
    entry: u64,
    segments_offset: u64,
    sections_offset: u64,
    flags: u32,
    size: u16,
    segment_size: u16,
    segment_count: u16,
    sections: [u16; 3],
}

/// `Elf64_Phdr`.
#[derive(Clone, Copy, Default, Pod, Zeroable)]
#[repr(C)]
struct SegmentHeader {
    kind: u32,
    flags: u32,
    offset: u64,
    address: u64,
    physical_address: u64,
    file_size: u64,
    memory_size: u64,
    alignment: u64,
}

/// Writes a sparse core that only its owner can read. Returns the bytes of memory that it lacks
/// because of its limit.
pub(crate) fn write(path: &Path, process: &Process, mappings: &[Mapping]) -> io::Result<u64> {
    let notes = notes::of(process, mappings);
    let mut segments = memory::segments(process.pid, mappings);
    let stacks: Vec<u64> = process.threads.iter().map(|thread| thread.registers.rsp).collect();
    let left_out = memory::limit(&mut segments, &stacks);

    write_file(path, process.pid, &notes, &segments)?;
    Ok(left_out)
}

fn write_file(path: &Path, pid: Pid, notes: &[u8], segments: &[Segment]) -> io::Result<()> {
    let headers = lay_out(notes, segments);
    let length = headers.last().map_or(0, |last| last.offset + last.file_size);

    // Beyond this limit, a write would kill the caller.
    if getrlimit(Resource::Fsize).current.is_some_and(|limit| length > limit) {
        return Err(io::Error::other("it is larger than `ulimit -f` allows"));
    }

    let header = FileHeader {
        magic: abi::ELFMAGIC,
        format: [abi::ELFCLASS64, abi::ELFDATA2LSB, abi::EV_CURRENT],
        kind: abi::ET_CORE,
        machine: abi::EM_X86_64,
        version: abi::EV_CURRENT.into(),
        segments_offset: size_of::<FileHeader>() as u64,
        size: size_of::<FileHeader>() as u16,
        segment_size: size_of::<SegmentHeader>() as u16,
        segment_count: headers.len().try_into().map_err(io::Error::other)?,
        ..FileHeader::default()
    };

    let file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    file.set_len(length)?;
    file.write_all_at(&[bytes_of(&header), cast_slice(&headers), notes].concat(), 0)?;
    for (segment, header) in segments.iter().zip(&headers[1..]) {
        segment.copy(pid, &file, header.offset)?;
    }
    Ok(())
}

/// The headers of the notes and of the segments, with their places in the file.
fn lay_out(notes: &[u8], segments: &[Segment]) -> Vec<SegmentHeader> {
    let start = size_of::<FileHeader>() + (1 + segments.len()) * size_of::<SegmentHeader>();
    let mut headers = vec![SegmentHeader {
        kind: abi::PT_NOTE,
        offset: start as u64,
        file_size: notes.len() as u64,
        alignment: 4,
        ..SegmentHeader::default()
    }];

    let mut offset = ((start + notes.len()) as u64).next_multiple_of(PAGE);
    for segment in segments {
        let addresses = &segment.addresses;
        let Mapping { is_writable, is_executable, .. } = *segment.mapping;
        headers.push(SegmentHeader {
            kind: abi::PT_LOAD,
            flags: abi::PF_R
                | if is_writable { abi::PF_W } else { 0 }
                | if is_executable { abi::PF_X } else { 0 },
            offset,
            address: addresses.start,
            physical_address: 0,
            file_size: segment.length(),
            memory_size: addresses.end - addresses.start,
            alignment: PAGE,
        });
        offset += segment.length();
    }
    headers
}
