//! Futexes, on which all locks, conditions and joins are built. `futex(2)` allows spurious wakeups.

use nix::libc;
use nix::unistd::Pid;

use super::unsupported;
use crate::thread::{Futex, Thread, Wait};
use crate::{Error, Tracee, sys};

fn load(thread: Pid, address: u64) -> u32 {
    let mut bytes = [0; 4];
    sys::read(thread, address, &mut bytes);
    u32::from_ne_bytes(bytes)
}

fn futex(thread: &Thread) -> Option<&Futex> {
    if let Some(Wait::Futex(futex)) = &thread.wait { Some(futex) } else { None }
}

impl Tracee {
    pub(super) fn on_futex(&mut self, index: usize) -> Result<(), Error> {
        let thread = &mut self.threads[index];
        let (id, (_, [address, flags, value, timeout, _, last])) = (thread.id, thread.call());
        let (flags, value, last) = (flags as i32, value as u32, last as u32);
        let is_shared = flags & libc::FUTEX_PRIVATE_FLAG == 0;
        match flags & libc::FUTEX_CMD_MASK {
            libc::FUTEX_WAIT | libc::FUTEX_WAIT_BITSET if load(id, address) != value => {
                thread.fail(libc::EAGAIN)
            }
            operation @ (libc::FUTEX_WAIT | libc::FUTEX_WAIT_BITSET) => {
                let is_absolute = operation == libc::FUTEX_WAIT_BITSET;
                let is_wall = flags & libc::FUTEX_CLOCK_REALTIME != 0;
                let deadline = self.clock.timeout(id, timeout, is_absolute.then_some(is_wall));
                let bits = if is_absolute { last } else { u32::MAX };
                self.futex_waits += 1;
                let futex = Futex { address, value, bits, is_shared, turn: self.futex_waits };
                thread.park(Wait::Futex(futex), deadline);
                thread.spin.rest();
            }
            libc::FUTEX_WAKE => self.wake_futex(index, is_shared, u32::MAX, value),
            libc::FUTEX_WAKE_BITSET => self.wake_futex(index, is_shared, last, value),
            libc::FUTEX_CMP_REQUEUE if load(id, address) != last => thread.fail(libc::EAGAIN),
            // A thread that is woken instead of being moved waits again by itself.
            libc::FUTEX_REQUEUE | libc::FUTEX_CMP_REQUEUE => {
                self.wake_futex(index, is_shared, u32::MAX, u32::MAX)
            }
            operation => return unsupported(&format!("uses the futex operation {operation}")),
        }
        Ok(())
    }

    /// Wakes the threads that have waited longest, and tells the caller their number.
    fn wake_futex(&mut self, index: usize, is_shared: bool, bits: u32, most: u32) {
        let (process, address) = (self.threads[index].process, self.threads[index].call().1[0]);
        let is_waiting = |thread: &&mut Thread| {
            let is_it = |it: &Futex| it.address == address && it.bits & bits != 0;
            thread.process == process && futex(thread).is_some_and(is_it)
        };
        let mut waiting: Vec<&mut Thread> = self.threads.iter_mut().filter(is_waiting).collect();
        waiting.sort_by_key(|thread| futex(thread).map(|it| it.turn));
        waiting.truncate(most.max(1) as usize);
        let woken = waiting.into_iter().map(|thread| thread.finish(0)).count();
        if is_shared {
            self.wake_changed_futexes();
        }
        self.threads[index].finish(woken as i64);
    }

    /// Wakes the threads whose shared futex has changed. Another process may see it at another
    /// address, and the kernel changes one when a thread ends.
    pub(crate) fn wake_changed_futexes(&mut self) {
        for thread in &mut self.threads {
            if futex(thread)
                .is_some_and(|it| it.is_shared && load(thread.id, it.address) != it.value)
            {
                thread.finish(0);
            }
        }
    }
}
