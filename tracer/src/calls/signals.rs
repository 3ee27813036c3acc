//! Signals and children. The kernel keeps both. The tracer only decides when a call that waits may
//! see them.

use nix::libc;
use nix::sys::ptrace;

use super::{After, unsupported};
use crate::thread::{Thread, Wait};
use crate::{Error, Tracee, sys};

pub(super) const CALLS: &[i64] = &[
    libc::SYS_kill,
    libc::SYS_tkill,
    libc::SYS_tgkill,
    libc::SYS_rt_sigqueueinfo,
    libc::SYS_rt_tgsigqueueinfo,
    libc::SYS_pidfd_send_signal,
    libc::SYS_pause,
    libc::SYS_rt_sigsuspend,
    libc::SYS_rt_sigtimedwait,
    libc::SYS_signalfd,
    libc::SYS_signalfd4,
    libc::SYS_wait4,
    libc::SYS_waitid,
];

const NO_HANG: u64 = libc::WNOHANG as u64;

/// Whether a pending signal ends the wait of a thread.
fn is_interrupted(thread: &Thread) -> bool {
    let awaited = match thread.wait {
        None | Some(Wait::Delay | Wait::Yield | Wait::Exec(_)) => return false,
        Some(Wait::Signal(set)) => set,
        Some(_) => 0,
    };
    let signals = sys::signals(thread.id);
    signals.pending & (awaited | (signals.effective & !thread.mask.unwrap_or(signals.blocked))) != 0
}

impl Tracee {
    pub(super) fn on_signal_call(&mut self, index: usize, has_no_child: bool) -> Result<(), Error> {
        let thread = &mut self.threads[index];
        let (id, (number, [a, _, c, d, ..])) = (thread.id, thread.call());
        match number {
            libc::SYS_pause => thread.park(Wait::Signal(0), None),
            libc::SYS_rt_sigsuspend => {
                thread.park(Wait::Signal(0), None);
                self.block_meanwhile(index, a);
            }
            libc::SYS_rt_sigtimedwait => {
                thread
                    .park(Wait::Signal(sys::words::<1>(id, a)[0]), self.clock.timeout(id, c, None));
                self.may_have_signals = true;
            }
            libc::SYS_signalfd | libc::SYS_signalfd4 => return unsupported("uses a signalfd"),
            libc::SYS_wait4 | libc::SYS_waitid => {
                match if number == libc::SYS_wait4 { c } else { d } & NO_HANG {
                    0 if has_no_child => thread.park(Wait::Child, None),
                    0 => self.wait_for_child(index),
                    _ => thread
                        .spin
                        .poll(self.clock.now())
                        .into_iter()
                        .for_each(|it| thread.park(Wait::Delay, Some(it))),
                }
            }
            _ => thread.after = Some(After::Kill),
        }
        Ok(())
    }

    /// Notes the signals that a call blocks while it waits, unless their address is null.
    pub(super) fn block_meanwhile(&mut self, index: usize, address: u64) {
        let thread = &mut self.threads[index];
        if address != 0 && thread.wait.is_some() {
            thread.mask = Some(sys::words::<1>(thread.id, address)[0]);
            self.may_have_signals = true;
        }
    }

    /// Lets the kernel perform a wait for a child without blocking.
    pub(crate) fn wait_for_child(&mut self, index: usize) {
        let thread = &mut self.threads[index];
        let is_wait4 = thread.call().0 == libc::SYS_wait4;
        thread.change(|it| *if is_wait4 { &mut it.rdx } else { &mut it.r10 } |= NO_HANG);
        thread.after = Some(After::Wait);
    }

    /// If no child has ended, lets the thread make its call again. It is then parked.
    pub(super) fn after_wait(&mut self, index: usize, result: i64) {
        let thread = &mut self.threads[index];
        let (number, [_, _, info, ..]) = thread.call();
        let has_found = || sys::words::<3>(thread.id, info)[2] as u32 != 0;
        if result == 0 && (number == libc::SYS_wait4 || !has_found()) {
            thread.change(|it| (it.rip, it.rax) = (it.rip - 2, it.orig_rax));
            thread.has_no_child = true;
        }
    }

    /// `SIGKILL` ends the stop of a thread. Such a process must be gone before another turn begins.
    pub(super) fn after_kill(&mut self) -> Result<(), Error> {
        self.may_have_signals = true;
        let is_killed = |it: &&Thread| it.id == it.process && ptrace::getevent(it.id).is_err();
        while let Some(killed) = self.threads.iter().find(is_killed) {
            self.wait_for_end(killed.process)?;
        }
        Ok(())
    }

    /// Wakes one thread that has a signal, or whose wait for one is over. Returns whether there is
    /// one.
    pub(crate) fn wake_for_signal(&mut self) -> bool {
        let interrupted =
            self.threads.iter().position(|it| self.may_have_signals && is_interrupted(it));
        self.may_have_signals = interrupted.is_some();
        let Some(thread) = interrupted.map(|index| &mut self.threads[index]) else { return false };
        match thread.wait {
            Some(Wait::Sleep) => self.clock.interrupt_sleep(thread),
            Some(Wait::Futex(_)) => thread.fail(libc::EINTR),
            _ if thread.written > 0 => {
                let written = std::mem::take(&mut thread.written);
                thread.finish(written as i64);
            }
            _ => thread.wake(), // The kernel finds the signal before it would block.
        }
        true
    }
}
