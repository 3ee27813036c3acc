//! Tells a disk of the changes that it cannot undo: see [`Outside`].

use std::fs::{File, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use crate::abi::Ptr;
use crate::call::{Call, Failure};
use crate::disk::Outside;
use crate::files::seen_path;

fn with_outside(call: &Call, machine: usize, work: impl FnOnce(&mut Outside)) {
    if let Some(disk) = call.cluster.files.disk(Some(machine))
        && call.tracee.may_keep_data
    {
        work(&mut disk.cache().outside);
    }
}

/// Whether a file is in a directory that the caller's machine keeps in memory, such as `/tmp`.
pub(super) fn is_in_memory(call: &Call, file: &Metadata) -> bool {
    call.cluster.machines[call.tracee.machine].temporary_device() == Some(file.dev())
}

/// Applies `record` to a path that the caller changes, unless a power loss can reach that change.
pub(super) fn note(
    call: &Call,
    path: &Path,
    file: &Metadata,
    record: impl FnOnce(&mut Outside, &Path),
) {
    let own = call.tracee.machine;
    let can_hold_data = file.is_file() || file.is_dir() || file.is_symlink();
    if is_in_memory(call, file) || !can_hold_data {
        return;
    }

    let machine = match call.cluster.files.place(path) {
        // A change from another machine bypasses the cache of the disk.
        Some(place) if place.machine != own => place.machine,
        None if !call.cluster.files.is_in_a_disk(path) => own,
        _ => return,
    };
    with_outside(call, machine, |outside| record(outside, path));
}

/// Notes that the caller has tried to change a path that is read-only on its hermetic machine.
pub(super) fn note_refused(call: &Call, path: &Path) {
    // Python caches compiled modules there, and does well without.
    if !path.iter().any(|part| part == "__pycache__") {
        let path = path.components().collect();
        with_outside(call, call.tracee.machine, |outside| outside.refused = Some(path));
    }
}

/// Notes that the caller has created a file, if that is in the memory of its hermetic machine.
pub(super) fn note_temporary(call: &Call, path: &Path, file: &Metadata) {
    if call.cluster.is_hermetic && file.is_file() && is_in_memory(call, file) {
        with_outside(call, call.tracee.machine, |outside| outside.temporary = Some(path.into()));
    }
}

/// Notes that the caller can read what a regular file has held so far.
pub(super) fn note_read(call: &Call, file: &File) {
    let path = seen_path(file);
    let files = &call.cluster.files;
    let is_exempt = files.is_in_a_disk(&path) && files.place(&path).is_none();
    with_outside(call, call.tracee.machine, |outside| outside.note_read(path, is_exempt));
}

/// No disk follows extended attributes. Only those of the user can hold a program's data.
pub(super) fn note_attribute(call: &mut Call, file: &File, name: Ptr<u8>) -> Result<(), Failure> {
    let own = call.tracee.machine;
    let is_stored = !is_in_memory(call, &file.metadata()?);
    if is_stored && call.read_path(name)?.to_string_lossy().starts_with("user.") {
        with_outside(call, own, |outside| outside.note_written(&seen_path(file)));
    }
    Ok(())
}
