//! The steps that build a [`Root`] in a new mount namespace.
//!
//! They work on a stage in memory, so nothing is created on the host:
//!
//! ```text
//! /.host    the host's root, until the end
//! /.layer   the private layer. Its directory D is the upper layer of the overlay at D
//! /.work    the work directories of the overlays
//! /.root    the private layer again, with the mounts on it. It becomes the root
//! ```
//!
//! For a container, `/.root` is an overlay of `/.layer` and the image.

use std::ffi::{CStr, CString, OsStr};
use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use rustix::mount::MountFlags;
use rustix::process::umask;

use crate::container::{Container, VolumeSource};
use crate::entry::Entry;
use crate::step::{Action, Step};
use crate::tree::Root;
use crate::{SHARED_MEMORY, TEMPORARY, is_temporary};

const HOST: &str = "/.host";
const LAYER: &str = "/.layer";
const WORK: &str = "/.work";
const ROOT: &str = "/.root";

/// The parts of `/proc` through which root could change the host, even without capabilities.
const SETTINGS: [&str; 5] = ["bus", "fs", "irq", "sys", "sysrq-trigger"];

/// The one setting that stays writable. It belongs to the PID namespace.
const LAST_PID: &str = "/proc/sys/kernel/ns_last_pid";

/// The prepared system calls that build a [`Root`]. To perform them allocates no memory.
#[derive(Default)]
pub struct Mounts {
    steps: Vec<Step>,
    /// The index of the step that leaves the stage.
    pivot: usize,
    /// The index of the first step that each boot repeats.
    boot: usize,
}

/// A step that has failed. [`Mounts::explain`] puts it into words.
#[derive(Clone, Copy, Debug)]
pub struct Failure {
    /// Its index.
    pub step: usize,
    /// The number of its error.
    pub errno: i32,
}

impl Mounts {
    /// Prepares the steps for a root.
    pub fn of(root: &Root) -> Self {
        let is_of_boot = |path: &Path| path.parent().is_some_and(is_temporary);
        let entries = root.entries.iter().filter(|(path, _)| path.parent().is_some());
        let (of_boot, lasting): (Vec<_>, Vec<_>) = entries.partition(|(path, _)| is_of_boot(path));

        let mut mounts = Self::default();
        mounts.create_stage(root.bytes_max);

        // An overlay's upper directory must not change once it is mounted.
        for (path, entry) in &lasting {
            mounts.create(within(LAYER, path), entry, is_in_overlay(root, path));
        }
        match &root.container {
            Some(container) => mounts.mount_image(&container.image),
            None => mounts.bind(LAYER, ROOT),
        }
        for (path, entry) in &lasting {
            mounts.mount_privately(path, entry);
        }
        mounts.mount_kernel(root.is_read_only);

        if root.is_read_only {
            mounts.push(ROOT, Action::ReadOnly { is_recursive: true });
        }
        for (path, entry) in &lasting {
            if let Entry::Shared(source) = entry {
                // A machine that runs already may have put a link in its place.
                mounts.push(within(HOST, source), Action::RefuseLinks);
                mounts.bind(within(HOST, source), within(ROOT, path));
            }
        }

        // This leaves the stage on top of the new root, from where it goes with the host's root.
        mounts.pivot = mounts.steps.len();
        mounts.push(ROOT, Action::Pivot { old: c"." });
        mounts.push(".", Action::Unmount);

        mounts.boot = mounts.steps.len();
        match &root.container {
            Some(container) => mounts.renew_volumes(container, root.bytes_max),
            None => mounts.renew_temporary(root.bytes_max),
        }
        for (path, entry) in of_boot {
            mounts.create(path.clone(), entry, false);
        }
        mounts
    }

    /// Builds the root, and makes it that of the calling thread, which must be alone in a new mount
    /// namespace. Returns the private layer as a directory without mounts.
    ///
    /// # Errors
    /// If Linux refuses a step. The thread must then start no program.
    pub fn enter(&self) -> Result<OwnedFd, Failure> {
        self.perform(0..self.pivot)?;
        let layer = rustix::fs::open(LAYER, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())
            .map_err(|errno| Failure { step: self.pivot, errno: errno.raw_os_error() })?;
        self.perform(self.pivot..self.steps.len())?;
        Ok(layer)
    }

    /// Gives the root of the calling thread new [`TEMPORARY`] directories, or mounts its volumes
    /// again.
    ///
    /// # Errors
    /// If Linux refuses a step.
    pub fn reboot(&self) -> Result<(), Failure> {
        self.perform(self.boot..self.steps.len())
    }

    /// Says which step has failed, and why.
    pub fn explain(&self, failure: Failure) -> io::Error {
        let Step { path, action, .. } = &self.steps[failure.step];
        let path = path.to_string_lossy();
        let seen = Path::new("/")
            .join([HOST, LAYER, ROOT].into_iter().fold(&*path, str::trim_start_matches));

        let error = io::Error::from_raw_os_error(failure.errno);
        io::Error::new(error.kind(), format!("{action} {} fails: {error}", seen.display()))
    }

    fn perform(&self, steps: Range<usize>) -> Result<(), Failure> {
        umask(Mode::empty());
        for index in steps {
            let step = &self.steps[index];
            if let Err(errno) = step.perform()
                && !step.is_optional
            {
                return Err(Failure { step: index, errno: errno.raw_os_error() });
            }
        }

        // Programs inherit this mask, whatever that of the user is.
        umask(Mode::WGRP | Mode::WOTH);
        Ok(())
    }

    fn create_stage(&mut self, bytes_max: u64) {
        self.push("/", Action::MakePrivate);

        // Any directory will do, since the stage moves away from it at once.
        self.mount(c"tmpfs", "/dev", format!("size={bytes_max}"));
        for dir in [HOST, LAYER, WORK, ROOT] {
            self.push(within("/dev", dir), Action::Directory { mode: 0o755 });
        }
        self.push("/dev", Action::Pivot { old: c".host" });
    }

    /// Creates an entry, or the point at which it is mounted.
    fn create(&mut self, path: PathBuf, entry: &Entry, is_in_overlay: bool) {
        let action = match entry {
            Entry::File(text) => {
                let mode = if text.starts_with("#!") { 0o755 } else { 0o644 };
                Action::File { content: text.clone().into(), mode }
            }
            Entry::Link(target) => Action::Link { target: c_string(target) },
            Entry::Hidden if is_in_overlay => Action::Whiteout,
            Entry::Hidden => return,
            Entry::Copy(source) => Action::Copy { source: c_string(within(HOST, source)) },
            Entry::ReadOnly(source) if !source.is_dir() => {
                Action::File { content: Vec::new(), mode: 0o644 }
            }
            Entry::Directory
            | Entry::EmptyDirectory
            | Entry::ReadOnlyDirectory
            | Entry::Overlay { .. }
            | Entry::ReadOnly(_)
            | Entry::Shared(_) => Action::Directory { mode: 0o755 },
        };
        self.push(&path, action);

        // Before Linux 6.6, tmpfs has no such attributes.
        if *entry == Entry::EmptyDirectory && is_in_overlay {
            self.push(path, Action::Opaque).is_optional = true;
        }
    }

    /// Adds the mount of an entry, if it has one through which no change reaches the host.
    fn mount_privately(&mut self, path: &Path, entry: &Entry) {
        let point = within(ROOT, path);
        match entry {
            Entry::Overlay { source, is_optional } => {
                self.overlay(&point, &[&within(HOST, source)], &within(LAYER, path)).is_optional =
                    *is_optional;
            }
            Entry::ReadOnly(source) => {
                self.bind(within(HOST, source), &point);
                self.push(point, Action::ReadOnly { is_recursive: true });
            }
            Entry::ReadOnlyDirectory => self.protect(&point),
            _ => {}
        }
    }

    /// Puts the entries on top of an image. The upper layer is another directory, since those of
    /// the other overlays must not be within it.
    fn mount_image(&mut self, image: &Path) {
        let upper = Path::new(WORK).join("upper");
        self.push(&upper, Action::Directory { mode: 0o755 });
        self.overlay(ROOT.as_ref(), &[LAYER.as_ref(), &within(HOST, image)], &upper);
    }

    /// Mounts an overlay. The topmost of its lower layers comes first.
    fn overlay(&mut self, point: &Path, lower: &[&Path], upper: &Path) -> &mut Step {
        let work = format!("{WORK}/{}", self.steps.len());
        self.push(&work, Action::Directory { mode: 0o755 });

        let mut options = format!("userxattr,workdir={work},lowerdir=").into_bytes();
        options.extend(Vec::from_iter(lower.iter().copied().map(escaped)).join(&b':'));
        options.extend(b",upperdir=");
        options.extend(escaped(upper));
        self.mount(c"overlay", point, OsStr::from_bytes(&options))
    }

    /// Mounts `/proc` and the terminals.
    fn mount_kernel(&mut self, is_read_only: bool) {
        self.push(within(ROOT, "/proc"), Action::Proc { of_host: c_string(within(HOST, "/proc")) });
        if is_read_only {
            return;
        }

        if Path::new(LAST_PID).exists() {
            self.bind(within(ROOT, LAST_PID), within(ROOT, LAST_PID));
        }
        for setting in SETTINGS.map(|name| Path::new("/proc").join(name)) {
            if setting.exists() {
                self.protect(&within(ROOT, setting));
            }
        }

        let options = c"newinstance,ptmxmode=666,mode=620".to_owned();
        let terminals = Action::Mount { kind: c"devpts", flags: MountFlags::NOSUID, options };
        self.push(within(ROOT, "/dev/pts"), terminals);
    }

    /// Replaces the temporary directories by those of one new file system.
    fn renew_temporary(&mut self, bytes_max: u64) {
        let [tmp, ..] = TEMPORARY;
        for dir in TEMPORARY.into_iter().chain([tmp]) {
            self.push(dir, Action::Unmount).is_optional = true; // The first boot finds none.
        }

        // `/tmp` comes last, and covers the root of that file system.
        self.mount(c"tmpfs", tmp, format!("size={bytes_max}"));
        for (number, dir) in TEMPORARY.into_iter().enumerate().rev() {
            let source = format!("{tmp}/{number}");
            self.push(&source, Action::Directory { mode: 0o1777 });
            self.bind(source, dir);
        }
    }

    /// Mounts the volumes of a container anew. Those in memory share one new file system.
    fn renew_volumes(&mut self, container: &Container, bytes_max: u64) {
        let targets = container.volumes.iter().rev().map(|volume| &*volume.target);
        for dir in [Path::new(SHARED_MEMORY); 2].into_iter().chain(targets) {
            self.push(dir, Action::Unmount).is_optional = true; // The first boot finds none.
        }

        self.mount(c"tmpfs", SHARED_MEMORY, format!("size={bytes_max}"));
        for volume in &container.volumes {
            self.create_missing(&volume.target, matches!(volume.source, VolumeSource::File(_)));
            match &volume.source {
                VolumeSource::Directory(source) | VolumeSource::File(source) => {
                    self.bind(source, &volume.target);
                }
                VolumeSource::Memory => self.bind_memory(&volume.target),
            }
        }
        self.create_missing(&container.working_dir, false);
        self.create_missing("/.dockerenv".as_ref(), true); // Programs look for it.
        self.bind_memory(SHARED_MEMORY.as_ref());

        // Until now, a mount point may have been missing in one.
        for volume in container.volumes.iter().filter(|volume| volume.is_read_only) {
            self.push(&volume.target, Action::ReadOnly { is_recursive: false });
        }
        if container.is_read_only {
            self.push("/", Action::ReadOnly { is_recursive: false });
        }
    }

    /// Mounts a new directory of the file system at [`SHARED_MEMORY`].
    fn bind_memory(&mut self, target: &Path) {
        let source = format!("{SHARED_MEMORY}/{}", self.steps.len());
        self.push(&source, Action::Directory { mode: 0o1777 });
        self.bind(source, target);
    }

    /// Creates a directory or a file, and the directories above it, unless they exist.
    fn create_missing(&mut self, path: &Path, is_file: bool) {
        for part in Vec::from_iter(path.ancestors()).into_iter().rev().skip(1) {
            let action = if is_file && part == path {
                Action::File { content: Vec::new(), mode: 0o644 }
            } else {
                Action::Directory { mode: 0o755 }
            };
            self.push(part, action).is_optional = true;
        }
    }

    /// Makes a path read-only, but not the mounts below it.
    fn protect(&mut self, path: &Path) {
        self.bind(path, path);
        self.push(path, Action::ReadOnly { is_recursive: false });
    }

    fn mount(
        &mut self,
        kind: &'static CStr,
        path: impl AsRef<OsStr>,
        options: impl AsRef<OsStr>,
    ) -> &mut Step {
        let flags = MountFlags::NOSUID | MountFlags::NODEV;
        self.push(path, Action::Mount { kind, flags, options: c_string(options) })
    }

    fn bind(&mut self, source: impl AsRef<OsStr>, path: impl AsRef<OsStr>) {
        self.push(path, Action::Bind { source: c_string(source) });
    }

    fn push(&mut self, path: impl AsRef<OsStr>, action: Action) -> &mut Step {
        self.steps.push_mut(Step { path: c_string(path), action, is_optional: false })
    }
}

/// Whether the host's files show through at a path, unless something hides them.
fn is_in_overlay(root: &Root, path: &Path) -> bool {
    let mut above = path.ancestors().skip(1).filter_map(|dir| root.entries.get(dir));
    matches!(above.find(|entry| **entry != Entry::Directory), Some(Entry::Overlay { .. }))
}

/// An absolute path below another root.
fn within(root: &str, path: impl AsRef<Path>) -> PathBuf {
    Path::new(root).join(path.as_ref().strip_prefix("/").expect("the path is absolute"))
}

/// A path for the options of an overlay.
fn escaped(path: &Path) -> Vec<u8> {
    let mut escaped = Vec::new();
    for byte in path.as_os_str().as_bytes() {
        if b"\\,:".contains(byte) {
            escaped.push(b'\\');
        }
        escaped.push(*byte);
    }
    escaped
}

fn c_string(text: impl AsRef<OsStr>) -> CString {
    CString::new(text.as_ref().as_bytes()).expect("no path has a zero byte")
}
