//! The directory of a soak. A directory that another version of the program wrote is refused.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::error::{Error, SoakDirError};

/// Version of the directory's layout. It changes with every change of a file in it.
const FORMAT: u32 = 3;
/// Number of letters of the commit in the name of a finding's directory.
const COMMIT_LETTERS: usize = 12;

/// `version.json`.
#[derive(Debug, Serialize, Deserialize)]
struct Version {
    format: u32,
    program: String,
}

impl Version {
    fn current() -> Self {
        Self { format: FORMAT, program: env!("CARGO_PKG_VERSION").to_owned() }
    }

    fn name(&self) -> String {
        format!("{} (format {})", self.program, self.format)
    }
}

/// `finding.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The scenario.
    pub scenario: String,
    /// The variant of the system. That of servers includes their name, as in `redis:plain`.
    pub variant: String,
    /// The seed.
    pub seed: u64,
    /// The commit of the program.
    pub commit: String,
    /// Violated guarantee, or type of failure.
    pub what: String,
    /// Reason of the failure.
    pub why: String,
    /// Faults and operations of the shrunk scenario, without times. Missing if shrinking did not
    /// finish.
    pub form: Option<String>,
}

impl Finding {
    /// Name of the finding's directory. It is unique for each run.
    #[must_use]
    pub fn dir_name(&self) -> String {
        let Self { scenario, variant, seed, commit, .. } = self;
        let commit: String = commit.chars().take(COMMIT_LETTERS).collect();
        // A finding may come from another machine, and its name must not lead out of the directory.
        format!("{scenario}-{variant}-{seed}-{commit}").replace(['/', '\\', ':'], "_")
    }
}

/// Directory of the findings.
pub(super) fn found(dir: &Path) -> PathBuf {
    dir.join("found")
}

/// Creates the directory of a soak, or opens one of this version.
///
/// # Errors
/// If the directory has another version or cannot be written.
pub fn open(dir: &Path) -> Result<(), Error> {
    let file = dir.join("version.json");
    if file.exists() {
        return Ok(check_version(dir)?);
    }
    let text = format!("{:#}\n", serde_json::json!(Version::current()));
    let made = fs::create_dir_all(dir).and_then(|()| fs::write(&file, text));
    made.map_err(|source| Error::Unwritable { path: file, source })
}

/// Refuses a directory that another version of the program wrote.
pub(super) fn check_version(dir: &Path) -> Result<(), SoakDirError> {
    let file = dir.join("version.json");
    let Ok(text) = fs::read_to_string(&file) else {
        let dir = dir.to_owned();
        return Err(SoakDirError::NoVersion { dir });
    };
    let found: Version = read(&file, &text)?;
    let current = Version::current();
    if (found.format, &found.program) != (current.format, &current.program) {
        return Err(SoakDirError::OtherVersion {
            dir: dir.to_owned(),
            found: found.name(),
            known: current.name(),
        });
    }
    Ok(())
}

/// Findings with their directories, sorted by name.
pub(super) fn findings(dir: &Path) -> Result<Vec<(Finding, PathBuf)>, SoakDirError> {
    let Ok(entries) = fs::read_dir(found(dir)) else {
        return Ok(Vec::new()); // There are no findings.
    };
    let mut paths: Vec<PathBuf> = entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.extension().is_none_or(|end| end != "unfinished"))
        .collect();
    paths.sort();
    let finding = |path: PathBuf| {
        let file = path.join("finding.json");
        let text = fs::read_to_string(&file).map_err(|error| SoakDirError::Damaged {
            file: file.clone(),
            why: error.to_string(),
        })?;
        Ok((read(&file, &text)?, path))
    };
    paths.into_iter().map(finding).collect()
}

fn read<T: for<'a> Deserialize<'a>>(file: &Path, text: &str) -> Result<T, SoakDirError> {
    serde_json::from_str(text)
        .map_err(|error| SoakDirError::Damaged { file: file.to_owned(), why: error.to_string() })
}

/// Writes a directory under a temporary name and renames it when it is complete.
pub(super) fn write(dir: &Path, files: &[(&str, String)]) -> io::Result<()> {
    let mut unfinished = dir.to_owned().into_os_string();
    unfinished.push(format!(".{}.unfinished", std::process::id()));
    let unfinished = PathBuf::from(unfinished);
    fs::create_dir_all(&unfinished)?;
    for (name, text) in files {
        fs::write(unfinished.join(name), text)?;
    }
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    fs::rename(&unfinished, dir)
}
