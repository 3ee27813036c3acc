//! What an overlay without privileges refuses, although the file system of the host allows it.

use std::path::Path;
use std::{fs, io};

/// Moves a directory of the host file by file, since `rename` fails with `EXDEV`. No program runs
/// meanwhile, so none can tell. As with `rename`, `to` may be an empty directory.
pub(super) fn move_directory(from: &Path, to: &Path) -> io::Result<()> {
    if to.exists() {
        fs::remove_dir(to)?;
    }
    fs::create_dir(to)?;

    for entry in Vec::from_iter(fs::read_dir(from)?) {
        let name = entry?.file_name();
        let [from, to] = [from, to].map(|dir| dir.join(&name));
        match fs::rename(&from, &to) {
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                move_directory(&from, &to)?
            }
            moved => moved?,
        }
    }

    fs::set_permissions(to, from.metadata()?.permissions())?;
    fs::remove_dir(from)
}
