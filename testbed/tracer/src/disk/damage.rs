//! What happens to the files while no program runs: power losses, bit flips and replacement.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha12Rng;
use walkdir::WalkDir;

use super::cache::{Cache, DiskFailure};
use super::change::PAGE;
use super::confined::{check_links, check_root, resolve};
use super::crash::{Crash, Survival};
use super::journal::Journal;
use super::loss::{BitFlip, Loss, Spared};
use crate::inodes::FileId;
use crate::sys::path_of;

/// A file of the disk.
pub(super) struct DiskFile {
    /// Its path relative to the disk's directory.
    pub(super) name: PathBuf,
    /// If that name was removed, the path of a descriptor that keeps the file.
    kept_at: Option<PathBuf>,
    pub(super) metadata: Metadata,
}

impl Cache {
    /// All that is below a directory of the disk, in the order of the paths.
    fn walk(&self, dir: &Path) -> Vec<DiskFile> {
        let root = &self.config.directory;
        let entries = WalkDir::new(root.join(dir)).min_depth(1).sort_by_file_name();
        entries
            .into_iter()
            .flatten()
            .filter_map(|entry| {
                let name = entry.path().strip_prefix(root).ok()?.to_owned();
                let metadata = entry.path().symlink_metadata().ok()?;
                Some(DiskFile { name, metadata, kept_at: None })
            })
            .collect()
    }

    pub(super) fn regular_files(&self) -> Vec<DiskFile> {
        let mut files = self.walk(Path::new(""));
        files.retain(|file| file.metadata.is_file() && !self.config.exempt.contains(&file.name));
        files
    }

    /// Opens a file that is to be damaged, unless it may also be outside the run.
    pub(super) fn open(&self, name: &Path) -> io::Result<File> {
        let file = resolve(&self.config.directory, name)?;
        check_links(&self.run_directory, name, &file.metadata()?, 1)?;
        open_for_writing(&path_of(&file))
    }

    /// The power loss that would happen now.
    fn crash(&self, rng: &mut ChaCha12Rng) -> Crash<'_> {
        let torn = self.armed.get(&DiskFailure::TornWrite).and_then(|armed| armed.triggered_at);
        let default = torn.map_or(Survival::Nothing, |_| Survival::draw(rng));
        Crash {
            survival: self.config.survival.unwrap_or(default),
            torn,
            appends_leave_zeros: self.config.appends_leave_zeros,
            has_journal: self.has_journal(),
            progress: self.journal.progress,
            synced: &self.synced,
        }
    }

    pub(super) fn lose_power(&mut self, now: Duration) -> io::Result<Vec<Loss>> {
        check_root(&self.config.directory)?;
        self.find_all_stores();
        self.shadows.clear();
        self.advance(now);
        self.background.clear();
        self.transfers.clear();

        // A directory without permissions would hide its files from the steps below.
        self.reset_attributes()?;

        let mut logs = std::mem::take(&mut self.logs);
        let mut names = std::mem::take(&mut self.names);
        let written_early = std::mem::take(&mut self.written_early);
        self.spared.extend(self.names_written_early.take().map(|_| Spared::Names));
        self.memory = 0;

        // A log knows neither a path, which may change, nor a descriptor, of which there are few.
        let mut files = self.regular_files();
        for (name, file) in names.removed_files() {
            files.push(DiskFile {
                name: name.into(),
                kept_at: Some(path_of(file)),
                metadata: file.metadata()?,
            });
        }

        // Only files that still exist take part, and only if the disk has seen all changes.
        let mut undoable = BTreeMap::new();
        let mut changed = Vec::new();
        for file in files {
            let Some(inode) = self.inodes.find(FileId::of(&file.metadata), file.metadata.nlink())
            else {
                continue;
            };
            if written_early.contains_key(&inode.serial) {
                self.spared.insert(Spared::Content(file.name.clone()));
            }

            if let Some(mut log) = logs.remove(&inode.serial) {
                if self.config.is_hermetic {
                    log.lead_to(file.metadata.len());
                }
                if log.explains(file.metadata.len()) {
                    undoable.insert(inode.serial, log);
                    changed.push((inode.serial, file));
                } else {
                    self.spared.insert(Spared::Content(file.name));
                }
            }
        }

        // The crash points of a run share its seed, and each needs draws of its own.
        let mut rng = ChaCha12Rng::seed_from_u64(self.rng.random());
        rng.set_stream(self.changes);
        let crash = self.crash(&mut rng);
        let last_name = crash.decide(&mut undoable, &names, &mut rng);
        self.journal = Journal::default();

        let mut losses = Vec::new();
        for (serial, DiskFile { name, kept_at, metadata }) in changed {
            let file = match kept_at {
                Some(path) => {
                    check_links(&self.run_directory, &name, &metadata, 0)?;
                    open_for_writing(&path)?
                }
                None => self.open(&name)?,
            };
            losses.extend(undoable.remove(&serial).unwrap_or_default().undo(&file, &name)?);
        }

        // This closes the descriptors of removed files, which the loop above needs.
        names.commit_until(last_name);
        losses.extend(names.undo(&self.config.directory, &mut self.inodes)?);

        // Removed files have come back with their attributes.
        self.reset_attributes()?;
        self.check_followed()?;
        Ok(losses)
    }

    pub(super) fn release(&mut self, dir: &Path) {
        self.write_back_all();
        for file in self.walk(dir) {
            self.inodes.forget(FileId::of(&file.metadata));
        }
    }
}

/// Opens a file for reading and writing, even if its program has made it read-only.
fn open_for_writing(path: &Path) -> io::Result<File> {
    let permissions = fs::metadata(path)?.permissions();
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    let file = File::options().read(true).write(true).open(path);
    fs::set_permissions(path, permissions)?;
    file
}

pub(super) fn flip_bit(file: &File, draw: u64) -> io::Result<BitFlip> {
    let flip = BitFlip { offset: draw / 8 % used_bytes(file)?.max(1), bit: (draw % 8) as u8 };

    let mut byte = [0];
    file.read_exact_at(&mut byte, flip.offset)?;
    file.write_all_at(&[byte[0] ^ (1 << flip.bit)], flip.offset)?;
    Ok(flip)
}

/// The size of a file without the zeros at its end.
fn used_bytes(file: &File) -> io::Result<u64> {
    const ZEROS: [u8; PAGE as usize] = [0; PAGE as usize];

    for page in (0..file.metadata()?.len().div_ceil(PAGE)).rev() {
        let mut content = ZEROS;
        file.read_at(&mut content, page * PAGE)?;
        if content != ZEROS {
            let zeros = content.iter().rev().take_while(|byte| **byte == 0).count();
            return Ok((page + 1) * PAGE - zeros as u64);
        }
    }
    Ok(0)
}
