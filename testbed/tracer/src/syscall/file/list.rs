//! The entries of directories, with repeatable inode numbers and in a repeatable order.
//!
//! As on ext4, the order is that of a hash of the names, and the position in a directory is the
//! hash of the last name. So a program may change a directory while it reads it.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt as _;

use nix::errno::Errno;
use rustix::fs::{Dir, FileType, Mode, OFlags, SeekFrom, seek, tell};
use siphasher::sip::SipHasher13;

use super::target::Target;
use crate::abi::{Fd, Ptr};
use crate::call::{Call, Handled, Outcome};
use crate::files::{number_of, seen_path};
use crate::inodes::{FileId, Origin};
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

/// An entry of a directory, as the kernel lists it.
struct Listed {
    name: OsString,
    inode: u64,
    kind: FileType,
}

/// The entries after a position, in order.
fn entries_after(directory: &Target, start: u64) -> std::io::Result<Vec<Listed>> {
    if start >= END {
        return Ok(Vec::new());
    }

    // A descriptor of its own leaves the position of the program's alone.
    let own = rustix::fs::open(sys::path_of(&directory.file), OFlags::CLOEXEC, Mode::empty())?;
    let mut entries = Vec::new();
    for entry in Dir::new(own)?.flatten() {
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if position(name) > start {
            entries.push(Listed {
                name: name.to_owned(),
                inode: entry.ino(),
                kind: entry.file_type(),
            });
        }
    }
    entries.sort_by_cached_key(|entry| position(&entry.name));
    Ok(entries)
}

fn list(call: &mut Call, fd: Fd, buffer: Ptr<u8>, count: usize, layout: Layout) -> Handled {
    let directory = Target::of(call, fd)?;
    if directory.info.inode.origin == Origin::Kernel || !directory.metadata.is_dir() {
        return Ok(Outcome::Pass);
    }
    let real = sys::path_of(&directory.file);
    let seen = seen_path(&directory.file);

    let mut bytes = Vec::new();
    let mut next = END;
    for Listed { name, inode, kind } in entries_after(&directory, tell(&directory.file)?)? {
        if bytes.len() + entry_length(&name) > count {
            next = position(&name) - 1;
            break;
        }

        let path = match seen.parent() {
            Some(parent) if name == ".." => parent.to_owned(),
            _ if name == "." => seen.clone(),
            _ => seen.join(&name),
        };

        // The host's directories are large, so their entries are not looked up.
        let inode = if matches!(directory.info.inode.origin, Origin::Host { .. }) {
            number_of(&path)
        } else {
            // A directory can be listed even if it may not be searched.
            let listed = FileId { inode, ..directory.info.id };
            let id =
                fs::symlink_metadata(real.join(&name)).map_or(listed, |file| FileId::of(&file));

            let files = &mut call.cluster.files;
            let info = files.find(id, 1).unwrap_or_else(|| files.add_existing(id, &path));
            files.seen_id(info).inode
        };
        bytes.extend(encode(&name, inode, kind, layout));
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
fn encode(name: &OsStr, inode: u64, kind: FileType, layout: Layout) -> Vec<u8> {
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
    let mode = if kind == FileType::Unknown { 0 } else { kind.as_raw_mode() };
    entry.insert(type_at, (mode >> 12) as u8);
    entry
}
