//! `ptrace`, `wait`, and the memory and signals of a stopped thread.
//!
//! A thread can be killed at any time. Operations on it then have no effect, and the next `wait`
//! reports its end. So most functions here return no error.

mod inspect;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{IoSlice, IoSliceMut, Read as _};
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use bytemuck::Pod;
use nix::errno::Errno;
use nix::libc;
use nix::sys::ptrace;
use nix::sys::uio::{RemoteIoVec, process_vm_readv, process_vm_writev};
use nix::unistd::Pid;
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::fs::{Mode, OFlags, ResolveFlags, fcntl_getfl, fcntl_setfl, openat2};
use rustix::process::{PidfdFlags, WaitOptions, pidfd_open};

pub(crate) use self::inspect::{
    ProcessorTime, extended_registers, general_registers, interrupt, is_interrupted,
    set_signal_mask, signal_mask,
};
use crate::abi::{Ptr, SignalSet};
use crate::error::{Error, failed};

pub(crate) type Registers = libc::user_regs_struct;

/// The number that makes the kernel skip a call.
pub(crate) const NO_CALL: u64 = u64::MAX;

/// Length of the instruction `syscall`.
const SYSCALL_BYTES: u64 = 2;

/// Why a thread has stopped.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Stop {
    /// It is about to make a call that the filter does not pass.
    Entry,
    /// The kernel has performed its call.
    Exit,
    /// It has replaced its program.
    Exec,
    /// It has created a thread or a process.
    Clone { is_vfork: bool },
    /// It is new, or its process has continued.
    Born,
    /// A signal has stopped its process.
    Group,
    /// It is about to receive a signal.
    Signal(i32),
    /// The watchdog has interrupted it, because it has made no call for a while. It can go on.
    Computing,
    /// It is gone.
    Ended(ExitStatus),
}

impl Stop {
    fn from_status(status: i32) -> Self {
        if !libc::WIFSTOPPED(status) {
            return Self::Ended(ExitStatus::from_raw(status));
        }

        // `ptrace(2)` puts the event above the signal, and marks the stop at a call with 0x80.
        match (status >> 16, libc::WSTOPSIG(status)) {
            (libc::PTRACE_EVENT_SECCOMP, _) => Self::Entry,
            (libc::PTRACE_EVENT_EXEC, _) => Self::Exec,
            (libc::PTRACE_EVENT_STOP, libc::SIGTRAP) => Self::Born,
            (libc::PTRACE_EVENT_STOP, _) => Self::Group,
            (event @ 1.., _) => Self::Clone { is_vfork: event == libc::PTRACE_EVENT_VFORK },
            (_, signal) if signal == libc::SIGTRAP | 0x80 => Self::Exit,
            (_, signal) => Self::Signal(signal),
        }
    }
}

/// How a stopped thread continues.
#[derive(Clone, Copy)]
pub(crate) enum Resume {
    /// Until its next stop, with a signal unless that is 0.
    With(i32),
    /// Until the end of its call.
    ToExit,
    /// For one instruction, after which it gets `SIGTRAP`.
    Step,
}

/// Resumes a stopped thread. `nix` has this, but not for real-time signals.
#[expect(unsafe_code)]
pub(crate) fn resume(thread: Pid, how: Resume) {
    let (request, signal) = match how {
        Resume::With(signal) => (libc::PTRACE_CONT, signal),
        Resume::ToExit => (libc::PTRACE_SYSCALL, 0),
        Resume::Step => (libc::PTRACE_SINGLESTEP, 0),
    };
    // SAFETY: These requests ignore the address, and take the data as a number.
    unsafe { libc::ptrace(request, thread.as_raw(), 0_usize, signal as usize) };
}

/// Sends a signal of any number to a process.
#[expect(unsafe_code)]
pub(crate) fn kill(process: Pid, signal: i32) {
    // SAFETY: The call takes only numbers.
    unsafe { libc::kill(process.as_raw(), signal) };
}

/// Moves a thread back to the instruction `syscall`, at whose entry it had these registers.
pub(crate) fn rewind(thread: Pid, mut registers: Registers) -> Result<(), Errno> {
    registers.rip -= SYSCALL_BYTES;
    registers.rax = std::mem::replace(&mut registers.orig_rax, NO_CALL);
    ptrace::setregs(thread, registers)
}

/// Sends a signal to a process, or to one of its threads, with a negative `si_code` and a value.
#[expect(unsafe_code)]
pub(crate) fn queue_signal(process: Pid, thread: Option<Pid>, signal: i32, code: i32, value: u64) {
    // The words begin with `si_signo`, `si_code`, `si_pid` and `si_value`.
    let mut info = [0_u64; 16];
    info[..4].copy_from_slice(&[signal as u64, u64::from(code as u32), 0, value]);

    let process = i64::from(process.as_raw());
    let signal = i64::from(signal);
    // SAFETY: `info` has the size of a `siginfo_t`, and the kernel only reads it.
    unsafe {
        match thread.map(|thread| i64::from(thread.as_raw())) {
            Some(thread) => {
                libc::syscall(libc::SYS_rt_tgsigqueueinfo, process, thread, signal, info.as_ptr())
            }
            None => libc::syscall(libc::SYS_rt_sigqueueinfo, process, signal, info.as_ptr()),
        }
    };
}

thread_local! {
    /// Stops that `wait` has returned before anyone asked for them. All tracees of a thread share
    /// one queue in the kernel.
    static EARLY: RefCell<BTreeMap<Pid, Stop>> = const { RefCell::new(BTreeMap::new()) };
}

/// Waits until one of the wanted threads stops or ends. The kernel finds `only` faster, if the
/// caller needs no other.
pub(crate) fn wait(
    only: Option<Pid>,
    is_wanted: impl Fn(Pid) -> bool,
) -> Result<(Pid, Stop), Error> {
    let early = EARLY.with_borrow_mut(|early| {
        let thread = early.keys().copied().find(|thread| is_wanted(*thread))?;
        early.remove_entry(&thread)
    });
    if let Some(early) = early {
        return Ok(early);
    }

    let options = WaitOptions::from_bits_retain((libc::__WALL | libc::__WNOTHREAD).cast_unsigned());
    let only = only.and_then(|thread| rustix::process::Pid::from_raw(thread.as_raw()));
    loop {
        let changed = rustix::io::retry_on_intr(|| match only {
            Some(_) => rustix::process::waitpid(only, options),
            None => rustix::process::wait(options),
        });
        let (thread, status) = changed.map_err(failed("wait"))?.expect("the call blocks");

        let thread = Pid::from_raw(thread.as_raw_nonzero().get());
        let stop = Stop::from_status(status.as_raw());
        if only.is_some() || is_wanted(thread) {
            return Ok((thread, stop));
        }
        EARLY.with_borrow_mut(|early| early.insert(thread, stop));
    }
}

pub(crate) fn pidfd(process: Pid) -> Result<OwnedFd, Error> {
    let process = rustix::process::Pid::from_raw(process.as_raw()).expect("an id is positive");
    pidfd_open(process, PidfdFlags::empty()).map_err(failed("pidfd_open"))
}

/// A path at which the file of a descriptor can be opened again, even if it has no name.
pub(crate) fn path_of(file: &impl AsRawFd) -> PathBuf {
    format!("/proc/thread-self/fd/{}", file.as_raw_fd()).into()
}

/// Opens an absolute path of a thread with `O_PATH`. `flags` may have `AT_SYMLINK_NOFOLLOW`.
/// `None` if there is no such file, or if the path leads through a link of `/proc`.
pub(crate) fn resolve(thread: Pid, path: &Path, flags: i32) -> Option<File> {
    let mut how = OFlags::PATH | OFlags::CLOEXEC;
    let root = rustix::fs::open(format!("/proc/{thread}/root"), how, Mode::empty()).ok()?;

    how.set(OFlags::NOFOLLOW, flags & libc::AT_SYMLINK_NOFOLLOW != 0);
    loop {
        match openat2(&root, path, how, Mode::empty(), ResolveFlags::IN_ROOT) {
            // Any rename on the real machine can disturb the lookup of `..`.
            Err(rustix::io::Errno::AGAIN) => {}
            opened => return opened.ok().map(File::from),
        }
    }
}

/// Fills a buffer from the memory of a thread. Returns the number of bytes that could be read.
pub(crate) fn read_bytes(thread: Pid, address: u64, buffer: &mut [u8]) -> usize {
    let remote = RemoteIoVec { base: address as usize, len: buffer.len() };
    process_vm_readv(thread, &mut [IoSliceMut::new(buffer)], &[remote]).unwrap_or(0)
}

/// Reads a value from the memory of a thread.
pub(crate) fn read<T: Pod>(thread: Pid, pointer: Ptr<T>) -> Result<T, Errno> {
    let mut value = T::zeroed();
    let length = read_bytes(thread, pointer.address, bytemuck::bytes_of_mut(&mut value));
    if length == size_of::<T>() { Ok(value) } else { Err(Errno::EFAULT) }
}

/// Writes values to the memory of a thread.
pub(crate) fn write<T: Pod>(thread: Pid, pointer: Ptr<T>, values: &[T]) -> Result<(), Errno> {
    let bytes: &[u8] = bytemuck::cast_slice(values);
    if bytes.is_empty() {
        return Ok(());
    }

    let remote = RemoteIoVec { base: pointer.address as usize, len: bytes.len() };
    let written = process_vm_writev(thread, &[IoSlice::new(bytes)], &[remote]);
    if written == Ok(bytes.len()) { Ok(()) } else { Err(Errno::EFAULT) }
}

/// Overwrites code, which the thread itself may not write. Zeros fill the last word.
pub(crate) fn write_code(thread: Pid, address: u64, code: &[u8]) -> Result<(), Errno> {
    for (address, bytes) in (address..).step_by(8).zip(code.chunks(8)) {
        let mut word = [0; 8];
        word[..bytes.len()].copy_from_slice(bytes);
        ptrace::write(thread, address as _, i64::from_le_bytes(word))?;
    }
    Ok(())
}

/// Finds the events that some files have now.
pub(crate) fn poll(files: &mut [PollFd<'_>]) {
    if !files.is_empty() {
        let at_once = Timespec::default();
        let _ = rustix::io::retry_on_intr(|| rustix::event::poll(files, Some(&at_once)));
    }
}

/// The events that one file has now.
pub(crate) fn events(file: BorrowedFd<'_>, wanted: PollFlags) -> PollFlags {
    let mut files = [PollFd::from_borrowed_fd(file, wanted)];
    poll(&mut files);
    files[0].revents()
}

/// Does something while a file has `O_NONBLOCK`. No other thread runs, so none can see the flag.
pub(crate) fn without_blocking<T>(
    file: &OwnedFd,
    act: impl FnOnce() -> T,
) -> rustix::io::Result<T> {
    let flags = fcntl_getfl(file)?;
    fcntl_setfl(file, flags | OFlags::NONBLOCK)?;
    let result = act();
    fcntl_setfl(file, flags)?;
    Ok(result)
}

/// Sets or clears a mark on an open regular file, which all its descriptors share. Returns whether
/// it had the mark. That is its signal for I/O, which such a file never sends.
#[expect(unsafe_code)]
pub(crate) fn replace_mark(file: &impl AsRawFd, is_marked: bool) -> bool {
    const F_SETSIG: i32 = 10;
    const F_GETSIG: i32 = 11;

    // SAFETY: These commands take only numbers.
    unsafe {
        let was_marked = libc::fcntl(file.as_raw_fd(), F_GETSIG) == libc::SIGIO;
        if is_marked != was_marked {
            libc::fcntl(file.as_raw_fd(), F_SETSIG, if is_marked { libc::SIGIO } else { 0 });
        }
        was_marked
    }
}

/// The settings of a terminal.
#[expect(unsafe_code)]
pub(crate) fn terminal_settings(terminal: &OwnedFd) -> Option<libc::termios> {
    // SAFETY: The struct has only numbers, and the call writes no more than it.
    unsafe {
        let mut settings = std::mem::zeroed();
        (libc::tcgetattr(terminal.as_raw_fd(), &raw mut settings) == 0).then_some(settings)
    }
}

/// The name of a thread. That of a process is the name of its first thread.
pub(crate) fn name(thread: Pid) -> String {
    let name = std::fs::read(format!("/proc/{thread}/comm")).unwrap_or_default();
    String::from_utf8_lossy(&name).trim_end().to_owned()
}

/// The file `/proc/PID/status` of a thread.
///
/// The scheduler reads it between system calls, so only the fields in use are parsed. `procfs-core`
/// allocates for each of about 60 fields, and refuses a name that is not UTF-8.
pub(crate) struct Status(String);

impl Status {
    pub(crate) fn of(thread: Pid) -> Self {
        let mut bytes = Vec::with_capacity(4096);
        if let Ok(file) = File::open(format!("/proc/{thread}/status")) {
            let _ = file.take(u64::MAX).read_to_end(&mut bytes);
        }
        Self(String::from_utf8_lossy_owned(bytes))
    }

    /// The last word of a field.
    fn field(&self, name: &str) -> &str {
        let line = self.0.lines().find_map(|line| line.strip_prefix(name));
        line.and_then(|line| line.split_whitespace().last()).unwrap_or_default()
    }

    fn signals(&self, name: &str) -> SignalSet {
        u64::from_str_radix(self.field(name), 16).unwrap_or(0)
    }

    /// Its id as it sees it.
    pub(crate) fn inner_id(&self) -> i32 {
        self.field("NSpid:").parse().unwrap_or(0)
    }

    pub(crate) fn is_main_thread(&self) -> bool {
        self.field("Tgid:") == self.field("Pid:")
    }

    pub(crate) fn pending_signals(&self) -> SignalSet {
        self.signals("SigPnd:") | self.signals_of_process()
    }

    /// The pending signals that any thread of its process may take.
    pub(crate) fn signals_of_process(&self) -> SignalSet {
        self.signals("ShdPnd:")
    }

    /// Whether a pending signal would run a handler or end the process. `mask` replaces the set of
    /// blocked signals.
    pub(crate) fn has_signal(&self, mask: Option<SignalSet>) -> bool {
        let pending = self.pending_signals();
        if pending == 0 {
            return false;
        }

        // A signal has an effect if it is caught, or is ignored neither on request nor by default.
        let set = |signals: &[i32]| signals.iter().map(|signal| 1_u64 << (signal - 1)).sum::<u64>();
        let harmless = set(&[libc::SIGCHLD, libc::SIGCONT, libc::SIGURG, libc::SIGWINCH]);
        let effective = self.signals("SigCgt:") | !(self.signals("SigIgn:") | harmless);
        let blocked = mask.unwrap_or_else(|| self.signals("SigBlk:"));
        pending & effective & !blocked != 0
    }
}
