//! A thread of a program. Except while it has its turn, it is stopped by `ptrace`.

use std::os::fd::OwnedFd;

use nix::sys::ptrace;
use nix::unistd::Pid;
use rustix::event::PollFlags;

use crate::calls::{After, Spin};
use crate::sys::Registers;

pub(crate) struct Thread {
    pub(crate) id: Pid,
    pub(crate) process: Pid,
    /// Position in the order in which the program has created its threads.
    pub(crate) number: u64,
    /// Address of the word from which its vDSO reads the time, or 0.
    pub(crate) clock_word: u64,
    /// The registers at its last system call.
    pub(crate) registers: Option<Registers>,
    /// What keeps it from running, if anything.
    pub(crate) wait: Option<Wait>,
    /// Time in nanoseconds at which the wait ends.
    pub(crate) deadline: Option<u64>,
    /// The signals that are blocked during the wait, if those are not the usual ones.
    pub(crate) mask: Option<u64>,
    /// The signal to deliver when it resumes, or 0.
    pub(crate) signal: i32,
    /// What is left to do at the end of its system call.
    pub(crate) after: Option<After>,
    /// Whether it has lost its turn at the entry of a call, which is not handled yet.
    pub(crate) is_preempted: bool,
    /// Whether its last call has found that no child has ended.
    pub(crate) has_no_child: bool,
    /// Bytes of a long write that are in the pipe already.
    pub(crate) written: usize,
    pub(crate) spin: Spin,
}

/// What a thread waits for, besides its deadline and signals.
pub(crate) enum Wait {
    /// Nothing: it sleeps.
    Sleep,
    /// Nothing, not even a signal. Its call has its result.
    Delay,
    /// The end of the turns of all other threads.
    Yield,
    Futex(Futex),
    /// An event of one of these copies of its files.
    Files(Vec<(OwnedFd, PollFlags)>),
    /// One of these signals.
    Signal(u64),
    /// The end of a child.
    Child,
    /// The `exec` or the end of this child of `vfork`.
    Exec(Pid),
}

pub(crate) struct Futex {
    pub(crate) address: u64,
    pub(crate) value: u32,
    pub(crate) bits: u32,
    /// Whether other processes, or the kernel, may wake it.
    pub(crate) is_shared: bool,
    /// Position in the order in which threads began to wait.
    pub(crate) turn: u64,
}

impl Thread {
    pub(crate) fn new(id: Pid, process: Pid, number: u64, clock_word: u64) -> Self {
        Self {
            id,
            process,
            number,
            clock_word,
            registers: None,
            wait: None,
            deadline: None,
            mask: None,
            signal: 0,
            after: None,
            is_preempted: false,
            has_no_child: false,
            written: 0,
            spin: Spin::default(),
        }
    }

    /// Number and arguments of its last system call.
    pub(crate) fn call(&self) -> (i64, [u64; 6]) {
        let Some(it) = &self.registers else { return (-1, [0; 6]) };
        (it.orig_rax.cast_signed(), [it.rdi, it.rsi, it.rdx, it.r10, it.r8, it.r9])
    }

    /// Gives it the registers of its last call, with some changes.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Registers)) {
        if let Some(mut registers) = self.registers {
            change(&mut registers);
            let _ = ptrace::setregs(self.id, registers);
        }
    }

    /// Lets its call return a result without the kernel.
    pub(crate) fn finish(&mut self, result: i64) {
        self.change(|it| (it.orig_rax, it.rax) = (u64::MAX, result.cast_unsigned()));
        self.wake();
    }

    /// Lets its call fail without the kernel.
    pub(crate) fn fail(&mut self, error: i32) {
        self.finish(-i64::from(error));
    }

    pub(crate) fn park(&mut self, wait: Wait, deadline: Option<u64>) {
        (self.wait, self.deadline) = (Some(wait), deadline);
    }

    /// Ends its wait. Unless its call has a result, the kernel performs it.
    pub(crate) fn wake(&mut self) {
        (self.wait, self.deadline, self.mask) = (None, None, None);
    }
}
