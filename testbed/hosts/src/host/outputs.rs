//! The files of `--output`. Programs write them privately, and they are copied out after the run.
//!
//! So a program can replace an output by a rename, but can remove nothing of the user's. And no run
//! sees the output of an earlier one.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use root::{Entry, Root};
use testbed::paths::{OUTPUT_MARK, real_path};
use walkdir::WalkDir;

use crate::error::{Error, unusable};

/// Lets each output be absent at first, or empty if it is a directory.
pub(crate) fn prepare(outputs: &[String], root: &mut Root) {
    for output in outputs {
        let entry = if output.ends_with('/') { Entry::EmptyDirectory } else { Entry::Hidden };
        root.put(root.seen_path(&real_path(output.as_ref())), entry);
    }
}

/// The path at which this process finds an output. `machine` leads to the root that has it.
pub(crate) fn locate(output: &str, root: &Root, machine: &Path) -> Option<PathBuf> {
    let seen = root.seen_path(&real_path(output.as_ref()));
    let written = PathBuf::from_iter(machine.iter().chain(seen.iter().skip(1)));

    // Seen from here, a link of the machine would lead to a file of the host.
    let has_link = written.ancestors().take_while(|dir| *dir != machine).any(Path::is_symlink);
    (!has_link).then_some(written)
}

/// Copies an output of a machine to the host, and returns the number of its files.
pub(crate) fn export(output: &str, root: &Root, machine: &Path) -> Result<usize, Error> {
    let Some(written) = locate(output, root, machine) else { return Ok(0) };
    let real = real_path(output.as_ref());

    let entries = WalkDir::new(&written).into_iter().flatten();
    let files = Vec::from_iter(entries.filter(|entry| entry.file_type().is_file()));
    for file in &files {
        let below = file.path().iter().skip(written.iter().count());
        let target = PathBuf::from_iter(real.iter().chain(below));
        replace(&real, &target, file.path()).map_err(unusable(&target))?;
    }

    if real.is_dir() {
        File::create(real.join(OUTPUT_MARK)).map_err(unusable(&real))?;
    }
    Ok(files.len())
}

/// Replaces a file of an output in one step, since other runs may write it at the same time.
fn replace(output: &Path, target: &Path, source: &Path) -> io::Result<()> {
    let dir = target.parent().unwrap_or(target);
    if dir.ancestors().take_while(|dir| dir.starts_with(output)).any(Path::is_symlink) {
        let why = format!("a symbolic link leads {} out of its output; remove it", dir.display());
        return Err(io::Error::new(io::ErrorKind::CrossesDevices, why));
    }
    fs::create_dir_all(dir)?;

    let mut copy =
        tempfile::Builder::new().permissions(Permissions::from_mode(0o666)).tempfile_in(dir)?;
    io::copy(&mut File::open(source)?, &mut copy)?;
    copy.persist(target)?;
    Ok(())
}
