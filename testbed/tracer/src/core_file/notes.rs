//! The notes of a core: the registers of the threads, and the files that are mapped.

use std::fs;
use std::os::unix::ffi::OsStrExt as _;

use bytemuck::{Pod, Zeroable, bytes_of, cast_slice};
use elf::abi;
use nix::unistd::Pid;

use super::memory::PAGE;
use crate::mapping::Mapping;
use crate::sys::{self, Registers};

/// Bytes of the floating-point registers, with which the extended ones begin.
const FLOATING_POINT_BYTES: usize = 512;

/// A process whose threads are all stopped.
pub(crate) struct Process {
    pub(crate) pid: Pid,
    /// Its id as programs see it. A debugger compares the ids with those in its memory.
    pub(crate) inner_id: i32,
    /// The signal that the first of its threads is about to get, or 0.
    pub(crate) signal: i32,
    /// A debugger begins in the first.
    pub(crate) threads: Vec<Thread>,
}

pub(crate) struct Thread {
    pub(crate) pid: Pid,
    pub(crate) inner_id: i32,
    pub(crate) registers: Registers,
}

/// `struct elf_prstatus`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct ThreadStatus {
    signal_info: [i32; 3],
    signal: i32,
    signal_sets: [u64; 2],
    id: i32,
    relatives: [i32; 3],
    times: [u64; 8],
    registers: [u64; 27],
    has_floating_point: u64,
}

/// `struct elf_prpsinfo`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct ProcessInfo {
    state: [u64; 3],
    id: i32,
    relatives: [i32; 3],
    name: [u8; 16],
    command_line: [[u8; 16]; 5],
}

pub(super) fn of(process: &Process, mappings: &[Mapping]) -> Vec<u8> {
    let read = |name| fs::read(format!("/proc/{}/{name}", process.pid)).unwrap_or_default();
    let mut info = ProcessInfo { id: process.inner_id, ..Zeroable::zeroed() };
    set_text(&mut info.name, read("comm").trim_ascii_end());
    set_text(info.command_line.as_flattened_mut(), &read("cmdline"));

    let mut notes = Vec::new();
    append(&mut notes, abi::NT_PRPSINFO, bytes_of(&info));
    append(&mut notes, abi::NT_AUXV, &read("auxv"));
    append(&mut notes, abi::NT_FILE, &files(mappings));

    for thread in &process.threads {
        let status = ThreadStatus {
            signal: process.signal,
            id: thread.inner_id,
            registers: words(&thread.registers),
            has_floating_point: 1,
            ..Zeroable::zeroed()
        };
        let extended = sys::extended_registers(thread.pid);
        append(&mut notes, abi::NT_PRSTATUS, bytes_of(&status));
        append(&mut notes, abi::NT_PRFPREG, &extended[..FLOATING_POINT_BYTES]);
    }
    notes
}

fn append(notes: &mut Vec<u8>, kind: u64, content: &[u8]) {
    const OWNER: &[u8] = b"CORE\0";
    let header = [OWNER.len() as u32, content.len() as u32, kind as u32];
    for part in [cast_slice(&header), OWNER, content] {
        notes.extend(part);
        notes.resize(notes.len().next_multiple_of(4), 0);
    }
}

/// Fills a string of C with as much of a text as fits. Zeros between words become spaces.
fn set_text(field: &mut [u8], text: &[u8]) {
    let room = field.len() - 1;
    for (place, &byte) in field[..room].iter_mut().zip(text) {
        *place = if byte == 0 { b' ' } else { byte };
    }
}

/// The ranges of the files that are mapped privately, and then their paths.
fn files(mappings: &[Mapping]) -> Vec<u8> {
    let files: Vec<_> =
        mappings.iter().filter(|mapping| mapping.inode != 0 && !mapping.is_shared).collect();

    let mut numbers = vec![files.len() as u64, PAGE];
    let mut paths = Vec::new();
    for Mapping { addresses, offset, path, .. } in files {
        numbers.extend([addresses.start, addresses.end, offset / PAGE]);
        paths.extend(path.as_os_str().as_bytes());
        paths.push(0);
    }
    [cast_slice(&numbers), &paths[..]].concat()
}

/// The registers in the order of `user_regs_struct`.
fn words(registers: &Registers) -> [u64; 27] {
    let Registers { r15, r14, r13, r12, rbp, rbx, r11, r10, r9, r8, rax, rcx, .. } = *registers;
    let Registers { rdx, rsi, rdi, orig_rax, rip, cs, eflags, rsp, ss, .. } = *registers;
    let Registers { fs_base, gs_base, ds, es, fs, gs, .. } = *registers;
    [
        r15, r14, r13, r12, rbp, rbx, r11, r10, r9, r8, rax, rcx, rdx, rsi, rdi, orig_rax, rip, cs,
        eflags, rsp, ss, fs_base, gs_base, ds, es, fs, gs,
    ]
}
