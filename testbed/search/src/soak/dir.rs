//! The directory of a soak. A directory that another version of the program wrote is refused.
//!
//! ```text
//! version.json                         version of the program that wrote the directory
//! report.json                          the report of the last soak
//! tally-HASH.json                      what a soak has done; the hash stands for its arguments
//! found/NAME-VARIANT-SEED-COMMIT/      a finding for each distinct failure
//! repeats.jsonl                        a line for each further run with one of these failures
//! inconclusive/                        one scenario for each reason
//! stricter/                            one for each failure that needs a stricter disk model
//! ```

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use testbed::error::{Error, SoakDirError};
use testbed::output::run_dir::{check_replaceable, write_file};
use testbed::run::repeat::hash;
use testbed::spec::scenario::ScenarioFile;

use super::{Config, Tally};
use crate::finding::{Finding, MANIFEST, is_unfinished};

/// Version of the directory's layout. It changes with every change of a file in it.
const FORMAT: u32 = 11;

const REPEATS: &str = "repeats.jsonl";

const LOCK_ATTEMPTS: u32 = 20;
const LOCK_INTERVAL: Duration = Duration::from_millis(100);

/// The subdirectory for failures under stricter disk models.
pub(super) const STRICTER: &str = "stricter";

/// `version.json`.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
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

    check_replaceable(&dir.join(REPEATS), "a file of this program", |start| {
        start.starts_with(br#"{"run":"#)
    })?;
    let text = format!("{:#}\n", serde_json::json!(Version::current()));
    write_file(&file, &text)
}

/// Refuses a directory that another version of the program wrote.
pub(super) fn check_version(dir: &Path) -> Result<(), SoakDirError> {
    let file = dir.join("version.json");
    let Ok(text) = fs::read_to_string(&file) else {
        return Err(SoakDirError::NoVersion { dir: dir.to_owned() });
    };

    let found: Version = serde_json::from_str(&text).map_err(|_| SoakDirError::Foreign { file })?;
    let current = Version::current();
    if found != current {
        return Err(SoakDirError::OtherVersion {
            dir: dir.to_owned(),
            found: found.name(),
            known: current.name(),
        });
    }
    Ok(())
}

/// The file of a config's tally. Soaks of other programs, scenarios or slices have their own.
fn tally_file(config: &Config) -> PathBuf {
    // A soak may be resumed on another day.
    let without_date = |file: &ScenarioFile| {
        let mut file = file.clone();
        file.scenario.date = None;
        file.to_toml()
    };
    let scenarios: Vec<String> =
        config.scenarios.iter().chain(&config.crash_points).map(without_date).collect();
    let name = hash((scenarios, config.scenarios.len(), config.slice, &config.commit));
    config.out.join(format!("tally-{name}.json"))
}

/// Reserves the tally of a config for as long as the returned file is open.
///
/// # Errors
/// If a soak with the same config is running, whose tally this one would replace.
#[expect(clippy::disallowed_methods, reason = "it waits for real processes")]
pub fn lock(config: &Config) -> Result<fs::File, Error> {
    let tally = tally_file(config).with_extension("lock");
    let path = config.out.join(format!(".{}", tally.file_name().unwrap_or_default().display()));
    let file = fs::File::create(&path).map_err(|source| Error::Unwritable { path, source })?;

    // The children of a killed soak hold its lock for a moment longer.
    for _ in 0..LOCK_ATTEMPTS {
        match file.try_lock() {
            Err(fs::TryLockError::WouldBlock) => std::thread::sleep(LOCK_INTERVAL),
            _ => return Ok(file), // Some file systems have no locks.
        }
    }
    Err(Error::Locked { dir: config.out.clone() })
}

/// Writes the tally of a config, for [`resume`] and [`tallies`].
pub(super) fn save(config: &Config, tally: &Tally) -> Result<(), Error> {
    write_file(&tally_file(config), &format!("{}\n", serde_json::json!(tally)))
}

/// The tally of the last soak with the same config.
///
/// # Errors
/// If there has been none, or its file is damaged.
pub fn resume(config: &Config) -> Result<Tally, Error> {
    let file = tally_file(config);
    let Ok(text) = fs::read_to_string(&file) else {
        return Err(SoakDirError::NothingToResume { dir: config.out.clone() }.into());
    };
    Ok(read(&file, &text)?)
}

/// The tallies of all soaks that have written to a directory.
///
/// # Errors
/// If a file is damaged.
pub fn tallies(dir: &Path) -> Result<Vec<Tally>, SoakDirError> {
    let Ok(entries) = fs::read_dir(dir) else { return Ok(Vec::new()) };
    let mut names: Vec<_> =
        entries.flatten().flat_map(|entry| entry.file_name().into_string()).collect();
    names.retain(|name| name.starts_with("tally-") && name.ends_with(".json"));
    names.sort();

    let files = names.iter().map(|name| dir.join(name));
    files.map(|file| read(&file, &fs::read_to_string(&file).unwrap_or_default())).collect()
}

/// Findings with their directories, sorted by name.
pub(super) fn findings(dir: &Path) -> Result<Vec<(Finding, PathBuf)>, SoakDirError> {
    let Ok(entries) = fs::read_dir(found(dir)) else {
        return Ok(Vec::new()); // There are no findings.
    };
    let mut paths: Vec<PathBuf> = entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| !is_unfinished(path))
        .collect();
    paths.sort();

    let finding = |path: PathBuf| {
        let file = path.join(MANIFEST);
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

/// A run with a known failure. Both runs are given by [`Finding::dir_name`].
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Repeat {
    pub(super) run: String,
    pub(super) finding: String,
}

impl Repeat {
    /// Adds it to the list of a soak.
    pub(super) fn append(&self, dir: &Path) -> Result<(), Error> {
        let path = dir.join(REPEATS);
        let line = format!("{}\n", serde_json::json!(self));
        let file = fs::File::options().create(true).append(true).open(&path);
        file.and_then(|mut file| file.write_all(line.as_bytes()))
            .map_err(|source| Error::Unwritable { path, source })
    }
}

/// The repeats of several soaks, each run once. They are only counted, so a torn line is left out.
pub(super) fn repeats(dirs: &[PathBuf]) -> Vec<Repeat> {
    let mut all = Vec::new();
    for text in dirs.iter().flat_map(|dir| fs::read_to_string(dir.join(REPEATS))) {
        all.extend(text.lines().flat_map(serde_json::from_str::<Repeat>));
    }

    all.sort();
    all.dedup_by(|later, first| later.run == first.run);
    all
}
