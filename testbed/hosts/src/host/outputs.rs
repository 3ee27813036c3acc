//! The files of `--output`. Programs write them privately, and they are copied out after the run.
//!
//! So a program can replace an output by a rename, but can remove nothing of the user's. And no run
//! sees the output of an earlier one.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use root::{Entry, Root};
use testbed::paths::real_path;
use testbed::run::result::Failure;
use walkdir::WalkDir;

use crate::error::unusable;

/// Lets each output be absent at first, or empty if it is a directory.
pub(crate) fn prepare(outputs: &[String], root: &mut Root) {
    for output in outputs {
        let entry = if output.ends_with('/') { Entry::EmptyDirectory } else { Entry::Hidden };
        root.put(root.seen_path(&real_path(output.as_ref())), entry);
    }
}

/// Copies the outputs of a machine to the host. `machine` leads to its root.
pub(crate) fn export(outputs: &[String], root: &Root, machine: &Path) -> Result<(), Failure> {
    for output in outputs {
        let real = real_path(output.as_ref());
        let written =
            PathBuf::from_iter(machine.iter().chain(root.seen_path(&real).iter().skip(1)));

        // Seen from here, a link of the machine would lead to a file of the host.
        if written.ancestors().take_while(|dir| *dir != machine).any(Path::is_symlink) {
            continue;
        }

        for entry in
            WalkDir::new(&written).into_iter().flatten().filter(|it| it.file_type().is_file())
        {
            let below = entry.path().iter().skip(written.iter().count());
            let target = PathBuf::from_iter(real.iter().chain(below));
            replace(&real, &target, entry.path())
                .map_err(|error| Failure::Broken { what: unusable(&target)(error).to_string() })?;
        }
    }
    Ok(())
}

/// Replaces a file of an output in one step, since other runs may write it at the same time.
fn replace(output: &Path, target: &Path, source: &Path) -> io::Result<()> {
    let dir = target.parent().unwrap_or(target);
    if dir.ancestors().take_while(|dir| dir.starts_with(output)).any(Path::is_symlink) {
        return Err(io::Error::other("a symbolic link leads out of the output"));
    }
    fs::create_dir_all(dir)?;

    let mut copy =
        tempfile::Builder::new().permissions(Permissions::from_mode(0o666)).tempfile_in(dir)?;
    io::copy(&mut File::open(source)?, &mut copy)?;
    copy.persist(target)?;
    Ok(())
}
