//! Which arguments of a call are paths, for the [`Footprint`](crate::Footprint).

use std::fs;
use std::path::PathBuf;

use nix::libc;
use syscalls::Sysno;

use crate::abi::{Fd, Ptr};
use crate::call::Call;
use crate::footprint::Access;

/// The arguments that name a file. They are numbered from 0.
#[derive(Clone, Copy)]
enum Name {
    Path(usize),
    /// A directory, and in the next argument a path from there.
    At(usize),
    Descriptor(usize),
}

impl Name {
    /// The path that these arguments of a call name.
    fn read(self, call: &mut Call) -> Option<PathBuf> {
        let arguments = call.attempt.arguments();
        match self {
            Self::Path(path) => call.read_path_at(libc::AT_FDCWD, Ptr::new(arguments[path])).ok(),
            Self::At(dir) => {
                call.read_path_at(arguments[dir] as Fd, Ptr::new(arguments[dir + 1])).ok()
            }
            Self::Descriptor(fd) => {
                fs::read_link(format!("/proc/{}/fd/{}", call.pid, arguments[fd] as Fd)).ok()
            }
        }
    }
}

/// What a call does with its files.
#[derive(Clone, Copy)]
enum Effect {
    Reads,
    Lists,
    Changes,
    /// The argument `flags` decides.
    Opens {
        flags: usize,
    },
}

fn usage(call: Sysno) -> Option<(Effect, &'static [Name])> {
    use Effect::{Changes, Lists, Opens, Reads};
    use Name::{At, Descriptor, Path};
    use Sysno::*;

    Some(match call {
        open => (Opens { flags: 1 }, &[Path(0)]),
        openat => (Opens { flags: 2 }, &[At(0)]),
        getdents | getdents64 => (Lists, &[Descriptor(0)]),

        execve | stat | lstat | statfs | access | readlink | chdir | getxattr | lgetxattr
        | listxattr | llistxattr => (Reads, &[Path(0)]),
        execveat | newfstatat | statx | faccessat | faccessat2 | readlinkat => (Reads, &[At(0)]),

        creat | truncate | mkdir | rmdir | unlink | mknod | chmod | chown | lchown | utime
        | utimes | setxattr | lsetxattr | removexattr | lremovexattr => (Changes, &[Path(0)]),
        mkdirat | unlinkat | mknodat | fchmodat | fchmodat2 | fchownat | futimesat | utimensat => {
            (Changes, &[At(0)])
        }
        fchmod | fchown | fsetxattr | fremovexattr => (Changes, &[Descriptor(0)]),

        // A write through a new link would change its target.
        rename | link | symlink => (Changes, &[Path(0), Path(1)]),
        renameat | renameat2 | linkat => (Changes, &[At(0), At(2)]),
        symlinkat => (Changes, &[Path(0), At(1)]),
        _ => return None,
    })
}

/// Whether a call has to stop for the footprint.
pub(super) fn is_recorded(call: Sysno) -> bool {
    usage(call).is_some()
}

/// Adds the files of a call to the footprint, if that is recorded.
pub(super) fn record(call: &mut Call, id: u64) {
    if call.cluster.footprint.is_none() {
        return;
    }
    let Some((effect, names)) = Sysno::new(id as usize).and_then(usage) else { return };

    // Pipes and sockets have relative names. An empty path leaves a slash at the end.
    let named: Vec<PathBuf> = names
        .iter()
        .filter_map(|name| name.read(call))
        .filter(|path| path.is_absolute())
        .map(|path| path.components().collect())
        .collect();
    let files = &call.cluster.files;
    let paths: Vec<PathBuf> =
        named.into_iter().filter_map(|path| files.without_image(path)).collect();

    // No call names the interpreter of a script.
    let executable = fs::read_link(format!("/proc/{}/exe", call.pid));
    let executable = executable.ok().and_then(|path| files.without_image(path));
    let footprint = call.cluster.footprint.as_mut().expect("it is recorded");
    for path in paths.iter().cloned().chain(executable) {
        footprint.seen.entry(path).or_insert(Access::Named);
    }

    let arguments = call.attempt.arguments();
    let writing = libc::O_WRONLY | libc::O_RDWR | libc::O_CREAT | libc::O_TRUNC;
    match effect {
        Effect::Reads => {}
        Effect::Opens { flags } if arguments[flags] as i32 & writing == 0 => {}
        Effect::Opens { .. } | Effect::Changes => footprint.changed.extend(paths),
        Effect::Lists => {
            footprint.seen.extend(paths.into_iter().map(|path| (path, Access::Listed)))
        }
    }
}
