//! A copy of the repository with variants of the product: planted bugs, and solutions of labs.
//!
//! In the copy, each changed piece becomes `if bug(N) { changed } else { original }`, so it is
//! built once. `kv_core::planted`, which exists only there, chooses the variant at run time.
//! Without a variant, the copy behaves like the product.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use regex::Regex;

use crate::cutter::{self, Change, Cut};
use crate::files::{Files, copy_tree};

/// The changes of each variant, by its name.
pub type Variants = BTreeMap<String, Vec<Change>>;

/// The call that chooses a variant, without its number.
const CHOICE: &str = "::planted::bug(";

/// The packages that get a chooser. The checker needs its own, since it depends on no other.
const CORE: &str = "kv/core/";
const CHECKER: &str = "checker/";

/// Removes the variants whose pieces are no longer in the sources. Returns the reason for each.
pub fn remove_stale(root: &Path, variants: &mut Variants) -> BTreeMap<String, String> {
    let locate = |place: &Change| place.range(&fs::read_to_string(root.join(&place.file))?);

    let mut stale = BTreeMap::new();
    for (name, places) in variants.iter() {
        for place in places {
            if let Err(error) = locate(place) {
                stale.insert(name.clone(), format!("{}: {error:#}", place.file));
                break;
            }
        }
    }

    variants.retain(|name, _| !stale.contains_key(name));
    stale
}

/// Copies the repository to `target/planted/NAME`, with these variants.
///
/// # Errors
/// Names the variant whose piece is no longer found.
pub fn plant(root: &Path, name: &str, variants: &Variants) -> anyhow::Result<PathBuf> {
    let mut files = planted_files(root, variants)?;

    let has_checker = files.keys().any(|file| file.starts_with(CHECKER));
    for package in [CORE].into_iter().chain(has_checker.then_some(CHECKER)) {
        let path = format!("{package}src/lib.rs");
        let library = fs::read_to_string(root.join(&path))?;
        files.entry(path).or_insert(library).push_str("\npub mod planted;\n");
        let chooser = chooser(variants.keys().map(String::as_str));
        files.insert(format!("{package}src/planted.rs"), chooser);
    }

    let manifest = manifest(root, name)?;
    // The generated code has needless parentheses and unreachable statements.
    let lints = "[workspace.lints.rust]\n";
    let manifest = manifest.replacen(lints, &format!("{lints}unused = \"allow\"\n"), 1);
    files.insert("Cargo.toml".to_owned(), manifest);

    let copy = root.join("target/planted").join(name);
    copy_tree(root, &copy, &files, &|_| false)?;
    Ok(copy)
}

/// The `Cargo.toml` of a copy. All copies share one target directory with the original, and cargo
/// distinguishes them by their versions.
pub fn manifest(root: &Path, copy: &str) -> anyhow::Result<String> {
    let manifest = fs::read_to_string(root.join("Cargo.toml"))?;

    // The published crates require each other's real version, which the copy does not have.
    let required = Regex::new(r#"(path = "[^"]+"), version = "[^"]+""#)?;
    let manifest = required.replace_all(&manifest, "$1");
    Ok(manifest.replacen("\nversion = \"", &format!("\nversion = \"0.0.0-{copy}."), 1))
}

/// The variant that was planted last before a byte of a file of the copy. An error of the compiler
/// at that byte is its fault.
pub fn variant_at<'v>(variants: &'v Variants, source: &str, byte: usize) -> Option<&'v String> {
    let (_, choice) = source.get(..byte)?.rsplit_once(CHOICE)?;
    let number: usize = choice.split(')').next()?.parse().ok()?;
    variants.keys().nth(number - 1)
}

/// The files that the variants change, by their paths, with all of them planted.
fn planted_files(root: &Path, variants: &Variants) -> anyhow::Result<Files> {
    let read = |file: &str| fs::read_to_string(root.join(file)).with_context(|| file.to_owned());

    // Variants count from 1, because 0 selects the product.
    let mut cuts_by_file: BTreeMap<&str, Vec<Cut>> = BTreeMap::new();
    for (number, (name, places)) in (1..).zip(variants) {
        for change in places {
            let file = &change.file;
            let range = change
                .range(&read(file)?)
                .with_context(|| format!("planted bug `{name}`: {file}"))?;
            cuts_by_file.entry(file).or_default().push(Cut {
                range,
                condition: condition(file, number),
                replacement: change.replace.clone(),
            });
        }
    }

    let mut files = Files::new();
    for (file, cuts) in cuts_by_file {
        let text = cutter::apply(&read(file)?, &cuts).with_context(|| format!("bugs in {file}"))?;
        files.insert(file.to_owned(), text);
    }
    Ok(files)
}

fn condition(file: &str, number: usize) -> String {
    let core =
        if file.starts_with(CORE) || file.starts_with(CHECKER) { "crate" } else { "kv_core" };
    format!("{core}{CHOICE}{number})")
}

/// The module that chooses a bug in the copy.
fn chooser<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let names: Vec<_> = names.collect();
    format!(
        r#"//! Chooses the planted bug of this process: none, the one that the environment variable `BUG` names, or that of the last call of [`plant`].
#![allow(missing_docs, clippy::all, reason = "generated by course/grader/src/planted.rs")]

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
    use super::*;

    fn repository() -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("kv/core/src")).unwrap();
        let source = "//! Log.\nfn is_ready(a: u8) -> bool {\n    a > 1\n}\n";
        fs::write(root.path().join("kv/core/src/lib.rs"), source).unwrap();
        let manifest = "[workspace.package]\nversion = \"1.2.3\"\n";
        fs::write(root.path().join("Cargo.toml"), manifest).unwrap();
        root
    }

    fn early(find: &str) -> Variants {
        let change = format!("file = 'kv/core/src/lib.rs'\nfind = '{find}'\nreplace = 'true'");
        [("early".to_owned(), vec![toml::from_str(&change).unwrap()])].into()
    }

    #[test]
    fn copy_chooses_between_the_bug_and_the_original() {
        let root = repository();
        let variants = early("a > 1");
        let copy = plant(root.path(), "some", &variants).unwrap();
        let source = fs::read_to_string(copy.join("kv/core/src/lib.rs")).unwrap();
        assert!(source.contains("(if crate::planted::bug(1) { true } else { a > 1 })"));
        assert!(source.ends_with("pub mod planted;\n"));
        assert!(copy.join("kv/core/src/planted.rs").is_file());
        let manifest = fs::read_to_string(copy.join("Cargo.toml")).unwrap();
        assert!(manifest.contains("version = \"0.0.0-some.1.2.3\""));
        assert_eq!(variant_at(&variants, &source, source.find("true").unwrap()).unwrap(), "early");
        assert_eq!(variant_at(&variants, &source, 0), None);
    }

    #[test]
    fn bug_whose_piece_is_gone_is_named() {
        let root = repository();
        let mut variants = early("a > 2");
        let error = format!("{:#}", plant(root.path(), "some", &variants).unwrap_err());
        assert!(error.contains("`early`") && error.contains("`a > 2` does not occur"), "{error}");
        assert!(remove_stale(root.path(), &mut variants)["early"].contains("does not occur"));
        assert!(variants.is_empty());
    }
}
