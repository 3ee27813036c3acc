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

/// A control message.
pub(super) struct Control {
    pub(super) level: i32,
    pub(super) kind: i32,
    pub(super) data: Vec<u8>,
}

impl Header {
    pub(in crate::syscall) fn buffers(&self, call: &Call) -> Result<Vec<IoVec>, Errno> {
        call.read_buffers(Ptr::new(self.buffers), self.buffer_count)
    }

    pub(super) fn controls(&self, call: &Call) -> Result<Vec<Control>, Errno> {
        let control: Vec<u8> = call.read_array(Ptr::new(self.control.base), self.control.length)?;
        let mut rest = &control[..];
        let mut controls = Vec::new();

        while let Ok(ControlHeader { length, level, kind }) = leading(rest) {
            let data = rest.get(size_of::<ControlHeader>()..length).ok_or(Errno::EINVAL)?;
            controls.push(Control { level, kind, data: data.to_vec() });
            rest = rest.get(length.next_multiple_of(CONTROL_ALIGNMENT)..).unwrap_or_default();
        }
        Ok(controls)
    }

    /// The descriptors in its `SCM_RIGHTS` messages.
    pub(super) fn rights(&self, call: &Call) -> Result<Vec<Fd>, Errno> {
        let mut rights = Vec::new();
        for Control { level, kind, data } in self.controls(call)? {
            if level == libc::SOL_SOCKET && kind == libc::SCM_RIGHTS {
                let (descriptors, _) = data.as_chunks::<{ size_of::<Fd>() }>();
                rights.extend(descriptors.iter().map(|bytes| pod_read_unaligned::<Fd>(bytes)));
            }
        }
        Ok(rights)
    }

    /// Returns control messages to the caller. The last one that has any room may be cut short.
    pub(super) fn set_controls(&mut self, call: &Call, controls: &[Control]) -> Result<(), Errno> {
        let mut bytes = Vec::new();
        for &Control { level, kind, ref data } in controls {
            let whole = size_of::<ControlHeader>() + data.len();
            let length = whole.min(self.control.length.saturating_sub(bytes.len()));
            if length < whole {
                self.flags |= libc::MSG_CTRUNC;
            }
            if length >= size_of::<ControlHeader>() {
                bytes.extend([bytes_of(&ControlHeader { length, level, kind }), data].concat());
                bytes.resize(bytes.len().next_multiple_of(CONTROL_ALIGNMENT), 0);
            }
        }

        self.control.length = call.scatter(&[self.control], 0, &bytes)?;
        Ok(())
    }
}

impl BatchEntry {
    /// Tells the caller how many bytes of a message were transferred.
    pub(super) fn set_length(call: &Call, entry: Ptr<Self>, length: usize) -> Result<(), Errno> {
        call.write(entry.cast::<u8>().at(offset_of!(Self, length)).cast(), length as u32)
    }
}
