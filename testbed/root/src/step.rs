//! The system calls that build a root.
//!
//! None of this allocates. It runs in the child of a `fork`, and another thread of the parent may
//! have held the lock of the allocator.

use std::ffi::{CStr, CString};
use std::fmt;
use std::os::fd::OwnedFd;

use nix::libc;
use rustix::fs::{
    self, CWD, FileType, Mode, OFlags, ResolveFlags, Timespec, Timestamps, XattrFlags,
};
use rustix::io::{Errno, Result};
use rustix::mount::{self, MountFlags, MountPropagationFlags, UnmountFlags};
use rustix::process::{chdir, pivot_root};

/// One change of a path.
pub(crate) struct Step {
    pub(crate) path: CString,
    pub(crate) action: Action,
    /// Whether the root is safe, and of use, even if this fails.
    pub(crate) is_optional: bool,
}

pub(crate) enum Action {
    Directory {
        mode: u32,
    },
    File {
        content: Vec<u8>,
        mode: u32,
    },
    Copy {
        source: CString,
    },
    Link {
        target: CString,
    },
    /// Marks a name as removed, in the upper directory of an overlay.
    Whiteout,
    /// Lets such a directory hide the lower one.
    Opaque,
    /// Keeps all further mounts from propagating to the host.
    MakePrivate,
    Mount {
        kind: &'static CStr,
        flags: MountFlags,
        options: CString,
    },
    /// Mounts a new `/proc`. Where a container forbids that, it binds the one of the host.
    Proc {
        of_host: CString,
    },
    Bind {
        source: CString,
    },
    ReadOnly {
        is_recursive: bool,
    },
    /// Makes the path the root. The former root goes to `old`, which is relative to it.
    Pivot {
        old: &'static CStr,
    },
    Unmount,
    /// Fails if the path leads through a symbolic link.
    RefuseLinks,
}

impl Step {
    pub(crate) fn perform(&self) -> Result<()> {
        let path = &*self.path;
        match &self.action {
            Action::Directory { mode } => fs::mkdir(path, Mode::from_raw_mode(*mode)),
            Action::File { content, mode } => {
                let written = rustix::io::write(create(path, *mode)?, content)?;
                if written == content.len() { Ok(()) } else { Err(Errno::NOSPC) }
            }
            Action::Copy { source } => copy(source, path),
            Action::Link { target } => fs::symlink(target, path),
            Action::Whiteout => fs::mknodat(CWD, path, FileType::CharacterDevice, Mode::empty(), 0),
            Action::Opaque => fs::setxattr(path, c"user.overlay.opaque", b"y", XattrFlags::empty()),
            Action::MakePrivate => mount::mount_change(
                path,
                MountPropagationFlags::PRIVATE | MountPropagationFlags::REC,
            ),
            Action::Mount { kind, flags, options } => {
                mount::mount(*kind, path, *kind, *flags, &**options)
            }
            Action::Proc { of_host } => {
                let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
                mount::mount(c"proc", path, c"proc", flags, None)
                    .or_else(|_| mount::mount_bind_recursive(of_host, path))
            }
            Action::Bind { source } => mount::mount_bind_recursive(source, path),
            Action::ReadOnly { is_recursive } => make_read_only(path, *is_recursive),
            Action::Pivot { old } => chdir(path).and_then(|()| pivot_root(c".", *old)),
            Action::Unmount => mount::unmount(path, UnmountFlags::DETACH),
            Action::RefuseLinks => {
                let flags = OFlags::PATH | OFlags::CLOEXEC;
                fs::openat2(CWD, path, flags, Mode::empty(), ResolveFlags::NO_SYMLINKS).map(drop)
            }
        }
    }
}

/// Says what the action does, up to its path.
impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Mount { kind, .. } => return write!(f, "mounting {} at", kind.to_string_lossy()),
            Self::Directory { .. } | Self::File { .. } | Self::Link { .. } => "creating",
            Self::Copy { .. } => "copying",
            Self::Whiteout | Self::Opaque => "hiding",
            Self::Proc { .. } | Self::Bind { .. } | Self::RefuseLinks => "mounting",
            Self::MakePrivate | Self::ReadOnly { .. } => "changing the mount",
            Self::Pivot { .. } => "pivot_root to",
            Self::Unmount => "unmounting",
        })
    }
}

fn create(path: &CStr, mode: u32) -> Result<OwnedFd> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    fs::open(path, flags, Mode::from_raw_mode(mode))
}

/// Copies a file with its permissions and its time, on which caches of compiled code depend.
fn copy(source: &CStr, path: &CStr) -> Result<()> {
    let source = match fs::open(source, OFlags::CLOEXEC, Mode::empty()) {
        Err(Errno::NOENT) => return Ok(()), // The host has just removed it.
        opened => opened?,
    };
    let status = fs::fstat(&source)?;

    let copy = create(path, status.st_mode & 0o777)?;
    while fs::sendfile(&copy, &source, None, 1 << 20)? > 0 {}

    let time = Timespec { tv_sec: status.st_mtime, tv_nsec: status.st_mtime_nsec as _ };
    fs::futimens(&copy, &Timestamps { last_access: time, last_modification: time })
}

/// Unlike a remount, `mount_setattr` leaves the other flags alone, which the host may have locked.
#[expect(unsafe_code)]
fn make_read_only(path: &CStr, is_recursive: bool) -> Result<()> {
    let flags = if is_recursive { libc::AT_RECURSIVE } else { 0 };
    let attributes = libc::mount_attr {
        attr_set: libc::MOUNT_ATTR_RDONLY,
        attr_clr: 0,
        propagation: 0,
        userns_fd: 0,
    };

    // SAFETY: The path ends with a zero, and the attributes have the stated size.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            libc::AT_FDCWD as isize,
            path.as_ptr(),
            flags as usize,
            &raw const attributes,
            size_of_val(&attributes),
        )
    };
    if result == 0 { Ok(()) } else { Err(Errno::from_raw_os_error(nix::Error::last_raw())) }
}
