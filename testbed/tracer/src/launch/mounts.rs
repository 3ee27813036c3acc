//! The directories of a machine, as steps for its `init`.
//!
//! One file system in memory has its private directories and its `/sys`. Its part of the run's
//! directory is mounted in its `/tmp`, so nothing is created on the real machine.

use std::collections::BTreeSet;
use std::ffi::CString;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use world::PRIVATE_DIRECTORIES;

use super::sysfs;
use crate::config::{Config, Machine, Overlay, Symlink};
use crate::error::Error;
use crate::init::{FIRST_FREE, Step, c_string};

/// Where programs see the directory of their run. The real machine needs no such path.
pub const MOUNT_POINT: &str = "/tmp/splitbrain-nodes";

const TMP: &str = "/tmp";
const RUN: &str = "/run";
const SYS: &str = "/sys";

/// The devices of a hermetic machine. None of them has a state.
const DEVICES: [&str; 5] = ["/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom"];

/// The default of [`Config::private_bytes_max`].
const PRIVATE_BYTES_MAX: u64 = 4 << 30;
/// A larger file is mounted, and not copied.
const COPY_BYTES_MAX: u64 = 16 << 20;

/// What the mounts of all machines have in common.
pub(super) struct Mounts {
    directory: PathBuf,
    seen_directory: PathBuf,
    /// The directories that are replaced.
    covered: Vec<&'static str>,
    visible: BTreeSet<PathBuf>,
    bytes_max: u64,
    is_hermetic: bool,
}

impl Mounts {
    pub(super) fn new(config: &Config, seen_directory: PathBuf) -> Self {
        // A link, such as one from `/var/tmp` to `/tmp`, stays a link.
        let is_directory = |path| fs::symlink_metadata(path).is_ok_and(|file| file.is_dir());
        let mut covered = [&PRIVATE_DIRECTORIES[..], &[SYS]].concat();
        covered.retain(|dir| *dir == TMP || is_directory(*dir));

        let is_hidden = |path: &&PathBuf| {
            covered.iter().any(|dir| path.starts_with(dir) && path != dir)
                && !path.starts_with(MOUNT_POINT)
                && (path.is_dir() || path.is_file())
        };
        Self {
            directory: config.directory.clone(),
            seen_directory,
            visible: config.visible.iter().filter(is_hidden).cloned().collect(),
            covered,
            bytes_max: config.private_bytes_max.unwrap_or(PRIVATE_BYTES_MAX),
            is_hermetic: config.is_hermetic,
        }
    }

    /// Whether an overlay on a directory would cover other mounts.
    fn has_mounts_in(&self, directory: &Path) -> bool {
        // `procfs-core` leaves spaces escaped, and refuses the table if one path is not UTF-8.
        let table = fs::read("/proc/self/mounts").unwrap_or_default();
        let table = String::from_utf8_lossy(&table);
        let mut real = table
            .lines()
            .filter_map(|line| line.split(' ').nth(1))
            .map(|path| PathBuf::from(path.replace("\\040", " ")));

        real.any(|path| path.starts_with(directory) && path != directory)
            || self.covered.iter().any(|path| Path::new(path).starts_with(directory))
    }

    pub(super) fn steps(&self, machine: &Machine) -> Result<Vec<Step>, Error> {
        let mut steps = Steps::default();
        steps.cover(&self.covered, self.bytes_max)?;
        if self.covered.contains(&RUN) {
            steps.fill_run()?;
        }
        if self.covered.contains(&SYS) {
            steps.fill_sys(machine)?;
        }

        for path in self.visible.iter().filter(|path| path.exists()) {
            match content_to_copy(path) {
                Some(content) => steps.file(path, content)?,
                None => steps.show(path, path)?,
            }
        }
        if let Some(link) =
            machine.symlink.as_ref().filter(|link| !link.target.starts_with(&link.path))
        {
            steps.symlink(link)?;
        }
        if let Some(overlay) = &machine.overlay
            && !self.has_mounts_in(&overlay.directory)
        {
            steps.overlay(overlay)?;
        }

        let mut writable = Vec::new();
        match &machine.directories {
            None => {
                steps.show(&self.directory, &self.seen_directory)?;
                writable.push(self.seen_directory.clone());
            }
            Some(names) => {
                for name in names {
                    steps.show(&self.directory.join(name), &self.seen_directory.join(name))?;
                    writable.push(self.seen_directory.join(name));
                }
            }
        }
        steps.changes.push(Step::Proc);

        if self.is_hermetic {
            writable.extend(self.covered.iter().filter(|dir| **dir != SYS).map(PathBuf::from));
            steps.protect_all_but(&writable)?;
        }
        Ok(steps.sources.into_iter().map(Step::Open).chain(steps.changes).collect())
    }
}

/// A single file may be an input, or what a run in real time has left. With a copy each, the
/// machines can read it, and cannot communicate through it.
fn content_to_copy(path: &Path) -> Option<Vec<u8>> {
    let file = path.metadata().ok()?;
    let is_data = file.is_file() && file.mode() & 0o111 == 0 && file.len() <= COPY_BYTES_MAX;
    if is_data { fs::read(path).ok() } else { None }
}

#[derive(Default)]
struct Steps {
    /// The real paths that are opened before any change.
    sources: Vec<CString>,
    changes: Vec<Step>,
    /// The directories that the changes provide.
    directories: BTreeSet<PathBuf>,
}

impl Steps {
    /// Replaces directories by empty ones. The first is `/tmp`.
    fn cover(&mut self, directories: &[&str], bytes_max: u64) -> Result<(), Error> {
        let options = c_string(format!("size={bytes_max}"))?;
        self.changes.push(Step::Tmpfs { path: c_string(TMP)?, options });

        // `/tmp` comes last, and hides the root of the file system.
        for (number, directory) in directories.iter().enumerate().rev() {
            let source = c_string(format!("{TMP}/{number}"))?;
            self.changes.push(Step::Directory(source.clone()));
            self.changes.push(Step::Bind { source, path: c_string(directory)? });
            self.directories.insert(directory.into());
        }
        Ok(())
    }

    /// Packages expect their directories, such as `/run/mysqld`. NixOS reaches all programs through
    /// a link.
    fn fill_run(&mut self) -> Result<(), Error> {
        for entry in fs::read_dir(RUN).into_iter().flatten().flatten() {
            let path = entry.path();
            if let Ok(target) = fs::read_link(&path) {
                self.changes
                    .push(Step::Symlink { target: c_string(target)?, path: c_string(path)? });
            } else if path.is_dir() {
                self.directory(&path)?;
            }
        }
        Ok(())
    }

    fn fill_sys(&mut self, machine: &Machine) -> Result<(), Error> {
        for directory in sysfs::EMPTY_DIRECTORIES {
            self.directory(&Path::new(SYS).join(directory))?;
        }
        for (path, line) in sysfs::files(machine) {
            self.file(&Path::new(SYS).join(path), line + "\n")?;
        }
        self.changes.push(Step::ReadOnly(c_string(SYS)?));
        Ok(())
    }

    /// Lets programs change nothing but these mounts, and use no devices but [`DEVICES`].
    fn protect_all_but(&mut self, writable: &[PathBuf]) -> Result<(), Error> {
        self.changes.push(Step::ProtectAll);
        for path in writable {
            self.changes.push(Step::AllowWrites(c_string(path)?));
        }

        for device in DEVICES.into_iter().filter(|device| Path::new(device).exists()) {
            let path = c_string(device)?;
            self.changes.push(Step::Bind { source: path.clone(), path: path.clone() });
            self.changes.push(Step::AllowDevice(path));
        }

        self.changes.push(Step::DropCapabilities);
        Ok(())
    }

    /// Mounts a file or a directory of the real machine.
    fn show(&mut self, real: &Path, seen: &Path) -> Result<(), Error> {
        if real.is_dir() {
            self.directory(seen)?;
        } else {
            self.file(seen, String::new())?;
        }

        let source = c_string(self.source(real)?)?;
        self.changes.push(Step::Bind { source, path: c_string(seen)? });
        Ok(())
    }

    fn overlay(&mut self, Overlay { directory, hidden }: &Overlay) -> Result<(), Error> {
        let upper = format!("{MOUNT_POINT}/.overlay/upper");
        let work = format!("{MOUNT_POINT}/.overlay/work");
        self.directory(upper.as_ref())?;
        self.directory(work.as_ref())?;

        // A directory comes before what is in it, and then nothing can be created there.
        let names = hidden.iter().flat_map(|path| path.strip_prefix(directory));
        for name in BTreeSet::from_iter(names) {
            if name.components().all(|part| matches!(part, Component::Normal(_))) {
                let path = Path::new(&upper).join(name);
                self.parents(&path)?;
                self.changes.push(Step::Whiteout(c_string(path)?));
            }
        }

        let lower = self.source(directory)?;
        let options = format!("lowerdir={lower},upperdir={upper},workdir={work},userxattr");
        self.changes
            .push(Step::Overlay { path: c_string(directory)?, options: c_string(options)? });
        Ok(())
    }

    /// Nothing may be created in a real directory, so one in memory takes its place, with mounts of
    /// all its entries.
    fn symlink(&mut self, Symlink { path, target }: &Symlink) -> Result<(), Error> {
        let real = path.ancestors().skip(1).find(|dir| dir.is_dir());
        let Some(real) = real.filter(|dir| dir.parent().is_some()) else { return Ok(()) };
        self.changes.push(Step::Tmpfs { path: c_string(real)?, options: c_string("size=1m")? });
        self.directories.insert(real.to_owned());

        let entries = fs::read_dir(real).into_iter().flatten().flatten().map(|entry| entry.path());
        for entry in BTreeSet::from_iter(entries.filter(|entry| !path.starts_with(entry))) {
            match fs::read_link(&entry) {
                Ok(target) => self.link(&entry, &target)?,
                Err(_) => self.show(&entry, &entry)?,
            }
        }
        self.link(path, target)
    }

    fn link(&mut self, path: &Path, target: &Path) -> Result<(), Error> {
        self.parents(path)?;
        self.changes.push(Step::Symlink { target: c_string(target)?, path: c_string(path)? });
        Ok(())
    }

    /// A path that leads to a real file even after it has been covered.
    fn source(&mut self, real: &Path) -> Result<String, Error> {
        let path = format!("/proc/self/fd/{}", FIRST_FREE + self.sources.len());
        self.sources.push(c_string(real)?);
        Ok(path)
    }

    fn directory(&mut self, path: &Path) -> Result<(), Error> {
        if self.directories.insert(path.to_owned()) {
            self.parents(path)?;
            self.changes.push(Step::Directory(c_string(path)?));
        }
        Ok(())
    }

    fn file(&mut self, path: &Path, content: impl Into<Vec<u8>>) -> Result<(), Error> {
        self.parents(path)?;
        self.changes.push(Step::File { path: c_string(path)?, content: content.into() });
        Ok(())
    }

    fn parents(&mut self, path: &Path) -> Result<(), Error> {
        path.parent().map_or(Ok(()), |parent| self.directory(parent))
    }
}
