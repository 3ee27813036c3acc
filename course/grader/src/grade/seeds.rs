//! The seeds with which a submission is graded.
//!
//! A report names the seed of its failing run, so that the student can repeat it. That seed must
//! be of no use for another submission. So each one gets its own first seed: a keyed hash
//! (SipHash-2-4) of its files and of `--seed`. The key is random, since a student could
//! otherwise try all small numbers until one gives the seed in the report.

use std::fs::{self, File};
use std::hash::Hasher as _;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::Context;
use siphasher::sip::SipHasher24;

use crate::files::entries;

/// Bits of a first seed. The page of a run has it as a number of JavaScript.
const SEED_BITS: u32 = 48;

/// The secret from which the seeds of all submissions follow.
pub(super) struct Seeds(SipHasher24);

impl Seeds {
    /// Reads the key in a file, or creates that file with a random one.
    pub(super) fn load(key_file: &Path, first_seed: u64) -> anyhow::Result<Self> {
        if !key_file.exists() {
            create_key(key_file).with_context(|| key_file.display().to_string())?;
        }

        let mut key = [0; 16];
        File::open(key_file)
            .and_then(|mut file| file.read_exact(&mut key))
            .with_context(|| key_file.display().to_string())?;

        let mut hasher = SipHasher24::new_with_key(&key);
        hasher.write(&first_seed.to_le_bytes());
        Ok(Self(hasher))
    }

    /// The first seed of a submission with these contents of files.
    pub(super) fn first_of(&self, files: impl IntoIterator<Item = impl AsRef<[u8]>>) -> u64 {
        let mut hasher = self.0;
        for file in files {
            add(&mut hasher, file.as_ref());
        }
        hasher.finish() >> (u64::BITS - SEED_BITS)
    }

    /// The same for a directory that has only regular files and directories.
    pub(super) fn first_of_tree(&self, directory: &Path) -> anyhow::Result<u64> {
        let mut parts = Vec::new();
        for path in entries(directory)? {
            // A name, a mode or an empty directory could select a behavior, too.
            parts.push(path.file_name().unwrap_or_default().as_encoded_bytes().to_vec());
            parts.push(fs::metadata(&path)?.permissions().mode().to_le_bytes().to_vec());
            parts.push(if path.is_dir() {
                self.first_of_tree(&path)?.to_le_bytes().to_vec()
            } else {
                fs::read(&path)?
            });
        }
        Ok(self.first_of(parts))
    }
}

/// The length comes first, so that moving bytes from one file to the next changes the hash.
fn add(hasher: &mut SipHasher24, bytes: &[u8]) {
    hasher.write(&(bytes.len() as u64).to_le_bytes());
    hasher.write(bytes);
}

fn create_key(path: &Path) -> anyhow::Result<()> {
    let mut key = [0; 16];
    File::open("/dev/urandom")?.read_exact(&mut key)?;

    // Only its owner can read such a file. Another grader may create the key at the same time.
    let mut file = tempfile::NamedTempFile::new_in(path.parent().context("it has no directory")?)?;
    file.write_all(&key)?;
    match file.persist_noclobber(path) {
        Err(error) if !path.exists() => Err(error.error.into()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_seed_depends_on_the_key_the_flag_and_every_file() {
        let keys = tempfile::tempdir().unwrap();
        let project = tempfile::tempdir().unwrap();
        let seed = |key: &str, flag| {
            let seeds = Seeds::load(&keys.path().join(key), flag).unwrap();
            seeds.first_of_tree(project.path()).unwrap()
        };
        fs::create_dir(project.path().join("src")).unwrap();
        fs::write(project.path().join("src/store.py"), "a").unwrap();

        let first = seed("ours", 730_000);
        assert_eq!(seed("ours", 730_000), first);
        assert_ne!(seed("guessed", 730_000), first);
        assert!(seed("ours", 730_001).abs_diff(first) > 1);

        fs::write(project.path().join("src/store.py"), "b").unwrap();
        assert_ne!(seed("ours", 730_000), first);
    }
}
