//! Finds findings, and refuses those that are not as they were written.

use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use checker::text::printable;
use serde::de::IgnoredAny;
use serde_json::Value;
use testbed::error::{Error, FindingError};
use testbed::output::run_dir::PAGE;
use testbed::run::redaction::placeholder;
use testbed::run::subject::Subject;
use testbed::run::variables::Variables;
use testbed::spec::scenario::{Draws, Scenario, ScenarioFile, SystemUnderTest, suite};
use testbed::spec::system::SHIPPED;

use super::file_checksum;
use super::flags::{DIRECTORIES, needs_env, present, value_of};
use super::migration::migrated;
use super::{
    FORMAT, LASTING, MANIFEST, Manifest, ORIGINAL, SHRUNK, Test, checksum, is_unfinished, trust,
};

/// A directory with one of these files is a finding, or what is left of one.
const OWN_FILES: [&str; 6] = [MANIFEST, ORIGINAL, SHRUNK, LASTING, PAGE, "history.jsonl"];

/// Each file is read into memory.
const FILE_BYTES_MAX: u64 = 2 << 30;

/// The directory that an argument in place of a scenario stands for, if any: a directory itself, or
/// the finding to which a file belongs.
#[must_use]
pub fn dir_of(argument: &str) -> Option<PathBuf> {
    let path = Path::new(argument);
    if suite::find(argument).is_some() {
        return None;
    }
    if path.is_dir() {
        return Some(path.components().collect());
    }

    // A saved run has no shrunk scenario, so a finding is recognized even without its manifest.
    let has = |name| path.with_file_name(name).exists();
    let is_in_finding = has(MANIFEST) || (has(SHRUNK) && has("verdict.json"));
    let is_own = OWN_FILES.iter().any(|name| path.ends_with(name));
    let dir = path.parent().filter(|dir| *dir != Path::new("")).unwrap_or(Path::new("."));
    (is_in_finding && is_own).then(|| dir.to_owned())
}

/// The directories at or below `dir` that should be findings, sorted by name. One that is empty or
/// unreadable is among them, so that it cannot pass unnoticed.
#[must_use]
pub fn discover(dir: &Path) -> Vec<PathBuf> {
    if is_unfinished(dir) || has_own_file(dir) {
        // `cp -r` puts one finding into another if its target exists.
        let nested = entries(dir)
            .into_iter()
            .filter(|path| !path.is_symlink() && path.join(MANIFEST).exists());
        return [dir.to_owned()]
            .into_iter()
            .chain(nested.flat_map(|path| discover(&path)))
            .collect();
    }

    let is_of_soak = dir.join("version.json").exists();
    let parent = if is_of_soak { dir.join("found") } else { dir.to_owned() };
    let mut inner = entries(&parent);
    inner.retain(|path| {
        let is_hidden = path.file_name().unwrap_or_default().as_encoded_bytes().starts_with(b".");
        if path.is_file() { is_seeded_scenario(path) } else { !is_hidden || has_own_file(path) }
    });

    // A killed soak may have been about to replace a finding that is complete.
    inner.retain(|path| {
        !is_unfinished(path) || !path.with_extension("").with_extension("").exists()
    });

    // A wrong directory gets one message, and not one for each directory in it.
    let all: Vec<_> = inner.iter().flat_map(|path| discover(path)).collect();
    let has_finding = all.iter().any(|path| is_unfinished(path) || has_own_file(path));
    if has_finding { all } else { vec![dir.to_owned()] }
}

/// The paths in a directory, sorted.
fn entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut paths: Vec<_> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

/// Whether a file is a saved failure on its own, which its owner takes for a test.
fn is_seeded_scenario(path: &Path) -> bool {
    let table = || user_files::read_text(path).ok()?.parse::<toml::Table>().ok();
    path.extension().is_some_and(|end| end == "toml")
        && table().is_some_and(|table| table.contains_key("seed"))
}

fn has_own_file(dir: &Path) -> bool {
    OWN_FILES.iter().any(|name| dir.join(name).exists())
}

/// A finding whose files are complete and unchanged.
#[derive(Clone, Debug)]
pub struct SavedFinding {
    /// Its directory.
    pub dir: PathBuf,
    /// Its manifest.
    pub manifest: Manifest,
}

impl SavedFinding {
    /// Reads the manifest, and checks all files.
    ///
    /// # Errors
    /// If the finding is incomplete, damaged, or of another format.
    pub fn open(dir: &Path) -> Result<Self, Error> {
        let manifest = read_manifest(dir).and_then(checked).map_err(|problem| problem.of(dir))?;
        for (name, expected) in &manifest.files {
            let bytes = read_file(dir, name).map_err(|problem| problem.of(dir))?;
            let mut events = serde_json::Deserializer::from_slice(&bytes).into_iter::<IgnoredAny>();
            let is_invalid = name == "history.jsonl" && events.any(|event| event.is_err());
            if !file_checksum::matches(&bytes, expected) || is_invalid {
                return Err(damaged(name, CHANGED).of(dir));
            }
        }
        Ok(Self { dir: dir.to_owned(), manifest })
    }

    /// Whether this user has written it, or one with the same flags, in this working directory.
    #[must_use]
    pub fn is_own(&self) -> bool {
        trust::is_own(&self.manifest)
    }

    /// Name of the scenario whose run is recorded.
    #[must_use]
    pub fn recorded_file(&self) -> &'static str {
        if self.manifest.files.contains_key(SHRUNK) { SHRUNK } else { ORIGINAL }
    }

    /// Name of the scenario that an argument names, or else of the recorded one.
    #[must_use]
    pub fn file_named_by(&self, argument: &str) -> &'static str {
        let is_named = |name: &&str| Path::new(argument).ends_with(name);
        [ORIGINAL, SHRUNK, LASTING].into_iter().find(is_named).unwrap_or(self.recorded_file())
    }

    /// Reads one of its scenarios. Runs of it are saved under the name of the finding.
    ///
    /// # Errors
    /// If the scenario does not fit the system as it is now.
    pub fn scenario(&self, sut: &SystemUnderTest, file: &str) -> Result<Scenario, Error> {
        let bytes = read_file(&self.dir, file).map_err(|problem| problem.of(&self.dir))?;

        // The file of its workload may be in the home directory. No other variable is read.
        let home = value_of("HOME").unwrap_or_default();
        let text = user_files::decode(&bytes).map_err(|_| damaged(file, CHANGED).of(&self.dir))?;
        let text = migrated(&text).replace(&placeholder("HOME"), &home);
        let source = self.dir.join(file).display().to_string();
        let ScenarioFile { scenario, draws: Draws::Nothing } = sut.parse("", &source, &text)?
        else {
            return Err(FindingError::Draws(file.to_owned()).of(&self.dir));
        };

        let Test { file: tested, needed_faults, .. } = &self.manifest.test;
        if file == tested && needed_faults.iter().any(|index| *index >= scenario.faults.len()) {
            return Err(damaged(MANIFEST, "needs a fault that its test lacks").of(&self.dir));
        }

        let dir = self.dir.canonicalize().unwrap_or_default();
        let name = dir.file_name().unwrap_or_default().display();
        let id = format!("{name}.{}", file.trim_end_matches(".toml"));
        Ok(Scenario { id, ..sut.overridden(scenario) })
    }

    /// Makes some of its flags ready for use: fills in the variables, and looks for the files.
    /// `stated` has the `--env` flags of the command line.
    ///
    /// # Errors
    /// If a value is missing, or a file does not exist.
    pub fn resolve(&self, mut flags: Subject, stated: &Variables) -> Result<Subject, Error> {
        self.check_not_withheld(&flags)?;

        // Another value of the same name may be a coincidence, so only the recorded one is taken.
        let find = |name: &String| {
            let mut values = stated.get(name).cloned().into_iter().chain(present(name));
            values.find(|value| self.manifest.accepts(name, value))
        };
        let (of_env, others): (Variables, Variables) =
            flags.env.into_iter().partition(|(name, value)| *value == placeholder(name));
        flags.env = others;

        let missing = Vec::from_iter(of_env.keys().filter(|name| find(name).is_none()).cloned());
        if !missing.is_empty() {
            return Err(needs_env(&missing).of(&self.dir));
        }

        let mut values = Variables::new();
        for name in &self.manifest.variables {
            let is_dir = DIRECTORIES.contains(&&**name);
            if let Some(value) = if is_dir { value_of(name) } else { find(name) } {
                values.insert(name.clone(), value);
            } else if flags.values_mut().any(|value| value.contains(&placeholder(name))) {
                let users = flags.only(|_, value| value.contains(&placeholder(name))).line(&[]);
                let name = printable(name).into_owned();
                let flags = printable(&users).into_owned();
                return Err(FindingError::Reference { name, flags }.of(&self.dir));
            }
        }

        let programs = &self.manifest.versions.programs;
        let is_shipped = |name: &String| SHIPPED.iter().any(|(shipped, _)| shipped == name);
        let files: Vec<String> = (flags.system.iter().filter(|name| !is_shipped(name)))
            .chain(flags.bin.iter().filter(|name| name.contains('/')))
            .chain(flags.arguments.iter().filter(|argument| programs.contains_key(*argument)))
            .chain(&flags.workload)
            .map(|name| with_values(name, &values))
            .collect();

        flags.values_mut().for_each(|text| *text = with_values(text, &values));
        flags
            .env
            .extend(of_env.into_keys().filter_map(|name| find(&name).map(|value| (name, value))));

        // The finding's own copy of the system file lacks any fix.
        let own_copy = self.dir.join("system.toml").canonicalize().ok();
        let exists = |file: &str| fs::canonicalize(file).is_ok_and(|path| Some(path) != own_copy);
        for file in files {
            // Several Compose files are joined by colons.
            let has_parts = file.contains(':') && file.split_terminator(':').all(exists);
            if !exists(&file) && !has_parts {
                return Err(FindingError::NoSubject(printable(&file).into_owned()).of(&self.dir));
            }
        }
        Ok(flags)
    }

    fn check_not_withheld(&self, flags: &Subject) -> Result<(), Error> {
        let withheld = &self.manifest.withheld;
        let lacking =
            flags.only(|_, value| withheld.iter().any(|name| value.contains(&placeholder(name))));

        // The variable of that name supplies a value of `--env`.
        match (Subject { env: [].into(), ..lacking }).line(&[]) {
            line if line.is_empty() => Ok(()),
            line => Err(FindingError::Withheld(printable(&line).into_owned()).of(&self.dir)),
        }
    }
}

/// A text with these values in place of their `${NAME}`.
fn with_values(text: &str, values: &Variables) -> String {
    let mut parts = text.split("${");
    let mut filled = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once('}').and_then(|(name, rest)| Some((values.get(name)?, rest))) {
            Some((value, rest)) => filled.extend([value, rest]),
            None => filled.extend(["${", part]),
        }
    }
    filled
}

const CHANGED: &str = "was changed or cut short";

fn damaged(file: &str, how: &str) -> FindingError {
    FindingError::Damaged { file: printable(file).into_owned(), how: printable(how).into_owned() }
}

fn read_manifest(dir: &Path) -> Result<Manifest, FindingError> {
    if is_unfinished(dir) {
        return Err(FindingError::Unfinished);
    }
    if dir.is_file() {
        return Err(FindingError::LoneScenario);
    }
    if has_own_file(dir) {
        check_plain_files(dir)?;
    }

    let bytes = match read_file(dir, MANIFEST) {
        Err(FindingError::Missing(_)) if has_own_file(dir) => Err(FindingError::NoManifest),
        Err(FindingError::Missing(_)) => Err(FindingError::Absent),
        other => other,
    }?;

    let invalid = |error| damaged(MANIFEST, &format!("is invalid ({error})"));
    let fields: Value = serde_json::from_slice(&bytes).map_err(invalid)?;
    match fields["format"].as_u64() {
        Some(format) if format > FORMAT => Err(FindingError::Newer(format)),
        Some(format) if format < FORMAT => Err(FindingError::Older),
        // Version 0.3 wrote only the failure.
        None if fields["what"].is_string() => Err(FindingError::Older),
        _ if fields["checksum"] != checksum(&fields) => Err(damaged(MANIFEST, CHANGED)),
        _ => serde_json::from_value(fields).map_err(invalid),
    }
}

/// Refuses a manifest that no version has written, although its checksum is right.
fn checked(manifest: Manifest) -> Result<Manifest, FindingError> {
    let Manifest { test, files, flags, .. } = &manifest;
    let how =
        if ![ORIGINAL, SHRUNK, LASTING].contains(&&*test.file) || !files.contains_key(&test.file) {
            "names no scenario of it as its test"
        } else if test.rate.failed > test.rate.runs {
            "has more failures than runs"
        } else if flags.line(&[]).contains('\0') {
            "has a flag with a zero byte"
        } else {
            return Ok(manifest);
        };
    Err(damaged(MANIFEST, how))
}

/// Refuses links, which could lead to the receiver's files, and all that a read may not finish.
fn check_plain_files(dir: &Path) -> Result<(), FindingError> {
    for entry in walkdir::WalkDir::new(dir).min_depth(1).into_iter().flatten() {
        let name = entry.relative_path().to_string_lossy();
        if !entry.file_type().is_file() && !entry.file_type().is_dir() {
            return Err(damaged(&name, "is no regular file"));
        }
        if entry.metadata().is_ok_and(|file| file.len() > FILE_BYTES_MAX) {
            return Err(damaged(&name, "is too large"));
        }
    }
    Ok(())
}

fn read_file(dir: &Path, name: &str) -> Result<Vec<u8>, FindingError> {
    if !Path::new(name).components().all(|part| matches!(part, Component::Normal(_))) {
        return Err(damaged(MANIFEST, "names a file outside of it"));
    }

    fs::read(dir.join(name)).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => FindingError::Missing(printable(name).into_owned()),
        _ => damaged(name, &format!("cannot be read ({error})")),
    })
}
