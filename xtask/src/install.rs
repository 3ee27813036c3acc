//! Installs `splitbrain` and `kv`.
//!
//! `cargo install` builds one package at a time, each with its own features of the dependencies.
//! One `cargo build` of both programs compiles these once, and shares them with the aliases
//! `cargo kv` and `cargo model`.

use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, ensure};
use regex::bytes::Regex;

use crate::rocksdb;
use crate::steps::{build_programs_with, cargo};

/// The programs that work without the repository.
pub(crate) const PROGRAMS: [&str; 2] = ["splitbrain", "kv"];

#[derive(clap::Args)]
pub(crate) struct Flags {
    /// Install into DIR/bin [default: $CARGO_INSTALL_ROOT, $CARGO_HOME or ~/.cargo]
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
    /// Enable these features of `kv`, separated by commas.
    #[arg(long, value_delimiter = ',', value_parser = ["jemalloc", "rocksdb"])]
    features: Vec<String>,
}

/// Builds and installs both programs, and prints their paths.
///
/// # Errors
/// If the directory is not writable, or the build fails.
pub(crate) fn run(flags: &Flags) -> anyhow::Result<()> {
    let root = flags.root.clone().or_else(default_root);
    let bin =
        std::path::absolute(root.context("there is no home directory; pass --root")?.join("bin"))?;
    // This comes before the build, so that a wrong directory does not cost minutes.
    fs::create_dir_all(&bin).and_then(|()| tempfile::tempfile_in(&bin)).with_context(|| {
        format!("cannot write to {}; choose another directory with --root", bin.display())
    })?;
    PROGRAMS.iter().try_for_each(|name| check_replaceable(&bin.join(name)))?;

    let mut build = cargo(&["build", "--locked", "--release"]);
    for feature in &flags.features {
        build.args(["--features", feature]);
        if feature == "rocksdb" {
            rocksdb::choose_library(&mut build);
        }
    }
    let built = build_programs_with(PROGRAMS, build)?;

    for (name, program) in PROGRAMS.into_iter().zip(built) {
        place(&program, &bin, name)
            .with_context(|| format!("cannot install {name} in {}", bin.display()))?;
        println!("installed {}", bin.join(name).display());
    }

    let search_path = env::var_os("PATH").unwrap_or_default();
    if !env::split_paths(&search_path).any(|dir| dir == bin) {
        eprintln!("note: add {} to your PATH", bin.display());
    }
    Ok(())
}

fn default_root() -> Option<PathBuf> {
    for variable in ["CARGO_INSTALL_ROOT", "CARGO_HOME"] {
        if let Some(root) = env::var_os(variable)
            && !root.is_empty()
        {
            return Some(root.into());
        }
    }
    Some(env::home_dir()?.join(".cargo"))
}

/// Refuses to replace a script, or another project's program of the same name.
fn check_replaceable(path: &Path) -> anyhow::Result<()> {
    if !path.exists() {
        return Ok(());
    }

    // Each release of both programs has the name of the project in its messages.
    let content = fs::read(path).unwrap_or_default();
    let is_own = content.contains(&0) && Regex::new("splitbrain")?.is_match(&content);
    ensure!(
        is_own,
        "{} exists and is not a program of Splitbrain; move it, or choose another directory with \
         --root",
        path.display()
    );
    Ok(())
}

/// Copies a program into a directory.
fn place(program: &Path, bin: &Path, name: &str) -> anyhow::Result<()> {
    // A running program cannot be overwritten. A rename leaves it its old file, and is atomic.
    let copy = tempfile::NamedTempFile::new_in(bin)?.into_temp_path();
    fs::copy(program, &copy)?;
    Ok(copy.persist(bin.join(name))?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn only_a_program_of_this_project_is_replaced() {
        let bin = tempfile::tempdir().unwrap();
        let script = bin.path().join("kv");
        assert!(check_replaceable(&script).is_ok());
        assert!(check_replaceable(&env::current_exe().unwrap()).is_ok());

        fs::write(&script, "#!/bin/sh\nexec /opt/splitbrain/kv\n").unwrap();
        assert!(check_replaceable(&script).is_err());
        assert!(check_replaceable("/bin/sh".as_ref()).is_err());
    }

    #[test]
    fn installed_program_is_executable_and_leaves_the_old_file_intact() {
        let bin = tempfile::tempdir().unwrap();
        let installed = bin.path().join("kv");
        fs::write(&installed, "old").unwrap();
        let in_use = fs::File::open(&installed).unwrap();

        place("/bin/sh".as_ref(), bin.path(), "kv").unwrap();

        assert_eq!(std::io::read_to_string(in_use).unwrap(), "old");
        assert!(fs::read(&installed).unwrap() == fs::read("/bin/sh").unwrap());
        assert_eq!(fs::metadata(&installed).unwrap().permissions().mode() & 0o111, 0o111);
        assert_eq!(fs::read_dir(&bin).unwrap().count(), 1);
    }
}
