//! `ptrace`, `wait`, and the memory and signals of a stopped thread.
//!
//! A thread can be killed at any time. Operations on it then have no effect, and the next `wait`
//! reports its end. So most functions here return no error.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{IoSlice, IoSliceMut};
use std::os::fd::AsFd;

use nix::libc;
use nix::sys::uio::{RemoteIoVec, process_vm_readv, process_vm_writev};
use nix::unistd::Pid;
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::process::WaitOptions;

use crate::{Error, failed};

pub(crate) type Registers = libc::user_regs_struct;

/// Resumes a stopped thread, and delivers a signal unless it is 0. With `to_exit`, the thread stops
/// again at the end of its system call. `nix` has this, but not for real-time signals.
#[expect(unsafe_code)]
pub(crate) fn resume(thread: Pid, signal: i32, to_exit: bool) {
    let request = if to_exit { libc::PTRACE_SYSCALL } else { libc::PTRACE_CONT };
    // SAFETY: Both requests ignore the address, and take the data as a number.
    unsafe { libc::ptrace(request, thread.as_raw(), 0_usize, signal as usize) };
}

/// Sends a signal of any number to a process.
#[expect(unsafe_code)]
pub(crate) fn kill(process: Pid, signal: i32) {
    // SAFETY: The call takes only numbers.
    unsafe { libc::kill(process.as_raw(), signal) };
}

thread_local! {
    /// Statuses that `wait` has returned before their tracee asked. All tracees of a thread share
    /// one queue in the kernel.
    static EARLY: RefCell<BTreeMap<Pid, i32>> = const { RefCell::new(BTreeMap::new()) };
}

/// Waits until one of the wanted threads stops or ends. Returns it with its raw status. The kernel
/// finds `only` faster, if the caller needs no other.
pub(crate) fn wait(
    only: Option<Pid>,
    is_wanted: impl Fn(Pid) -> bool,
) -> Result<(Pid, i32), Error> {
    let early = EARLY.with_borrow_mut(|early| {
        let thread = early.keys().copied().find(|it| is_wanted(*it))?;
        early.remove_entry(&thread)
    });
    if let Some(early) = early {
        return Ok(early);
    }
    let options = WaitOptions::from_bits_retain((libc::__WALL | libc::__WNOTHREAD).cast_unsigned());
    let only = only.and_then(|it| rustix::process::Pid::from_raw(it.as_raw()));
    loop {
        let changed = rustix::io::retry_on_intr(|| match only {
            Some(_) => rustix::process::waitpid(only, options),
            None => rustix::process::wait(options),
        });
        let (thread, status) = changed.map_err(failed("wait"))?.expect("the call blocks");
        let (thread, status) = (Pid::from_raw(thread.as_raw_nonzero().get()), status.as_raw());
        if is_wanted(thread) {
            return Ok((thread, status));
        }
        EARLY.with_borrow_mut(|early| early.insert(thread, status));
    }
}

/// Fills a buffer from the memory of a thread. Returns the number of bytes that could be read.
pub(crate) fn read(thread: Pid, address: u64, buffer: &mut [u8]) -> usize {
    let remote = RemoteIoVec { base: address as usize, len: buffer.len() };
    process_vm_readv(thread, &mut [IoSliceMut::new(buffer)], &[remote]).unwrap_or(0)
}

/// Reads words. Memory that cannot be read counts as zeros.
pub(crate) fn words<const N: usize>(thread: Pid, address: u64) -> [u64; N] {
    let mut words = [[0; 8]; N];
    read(thread, address, words.as_flattened_mut());
    words.map(u64::from_ne_bytes)
}

/// Reads a path that ends with a zero byte.
pub(crate) fn path(thread: Pid, address: u64) -> Vec<u8> {
    let mut bytes = vec![0; 1024];
    read(thread, address, &mut bytes);
    bytes.truncate(bytes.iter().position(|byte| *byte == 0).unwrap_or(0));
    bytes
}

/// Writes to the memory of a thread, unless the address is null.
pub(crate) fn write(thread: Pid, address: u64, bytes: &[u8]) {
    if address != 0 {
        let remote = RemoteIoVec { base: address as usize, len: bytes.len() };
        let _ = process_vm_writev(thread, &[IoSlice::new(bytes)], &[remote]);
    }
}

pub(crate) fn write_words<const N: usize>(thread: Pid, address: u64, words: [u64; N]) {
    write(thread, address, words.map(u64::to_ne_bytes).as_flattened());
}

/// The events that some files have now.
pub(crate) fn poll<'f, F: AsFd + 'f>(
    files: impl IntoIterator<Item = &'f (F, PollFlags)>,
) -> Vec<PollFlags> {
    let mut files: Vec<_> =
        files.into_iter().map(|(file, flags)| PollFd::new(file, *flags)).collect();
    if !files.is_empty() {
        let _ = rustix::io::retry_on_intr(|| {
            rustix::event::poll(&mut files, Some(&Timespec::default()))
        });
    }
    files.iter().map(PollFd::revents).collect()
}

/// The signals of a thread, as sets in which bit 0 is signal 1.
#[derive(Clone, Copy)]
pub(crate) struct Signals {
    pub(crate) pending: u64,
    pub(crate) blocked: u64,
    /// Those that run a handler or end the process.
    pub(crate) effective: u64,
}

/// The signals with which a terminal stops a process. Without one, the kernel drops them, too.
pub(crate) const STOPS: [i32; 3] = [libc::SIGTSTP, libc::SIGTTIN, libc::SIGTTOU];

pub(crate) fn signals(thread: Pid) -> Signals {
    let status = std::fs::read_to_string(format!("/proc/{thread}/status")).unwrap_or_default();
    let set = |name: &str| {
        let digits = status.lines().find_map(|line| line.strip_prefix(name));
        digits.and_then(|it| u64::from_str_radix(it.trim(), 16).ok()).unwrap_or(0)
    };
    let bits = |signals: &[i32]| signals.iter().map(|signal| 1_u64 << (signal - 1)).sum::<u64>();
    let harmless = bits(&[libc::SIGCHLD, libc::SIGCONT, libc::SIGURG, libc::SIGWINCH]);
    Signals {
        pending: set("SigPnd:") | set("ShdPnd:"),
        blocked: set("SigBlk:"),
        effective: (set("SigCgt:") | !(set("SigIgn:") | harmless)) & !bits(&STOPS),
    }
}
