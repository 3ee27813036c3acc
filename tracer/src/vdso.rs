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

use self::code::{Variables, WIDE_BIT};
use self::image::Image;
use crate::abi::Ptr;
use crate::clock::{Stride, WALL};
use crate::sys;

/// The vDSO of one process.
#[derive(Clone, Copy)]
pub(crate) struct Vdso {
    address: u64,
    /// The values that it has in the memory of the process.
    variables: Variables,
}

impl Vdso {
    /// Overwrites the kernel's vDSO at `address`. The process must be able to write to `counter`.
    pub(crate) fn install(thread: Pid, address: u64, counter: Ptr<u64>) -> Result<Self, Errno> {
        let variables = Variables { counter: counter.address, wall_origin: WALL };
        sys::write_code(thread, address, bytemuck::bytes_of(&Image::new(variables)))?;
        Ok(Self { address, variables })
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

    /// The word that it counts up.
    pub(crate) fn counter(self) -> Ptr<u64> {
        Ptr::new(self.variables.counter)
    }
}
