//! The types of the arguments of system calls on x86-64.

use std::fmt;
use std::marker::PhantomData;

use bytemuck::{Pod, Zeroable};
use nix::errno::Errno;

/// Units of time, in nanoseconds.
pub(crate) const MICROSECOND: u64 = 1000;
pub(crate) const MILLISECOND: u64 = 1000 * MICROSECOND;
pub(crate) const SECOND: u64 = 1000 * MILLISECOND;

/// Bytes below the stack pointer that a function may use.
pub(crate) const RED_ZONE: u64 = 128;

/// A descriptor of a traced process.
pub(crate) type Fd = i32;

/// A value that a system call gets in a register.
pub(crate) trait Argument: fmt::Display {
    fn from_register(register: u64) -> Self;
}

macro_rules! integer_arguments {
    ($($integer:ty),*) => {$(
        impl Argument for $integer {
            fn from_register(register: u64) -> Self {
                register as Self
            }
        }
    )*};
}

integer_arguments!(i32, u32, i64, u64, usize);

/// The address of a `T` in a traced process.
pub(crate) struct Ptr<T> {
    pub(crate) address: u64,
    target: PhantomData<T>,
}

impl<T> Ptr<T> {
    pub(crate) const NULL: Self = Self::new(0);

    pub(crate) const fn new(address: u64) -> Self {
        Self { address, target: PhantomData }
    }

    pub(crate) fn is_null(self) -> bool {
        self.address == 0
    }

    /// The address of an element of the array that begins here.
    pub(crate) fn at(self, index: usize) -> Self {
        Self::new(self.address.wrapping_add((index * size_of::<T>()) as u64))
    }

    pub(crate) fn cast<U>(self) -> Ptr<U> {
        Ptr::new(self.address)
    }
}

impl<T> Clone for Ptr<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Ptr<T> {}

impl<T> fmt::Display for Ptr<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.address)
    }
}

impl<T> Argument for Ptr<T> {
    fn from_register(register: u64) -> Self {
        Self::new(register)
    }
}

/// `struct iovec`: a buffer in a traced process.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub(crate) struct IoVec {
    pub(crate) base: u64,
    pub(crate) length: usize,
}

impl IoVec {
    pub(crate) fn new(base: Ptr<u8>, length: usize) -> Self {
        Self { base: base.address, length }
    }

    /// The number of bytes in some buffers.
    pub(crate) fn total(buffers: &[Self]) -> usize {
        buffers.iter().fold(0, |sum, buffer| sum.saturating_add(buffer.length))
    }
}

/// Seconds, and a fraction in units of `UNIT` nanoseconds.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C, packed)]
pub(crate) struct Time<const UNIT: u64> {
    seconds: i64,
    fraction: u64,
}

pub(crate) type TimeSpec = Time<1>;
pub(crate) type TimeVal = Time<MICROSECOND>;

impl<const UNIT: u64> Time<UNIT> {
    pub(crate) fn from_nanos(nanos: u64) -> Self {
        Self { seconds: (nanos / SECOND).cast_signed(), fraction: nanos % SECOND / UNIT }
    }

    /// The sum of both fields in nanoseconds, or 0 if it is negative.
    pub(crate) fn lenient_nanos(self) -> u64 {
        let seconds = self.seconds.saturating_mul(SECOND.cast_signed());
        let fraction = self.fraction.cast_signed().saturating_mul(UNIT.cast_signed());
        u64::try_from(seconds.saturating_add(fraction)).unwrap_or(0)
    }

    /// The time in nanoseconds, or `EINVAL` if it is malformed.
    pub(crate) fn nanos(self) -> Result<u64, Errno> {
        let seconds = u64::try_from(self.seconds).map_err(|_| Errno::EINVAL)?;
        let fraction = self.fraction.saturating_mul(UNIT);

        // `select` accepts a million microseconds and more, and programs rely on that.
        if fraction >= SECOND && UNIT == 1 {
            return Err(Errno::EINVAL);
        }
        Ok(seconds.saturating_mul(SECOND).saturating_add(fraction))
    }
}

/// A set of signals, in which bit 0 is signal 1.
pub(crate) type SignalSet = u64;
