//! The entries of the run's directories, with repeatable inode numbers and in a repeatable order.
//!
//! As on ext4, the order is that of a hash of the names, and the position in a directory is the
//! hash of the last name. So a program may change a directory while it reads it.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::fs::MetadataExt as _;

use nix::errno::Errno;
use nix::libc;
use rustix::fs::{SeekFrom, seek, tell};
use siphasher::sip::SipHasher13;

use super::target::Target;
use crate::abi::{Fd, Ptr};
use crate::call::{Call, Handled, Outcome};
use crate::files::seen_path;
use crate::inodes::Origin;
use crate::sys;

/// The position after the last entry. Every file system can seek this far.
const END: u64 = 1 << 40;

/// Bytes of an entry besides its name: inode, position, length, type and the zero of the name.
const OVERHEAD: usize = 20;

/// Where an entry has the type of its file.
#[derive(Clone, Copy)]
enum Layout {
    TypeBeforeName,
    TypeAtEnd,
}

pub(in crate::syscall) fn getdents(
    call: &mut Call,
    fd: Fd,
    buffer: Ptr<u8>,
    count: u32,
) -> Handled {
    list(call, fd, buffer, count as usize, Layout::TypeAtEnd)
}

pub(in crate::syscall) fn getdents64(
    call: &mut Call,
    fd: Fd,
    buffer: Ptr<u8>,
    count: u32,
) -> Handled {
    list(call, fd, buffer, count as usize, Layout::TypeBeforeName)
}

/// The position after an entry.
fn position(name: &OsStr) -> u64 {
    match name.as_encoded_bytes() {
        b"." => 1,
        b".." => 2,
        name => 3 + SipHasher13::new().hash(name) % (END - 3),
    }
}

/// The names after a position, in order.
fn names_after(directory: &Target, start: u64) -> std::io::Result<Vec<OsString>> {
    if start >= END {
        return Ok(Vec::new());
    }

    let entries = fs::read_dir(sys::path_of(&directory.file))?.flatten();
    let mut names: Vec<OsString> = entries
        .map(|entry| entry.file_name())
        .chain([".".into(), "..".into()])
        .filter(|name| position(name) > start)
        .collect();
    names.sort_by_cached_key(|name| position(name));
    Ok(names)
}

fn list(call: &mut Call, fd: Fd, buffer: Ptr<u8>, count: usize, layout: Layout) -> Handled {
    let directory = Target::of(call, fd)?;
    if directory.info.inode.origin != Origin::Run || !directory.metadata.is_dir() {
        return Ok(Outcome::Pass);
    }
    let real = sys::path_of(&directory.file);
    let seen = seen_path(&directory.file);

    let mut bytes = Vec::new();
    let mut next = END;
    for name in names_after(&directory, tell(&directory.file)?)? {
        if bytes.len() + entry_length(&name) > count {
            next = position(&name) - 1;
            break;
        }

        let metadata = fs::symlink_metadata(real.join(&name))?;
        let path = || match seen.parent() {
            Some(parent) if name == ".." => parent.to_owned(),
            _ => seen.join(&name),
        };
        let info = call.cluster.files.register(&metadata, path);
        let inode = call.cluster.files.seen_id(info).inode;
        bytes.extend(encode(&name, inode, metadata.mode(), layout));
    }

    // The buffer is too small for a single entry.
    if bytes.is_empty() && next != END {
        return Err(Errno::EINVAL.into());
    }
    call.write_array(buffer, &bytes)?;
    seek(&directory.file, SeekFrom::Start(next))?;
    Ok(Outcome::Return(bytes.len() as i64))
}

/// Bytes of the entry with this name, including its padding.
fn entry_length(name: &OsStr) -> usize {
    (OVERHEAD + name.len()).next_multiple_of(8)
}

/// `struct linux_dirent` or `struct linux_dirent64`.
fn encode(name: &OsStr, inode: u64, mode: u32, layout: Layout) -> Vec<u8> {
    let length = entry_length(name);
    let mut entry = inode.to_ne_bytes().to_vec();
    entry.extend(position(name).to_ne_bytes());
    entry.extend((length as u16).to_ne_bytes());

    let type_at = match layout {
        Layout::TypeBeforeName => entry.len(),
        Layout::TypeAtEnd => length - 1,
    };
    entry.extend(name.as_encoded_bytes());
    entry.resize(length - 1, 0);

    // The `DT_*` types are the upper bits of the mode.
    entry.insert(type_at, ((mode & libc::S_IFMT) >> 12) as u8);
    entry
}
