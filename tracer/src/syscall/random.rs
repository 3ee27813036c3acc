//! Random bytes. They come from the seed of the program.

use rand::RngCore as _;
use rustix::fs::{FileType, Stat, makedev};

use crate::abi::{IoVec, Ptr};
use crate::call::{Call, Handled, Outcome, TRANSFER_MAX};

pub(super) fn getrandom(call: &mut Call, buffer: Ptr<u8>, length: usize) -> Handled {
    read(call, &[IoVec::new(buffer, length)])
}

/// Whether a file is `/dev/random` or `/dev/urandom`.
pub(super) fn is_device(status: &Stat) -> bool {
    FileType::from_raw_mode(status.st_mode) == FileType::CharacterDevice
        && [makedev(1, 8), makedev(1, 9)].contains(&status.st_rdev)
}

pub(super) fn read(call: &mut Call, buffers: &[IoVec]) -> Handled {
    let mut bytes = vec![0; IoVec::total(buffers).min(TRANSFER_MAX)];
    call.program.random.fill_bytes(&mut bytes);
    Ok(Outcome::Return(call.scatter(buffers, 0, &bytes)? as i64))
}
