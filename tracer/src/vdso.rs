//! A vDSO whose clock is virtual. It replaces that of the kernel in each new program.
//!
//! Most system calls of a runtime only read the clock. This `clock_gettime` needs no stop: it
//! counts up one word in the memory of the process. When the count reaches a multiple of [`BLOCK`],
//! it makes the real call. So the tracer lends a block of nanoseconds by writing that word, and
//! never has to read it. Other functions of the kernel's vDSO are missing, so programs make their
//! calls.

use nix::libc;
use nix::sys::ptrace;
use nix::unistd::Pid;

use crate::calls::{UPTIME, WALL};

/// Number of nanoseconds in a block.
pub(crate) const BLOCK: u64 = 64;

/// Offsets of the parts of the image.
const DYNAMIC: u64 = 0xb0;
const HASH: u64 = 0x140;
const SYMBOLS: u64 = 0x158;
const VERSIONS: u64 = 0x188;
const STRINGS: u64 = 0x1a8;
const CODE: u64 = 0x1d8;

/// The names begin at 1, 17 and 38.
const NAMES: &[u8; 48] = b"\0linux-vdso.so.1\0__vdso_clock_gettime\0LINUX_2.6\0";

/// `clock_gettime(edi, rsi)`, with the word at an address.
#[rustfmt::skip]
fn code(word: u64) -> Vec<u8> {
    let parts: [&[u8]; 26] = [
        b"\x49\xb8", &word.to_le_bytes(),    //       movabs r8, word
        b"\x49\x8b\x00",                     //       mov rax, [r8]
        b"\x48\xff\xc0",                     //       inc rax
        &[0xa8, BLOCK as u8 - 1],            //       test al, BLOCK - 1
        b"\x74\x3c",                         //       jz call
        b"\x83\xff\x07",                     //       cmp edi, CLOCK_BOOTTIME
        b"\x77\x37",                         //       ja call
        b"\x49\x89\x00",                     //       mov [r8], rax
        b"\x48\xb9", &UPTIME.to_le_bytes(),  //       movabs rcx, UPTIME
        b"\x85\xff\x74\x05",                 //       test edi, edi; jz wall
        b"\x83\xff\x05\x75\x0a",             //       cmp edi, CLOCK_REALTIME_COARSE; jne add
        b"\x48\xb9", &WALL.to_le_bytes(),    // wall: movabs rcx, WALL
        b"\x48\x01\xc8",                     // add:  add rax, rcx
        b"\x31\xd2",                         //       xor edx, edx
        b"\xb9\x00\xca\x9a\x3b",             //       mov ecx, 1000000000
        b"\x48\xf7\xf1",                     //       div rcx
        b"\x48\x89\x06",                     //       mov [rsi], rax
        b"\x48\x89\x56\x08",                 //       mov [rsi + 8], rdx
        b"\x31\xc0",                         //       xor eax, eax
        b"\xc3",                             //       ret
        b"\xb8\xe4\x00\x00\x00",             // call: mov eax, SYS_clock_gettime
        b"\x0f\x05",                         //       syscall
        b"\xc3",                             //       ret
    ];
    parts.concat()
}

/// A shared object with that one function, as `elf(5)` describes it. Fields of less than eight
/// bytes share a word.
#[rustfmt::skip]
fn image(word: u64) -> Vec<u8> {
    let (load, dynamic) = (u64::from(libc::PT_LOAD), u64::from(libc::PT_DYNAMIC));
    let words = [
        // The header: 64 bits, little-endian, a shared object for x86-64, with two segments.
        0x0001_0102_464c_457f, 0, 3 | 62 << 16 | 1 << 32, 0, 64, 0, 64 << 32 | 56 << 48, 2 | 64 << 16,
        // The segments: type and permissions, offset, two addresses, two sizes, alignment.
        load | 5 << 32, 0, 0, 0, 4096, 4096, 4096,
        dynamic | 4 << 32, DYNAMIC, DYNAMIC, DYNAMIC, HASH - DYNAMIC, HASH - DYNAMIC, 8,
        // DT_HASH, DT_STRTAB, DT_SYMTAB, DT_STRSZ, DT_SYMENT, DT_SONAME.
        4, HASH, 5, STRINGS, 6, SYMBOLS, 10, NAMES.len() as u64, 11, 24, 14, 1,
        // DT_VERDEF, DT_VERSYM, DT_NULL.
        0x6fff_fffc, VERSIONS, 0x6fff_fff0, VERSIONS + 28, 0, 0,
        // The hash table: one bucket and two symbols. The bucket has symbol 1.
        1 | 2 << 32, 1, 0,
        // The symbols: none, and a global function with its name, a section, and its address.
        0, 0, 0, 17 | 0x12 << 32 | 1 << 48, CODE, 0,
        // Version 2, with the hash of its name and that name. Then the versions of both symbols.
        1 | 2 << 32 | 1 << 48, 0x03ae_75f6 | 20 << 32, 38 << 32, 2 << 48,
    ];
    let mut image = [words.map(u64::to_le_bytes).as_flattened(), NAMES, &code(word)].concat();
    image.resize(image.len().next_multiple_of(8), 0);
    image
}

/// Writes the image over the vDSO at an address. Returns whether the kernel allows that.
pub(crate) fn install(thread: Pid, address: u64, word: u64) -> bool {
    let write = |(address, bytes): (u64, &[u8; 8])| {
        ptrace::write(thread, address as _, i64::from_le_bytes(*bytes))
    };
    (address..).step_by(8).zip(image(word).as_chunks().0).try_for_each(write).is_ok()
}
