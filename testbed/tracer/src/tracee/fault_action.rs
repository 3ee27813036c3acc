//! Keeps what a process does at `SIGSEGV` through the faults of `rdtsc`, which it must not notice.
//!
//! If a thread faults while it blocks or ignores the signal, Linux unblocks it and removes the
//! handler before the tracer hears of it (`force_sig_info_to_task`). A stop at each change of the
//! mask would be slow. So the tracer follows only the action: if the handler has gone, the signal
//! was blocked. Without a handler that cannot be seen, and a true fault has the same effect either
//! way.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use bytemuck::{Pod, Zeroable};
use nix::libc;
use nix::sys::ptrace;
use nix::unistd::Pid;

use super::Tracee;
use super::thread::Number;
use crate::abi::{Ptr, RED_ZONE, SignalSet};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::sys::{self, Registers, Resume, Stop};

const ONLY_SIGSEGV: SignalSet = 1 << (libc::SIGSEGV - 1);

/// The number of fields that follow the set of caught signals in `/proc/PID/stat`.
const FIELDS_AFTER_CAUGHT: usize = 18;

/// `struct sigaction`, as the kernel has it.
#[derive(Clone, Copy, Default, Pod, Zeroable)]
#[repr(C)]
pub(crate) struct SignalAction {
    handler: libc::sighandler_t,
    flags: u64,
    restorer: u64,
    mask: SignalSet,
}

/// The action of `SIGSEGV` that a process has asked for.
#[derive(Default)]
pub(crate) struct FaultAction {
    action: SignalAction,
    /// The `stat` of its first thread. Some programs read the counter too often to open it anew.
    stat: Option<File>,
}

impl FaultAction {
    pub(crate) fn set(&mut self, action: SignalAction) {
        self.action = action;
    }

    /// That of a child.
    pub(super) fn inherited(&self) -> Self {
        Self { action: self.action, stat: None }
    }

    /// An `exec` removes a handler, but an ignored signal stays so.
    pub(super) fn on_exec(&mut self) {
        let handler = if self.is_ignored() { libc::SIG_IGN } else { libc::SIG_DFL };
        *self = Self { action: SignalAction { handler, ..SignalAction::default() }, stat: None };
    }

    /// Notes that the process gets the signal.
    pub(crate) fn on_delivery(&mut self) {
        let is_for_once = self.action.flags as i32 & libc::SA_RESETHAND != 0;
        if is_for_once && !self.is_ignored() {
            self.action.handler = libc::SIG_DFL;
        }
    }

    fn is_ignored(&self) -> bool {
        self.action.handler == libc::SIG_IGN
    }

    /// Whether the fault at which a thread of the process stands has removed the action.
    fn is_lost(&mut self, process: Pid) -> bool {
        match self.action.handler {
            libc::SIG_DFL => false,
            libc::SIG_IGN => true,
            _ => self.caught_signals(process).is_some_and(|caught| caught & ONLY_SIGSEGV == 0),
        }
    }

    fn caught_signals(&mut self, process: Pid) -> Option<SignalSet> {
        if self.stat.is_none() {
            self.stat = File::open(format!("/proc/{process}/task/{process}/stat")).ok();
        }

        let mut bytes = [0; 1024];
        let length = self.stat.as_ref()?.read_at(&mut bytes, 0).ok()?;
        let field = bytes[..length].rsplit(|byte| *byte == b' ').nth(FIELDS_AFTER_CAUGHT)?;
        str::from_utf8(field).ok()?.parse().ok()
    }
}

impl Tracee {
    /// Undoes what the fault of an `rdtsc` has done to the signals of its thread, which stands at
    /// that instruction with these registers.
    pub(crate) fn restore_fault_action(
        &mut self,
        number: Number,
        registers: Registers,
        cluster: &mut Cluster,
    ) -> Result<(), Error> {
        let pid = self.thread(number).pid;
        let owner = self.thread(number).process;
        let process = self.processes.get_mut(&owner).expect("the process lives");
        let Some(vdso) = process.vdso.filter(|_| process.fault_action.is_lost(process.pid)) else {
            return Ok(());
        };

        let was_blocked = if process.fault_action.is_ignored() { 0 } else { ONLY_SIGSEGV };
        let mask = sys::signal_mask(pid) | was_blocked;

        // Only the thread itself can set an action. It borrows an instruction and some stack.
        let scratch = Ptr::<SignalAction>::new(
            registers.rsp.wrapping_sub(RED_ZONE + size_of::<SignalAction>() as u64),
        );
        let Ok(before) = sys::read(pid, scratch) else { return Ok(()) };
        let _ = sys::write(pid, scratch, &[process.fault_action.action]);
        let call = Registers {
            rip: vdso.syscall_instruction(),
            rax: libc::SYS_rt_sigaction as u64,
            rdi: libc::SIGSEGV as u64,
            rsi: scratch.address,
            rdx: 0,
            r10: size_of::<SignalSet>() as u64,
            ..registers
        };
        sys::set_signal_mask(pid, SignalSet::MAX);
        let _ = ptrace::setregs(pid, call);

        // The thread stops before the call and after it, and between those for the filter.
        let mut stops_left = 2;
        while stops_left > 0 {
            match self.resume(number, Resume::ToExit, cluster)? {
                Stop::Exit => stops_left -= 1,
                Stop::Ended(_) => return Ok(()),
                _ => {}
            }
        }

        let _ = sys::write(pid, scratch, &[before]);
        let _ = ptrace::setregs(pid, registers);
        sys::set_signal_mask(pid, mask);
        Ok(())
    }
}
