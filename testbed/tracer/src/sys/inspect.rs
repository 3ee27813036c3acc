//! Interrupts a thread that computes, and reads what its stop does not tell.

use std::ops::Range;
use std::time::Duration;

use nix::libc;
use nix::sys::ptrace;
use nix::time::ClockId;
use nix::unistd::Pid;

use super::{Registers, queue_signal};
use crate::abi::SignalSet;

/// The `si_code` that tells an interrupt from the `SIGSTOP` of a program. Linux does not use it.
const INTERRUPT_CODE: i32 = -100;

/// The register set of the instruction `xsave`, and room for it on any processor.
const NT_X86_XSTATE: usize = 0x202;
const XSTATE_BYTES_MAX: usize = 16 << 10;

/// The bytes in it that are no registers. They change when the kernel switches threads.
const XSTATE_HEADER: Range<usize> = 416..576;

/// Makes a running thread stop, with a signal that it cannot block.
pub(crate) fn interrupt(process: Pid, thread: Pid) {
    queue_signal(process, Some(thread), libc::SIGSTOP, INTERRUPT_CODE, 0);
}

/// Whether the signal at which a thread has stopped is an [`interrupt`].
pub(crate) fn is_interrupted(thread: Pid) -> bool {
    ptrace::getsiginfo(thread).is_ok_and(|info| info.si_code == INTERRUPT_CODE)
}

/// The clocks of the real processor time of a process, with their numbers in the kernel.
#[derive(Clone, Copy)]
pub(crate) enum ProcessorTime {
    User = 1,
    Total = 2,
}

impl ProcessorTime {
    /// Reads the clock. It is zero once the process is gone.
    pub(crate) fn of(self, process: Pid) -> Duration {
        // `clock_getcpuclockid` makes its ids in this way, but only for the total.
        let clock = ClockId::from_raw((!process.as_raw() << 3) | self as i32);
        clock.now().map_or(Duration::ZERO, Duration::from)
    }
}

/// The general registers, in the order of their numbers.
pub(crate) fn general_registers(registers: &Registers) -> [u64; 16] {
    let Registers { rax, rcx, rdx, rbx, rsp, rbp, rsi, rdi, .. } = *registers;
    let Registers { r8, r9, r10, r11, r12, r13, r14, r15, .. } = *registers;
    [rax, rcx, rdx, rbx, rsp, rbp, rsi, rdi, r8, r9, r10, r11, r12, r13, r14, r15]
}

/// The vector and floating-point registers of a stopped thread, in their full width.
#[expect(unsafe_code)]
pub(crate) fn extended_registers(thread: Pid) -> Vec<u8> {
    let mut bytes = vec![0; XSTATE_BYTES_MAX];
    let mut buffer = libc::iovec { iov_base: bytes.as_mut_ptr().cast(), iov_len: bytes.len() };

    // A processor without `xsave` has only the older set, with which the newer one begins.
    for set in [NT_X86_XSTATE, libc::NT_PRFPREG as usize] {
        // SAFETY: The kernel writes at most `iov_len` bytes to the buffer, and then their number.
        if unsafe { libc::ptrace(libc::PTRACE_GETREGSET, thread.as_raw(), set, &raw mut buffer) }
            == 0
        {
            break;
        }
    }

    bytes[XSTATE_HEADER].fill(0);
    bytes.truncate(buffer.iov_len);
    bytes
}

/// The signals that a stopped thread blocks.
#[expect(unsafe_code)]
pub(crate) fn signal_mask(thread: Pid) -> SignalSet {
    let mut mask: SignalSet = 0;
    let size = size_of::<SignalSet>();
    // SAFETY: The kernel writes `size` bytes to `mask`.
    unsafe { libc::ptrace(libc::PTRACE_GETSIGMASK, thread.as_raw(), size, &raw mut mask) };
    mask
}

#[expect(unsafe_code)]
pub(crate) fn set_signal_mask(thread: Pid, mask: SignalSet) {
    let size = size_of::<SignalSet>();
    // SAFETY: The kernel reads `size` bytes of `mask`.
    unsafe { libc::ptrace(libc::PTRACE_SETSIGMASK, thread.as_raw(), size, &raw const mask) };
}
