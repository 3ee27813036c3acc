//! The passes of long checks, by a hash of their inputs.
//!
//! The inputs of a check are the files that can affect its packages (`impact.rs`), the files that
//! define all checks, the compiler, and the packages that Debian has installed.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use grader::files::{root, tracked, update};
use sha2::{Digest as _, Sha256};

use crate::impact::Workspace;
use crate::steps::{captured, tool};

/// An empty file `CHECK/HASH` in this directory stands for a pass.
const PASSES: &str = "target/passes";

/// Prefixes of the files that say what a check does, and with which tools.
const OF_ALL_CHECKS: [&str; 3] = [".ci/", ".config/", "xtask/"];

/// What a check depends on in the repository.
#[derive(Clone, Copy)]
pub(crate) enum Inputs {
    Everything,
    /// What can affect these packages. A name that ends with `*` stands for all that begin so.
    Packages(&'static [&'static str]),
}

impl Inputs {
    /// Whether they include all that can affect a package.
    pub(crate) fn cover(self, package: &str) -> bool {
        let Self::Packages(patterns) = self else { return true };
        patterns.iter().any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => package.starts_with(prefix),
            None => package == *pattern,
        })
    }

    fn include(self, workspace: &Workspace, file: &String) -> bool {
        let affected = || workspace.impact(std::slice::from_ref(file)).affected;
        matches!(self, Self::Everything)
            || OF_ALL_CHECKS.iter().any(|prefix| file.starts_with(prefix))
            || affected().iter().any(|package| self.cover(package))
    }
}

/// A check with one state of its inputs.
#[derive(PartialEq, Eq)]
pub(crate) struct State(PathBuf);

impl State {
    /// The present state.
    pub(crate) fn of(check: &str, inputs: Inputs) -> anyhow::Result<Self> {
        let root = root();
        let workspace = Workspace::load()?;
        let mut files = tracked(&root)?;
        files.retain(|file| inputs.include(&workspace, file));

        let versions = "rustc -vV; dpkg-query --show || true";
        let versions = captured(tool("sh").args(["-c", versions]))?;
        Ok(Self(root.join(PASSES).join(check).join(hash(&root, &files, &versions)?)))
    }

    pub(crate) fn has_passed(&self) -> bool {
        self.0.exists()
    }

    /// Remembers a pass, or forgets it after a failure.
    pub(crate) fn record(&self, has_passed: bool) -> anyhow::Result<()> {
        if has_passed {
            update(&self.0, b"")?;
        } else if self.has_passed() {
            fs::remove_file(&self.0)?;
        }
        Ok(())
    }
}

fn hash<'a>(
    root: &Path,
    files: impl IntoIterator<Item = &'a String>,
    versions: &str,
) -> anyhow::Result<String> {
    let mut hash = Sha256::new_with_prefix(versions);
    for file in files {
        // git also lists a file that has been deleted.
        let path = root.join(file);
        let Ok(metadata) = path.symlink_metadata() else { continue };
        let content = if metadata.is_symlink() {
            fs::read_link(path)?.into_os_string().into_encoded_bytes()
        } else {
            fs::read(path)?
        };

        let is_executable = metadata.mode() & 0o100 != 0;
        hash.update(format!("{file}\0{is_executable}\0{}\0", content.len()));
        hash.update(content);
    }
    Ok(hex::encode(hash.finalize()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inputs_are_the_files_that_can_affect_the_packages() {
        let workspace = Workspace::load().unwrap();
        let store = Inputs::Packages(&["kv-s*"]);

        for (file, is_input) in [
            ("kv/core/src/lib.rs", true),
            ("checker/src/lib.rs", true),
            ("docker/kv.toml", true),
            ("Cargo.lock", true),
            ("xtask/src/test.rs", true),
            ("testbed/tracer/src/lib.rs", false),
            ("CHANGELOG.md", false),
        ] {
            assert_eq!(store.include(&workspace, &file.to_owned()), is_input, "{file}");
            assert!(Inputs::Everything.include(&workspace, &file.to_owned()));
        }
    }

    #[test]
    fn hash_follows_names_contents_and_versions() {
        let dir = tempfile::tempdir().unwrap();
        let files = ["a".to_owned(), "b".to_owned()];
        let now = |versions| hash(dir.path(), &files, versions).unwrap();

        fs::write(dir.path().join("a"), "one").unwrap();
        let first = now("1");
        assert_ne!(now("2"), first);

        fs::write(dir.path().join("a"), "two").unwrap();
        assert_ne!(now("1"), first);
        fs::write(dir.path().join("a"), "one").unwrap();
        assert_eq!(now("1"), first);

        fs::rename(dir.path().join("a"), dir.path().join("b")).unwrap();
        assert_ne!(now("1"), first);
    }

    #[test]
    fn failure_takes_a_pass_back() {
        let dir = tempfile::tempdir().unwrap();
        let state = State(dir.path().join("check/hash"));
        for has_passed in [false, true, true, false] {
            state.record(has_passed).unwrap();
            assert_eq!(state.has_passed(), has_passed);
        }
    }
}
