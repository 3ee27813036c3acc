//! The ring of completion events of a context, which lies in the memory of its process.
//!
//! The id of a context is the address of its ring. libaio looks there to save a call, and some
//! programs take their events from it. So the ring is the only place that holds them.

use std::mem::offset_of;

use bytemuck::{Pod, Zeroable};
use nix::errno::Errno;
use nix::unistd::Pid;

use crate::abi::Ptr;
use crate::disk::PAGE;
use crate::sys;

/// The number by which programs recognize the layout.
const MAGIC: u32 = 0xa10a_10a1;

/// `struct io_event`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub(crate) struct IoEvent {
    pub(crate) data: u64,
    /// The address of the request.
    pub(crate) iocb: u64,
    /// A count, or the negated number of an error.
    pub(crate) result: i64,
    pub(crate) unused: i64,
}

/// `struct aio_ring`. The slots follow it.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct Header {
    id: u32,
    slots: u32,
    head: u32,
    tail: u32,
    magic: u32,
    compatible_features: u32,
    incompatible_features: u32,
    length: u32,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Ring {
    pub(crate) process: Pid,
    pub(crate) address: u64,
    pub(crate) bytes: u64,
}

impl Ring {
    /// The size of a ring for some requests. Like Linux, it has room for twice as many.
    pub(crate) fn bytes_for(requests: u32) -> u64 {
        let slots = 2 * requests as usize + 2;
        ((size_of::<Header>() + slots * size_of::<IoEvent>()) as u64).next_multiple_of(PAGE)
    }

    pub(crate) fn initialize(self) -> Result<(), Errno> {
        let header = Header {
            slots: self.slots(),
            magic: MAGIC,
            compatible_features: 1,
            length: size_of::<Header>() as u32,
            ..Header::zeroed()
        };
        sys::write(self.process, Ptr::new(self.address), &[header])
    }

    /// The number of further events that fit. One slot stays empty, to tell full from empty.
    pub(crate) fn room(self) -> Result<usize, Errno> {
        let Header { head, tail, .. } = self.header()?;
        Ok(((head + self.slots() - tail - 1) % self.slots()) as usize)
    }

    pub(crate) fn push(self, event: IoEvent) -> Result<(), Errno> {
        let tail = self.header()?.tail;
        sys::write(self.process, self.slot(tail), &[event])?;
        self.set_index(offset_of!(Header, tail), tail + 1)
    }

    /// Moves at most `limit` of the oldest events to an array of the process, and counts them.
    pub(crate) fn take(self, events: Ptr<IoEvent>, limit: usize) -> Result<usize, Errno> {
        let Header { head, tail, .. } = self.header()?;
        let indices = (head..).take_while(|index| index % self.slots() != tail).take(limit);
        let taken = indices
            .map(|index| sys::read(self.process, self.slot(index)))
            .collect::<Result<Vec<_>, _>>()?;

        sys::write(self.process, events, &taken)?;
        self.set_index(offset_of!(Header, head), head + taken.len() as u32)?;
        Ok(taken.len())
    }

    fn slots(self) -> u32 {
        ((self.bytes as usize - size_of::<Header>()) / size_of::<IoEvent>()) as u32
    }

    fn slot(self, index: u32) -> Ptr<IoEvent> {
        Ptr::<Header>::new(self.address).at(1).cast().at((index % self.slots()) as usize)
    }

    /// The header, with its indices in range whatever the program has stored in them.
    fn header(self) -> Result<Header, Errno> {
        let header: Header = sys::read(self.process, Ptr::new(self.address))?;
        Ok(Header { head: header.head % self.slots(), tail: header.tail % self.slots(), ..header })
    }

    fn set_index(self, field: usize, index: u32) -> Result<(), Errno> {
        sys::write(self.process, Ptr::new(self.address + field as u64), &[index % self.slots()])
    }
}
