//! Single steps that leave no trace in a thread, and the memory that each of them uses.

use iced_x86::{
    Decoder, DecoderOptions, InstructionInfoFactory, InstructionInfoOptions, Mnemonic, OpAccess,
    Register,
};
use nix::libc;
use nix::unistd::Pid;

use crate::abi::{Ptr, SignalSet};
use crate::error::Error;
use crate::sys::{self, Registers, Resume, Stop};
use crate::tracee::busy_wait::Operand;

/// The length of the longest instruction.
const BYTES_MAX: usize = 15;

/// The flag with which the kernel makes the processor take a single step.
const TRAP_FLAG: u16 = 1 << 8;

const ONLY_SIGTRAP: SignalSet = 1 << (libc::SIGTRAP - 1);

/// The instruction at which a thread stands.
pub(super) struct Instruction {
    pub(super) mnemonic: Mnemonic,
    /// The memory that it only reads, and that which it may write.
    pub(super) reads: Vec<Operand>,
    pub(super) writes: Vec<Operand>,
}

impl Instruction {
    /// Decodes the next instruction of a thread. `None` if it raises a signal, which could be taken
    /// for that of the step, or if the general registers do not tell which memory it uses.
    pub(super) fn next(thread: Pid, registers: &Registers) -> Option<Self> {
        let code = Operand { address: registers.rip, length: BYTES_MAX }.read(thread);
        let decoded = Decoder::with_ip(64, &code, registers.rip, DecoderOptions::NONE).decode();
        let mnemonic = decoded.mnemonic();
        if matches!(mnemonic, Mnemonic::INVALID | Mnemonic::Int | Mnemonic::Int1 | Mnemonic::Int3) {
            return None;
        }

        let mut instruction = Self { mnemonic, reads: Vec::new(), writes: Vec::new() };
        let mut factory = InstructionInfoFactory::new();
        let info = factory.info_options(&decoded, InstructionInfoOptions::NO_REGISTER_USAGE);
        for used in info.used_memory() {
            // With the prefix `rep` the whole size is unknown, but a step moves only one element.
            let sizes = [used.memory_size().size(), decoded.memory_size().size()];
            let operand = Operand {
                address: used.virtual_address(0, |register, _, _| value(register, registers))?,
                length: sizes.into_iter().find(|size| *size > 0)?,
            };
            match used.access() {
                OpAccess::Read | OpAccess::CondRead => instruction.reads.push(operand),
                _ => instruction.writes.push(operand),
            }
        }
        Some(instruction)
    }

    /// Lets the thread execute it. Returns the stop that it would have had without steps, if any.
    pub(super) fn execute(
        &self,
        thread: Pid,
        mut resume: impl FnMut(Resume) -> Result<Stop, Error>,
    ) -> Result<Option<Stop>, Error> {
        // A step would copy the trap flag to `r11`. These stops are before and after the call.
        if self.mnemonic == Mnemonic::Syscall {
            let stop = match resume(Resume::ToExit)? {
                Stop::Exit => resume(Resume::ToExit)?,
                other => other,
            };
            return Ok((stop != Stop::Exit).then_some(stop));
        }

        // If the signal of a step is blocked, the kernel unblocks it and removes its handler.
        let mask = sys::signal_mask(thread);
        let is_blocked = mask & ONLY_SIGTRAP != 0;
        if is_blocked {
            sys::set_signal_mask(thread, mask & !ONLY_SIGTRAP);
        }
        let stop = resume(Resume::Step)?;
        if is_blocked {
            sys::set_signal_mask(thread, mask);
        }
        if stop != Stop::Signal(libc::SIGTRAP) {
            return Ok(Some(stop));
        }

        if matches!(self.mnemonic, Mnemonic::Pushf | Mnemonic::Pushfq) {
            let pushed = Ptr::<u16>::new(self.writes[0].address);
            if let Ok(flags) = sys::read(thread, pushed) {
                let _ = sys::write(thread, pushed, &[flags & !TRAP_FLAG]);
            }
        }
        Ok(None)
    }
}

/// What a register adds to an address.
fn value(register: Register, registers: &Registers) -> Option<u64> {
    match register {
        Register::FS => Some(registers.fs_base),
        Register::GS => Some(registers.gs_base),
        _ if register.is_segment_register() => Some(0),
        _ if register.is_gpr64() || register.is_gpr32() => {
            Some(sys::general_registers(registers)[register.number()])
        }
        _ => None,
    }
}
