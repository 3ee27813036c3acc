//! Reads that the tracer makes for a program.

use std::os::fd::OwnedFd;

use rustix::fs::{SeekFrom, seek, tell};

use crate::abi::Ptr;
use crate::call::{Call, Failure};

/// One step of `sendfile`. `take` gets at most `limit` bytes, and returns how many it has used.
pub(in crate::syscall) fn read_for_sendfile(
    call: &mut Call,
    file: &OwnedFd,
    offset: Ptr<u64>,
    limit: usize,
    take: impl FnOnce(&mut Call, &[u8]) -> Result<usize, Failure>,
) -> Result<usize, Failure> {
    let position = if offset.is_null() { tell(file)? } else { call.read(offset)? };
    let mut bytes = vec![0; limit];
    let length = rustix::io::pread(file, &mut bytes[..], position)?;
    if length == 0 {
        return Ok(0);
    }

    call.cluster.log.bytes(&bytes[..length]);
    let taken = take(call, &bytes[..length])?;
    if offset.is_null() {
        seek(file, SeekFrom::Start(position + taken as u64))?;
    } else {
        call.write(offset, position + taken as u64)?;
    }
    Ok(taken)
}
