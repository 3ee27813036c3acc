//! The functions of the vDSO. To the tracer they are data, which it copies into its programs.
//!
//! Other functions of the kernel's vDSO are missing, so programs make their calls.
#![expect(unsafe_code)]

use std::mem::offset_of;

use bytemuck::{Pod, Zeroable};
use nix::libc::{self, timespec};

use crate::abi::{MICROSECOND, SECOND};
use crate::clock::{BLOCK, Stride, UPTIME};

/// The names of the functions, in the order of [`Text::entries`].
pub(super) const FUNCTIONS: [&str; 4] =
    ["__vdso_clock_gettime", "__vdso_gettimeofday", "__vdso_time", "__vdso_getcpu"];

/// The bit of the counter that selects [`Stride::Wide`]. The others are the time.
pub(super) const WIDE_BIT: u32 = 63;

/// What the functions read, and only the tracer writes.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub(super) struct Variables {
    /// The address of the time of the machine, in nanoseconds. The vDSO itself is not writable.
    pub(super) counter: u64,
    /// What the wall clock shows when that time is zero.
    pub(super) wall_origin: u64,
}

/// The output of the assembler. It works at any address.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub(super) struct Text {
    pub(super) variables: Variables,
    /// The offset of each function in this struct.
    pub(super) entries: [u64; FUNCTIONS.len()],
    /// The offset of the function that replaces `rdtsc`. It has no name.
    pub(super) cycles: u64,
    /// The assembler fails if they need more room.
    instructions: [[u8; 32]; 11],
}

// SAFETY: The assembly below defines it as constant data with the size and the alignment of a
// `Text`, for which any bytes are valid.
unsafe extern "C" {
    #[link_name = "splitbrain_vdso"]
    pub(super) safe static TEXT: Text;
}

std::arch::global_asm!(
    r"
    .pushsection .rodata.splitbrain_vdso
    .balign {ALIGNMENT}
    .globl splitbrain_vdso
    splitbrain_vdso:
    .Lstart:

    .org .Lstart + {ENTRIES}
        .quad .Lclock_gettime - .Lstart
        .quad .Lgettimeofday - .Lstart
        .quad .Ltime - .Lstart
        .quad .Lgetcpu - .Lstart
    .org .Lstart + {CYCLES}
        .quad .Lcycles - .Lstart

    // clock_gettime(edi: clock, rsi: timespec). It preserves rsi.
    .Lclock_gettime:
        cmp edi, {CLOCK_BOOTTIME}
        ja .Lask_tracer
        cmp edi, {CLOCK_PROCESS}
        je .Lask_tracer
        cmp edi, {CLOCK_THREAD}
        je .Lask_tracer
        mov r8, [rip + .Lstart + {COUNTER}]
        mov rax, [r8]
        bt rax, {WIDE_BIT}
        lea rcx, [rax + {WIDE}]
        lea rax, [rax + {NARROW}]
        cmovc rax, rcx
        test al, {BLOCK} - 1
        jz .Lask_tracer
        mov [r8], rax
        btr rax, {WIDE_BIT}

        mov rcx, [rip + .Lstart + {WALL_ORIGIN}]
        cmp edi, {CLOCK_REALTIME}
        je .Ladd_origin
        cmp edi, {CLOCK_REALTIME_COARSE}
        je .Ladd_origin
        movabs rcx, {UPTIME}
    .Ladd_origin:
        add rax, rcx

        xor edx, edx
        mov ecx, {SECOND}
        div rcx
        mov [rsi], rax
        mov [rsi + {FRACTION}], rdx
        xor eax, eax
        ret
    .Lask_tracer:
        mov eax, {SYS_CLOCK_GETTIME}
        syscall
        ret

    // gettimeofday(rdi: timeval or null, rsi: timezone or null)
    .Lgettimeofday:
        test rsi, rsi
        jz .Lzone_done
        mov qword ptr [rsi], 0
    .Lzone_done:
        test rdi, rdi
        jz .Ltimeval_done
        mov rsi, rdi
        mov edi, {CLOCK_REALTIME}
        call .Lclock_gettime

        mov eax, [rsi + {FRACTION}]
        xor edx, edx
        mov ecx, {MICROSECOND}
        div ecx
        mov [rsi + {FRACTION}], rax
    .Ltimeval_done:
        xor eax, eax
        ret

    // time(rdi: copy of the result, or null)
    .Ltime:
        push rdi
        sub rsp, {TIMESPEC_BYTES}
        mov rsi, rsp
        mov edi, {CLOCK_REALTIME}
        call .Lclock_gettime
        mov rax, [rsp]
        add rsp, {TIMESPEC_BYTES}
        pop rdi

        test rdi, rdi
        jz .Lcopy_done
        mov [rdi], rax
    .Lcopy_done:
        ret

    // cycles() returns the monotonic clock in nanoseconds. A compiler may rely on the registers
    // that the replaced function has left alone, so this one preserves them.
    .Lcycles:
        push rcx
        push rsi
        push rdi
        push r8
        push r11
        sub rsp, {TIMESPEC_BYTES}
        mov rsi, rsp
        mov edi, {CLOCK_MONOTONIC}
        call .Lclock_gettime
        imul rax, qword ptr [rsp], {SECOND}
        add rax, [rsp + {FRACTION}]
        add rsp, {TIMESPEC_BYTES}
        pop r11
        pop r8
        pop rdi
        pop rsi
        pop rcx
        ret

    // getcpu(rdi: processor or null, rsi: node or null). Both are always 0.
    .Lgetcpu:
        xor eax, eax
        test rdi, rdi
        jz .Lprocessor_done
        mov [rdi], eax
    .Lprocessor_done:
        test rsi, rsi
        jz .Lnode_done
        mov [rsi], eax
    .Lnode_done:
        ret

    .org .Lstart + {TEXT_BYTES}
    .popsection
    ",
    ALIGNMENT = const align_of::<Text>(),
    TEXT_BYTES = const size_of::<Text>(),
    ENTRIES = const offset_of!(Text, entries),
    CYCLES = const offset_of!(Text, cycles),
    COUNTER = const offset_of!(Text, variables.counter),
    WALL_ORIGIN = const offset_of!(Text, variables.wall_origin),
    TIMESPEC_BYTES = const size_of::<timespec>(),
    FRACTION = const offset_of!(timespec, tv_nsec),
    BLOCK = const BLOCK,
    WIDE_BIT = const WIDE_BIT,
    WIDE = const Stride::Wide as u64,
    NARROW = const Stride::Narrow as u64,
    UPTIME = const UPTIME,
    SECOND = const SECOND,
    MICROSECOND = const MICROSECOND,
    CLOCK_REALTIME = const libc::CLOCK_REALTIME,
    CLOCK_REALTIME_COARSE = const libc::CLOCK_REALTIME_COARSE,
    CLOCK_MONOTONIC = const libc::CLOCK_MONOTONIC,
    CLOCK_PROCESS = const libc::CLOCK_PROCESS_CPUTIME_ID,
    CLOCK_THREAD = const libc::CLOCK_THREAD_CPUTIME_ID,
    CLOCK_BOOTTIME = const libc::CLOCK_BOOTTIME,
    SYS_CLOCK_GETTIME = const libc::SYS_clock_gettime,
);
