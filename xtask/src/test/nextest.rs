//! Runs tests with cargo-nextest: one pool for all programs, and a process for each test.
//!
//! It names a test that hangs, and ends it after the time in `.config/nextest.toml`. It cannot
//! select by the reason in `#[ignore]`, so it gets the names.

use std::process::Command;

use grader::files::root;
use grader::programs::Executable;

use super::libtest::{self, Outcome};
use crate::steps::with_arguments;

/// Turns a `cargo test --no-run` into a command that runs these tests of its programs.
pub(super) fn command(
    build: &Command,
    profile: &str,
    tests: &[(Executable, Vec<String>)],
) -> Command {
    let mut command = with_arguments(build, build.get_program(), ["nextest", "run"]);
    for argument in build.get_args().skip(1).filter(|argument| *argument != "--no-run") {
        command.arg(if argument == "--profile" { "--cargo-profile".as_ref() } else { argument });
    }

    command.arg("--config-file").arg(root().join(".config/nextest.toml"));
    command.args(["--profile", profile, "--run-ignored=all", "--message-format=libtest-json"]);
    command.env("NEXTEST_EXPERIMENTAL_LIBTEST_JSON", "1").env_remove("BUG");

    for (Executable { package, target, .. }, names) in tests {
        let program = match target.as_str() {
            "unit" => "not kind(=test)".to_owned(),
            name => format!("binary(={name})"),
        };
        let names = names.join("|");
        command
            .arg(format!("--filterset=package(={package}) and {program} and test(/^({names})$/)"));
    }
    command
}

/// Runs a [`command`] with this many tests. The name of each outcome is `PACKAGE::NAME`.
pub(super) fn run(mut command: Command, count: usize) -> anyhow::Result<Vec<Outcome>> {
    let mut outcomes = libtest::outcomes_of(&mut command, count)?;
    for Outcome { name, .. } in &mut outcomes {
        // nextest writes `PACKAGE::PROGRAM$NAME`.
        if let Some((program, test)) = name.split_once('$') {
            *name = format!("{}::{test}", program.split("::").next().unwrap_or_default());
        }
    }
    Ok(outcomes)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::steps::{build, cargo};

    const SOURCE: &str = r#"
        #[test] #[ignore = "long"] fn fails() { panic!("the cause") }
        #[test] fn hangs() { loop { std::thread::park() } }
        #[test] fn passes() {}
        #[test] fn passes_not() { panic!() }
    "#;

    #[test]
    #[ignore = "long, needs nextest"]
    fn chosen_tests_get_their_outcomes_and_a_hanging_one_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let manifest = "package = { name = 'example', edition = '2024' }\nlib.path = 'lib.rs'";
        fs::write(dir.path().join("Cargo.toml"), manifest).unwrap();
        fs::write(dir.path().join("lib.rs"), SOURCE).unwrap();
        let test = || {
            let mut command = cargo(&["test", "--no-run", "--target-dir", "target"]);
            command.current_dir(&dir);
            command
        };

        let names = ["fails", "hangs", "passes"].map(String::from).to_vec();
        let chosen = [(build(test()).unwrap().remove(0), names)];
        let mut outcomes = run(command(&test(), "impatient", &chosen), 3).unwrap();
        outcomes.sort_by_key(|outcome| outcome.name.clone());

        let [fails, hangs, passes] = &outcomes[..] else { panic!("{outcomes:?}") };
        assert!(fails.failure.as_ref().unwrap().contains("the cause"), "{fails:?}");
        assert!(hangs.name == "example::hangs" && hangs.failure.is_some(), "{hangs:?}");
        assert_eq!(passes.failure, None);
    }
}
