//! The project's own commands: `cargo xtask test` for daily use, and `cargo xtask ci` for all of
//! CI.

mod bugs;
mod cutter;
mod files;
mod lab;
mod links;
mod tidy;
mod words;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Instant;

use anyhow::{Context, bail};
use clap::{Parser, Subcommand, ValueEnum};

/// Cargo arguments of the simulated build. The alias `cargo sim` has the same.
const SIMULATED: [&str; 4] =
    ["--profile", "sim", "--config", "target.'cfg(all())'.rustflags=['--cfg','madsim']"];

#[derive(Parser)]
#[command(about = "The project's own commands.")]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Run the tests that find most mistakes within minutes.
    Test {
        /// Run every test: real clusters, the whole suite of scenarios, and the model checker.
        #[arg(long)]
        all: bool,
    },
    /// Run all of CI: format, lints as errors, every test, documentation.
    Ci,
    /// Check the repository's own rules.
    Tidy,
    /// List the planted bugs, or run the simulator or the model with one of them.
    ///
    /// Example: `cargo xtask bug promise-forgotten sim run random --seeds 1..100 --fencing epoch`
    Bug {
        /// Plant this bug.
        name: Option<String>,
        /// Run this program.
        #[arg(requires = "name", default_value = "sim")]
        program: Program,
        /// Pass these arguments on.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Search for the planted bugs with the suite of scenarios, and write the table in
    /// `docs/results.md`.
    Score {
        /// Search only for these.
        bugs: Vec<String>,
        /// Number of seeds of each scenario.
        #[arg(long, default_value_t = 100)]
        seeds: u64,
    },
    /// Learn on the store itself: write one of its functions, and see what breaks.
    #[command(subcommand)]
    Lab(lab::Command),
    /// Build the book: `docs/` as a web site in `target/book` (needs mdbook).
    Book,
    /// Benchmark the store against others.
    #[command(subcommand)]
    Bench(Bench),
}

/// Programs in which a bug can be planted.
#[derive(Clone, Copy, ValueEnum)]
enum Program {
    /// The simulator, as `cargo sim`.
    Sim,
    /// The model checker, as `cargo model`.
    Model,
}

#[derive(Subcommand)]
enum Bench {
    /// Compare three Splitbrain nodes with three etcd members (Debian: etcd-server).
    Compare {
        /// Pass these options on; `cargo run --release -p bench -- --help` lists them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        options: Vec<String>,
    },
}

fn main() -> ExitCode {
    let Err(error) = run(Cli::parse().task) else {
        return ExitCode::SUCCESS;
    };
    eprintln!("error: {error:#}"); // Without a backtrace, whatever the environment says.
    ExitCode::FAILURE
}

fn run(task: Task) -> anyhow::Result<()> {
    refuse_rustflags(std::env::var_os("RUSTFLAGS").as_deref())?;
    match task {
        Task::Test { all: false } => test_some(),
        Task::Test { all: true } => test_all(),
        Task::Ci => {
            step("format", cargo(&["fmt", "--all", "--check"]))?;
            lint()?;
            test_all()
        }
        Task::Tidy => tidy::check(&root()),
        Task::Bug { name: None, .. } => list_bugs(),
        Task::Bug { name: Some(name), program, arguments } => {
            run_with_bug(&name, program, &arguments)
        }
        Task::Score { bugs, seeds } => score(&bugs, seeds),
        Task::Lab(command) => lab::run(command),
        Task::Book => book(),
        Task::Bench(Bench::Compare { options }) => bench_compare(&options),
    }
}

fn list_bugs() -> anyhow::Result<()> {
    for (name, bug) in bugs::all(&root())? {
        println!("{name:<28} {:<8} {}", bug.rule, bug.title);
    }
    Ok(())
}

fn run_with_bug(name: &str, program: Program, arguments: &[String]) -> anyhow::Result<()> {
    if !bugs::all(&root())?.contains_key(name) {
        bail!("there is no bug `{name}`; `cargo xtask bug` lists them");
    }
    let package = match program {
        Program::Sim => "scenarios",
        Program::Model => "model",
    };
    let copy = bugs::plant(&root())?;
    let mut run = simulated(&copy, "run", &["-p", package, "--"]);
    run.args(arguments).env("BUG", name);
    let status = run.status().context("cannot start cargo")?;
    std::process::exit(status.code().unwrap_or(1));
}

/// The results are written to the copy with planted bugs first.
fn score(bugs: &[String], seeds: u64) -> anyhow::Result<()> {
    let copy = bugs::plant(&root())?;
    let test = ["-p", "model", "-p", "sim", "-p", "scenarios"];
    let test = [
        &test[..],
        &["--features", "model/planted", "--test", "score"],
        &["--", "--ignored", "--nocapture"],
    ];
    let mut search = simulated(&copy, "test", &test.concat());
    search.env("BUGS", bugs.join(" "));
    search.env("SEEDS", seeds.to_string());
    step("search", search)?;
    bugs::take_results(&copy, &root())
}

fn book() -> anyhow::Result<()> {
    if Command::new("mdbook").arg("--version").output().is_err() {
        bail!("mdbook is not installed; run `cargo install mdbook`");
    }
    let mut build = Command::new("mdbook");
    build.args(["build", "docs"]).current_dir(root());
    step("book", build)?;
    println!("{}", root().join("target/book/index.html").display());
    Ok(())
}

/// Builds the store and the benchmark in release mode, and runs the benchmark on the disk of the
/// repository.
fn bench_compare(options: &[String]) -> anyhow::Result<()> {
    let build = ["build", "--release", "-p", "kv-server", "-p", "bench"];
    step("build", cargo(&build))?;
    let target = root().join("target");
    let mut bench = Command::new(target.join("release/bench"));
    bench.arg("--kv").arg(target.join("release/kv"));
    bench.arg("--dir").arg(target.join("bench"));
    bench.args(options);
    step("bench compare", bench)
}

/// Checks the normal and the simulated build. They have target directories of their own, so they do
/// not wait for each other.
fn lint() -> anyhow::Result<()> {
    let mut simulated = simulated(&root(), "clippy", &["--all-targets"]);
    for package in ["kv-core", "model", "sim", "scenarios"] {
        simulated.args(["-p", package]);
    }
    simulated.args(["--", "-Dwarnings"]);
    let normal = || -> anyhow::Result<()> {
        let lints = ["clippy", "--workspace", "--all-targets", "--", "-Dwarnings"];
        step("lints", cargo(&lints))?;
        let mut docs = cargo(&["doc", "--workspace", "--no-deps"]);
        docs.env("RUSTDOCFLAGS", "-Dwarnings");
        step("docs", docs)
    };
    in_parallel(normal, || step_beside("lints, simulated", simulated))
}

/// Runs the unit tests, the protocol rules, small complete models and real processes; then a sample
/// of seeds of every scenario.
fn test_some() -> anyhow::Result<()> {
    tidy::check(&root())?;
    // The allocator takes a minute to build.
    let mut tests = cargo(&["test", "--no-default-features", "--lib"]);
    for package in ["kv-core", "checker", "kv", "kv-server", "model"] {
        tests.args(["-p", package]);
    }
    for test in ["rules", "malformed_input", "traces", "verdicts", "cluster", "crashes"] {
        tests.args(["--test", test]);
    }
    step("tests", tests)?;
    lab::check_sample()?;
    let scenarios = ["-p", "scenarios", "--test", "results", "--test", "suite"];
    let scenarios = simulated(&root(), "test", &scenarios);
    step("tests, simulated", scenarios)
}

fn test_all() -> anyhow::Result<()> {
    tidy::check(&root())?;
    let missing = "librocksdb-dev is not installed; run `apt-get install clang libclang-dev g++ librocksdb-dev`";
    let has_rocksdb = is_installed("tests, with RocksDB", "/usr/include/rocksdb/c.h", missing)?;
    // Tests with real clocks, processes and servers often wait. Then the processors are free for
    // the simulated ones.
    in_parallel(|| test_real(has_rocksdb), test_simulated)
}

fn test_real(has_rocksdb: bool) -> anyhow::Result<()> {
    step("tests", workspace_tests(has_rocksdb))?;
    test_zookeeper(has_rocksdb)?;
    test_report_page(has_rocksdb)?;
    test_real_backends()
}

/// Runs the simulated tests with the lowest priority.
fn test_simulated() -> anyhow::Result<()> {
    // The copy with planted bugs is the product as long as none of them is chosen, so one build
    // serves all simulated tests. The model visits millions of states, and finds each bug. The
    // simulator repeats its findings with real nodes.
    let copy = bugs::plant(&root())?;
    let test = |arguments: &[&str]| {
        let packages = ["-p", "model", "-p", "sim", "-p", "scenarios"];
        let planted = ["--features", "model/planted"];
        simulated(&copy, "test", &[&packages, &planted[..], arguments].concat())
    };
    step_beside("build, simulated", test(&["--tests", "--no-run"]))?;
    // Many of the other tests use one core. The suite uses what they leave.
    let suite = test(&["--test", "results", "--", "--ignored"]);
    in_parallel(|| test_planted(&test), || step_beside("the whole suite of scenarios", suite))
}

fn test_planted(test: &dyn Fn(&[&str]) -> Command) -> anyhow::Result<()> {
    let name = "tests, simulated, with planted bugs";
    step_beside(name, test(&["--tests", "--no-fail-fast"]))?;
    lab::check_sample()?;
    // The exit code is 0 only if every state was visited, every property holds, and every milestone
    // was reached.
    let mut quick = Command::new(root().join("target/sim/sim/model")); // Built for the tests.
    quick.args(["check", "--preset", "quick"]);
    step_beside("the model, complete within the quick bounds", quick)?;
    let name = "the playground, in a browser";
    if has_chromium(name)? {
        step_beside(name, test(&["--test", "play", "--", "--ignored"]))
    } else {
        Ok(())
    }
}

/// The same command with the lowest priority.
fn with_low_priority(command: &Command) -> Command {
    let mut nice = Command::new("nice");
    nice.args(["-n", "19"]).arg(command.get_program());
    nice.args(command.get_args());
    let variables = command.get_envs();
    nice.envs(variables.filter_map(|(name, value)| Some((name, value?))));
    if let Some(directory) = command.get_current_dir() {
        nice.current_dir(directory);
    }
    nice
}

/// Tests of the normal build. Every step uses the same packages and features, so that nothing is
/// built twice. RocksDB is Debian's library, which builds within a minute; the crate's own copy
/// takes many.
fn workspace_tests(has_rocksdb: bool) -> Command {
    let mut command = cargo(&["test", "--no-fail-fast", "--workspace"]);
    command.args(["--exclude", "model"]);
    if has_rocksdb {
        let libraries = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
        command.args(["--features", "kv-server/rocksdb"]);
        command.env("ROCKSDB_LIB_DIR", libraries);
        command.env("ROCKSDB_INCLUDE_DIR", "/usr/include");
    }
    command
}

/// Runs the tests that need a real ZooKeeper. They start their servers themselves, and mostly wait
/// for sessions to end.
fn test_zookeeper(has_rocksdb: bool) -> anyhow::Result<()> {
    let name = "tests, with ZooKeeper";
    if !has_zookeeper(name)? {
        return Ok(());
    }
    let mut command = workspace_tests(has_rocksdb);
    for test in ["zookeeper", "zookeeper_cluster", "backends"] {
        command.args(["--test", test]);
    }
    command.args(["--", "--ignored", "--test-threads", "2"]);
    step(name, command)
}

fn has_zookeeper(name: &str) -> anyhow::Result<bool> {
    let missing = "ZooKeeper is not installed; run `apt-get install zookeeper`";
    is_installed(name, "/usr/share/java/zookeeper.jar", missing)
}

/// Looks at the page of a run in a browser.
fn test_report_page(has_rocksdb: bool) -> anyhow::Result<()> {
    let name = "the page of a run, in a browser";
    if !has_chromium(name)? {
        return Ok(());
    }
    let mut command = workspace_tests(has_rocksdb);
    command.args(["--test", "browser", "--", "--ignored"]);
    step(name, command)
}

fn has_chromium(name: &str) -> anyhow::Result<bool> {
    let missing = "chromium is not installed; run `apt-get install chromium`";
    is_installed(name, "/usr/bin/chromium", missing)
}

/// Three scenarios of the suite, each run once with real processes and once with containers. They
/// run in parallel, since they mostly wait.
const REAL_SCENARIOS: [&str; 3] =
    ["writer-isolated", "pause-past-lease", "writer-cut-from-coordination"];

/// Runs the programs that cargo has built for the tests.
fn test_real_backends() -> anyhow::Result<()> {
    let program = root().join("target/debug/scenarios");
    let run = |backend: &str| {
        let mut command = Command::new(&program);
        command.arg("run").args(REAL_SCENARIOS);
        command.args(["--backend", backend, "--jobs", "3"]);
        command
    };
    let name = "scenarios, with real processes";
    if has_zookeeper(name)? {
        step(name, run("local"))?;
    }
    let name = "scenarios, with containers";
    let engine = Command::new("docker").arg("info").output();
    if !engine.is_ok_and(|engine| engine.status.success()) {
        eprintln!("── {name}: SKIPPED, Docker does not respond");
        return Ok(());
    }
    let mut images = Command::new(root().join("docker/offline-images.sh"));
    images.arg("--binary").arg(root().join("target/debug/kv"));
    step("images", images)?;
    step(name, run("docker"))
}

/// Whether a step can run. If a required file is missing, the step is skipped with a message; in CI
/// that is an error.
fn is_installed(name: &str, file: &str, missing: &str) -> anyhow::Result<bool> {
    if Path::new(file).is_file() {
        return Ok(true);
    }
    if std::env::var_os("CI").is_some() {
        bail!("{name}: {missing}");
    }
    eprintln!("── {name}: SKIPPED, {missing}");
    Ok(false)
}

/// Rejects `RUSTFLAGS` in the environment, which would silently replace the flags that enable the
/// simulator.
fn refuse_rustflags(flags: Option<&std::ffi::OsStr>) -> anyhow::Result<()> {
    match flags {
        Some(flags) if !flags.is_empty() => bail!(
            "RUSTFLAGS is set in the environment ({}), and would replace the flags that enable the simulator; \
             unset it, and run the command again",
            flags.to_string_lossy()
        ),
        _ => Ok(()),
    }
}

fn root() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.parent().unwrap_or(package).to_path_buf()
}

fn cargo(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO"));
    command.args(arguments).current_dir(root());
    command
}

/// A cargo command of the simulated build, in the repository or in a copy of it. They share what
/// they compile of other projects.
fn simulated(directory: &Path, verb: &str, arguments: &[&str]) -> Command {
    let mut command = cargo(&[verb]);
    let target = root().join("target/sim");
    command.args(SIMULATED).arg("--target-dir").arg(target);
    command.args(arguments);
    command.current_dir(directory);
    command
}

/// Runs one named step, and prints its duration.
fn step(name: &str, mut command: Command) -> anyhow::Result<()> {
    eprintln!("── {name}");
    let start = Instant::now();
    let status = command.status().with_context(|| format!("{name}: cannot start {command:?}"))?;
    eprintln!("── {name}: {:.0} s", start.elapsed().as_secs_f64());
    if !status.success() {
        bail!("{name} failed: {command:?}");
    }
    Ok(())
}

/// Runs one named step beside others, with the lowest priority. It prints only a summary, so that
/// it does not hide the failure of another step. If it fails, the error contains its output.
fn step_beside(name: &str, command: Command) -> anyhow::Result<()> {
    let start = Instant::now();
    let output = with_low_priority(&command)
        .output()
        .with_context(|| format!("{name}: cannot start {command:?}"))?;
    let seconds = start.elapsed().as_secs();
    let stdout = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        eprintln!("── {name}: FAILED after {seconds} s; its output follows at the end");
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("{name} failed: {command:?}\n{stderr}{stdout}");
    }
    let lines = stdout.split_inclusive('\n');
    let summary: String = lines.filter(|it| it.starts_with("test result")).collect();
    eprintln!("{summary}── {name}: {seconds} s");
    Ok(())
}

/// Runs two jobs at the same time. Returns the errors of both.
fn in_parallel(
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
    fn rustflags_in_the_environment_are_refused() {
        assert!(refuse_rustflags(None).is_ok());
        assert!(refuse_rustflags(Some("".as_ref())).is_ok());
        let refusal = refuse_rustflags(Some("-Ctarget-cpu=native".as_ref())).unwrap_err();
        assert!(refusal.to_string().contains("unset it"), "{refusal}");
    }

    #[test]
    fn error_of_parallel_steps_has_the_output_of_each_failed_step() {
        let fail = |name, sum| {
            let mut command = Command::new("sh");
            command.args(["-c", &format!("echo result $(({sum})); exit 1")]);
            step_beside(name, command)
        };
        let error = in_parallel(|| fail("a", "1 + 1"), || fail("b", "1 + 2")).unwrap_err();
        for output in ["result 2", "result 3"] {
            assert!(error.to_string().contains(output), "{error}");
        }
        assert!(in_parallel(|| Ok(()), || fail("b", "0")).is_err());
        assert!(in_parallel(|| fail("a", "0"), || Ok(())).is_err());
    }

    #[test]
    fn the_alias_and_the_tests_turn_the_simulator_on_alike() {
        let aliases = std::fs::read_to_string(root().join(".cargo/config.toml")).unwrap();
        for argument in SIMULATED {
            assert!(aliases.contains(argument), "{argument} is missing from the alias `cargo sim`");
        }
    }
}
