//! A vDSO whose clock is virtual. It replaces that of the kernel in each new program.
//!
//! Most system calls of a runtime only read the clock. This `clock_gettime` needs no stop: it
//! counts up one word in the memory of the process. When the count reaches a multiple of [`BLOCK`],
//! it makes the real call. So the tracer lends a block of nanoseconds by writing that word, and
//! never has to read it. `gettimeofday` and `time` call it. Other functions of the kernel's vDSO
//! are missing, so programs make their calls.

use nix::libc;

use crate::clock::{BLOCK, UPTIME, WALL};

/// Offsets of the parts of the image.
const DYNAMIC: u64 = 0xb0;
const HASH: u64 = 0x140;
const SYMBOLS: u64 = 0x160;
const VERSIONS: u64 = 0x1d8;
const STRINGS: u64 = 0x200;
const GETCPU: u64 = STRINGS + NAMES.len() as u64;
const TIME: u64 = GETCPU + GETCPU_CODE.len() as u64;
const GETTIMEOFDAY: u64 = TIME + TIME_CODE.len() as u64;
const CLOCK_GETTIME: u64 = GETTIMEOFDAY + GETTIMEOFDAY_CODE.len() as u64;

/// The names begin at 1, 17, 38, 48, 68 and 80.
const NAMES: &[u8] =
    b"\0linux-vdso.so.1\0__vdso_clock_gettime\0LINUX_2.6\0__vdso_gettimeofday\0__vdso_time\0\
      __vdso_getcpu\0";

/// `getcpu(rdi, rsi)`. It only makes the call, but the crate `rustix` panics without it.
#[rustfmt::skip]
const GETCPU_CODE: &[u8] = &[
    0xb8, 0x35, 0x01, 0, 0,                 //       mov eax, SYS_getcpu
    0x0f, 0x05, 0xc3,                       //       syscall; ret
];

/// `time(rdi)`.
#[rustfmt::skip]
const TIME_CODE: &[u8] = &[
    0x57, 0x57, 0x57,                       //       push rdi; and room for a timespec
    0x48, 0x89, 0xe6, 0x31, 0xff,           //       mov rsi, rsp; xor edi, edi
    0xe8, 12 + GETTIMEOFDAY_CODE.len() as u8, 0, 0, 0, // call clock_gettime
    0x58, 0x5f, 0x5f,                       //       pop rax; pop rdi; pop rdi
    0x48, 0x85, 0xff, 0x74, 0x03,           //       test rdi, rdi; jz end
    0x48, 0x89, 0x07,                       //       mov [rdi], rax
    0xc3,                                   // end:  ret
];

/// `gettimeofday(rdi, rsi)`.
#[rustfmt::skip]
const GETTIMEOFDAY_CODE: &[u8] = &[
    0x48, 0x85, 0xf6, 0x74, 0x04,           //       test rsi, rsi; jz time
    0x48, 0x83, 0x26, 0x00,                 //       and qword [rsi], 0
    0x48, 0x85, 0xff, 0x74, 0x19,           // time: test rdi, rdi; jz end
    0x48, 0x89, 0xfe, 0x31, 0xff,           //       mov rsi, rdi; xor edi, edi
    0xe8, 0x12, 0, 0, 0,                    //       call clock_gettime
    0x8b, 0x46, 0x08, 0x31, 0xd2,           //       mov eax, [rsi + 8]; xor edx, edx
    0xb9, 0xe8, 0x03, 0, 0,                 //       mov ecx, 1000
    0xf7, 0xf1, 0x89, 0x46, 0x08,           //       div ecx; mov [rsi + 8], eax
    0x31, 0xc0, 0xc3,                       // end:  xor eax, eax; ret
];

/// `clock_gettime(edi, rsi)`, with the word at an address.
#[rustfmt::skip]
fn clock_gettime(word: u64) -> Vec<u8> {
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

/// A shared object with these functions, as `elf(5)` describes it. Fields of less than eight bytes
/// share a word.
#[rustfmt::skip]
pub(crate) fn image(word: u64) -> Vec<u8> {
    let load = u64::from(libc::PT_LOAD);
    let dynamic = u64::from(libc::PT_DYNAMIC);
    let global_function = 0x12 << 32 | 1 << 48;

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
        // The hash table: one bucket and five symbols. The bucket has the chain 1, 2, 3, 4.
        1 | 5 << 32, 1, 2 | 3 << 32, 4,
        // The symbols: name and type, address, size.
        0, 0, 0,
        17 | global_function, CLOCK_GETTIME, 0,
        48 | global_function, GETTIMEOFDAY, 0,
        68 | global_function, TIME, 0,
        80 | global_function, GETCPU, 0,
        // Version 2, with the hash of its name and that name. Then the version of each symbol.
        1 | 2 << 32 | 1 << 48, 0x03ae_75f6 | 20 << 32, 38 << 32, 2 << 48, 2 | 2 << 16 | 2 << 32,
    ];

    let tables = words.map(u64::to_le_bytes);
    [tables.as_flattened(), NAMES, GETCPU_CODE, TIME_CODE, GETTIMEOFDAY_CODE, &clock_gettime(word)].concat()
}
