//! Planted bugs: `bugs/*.toml` describe mistakes in the product, to prove that the checkers find
//! them.
//!
//! [`plant`] copies the sources, and puts all bugs into the copy: each changed piece becomes
//! `if bug(N) { changed } else { original }`. The copy is built once. `kv_core::planted`, which
//! exists only there, chooses the bug at run time.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use serde::{Deserialize, Serialize};

use crate::cutter::{self, Cut};
use crate::files::{copy_tree, entries, is_toml, read_toml, update};
use crate::lab;

/// A planted bug, as its file describes it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Bug {
    /// The rule of `docs/protocol.md` that it breaks.
    pub(crate) rule: String,
    /// The mistake.
    pub(crate) title: String,
    /// The changed pieces.
    pub(crate) place: Vec<Change>,
    /// Search that finds it in the model; read by `sim/model/tests/planted.rs`.
    pub(crate) model: Option<toml::Table>,
    /// The same for the model of resharding.
    #[serde(rename = "resharding")]
    _resharding: Option<toml::Table>,
    /// The scenario whose first seeds find it; read by `sim/model/tests/simulated.rs`.
    #[serde(rename = "scenario")]
    _scenario: Option<toml::Table>,
    /// The first run of the suite that finds it; read by `sim/model/tests/score.rs`.
    #[serde(rename = "suite")]
    _suite: Option<toml::Table>,
}

/// A changed piece of the product.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Change {
    pub(crate) file: String,
    /// The function that the piece is in, if it occurs elsewhere, too.
    pub(crate) function: Option<String>,
    /// The piece, as in the file. Without it, the whole body of the function is replaced.
    find: Option<String>,
    /// The part of the piece that is replaced, if it is not all of it.
    part: Option<String>,
    /// The code in its place.
    pub(crate) replace: String,
}

impl Change {
    /// The bytes of the source that are replaced.
    pub(crate) fn range(&self, source: &str) -> anyhow::Result<Range<usize>> {
        let Some(find) = &self.find else {
            let function = self.function.as_deref();
            let function = function.context("a change needs `find` or `function`")?;
            return Ok(cutter::function(source, function)?.body);
        };
        let bodies = match &self.function {
            Some(function) => cutter::bodies(source, function),
            None => std::iter::once(0..source.len()).collect(),
        };
        if let (Some(function), []) = (&self.function, &bodies[..]) {
            bail!("there is no function `{function}`");
        }
        let piece = cutter::find(source, &bodies, find)?;
        match &self.part {
            Some(part) => cutter::find(source, &[piece], part),
            None => Ok(piece),
        }
    }
}

/// All bugs, by name.
///
/// # Errors
/// Names the file that cannot be read.
pub(crate) fn all(root: &Path) -> anyhow::Result<BTreeMap<String, Bug>> {
    let mut bugs = BTreeMap::new();
    for path in entries(&root.join("bugs"))? {
        if is_toml(&path) {
            let bug = read_toml(&path).with_context(|| path.display().to_string())?;
            let name = path.file_stem().unwrap_or_default().to_string_lossy();
            bugs.insert(name.into_owned(), bug);
        }
    }
    Ok(bugs)
}

/// Copies the repository to `target/planted/source`, with all bugs planted, and all solutions of
/// the labs ([`lab::variants`]).
///
/// # Errors
/// Names the bug whose piece is no longer found.
pub(crate) fn plant(root: &Path) -> anyhow::Result<PathBuf> {
    plant_variants(root, &variants(root)?)
}

/// Like [`plant`], in a clone where a student writes functions. Bugs in these functions are left
/// out.
pub(crate) fn plant_where_possible(root: &Path) -> anyhow::Result<PathBuf> {
    let mut variants = variants(root)?;
    let fits = |place: &Change| {
        let source = fs::read_to_string(root.join(&place.file));
        source.is_ok_and(|source| place.range(&source).is_ok())
    };
    variants.retain(|_, places| places.iter().all(fits));
    plant_variants(root, &variants)
}

fn plant_variants(
    root: &Path,
    variants: &BTreeMap<String, Vec<Change>>,
) -> anyhow::Result<PathBuf> {
    let mut files = planted_files(root, variants)?;
    let core = files.entry("kv/core/src/lib.rs".to_owned());
    let core = core.or_insert(fs::read_to_string(root.join("kv/core/src/lib.rs"))?);
    core.push_str("\npub mod planted;\n");
    files.insert("kv/core/src/planted.rs".to_owned(), chooser(variants.keys().map(String::as_str)));
    // With another version, cargo does not take the programs of the original for those of the copy.
    // Both share one directory.
    let manifest = fs::read_to_string(root.join("Cargo.toml"))?;
    let manifest = manifest.replacen("\nversion = \"", "\nversion = \"0.0.0-planted.", 1);
    // The generated code has needless parentheses and unreachable statements.
    let lints = "[workspace.lints.rust]\n";
    let manifest = manifest.replacen(lints, &format!("{lints}unused = \"allow\"\n"), 1);
    files.insert("Cargo.toml".to_owned(), manifest);
    let copy = root.join("target/planted/source");
    copy_tree(root, &copy, &files, &|_| false)?;
    Ok(copy)
}

/// Copies the results of a search from the copy to the repository.
///
/// # Errors
/// Names the file that cannot be copied.
pub(crate) fn take_results(copy: &Path, root: &Path) -> anyhow::Result<()> {
    let names = all(root)?.into_keys();
    let files = names.map(|name| format!("bugs/{name}.toml"));
    for file in files.chain(["docs/results.md".to_owned()]) {
        update(&root.join(&file), &fs::read(copy.join(&file))?)?;
    }
    Ok(())
}

/// The changes of every bug and of every solution of a lab, by name.
fn variants(root: &Path) -> anyhow::Result<BTreeMap<String, Vec<Change>>> {
    let bugs = all(root)?.into_iter().map(|(name, bug)| (name, bug.place));
    Ok(bugs.chain(lab::variants(root)?).collect())
}

/// The files that the variants change, by their paths, with all of them planted.
fn planted_files(
    root: &Path,
    variants: &BTreeMap<String, Vec<Change>>,
) -> anyhow::Result<BTreeMap<String, String>> {
    let mut changes: BTreeMap<&str, Vec<(usize, &str, &Change)>> = BTreeMap::new();
    for (number, (name, places)) in (1..).zip(variants) {
        for change in places {
            let of_file = changes.entry(&change.file).or_default();
            of_file.push((number, name, change));
        }
    }
    let planted = |(file, changes): (&str, Vec<(usize, &str, &Change)>)| {
        let source = fs::read_to_string(root.join(file)).with_context(|| file.to_owned())?;
        let cut = |(number, name, change): (usize, &str, &Change)| {
            let range = change.range(&source);
            Ok(Cut {
                range: range.with_context(|| format!("planted bug `{name}`: {file}"))?,
                condition: condition(file, number),
                replacement: change.replace.clone(),
            })
        };
        let cuts = changes.into_iter().map(cut);
        let cuts: Vec<Cut> = cuts.collect::<anyhow::Result<_>>()?;
        let text = cutter::apply(&source, &cuts).with_context(|| format!("bugs in {file}"))?;
        Ok((file.to_owned(), text))
    };
    changes.into_iter().map(planted).collect()
}

fn condition(file: &str, number: usize) -> String {
    if file.starts_with("kv/core/") {
        format!("crate::planted::bug({number})")
    } else {
        format!("kv_core::planted::bug({number})")
    }
}

/// The module that chooses a bug in the copy.
fn chooser<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let names: Vec<_> = names.collect();
    format!(
        r#"//! Chooses the planted bug of this process: none, the one that the environment variable `BUG` names, or that of the last call of [`plant`].
#![allow(missing_docs, clippy::all, reason = "generated by xtask/src/bugs.rs")]

use std::sync::atomic::{{AtomicUsize, Ordering}};

pub const BUGS: [&str; {count}] = {names:#?};

static PLANTED: AtomicUsize = AtomicUsize::new(usize::MAX);

pub fn plant(name: Option<&str>) {{
    let number = name.map_or(0, |name| {{
        let place = BUGS.iter().position(|bug| *bug == name);
        place.unwrap_or_else(|| panic!("there is no bug `{{name}}`")) + 1
    }});
    PLANTED.store(number, Ordering::SeqCst);
}}

#[inline]
pub fn bug(number: usize) -> bool {{
    let planted = PLANTED.load(Ordering::Relaxed);
    if planted == usize::MAX {{
        plant(std::env::var("BUG").ok().as_deref());
        return bug(number);
    }}
    planted == number
}}
"#,
        count = names.len()
    )
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn repository(find: &str) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("bugs")).unwrap();
        fs::create_dir_all(root.path().join("kv/core/src")).unwrap();
        let source = "//! Log.\nfn is_ready(a: u8) -> bool {\n    a > 1\n}\n";
        fs::write(root.path().join("kv/core/src/lib.rs"), source).unwrap();
        let manifest = "[workspace.package]\nversion = \"1.2.3\"\n";
        fs::write(root.path().join("Cargo.toml"), manifest).unwrap();
        let bug = format!(
            "rule = 'R1'\ntitle = 'Ready too early.'\n[[place]]\nfile = 'kv/core/src/lib.rs'\n\
             find = '{find}'\nreplace = 'true'\n"
        );
        fs::write(root.path().join("bugs/early.toml"), bug).unwrap();
        let mut init = Command::new("git");
        let init = init.args(["init", "-q"]).current_dir(root.path());
        assert!(init.status().unwrap().success());
        root
    }

    #[test]
    fn copy_chooses_between_the_bug_and_the_original() {
        let root = repository("a > 1");
        let copy = plant(root.path()).unwrap();
        let source = fs::read_to_string(copy.join("kv/core/src/lib.rs")).unwrap();
        assert!(source.contains("(if crate::planted::bug(1) { true } else { a > 1 })"));
        assert!(source.ends_with("pub mod planted;\n"));
        assert!(copy.join("kv/core/src/planted.rs").is_file());
        let manifest = fs::read_to_string(copy.join("Cargo.toml")).unwrap();
        assert!(manifest.contains("version = \"0.0.0-planted.1.2.3\""));
    }

    #[test]
    fn bug_whose_piece_is_gone_is_named() {
        let root = repository("a > 2");
        let error = format!("{:#}", plant(root.path()).unwrap_err());
        assert!(error.contains("`early`"), "{error}");
        assert!(error.contains("`a > 2` does not occur"), "{error}");
    }

    /// The bugs of this repository fit its sources.
    #[test]
    fn every_bug_is_found_in_the_sources() {
        let root = crate::root();
        planted_files(&root, &variants(&root).unwrap()).unwrap();
    }
}
