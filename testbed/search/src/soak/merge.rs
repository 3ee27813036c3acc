//! Merges the findings of several machines into one list and, if requested, into one directory.
//! Failures with the same scenario, variant, guarantee and form have the same type.
//!
//! A run is identified by scenario, variant, seed and commit. It counts once, even if several
//! directories have it. A merged directory holds every run of its sources and can be merged again.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::dir::{self, check_version, findings};
use super::tally::StricterFailure;
use crate::finding::{Finding, files_in, unfinished};
use testbed::error::{Error, SoakDirError};
use testbed::output::run_dir::write_file;
use testbed::run::repeat::hash;

/// Failures that probably have the same cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kind {
    /// Number of runs with this failure.
    pub count: u64,
    /// One of these runs.
    pub example: Finding,
    /// Directory of the example.
    pub dir: PathBuf,
}

/// Merges the findings of several soaks, the most frequent failures first.
///
/// # Errors
/// If a directory does not belong to a soak or has another version, or if a file in it is damaged.
pub fn merge(dirs: &[PathBuf]) -> Result<Vec<Kind>, SoakDirError> {
    // The first run of a kind becomes its example, and a shrunk one is best.
    let mut runs = runs(dirs)?;
    runs.sort_by_cached_key(|(_, dir)| !dir.join("shrunk.toml").exists());

    // A run that one soak has counted as a repeat may be a finding of another.
    let mut counts: BTreeMap<_, u64> = runs.iter().map(|(run, _)| (run.dir_name(), 1)).collect();
    for repeat in dir::repeats(dirs) {
        if !counts.contains_key(&repeat.run) {
            counts.entry(repeat.finding).and_modify(|count| *count += 1);
        }
    }

    let mut kinds: BTreeMap<_, Kind> = BTreeMap::new();
    for (finding, dir) in runs {
        let count = counts[&finding.dir_name()];
        let key = (
            finding.scenario.clone(),
            finding.variant.clone(),
            finding.disk_model,
            finding.what.clone(),
            finding.form.clone(),
        );
        let kind = kinds.entry(key).or_insert_with(|| Kind { count: 0, example: finding, dir });
        kind.count += count;
    }

    let mut kinds: Vec<Kind> = kinds.into_values().collect();
    kinds.sort_by_key(|kind| std::cmp::Reverse(kind.count)); // The sort is stable.
    Ok(kinds)
}

/// Merges what has failed only under a stricter disk model than that of its soak.
///
/// # Errors
/// If a tally is damaged.
pub(super) fn stricter_failures(dirs: &[PathBuf]) -> Result<Vec<StricterFailure>, SoakDirError> {
    let mut tallies = Vec::new();
    for dir in dirs {
        for tally in dir::tallies(dir)? {
            // A merged directory has the tallies of its sources.
            if !tallies.contains(&tally) {
                tallies.push(tally);
            }
        }
    }

    let mut merged: BTreeMap<_, StricterFailure> = BTreeMap::new();
    for failure in tallies.into_iter().flat_map(|tally| tally.stricter) {
        let key = (failure.model, failure.what.clone());
        merged.entry(key).and_modify(|known| known.count += failure.count).or_insert(failure);
    }
    Ok(merged.into_values().collect())
}

/// Returns every run once, in a fixed order. If two findings are about the same run, a shrunk one
/// is preferred.
fn runs(dirs: &[PathBuf]) -> Result<Vec<(Finding, PathBuf)>, SoakDirError> {
    for dir in dirs {
        check_version(dir)?;
    }

    let mut runs: BTreeMap<_, (Finding, PathBuf)> = BTreeMap::new();
    for dir in dirs {
        for (finding, path) in findings(dir)? {
            let run = (
                finding.scenario.clone(),
                finding.variant.clone(),
                finding.seed,
                finding.crash_point,
                finding.disk_model,
                finding.commit.clone(),
            );
            let is_better = match runs.get(&run) {
                None => true,
                Some((known, _)) => known.form.is_none() && finding.form.is_some(),
            };
            if is_better {
                runs.insert(run, (finding, path));
            }
        }
    }
    Ok(runs.into_values().collect())
}

/// Writes the findings of several soaks to one directory, which appears only when it is complete.
///
/// # Errors
/// As [`merge`]. Also if the directory exists or cannot be written.
pub fn write_joined(dirs: &[PathBuf], out: &Path) -> Result<(), Error> {
    let runs = runs(dirs)?;
    if out.exists() {
        return Err(SoakDirError::Taken { dir: out.to_owned() }.into());
    }

    let unfinished = unfinished(out);
    let written = fill(dirs, &runs, &unfinished).and_then(|()| {
        fs::rename(&unfinished, out)
            .map_err(|source| Error::Unwritable { path: out.to_owned(), source })
    });
    if written.is_err() {
        let _ = fs::remove_dir_all(&unfinished); // The first error is the one that matters.
    }
    written
}

/// Creates `out` with the tallies of `dirs`, and with these findings.
fn fill(dirs: &[PathBuf], runs: &[(Finding, PathBuf)], out: &Path) -> Result<(), Error> {
    dir::open(out)?;
    for source in dirs {
        for tally in dir::tallies(source)? {
            // Named by its content, a tally that several sources have is written once.
            let text = serde_json::json!(tally).to_string();
            write_file(&out.join(format!("tally-{}.json", hash(&text))), &text)?;
        }

        let stricter = source.join(dir::STRICTER);
        if stricter.is_dir() {
            let to = out.join(dir::STRICTER);
            copy(&stricter, &to).map_err(|source| Error::Unwritable { path: to, source })?;
        }
    }

    for (finding, from) in runs {
        let to = dir::found(out).join(finding.dir_name());
        copy(from, &to).map_err(|source| Error::Unwritable { path: to, source })?;
    }
    dir::repeats(dirs).iter().try_for_each(|repeat| repeat.append(out))
}

/// Copies the files of a directory.
fn copy(from: &Path, to: &Path) -> std::io::Result<()> {
    for name in files_in(from)? {
        let copy = to.join(&name);
        fs::create_dir_all(copy.parent().unwrap_or(to))?;
        fs::copy(from.join(name), copy)?;
    }
    Ok(())
}

/// Formats the types of failure as a table.
#[must_use]
pub fn table(kinds: &[Kind]) -> String {
    let width = kinds.iter().map(|kind| kind.example.variant.len()).fold("variant".len(), Ord::max);
    let mut text = format!(
        "{:>6}  {:<28} {:<width$} {:<26} {:<20} directory\n",
        "count", "scenario", "variant", "what", "seed"
    );

    for Kind { count, example, dir } in kinds {
        let Finding { scenario, variant, what, seed, form, .. } = example;
        let dir = dir.display();
        text +=
            &format!("{count:>6}  {scenario:<28} {variant:<width$} {what:<26} {seed:<20} {dir}\n");
        if let Some(model) = example.disk_model {
            text += &format!("        under the disk model {model}\n");
        }
        if let Some(form) = form {
            text += &format!("        {form}\n");
        }
    }
    text
}
