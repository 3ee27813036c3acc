//! A vDSO whose clock is virtual. It replaces that of the kernel in each new program.
//!
//! Most system calls of a runtime only read the clock. This `clock_gettime` needs no stop: it
//! counts up one word in the memory of the process. When the count reaches a multiple of
//! [`BLOCK`](crate::clock::BLOCK), it makes the real call. So the tracer lends a block of
//! nanoseconds by writing that word, and never has to read it.
//!
//! `code.rs` has the functions, and `image.rs` the shared object around them.

mod code;
mod image;

use std::mem::offset_of;

use nix::errno::Errno;
use nix::unistd::Pid;

use self::code::{TEXT, Variables, WIDE_BIT};
use self::image::Image;
use crate::abi::Ptr;
use crate::clock::Stride;
use crate::symbol::Location;
use crate::sys;

/// What compilers make of a function that returns the processor's counter, with its padding.
const CYCLES_FUNCTION: [u8; 16] = [
    0x0f, 0x31, // rdtsc
    0x48, 0xc1, 0xe2, 0x20, // shl rdx, 32
    0x48, 0x09, 0xd0, // or rax, rdx
    0xc3, // ret
    0x66, 0x0f, 0x1f, 0x44, 0x00, 0x00, // nop
];

/// `mov rax` before its 64 bits, and `jmp rax`.
const MOVE_TO_RAX: &[u8] = &[0x48, 0xb8];
const JUMP_TO_RAX: &[u8] = &[0xff, 0xe0];

const SYSCALL: [u8; 2] = [0x0f, 0x05];

/// The vDSO of one process.
#[derive(Clone, Copy)]
pub(crate) struct Vdso {
    address: u64,
    /// The values that it has in the memory of the process.
    variables: Variables,
    /// Whether a symbol was missing. Looking for it again at each `rdtsc` would be slow.
    lacks_symbols: bool,
}

impl Vdso {
    /// Overwrites the kernel's vDSO at `address`. The process must be able to write to `counter`.
    pub(crate) fn install(thread: Pid, address: u64, counter: Ptr<u64>) -> Result<Self, Errno> {
        let variables = Variables { counter: counter.address, wall_origin: 0 };
        sys::write_code(thread, address, bytemuck::bytes_of(&Image::new(variables)))?;
        Ok(Self { address, variables, lacks_symbols: false })
    }

    /// Sets the time from which it counts, its stride, and what the wall clock shows at time zero.
    pub(crate) fn set_time(
        &mut self,
        thread: Pid,
        time: u64,
        stride: Stride,
        wall_origin: u64,
    ) -> Result<(), Errno> {
        if self.variables.wall_origin != wall_origin {
            self.variables.wall_origin = wall_origin;
            let address = self.address + offset_of!(Image, text.variables) as u64;
            sys::write_code(thread, address, bytemuck::bytes_of(&self.variables))?;
        }

        let word = time | (u64::from(stride == Stride::Wide) << WIDE_BIT);
        sys::write(thread, self.counter(), &[word])
    }

    /// Takes over the function at an address, if all that it does is `rdtsc`. Its further calls
    /// need no stop. MySQL draws its random numbers from such a function.
    pub(crate) fn replace_rdtsc(&mut self, thread: Pid, address: u64) -> bool {
        if self.lacks_symbols || sys::read(thread, Ptr::new(address)) != Ok(CYCLES_FUNCTION) {
            return false;
        }

        // If these bytes are only the end of a function, a jump may lead into their middle.
        if !matches!(Location::of(thread, address), Location::Function { offset: 0, .. }) {
            self.lacks_symbols = true;
            return false;
        }

        let target = self.address + offset_of!(Image, text) as u64 + TEXT.cycles;
        let jump = [MOVE_TO_RAX, &target.to_le_bytes()[..], JUMP_TO_RAX].concat();
        sys::write_code(thread, address, &jump).is_ok()
    }

    /// The address of an instruction `syscall`.
    pub(crate) fn syscall_instruction(self) -> u64 {
        let mut pairs = bytemuck::bytes_of(&TEXT).array_windows();
        let offset = pairs.position(|pair| *pair == SYSCALL).expect("it can ask the tracer");
        self.address + (offset_of!(Image, text) + offset) as u64
    }

    /// The word that it counts up.
    pub(crate) fn counter(self) -> Ptr<u64> {
        Ptr::new(self.variables.counter)
    }
}
