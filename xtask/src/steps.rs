//! Commands as named steps, one after the other or side by side.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, bail, ensure};
use grader::files::root;
use grader::programs::{Executable, SIMULATED, executables};
use serde_json::Value;

/// A cargo command in the repository.
pub(crate) fn cargo(arguments: &[&str]) -> Command {
    let mut command = tool(env!("CARGO"));
    command.args(arguments);
    command
}

/// A command in the repository, of cargo or of a program that calls it.
pub(crate) fn tool(program: &str) -> Command {
    let mut command = Command::new(program);
    command.current_dir(root());

    // `cargo run` sets these for this program. Some build scripts depend on them, and would run
    // again whenever a build by hand alternates with one from here.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

/// A cargo command of the simulated build, in the repository or in a copy of it. They share what
/// they compile of other projects.
pub(crate) fn simulated(directory: &Path, verb: &str, arguments: &[&str]) -> Command {
    let mut command = cargo(&[verb]);
    command.args(SIMULATED).arg("--target-dir").arg(root().join("target/sim"));
    command.args(arguments).current_dir(directory);
    command
}

/// Runs a cargo command that compiles, and returns the programs that it has built.
pub(crate) fn build(mut command: Command) -> anyhow::Result<Vec<Executable>> {
    command.arg("--message-format=json-render-diagnostics").stderr(Stdio::inherit());
    let output = command.output().context("cannot start cargo")?;
    ensure!(output.status.success(), "cargo failed: see its messages above");

    let messages = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    Ok(executables(&messages.collect::<Result<Vec<Value>, _>>()?))
}

/// Builds programs in one cargo command, and returns their paths in the order of their names.
pub(crate) fn build_programs<const N: usize>(
    names: [&str; N],
    arguments: &[&str],
) -> anyhow::Result<[PathBuf; N]> {
    build_programs_with(names, cargo(&[&["build", "--locked"], arguments].concat()))
}

/// The same, with a `cargo build` that the caller has prepared.
pub(crate) fn build_programs_with<const N: usize>(
    names: [&str; N],
    mut command: Command,
) -> anyhow::Result<[PathBuf; N]> {
    command.args(names.iter().flat_map(|name| ["--bin", name]));
    let built = timed(&format!("build {}", names.join(" and ")), || build(command))?;

    Ok(names.map(|name| {
        let program = built.iter().find(|program| program.path.ends_with(name));
        program.expect("a successful build reports each of its programs").path.clone()
    }))
}

/// The same command with the lowest priority.
pub(crate) fn with_low_priority(command: &Command) -> Command {
    let mut nice = with_arguments(command, "nice".as_ref(), ["-n", "19"]);
    nice.arg(command.get_program()).args(command.get_args());
    nice
}

/// Another command line, with the variables and the directory of a command.
pub(crate) fn with_arguments(command: &Command, program: &OsStr, arguments: [&str; 2]) -> Command {
    let mut other = Command::new(program);
    other.args(arguments);

    for (name, value) in command.get_envs() {
        match value {
            Some(value) => other.env(name, value),
            None => other.env_remove(name),
        };
    }
    if let Some(directory) = command.get_current_dir() {
        other.current_dir(directory);
    }
    other
}

/// Does one named piece of work, and prints its duration.
pub(crate) fn timed<T>(name: &str, work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    eprintln!("── {name}");
    let start = Instant::now();
    let result = work();

    let failed = if result.is_ok() { "" } else { "FAILED after " };
    eprintln!("── {name}: {failed}{} s", start.elapsed().as_secs());
    result.with_context(|| name.to_owned())
}

/// Runs a command that prints to the terminal.
pub(crate) fn step(name: &str, mut command: Command) -> anyhow::Result<()> {
    let shown = shown(&command);
    timed(name, || {
        let status = command.status().with_context(|| format!("cannot start {shown}"))?;
        ensure!(status.success(), "{shown} failed");
        Ok(())
    })
}

/// Runs a command, and returns its standard output.
///
/// # Errors
/// Contains the whole output, so that steps that run beside this one do not hide it.
pub(crate) fn captured(command: &mut Command) -> anyhow::Result<String> {
    let shown = shown(command);
    let output =
        command.stdin(Stdio::null()).output().with_context(|| format!("cannot start {shown}"))?;

    let stdout = String::from_utf8_lossy_owned(output.stdout);
    if !output.status.success() {
        bail!("{shown} failed\n{}{stdout}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(stdout)
}

/// The program and the arguments of a command, for a message.
fn shown(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    format!("`{}`", words.map(OsStr::to_string_lossy).collect::<Vec<_>>().join(" "))
}

/// Runs two jobs at the same time. Returns the errors of both.
pub(crate) fn in_parallel(
    first: impl FnOnce() -> anyhow::Result<()>,
    second: impl FnOnce() -> anyhow::Result<()> + Send,
) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let second = scope.spawn(second);
        match (first(), second.join().expect("no step panics")) {
            (Err(first), Err(second)) => bail!("{first:#}\nerror: {second:#}"),
            (first, second) => first.and(second),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_of_parallel_steps_has_the_output_of_each_failed_step() {
        let fail = |sum| {
            captured(Command::new("sh").args(["-c", &format!("echo result $(({sum})); exit 1")]))
                .map(drop)
        };
        let error = in_parallel(|| fail("1 + 1"), || fail("1 + 2")).unwrap_err();
        for output in ["result 2", "result 3"] {
            assert!(error.to_string().contains(output), "{error}");
        }
        assert!(in_parallel(|| Ok(()), || fail("0")).is_err());
        assert!(in_parallel(|| fail("0"), || Ok(())).is_err());
    }

    #[test]
    fn alias_and_tests_turn_the_simulator_on_alike() {
        let aliases = std::fs::read_to_string(root().join(".cargo/config.toml")).unwrap();
        for argument in SIMULATED {
            assert!(aliases.contains(argument), "{argument} is missing from the alias `cargo sim`");
        }
    }
}
