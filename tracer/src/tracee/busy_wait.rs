//! Recognizes a thread that waits for another one by spinning, without any system call.
//!
//! Only one thread runs at a time, so such a thread would keep its turn for ever. The watchdog
//! interrupts it, but at an instruction that depends on real time. Since nobody else changes its
//! memory, its registers go through the same cycle of states again and again. Single steps reveal
//! that cycle, and bring the thread to a place in it that is the same in every run. There it loses
//! its turn.
//!
//! A loop that counts its rounds has no cycle. It cannot be told from an endless computation.

use nix::sys::ptrace;
use nix::unistd::Pid;

use crate::sys::Registers;

/// Number of instructions that are watched. A cycle must fit into them twice.
pub(crate) const STEPS_WATCHED: usize = 40_000;

/// The shortest pause of a spinning thread, in nanoseconds.
const PAUSE_MIN: u64 = 100_000;

/// Time after which a spinning thread counts as stuck, in nanoseconds.
const SPINNING_MAX: u64 = 10_000_000_000;

/// The instruction pointer and the general registers.
pub(crate) type State = [u64; 17];

/// A thread's spinning since its last system call.
pub(crate) struct BusyWait {
    /// When it began, on the clock of the machine.
    pub(crate) since: u64,
    /// The states after each of its next instructions, for one round. Empty outside the loop.
    pub(crate) cycle: Vec<State>,
}

impl BusyWait {
    /// When the thread gets its next turn, or `None` if it has spun for too long. The pauses grow,
    /// because a round in single steps is expensive.
    pub(crate) fn next_turn(&self, now: u64) -> Option<u64> {
        let spun = now.saturating_sub(self.since);
        (spun < SPINNING_MAX).then(|| now + PAUSE_MIN.max(spun / 2))
    }
}

/// The state of a stopped thread, unless it was killed.
pub(crate) fn state_of(thread: Pid) -> Option<State> {
    let registers = ptrace::getregs(thread).ok()?;
    let Registers { rip, rax, rbx, rcx, rdx, rsi, rdi, rbp, rsp, .. } = registers;
    let Registers { r8, r9, r10, r11, r12, r13, r14, r15, .. } = registers;
    Some([rip, rax, rbx, rcx, rdx, rsi, rdi, rbp, rsp, r8, r9, r10, r11, r12, r13, r14, r15])
}

/// One round of a loop.
pub(crate) struct Round<'a> {
    /// Its states, in the least of their rotations. That does not depend on where the trace began.
    pub(crate) states: &'a [State],
    /// Number of steps from the end of the trace to the end of a round.
    pub(crate) steps_left: usize,
}

/// The round that a trace of states repeats at least twice, if there is one.
pub(crate) fn find_round(trace: &[State]) -> Option<Round<'_>> {
    let period = (1..=trace.len() / 2).find(|&period| trace.starts_with(&trace[period..]))?;
    let start = (0..period).min_by_key(|&start| &trace[start..start + period])?;

    let steps_done = trace.len() - start;
    let steps_left = steps_done.next_multiple_of(period) - steps_done;
    Some(Round { states: &trace[start..start + period], steps_left })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thread_ends_at_the_same_place_wherever_it_was_interrupted() {
        let states = [3, 1, 4, 1, 2].map(|number| [number; 17]);

        for interrupted_at in 0..states.len() {
            let mut thread = states.into_iter().cycle().skip(interrupted_at);
            let trace: Vec<State> = thread.by_ref().take(13).collect();
            let round = find_round(&trace).unwrap();

            let next: Vec<State> = thread.skip(round.steps_left).take(states.len()).collect();
            assert_eq!(next, round.states);
            assert_eq!(next, [1, 2, 3, 1, 4].map(|number| [number; 17]));
        }
    }

    #[test]
    fn loop_that_counts_has_no_round() {
        let trace: Vec<State> = (1..20).flat_map(|count| [[0; 17], [count; 17]]).collect();
        assert!(find_round(&trace).is_none());
    }
}
