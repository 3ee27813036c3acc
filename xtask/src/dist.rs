//! Builds the release archive for this machine's platform.
//!
//! ```text
//! splitbrain-VERSION-TARGET/
//!   bin/            splitbrain, kv
//!   completions/    for bash, fish and zsh
//!   docs/           the pages that messages refer to
//!   examples/       nodes, and a system file with its client
//!   kv.example.toml, LICENSE, CHANGELOG.md
//! ```

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Context;
use grader::files::{name_of, tracked, update};

use crate::install::PROGRAMS;
use crate::steps::{build_programs, captured, cargo};

/// Cargo arguments for the programs of the archive. The benchmarks measure the same.
pub(crate) const BUILD: &[&str] = &["--profile", "dist", "--features", "jemalloc"];

/// The files at the top of the archive.
const FILES: [&str; 3] = ["LICENSE", "CHANGELOG.md", "kv/server/kv.example.toml"];

/// Writes the archive and its SHA-256 checksum to `target/archive`, and prints the archive's path.
///
/// # Errors
/// If the build fails, or `strip`, `tar` or `sha256sum` is missing.
pub(crate) fn build(root: &Path) -> anyhow::Result<()> {
    let built = build_programs(PROGRAMS, BUILD)?;

    let cargo_version = captured(&mut cargo(&["-vV"]))?;
    let platform = cargo_version.lines().find_map(|line| line.strip_prefix("host: "));
    let platform = platform.context("`cargo -vV` does not name the host")?;
    let name = format!("splitbrain-{}-{platform}", env!("CARGO_PKG_VERSION"));

    let staging = tempfile::tempdir()?;
    let content = staging.path().join(&name);
    for program in &built {
        add_program(&content, program)?;
    }
    add_documents(&content, root)?;

    let out = root.join("target/archive");
    let archive = format!("{name}.tar.gz");
    fs::create_dir_all(&out)?;
    let mut tar = Command::new("tar");
    tar.args(["--owner=0", "--group=0", "--sort=name", "-czf"]).arg(out.join(&archive));
    captured(tar.arg(&name).current_dir(staging.path()))?;

    let checksum = captured(Command::new("sha256sum").arg(&archive).current_dir(&out))?;
    update(&out.join(format!("{archive}.sha256")), checksum.as_bytes())?;
    println!("{}", out.join(archive).display());
    Ok(())
}

/// Adds a program without its symbols, and its completions.
fn add_program(directory: &Path, built: &Path) -> anyhow::Result<()> {
    let name = name_of(built);
    let program = directory.join("bin").join(&name);
    fs::create_dir_all(directory.join("bin"))?;
    captured(Command::new("strip").arg("-o").arg(&program).arg(built))?;

    for (shell, file) in [
        ("bash", format!("{name}.bash")),
        ("fish", format!("{name}.fish")),
        ("zsh", format!("_{name}")),
    ] {
        let script = captured(Command::new(&program).args(["completions", shell]))?;
        update(&directory.join("completions").join(file), script.as_bytes())?;
    }
    Ok(())
}

/// Adds [`FILES`], the pages and the examples.
fn add_documents(directory: &Path, root: &Path) -> anyhow::Result<()> {
    let copy = |from: &str, to: &str| -> anyhow::Result<()> {
        let to = directory.join(to);
        fs::create_dir_all(to.parent().unwrap_or(directory))?;
        fs::copy(root.join(from), to).map(drop).with_context(|| format!("cannot copy {from}"))
    };
    for file in FILES {
        copy(file, file.rsplit('/').next().unwrap_or(file))?;
    }

    let is_wanted = |file: &&String| match file.rsplit_once('/') {
        Some(("docs" | "docs/images", name)) => !name.ends_with(".toml"),
        _ => file.starts_with("examples/") && !file.ends_with(".rs"),
    };
    tracked(root)?.iter().filter(is_wanted).try_for_each(|file| copy(file, file))
}
