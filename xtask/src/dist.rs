//! Builds the release archive and the wheel for this machine's platform.
//!
//! ```text
//! splitbrain-VERSION-TARGET/
//!   bin/            splitbrain, kv, splitbrain-sim, splitbrain-model
//!   completions/    of the first two, for bash, fish and zsh
//!   docs/           the book, without the labs
//!   examples/, checker/testdata/    the files that its commands read, at their paths in a clone
//!   kv.example.toml, README.md, LICENSE, CHANGELOG.md
//! ```
//!
//! The wheel has only `splitbrain` (`pyproject.toml`). maturin cannot pack a finished program, so
//! the archive takes that program from maturin's build, and it is compiled once.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use grader::files::{entries, name_of, tracked, update};
use grader::programs::SIMULATED;

use crate::steps::{self, build_programs, captured, cargo, in_parallel, step, timed, tool};

/// Cargo arguments for the `kv` of the archive. The benchmarks measure the same.
pub(crate) const BUILD: &[&str] = &["--profile", "dist", "--features", "jemalloc"];

/// The files at the top of the archive.
const FILES: [&str; 4] = ["README.md", "LICENSE", "CHANGELOG.md", "kv/server/kv.example.toml"];

/// The directories and files that keep their paths. The labs are left out, since they need a clone,
/// and their files have solutions.
const TREES: [&str; 5] =
    ["docs/", "course/project/", "examples/", "checker/testdata/", "checker/FORMAT.md"];

/// Replaces `target/archive` with the archive, the wheel and their SHA-256 checksums, and prints
/// the paths of both packages.
///
/// # Errors
/// If a build fails, or maturin, `strip`, `tar` or `sha256sum` is missing.
pub(crate) fn build(root: &Path) -> anyhow::Result<()> {
    captured(tool("maturin").arg("--version"))
        .context("the wheel needs maturin; install it with `pip install maturin`")?;

    let cargo_version = captured(&mut cargo(&["-vV"]))?;
    let platform = cargo_version.lines().find_map(|line| line.strip_prefix("host: "));
    let platform = platform.context("`cargo -vV` does not name the host")?;
    let name = format!("splitbrain-{}-{platform}", env!("CARGO_PKG_VERSION"));

    // Packages of another version must not end up in the release.
    let out = root.join("target/archive");
    if out.exists() {
        fs::remove_dir_all(&out).with_context(|| format!("cannot remove {}", out.display()))?;
    }

    // Each program ends with minutes of optimization on one core, so two builds run at a time.
    let staging = tempfile::tempdir()?;
    let content = staging.path().join(&name);
    in_parallel(
        || {
            add_program(&content, "splitbrain", &build_wheel(root, &out)?)?;
            let [kv, model] = build_programs(["kv", "model"], BUILD)?;
            add_program(&content, "kv", &kv)?;
            add_program(&content, "splitbrain-model", &model)
        },
        || add_program(&content, "splitbrain-sim", &build_simulator(root)?),
    )?;
    add_completions(&content, "splitbrain")?;
    add_completions(&content, "kv")?;
    add_documents(&content, root)?;

    let archive = out.join(format!("{name}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.args(["--owner=0", "--group=0", "--sort=name", "-czf"]).arg(archive);
    captured(tar.arg(&name).current_dir(staging.path()))?;

    for package in entries(&out)? {
        let file = name_of(&package);
        let checksum = captured(Command::new("sha256sum").arg(&file).current_dir(&out))?;
        update(&out.join(format!("{file}.sha256")), checksum.as_bytes())?;
        println!("{}", package.display());
    }
    Ok(())
}

/// Writes the wheel into a directory, and returns the path of the program that it packs. maturin
/// derives the manylinux tag from the symbols of glibc that the program uses.
fn build_wheel(root: &Path, out: &Path) -> anyhow::Result<PathBuf> {
    let target = root.join("target");
    let mut maturin = tool("maturin");
    maturin.args(["build", "--compatibility", "pypi"]);
    maturin.arg("--target-dir").arg(&target).arg("--out").arg(out);

    step("build splitbrain and its wheel", maturin)?;
    Ok(target.join("dist/splitbrain"))
}

/// Builds the simulator as `cargo sim` does, but with full optimization, and returns its path.
fn build_simulator(root: &Path) -> anyhow::Result<PathBuf> {
    let mut command = cargo(&["build", "--locked", "-p", "sim"]);
    command.args(SIMULATED.map(|word| if word == "sim" { "dist" } else { word }));
    command.arg("--target-dir").arg(root.join("target/sim"));

    let mut built = timed("build the simulator", || steps::build(command))?;
    let program = built.pop().context("cargo has built no simulator")?.path;

    // This fails if compiler flags from the environment have replaced those of the simulator.
    captured(Command::new(&program).arg("--version"))?;
    Ok(program)
}

/// Adds a program under a name, without its symbols.
fn add_program(directory: &Path, name: &str, built: &Path) -> anyhow::Result<()> {
    let bin = directory.join("bin");
    fs::create_dir_all(&bin)?;
    captured(Command::new("strip").arg("-o").arg(bin.join(name)).arg(built)).map(drop)
}

/// Adds the completions of a program that the directory has.
fn add_completions(directory: &Path, name: &str) -> anyhow::Result<()> {
    let program = directory.join("bin").join(name);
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

/// Adds [`FILES`] and [`TREES`].
fn add_documents(directory: &Path, root: &Path) -> anyhow::Result<()> {
    let copy = |from: &str, to: &str| -> anyhow::Result<()> {
        let to = directory.join(to);
        fs::create_dir_all(to.parent().unwrap_or(directory))?;
        fs::copy(root.join(from), to).map(drop).with_context(|| format!("cannot copy {from}"))
    };
    for file in FILES {
        copy(file, file.rsplit('/').next().unwrap_or(file))?;
    }

    let is_wanted = |file: &&String| TREES.iter().any(|tree| file.starts_with(tree));
    tracked(root)?.iter().filter(is_wanted).try_for_each(|file| copy(file, file))
}
