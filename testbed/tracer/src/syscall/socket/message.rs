//! `struct msghdr`, and the control messages that it points to.

use std::mem::offset_of;

use bytemuck::{Pod, Zeroable, bytes_of, pod_read_unaligned};
use nix::errno::Errno;
use nix::libc;

use super::address::leading;
use crate::abi::{Fd, IoVec, Ptr};
use crate::call::Call;

/// Control messages begin at multiples of this.
const CONTROL_ALIGNMENT: usize = size_of::<usize>();

/// `struct msghdr`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub(in crate::syscall) struct Header {
    pub(super) name: u64,
    pub(super) name_length: u32,
    name_padding: u32,
    buffers: u64,
    buffer_count: usize,
    pub(super) control: IoVec,
    pub(super) flags: i32,
    flags_padding: u32,
}

/// `struct mmsghdr`.
#[repr(C)]
pub(in crate::syscall) struct BatchEntry {
    header: Header,
    length: u32,
}

/// `struct cmsghdr`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct ControlHeader {
    /// Bytes of this header and of its data.
    length: usize,
    level: i32,
    kind: i32,
}

impl Header {
    pub(in crate::syscall) fn buffers(&self, call: &Call) -> Result<Vec<IoVec>, Errno> {
        call.read_buffers(Ptr::new(self.buffers), self.buffer_count)
    }

    /// The descriptors in its `SCM_RIGHTS` messages.
    pub(super) fn rights(&self, call: &Call) -> Result<Vec<Fd>, Errno> {
        let control: Vec<u8> = call.read_array(Ptr::new(self.control.base), self.control.length)?;
        let mut rest = &control[..];
        let mut rights = Vec::new();

        while let Ok(ControlHeader { length, level, kind }) = leading(rest) {
            let data = rest.get(size_of::<ControlHeader>()..length).ok_or(Errno::EINVAL)?;
            if level == libc::SOL_SOCKET && kind == libc::SCM_RIGHTS {
                rights.extend(data.chunks_exact(size_of::<Fd>()).map(pod_read_unaligned::<Fd>));
            }
            rest = rest.get(length.next_multiple_of(CONTROL_ALIGNMENT)..).unwrap_or_default();
        }
        Ok(rights)
    }
}

impl BatchEntry {
    /// Tells the caller how many bytes of a message were transferred.
    pub(super) fn set_length(call: &Call, entry: Ptr<Self>, length: usize) -> Result<(), Errno> {
        call.write(entry.cast::<u8>().at(offset_of!(Self, length)).cast(), length as u32)
    }
}

pub(super) fn control_message(level: i32, kind: i32, data: &[u8]) -> Vec<u8> {
    let length = size_of::<ControlHeader>() + data.len();
    let mut message = [bytes_of(&ControlHeader { length, level, kind }), data].concat();
    message.resize(length.next_multiple_of(CONTROL_ALIGNMENT), 0);
    message
}
