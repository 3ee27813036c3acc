//! The instructions that a thread has executed in single steps, and whether they form a cycle.
//!
//! They do if all registers, and all memory that they have written, are as at their start. Nobody
//! else runs meanwhile, so the thread would repeat them for ever. A finite loop has no cycle, no
//! matter where it keeps its count.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use iced_x86::Mnemonic;
use nix::unistd::Pid;
use siphasher::sip::SipHasher13;

use super::instruction::Instruction;
use crate::sys::{self, Registers};
use crate::tracee::busy_wait::{BusyWait, Operand};

/// The flags that programs use: carry, parity, adjust, zero, sign, direction and overflow.
const PROGRAM_FLAGS: u64 = 0b1100_1101_0101;

/// A thread before an instruction.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct State {
    /// This comes first, so that the least state is in the outermost function.
    stack: Reverse<u64>,
    address: u64,
    general: [u64; 16],
    flags: u64,
    /// A hash of the vector and floating-point registers.
    extended: u64,
    /// The memory that the instruction may write.
    overwritten: Vec<Vec<u8>>,
}

#[derive(Default)]
pub(super) struct Trace {
    states: Vec<State>,
    reads: BTreeSet<Operand>,
    writes: BTreeSet<Operand>,
    /// What each written byte was at the start.
    originals: BTreeMap<u64, u8>,
    asks_kernel: bool,
    /// Whether it has the instruction `pause`, with which a program says that it spins.
    pub(super) has_pause: bool,
    pub(super) is_cycle: bool,
}

impl Trace {
    pub(super) fn steps(&self) -> usize {
        self.states.len()
    }

    /// Adds the instruction at which a thread stands, unless the trace has become a cycle.
    pub(super) fn record(&mut self, thread: Pid, registers: &Registers, next: &Instruction) {
        let state = State {
            stack: Reverse(registers.rsp),
            address: registers.rip,
            general: sys::general_registers(registers),
            flags: registers.eflags & PROGRAM_FLAGS,
            extended: SipHasher13::new().hash(&sys::extended_registers(thread)),
            overwritten: next.writes.iter().map(|operand| operand.read(thread)).collect(),
        };
        if self.states.first() == Some(&state) && self.is_memory_restored(thread) {
            self.is_cycle = true;
            return;
        }

        for (operand, content) in next.writes.iter().zip(&state.overwritten) {
            for (&byte, address) in content.iter().zip(operand.address..) {
                self.originals.entry(address).or_insert(byte);
            }
        }
        self.reads.extend(&next.reads);
        self.writes.extend(&next.writes);
        self.asks_kernel |= next.mnemonic == Mnemonic::Syscall;
        self.has_pause |= next.mnemonic == Mnemonic::Pause;
        self.states.push(state);
    }

    fn is_memory_restored(&self, thread: Pid) -> bool {
        self.writes.iter().all(|operand| {
            let mut bytes = operand.read(thread).into_iter().zip(operand.address..);
            bytes.all(|(byte, address)| self.originals.get(&address) == Some(&byte))
        })
    }

    /// An address in the outermost function of the trace, unless that is empty.
    pub(super) fn address(&self) -> Option<u64> {
        self.states.iter().min().map(|state| state.address)
    }

    /// Number of steps to the place in a cycle that does not depend on where the trace began.
    pub(super) fn steps_to_rest(&self) -> usize {
        least_rotation(&self.states)
    }

    /// The wait of a thread that has come to that place.
    pub(super) fn into_wait(self, thread: Pid, since: u64) -> BusyWait {
        let operands = self.reads.union(&self.writes);
        BusyWait {
            since,
            memory: operands.map(|operand| (*operand, operand.read(thread))).collect(),
            asks_kernel: self.asks_kernel,
            address: self.address().expect("a cycle has an instruction"),
        }
    }
}

/// The index at which the least rotation of a cycle begins.
fn least_rotation<T: Ord>(cycle: &[T]) -> usize {
    let rotation = |start: usize| cycle[start..].iter().chain(&cycle[..start]);
    (0..cycle.len()).min_by(|&one, &other| rotation(one).cmp(rotation(other))).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thread_rests_at_the_same_place_wherever_it_was_interrupted() {
        for interrupted_at in 0..5 {
            let mut cycle = [3, 1, 4, 1, 2];
            cycle.rotate_left(interrupted_at);

            let steps = least_rotation(&cycle);
            cycle.rotate_left(steps);
            assert_eq!(cycle, [1, 2, 3, 1, 4]);
        }
    }
}
