//! Runs a program natively, or alone on a virtual machine.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use root::Root;
use splitbrain_tracer::{Command, Config, Error, Machine, Tracer};

const CRATE: &str = "/splitbrain/crate";

/// What a program that has succeeded shows.
#[derive(Debug, PartialEq)]
pub(crate) struct Execution {
    pub(crate) time: Duration,
    pub(crate) stdout: String,
    pub(crate) digest: u64,
}

/// A machine that has this crate's files and its compiled programs, even if they are in `/tmp`.
pub(crate) fn machine(id: u8) -> Machine {
    let mut root = Root::of_host();
    root.move_to(env!("CARGO_MANIFEST_DIR").as_ref(), CRATE.as_ref());
    root.move_to(&target_dir(), "/splitbrain/target".as_ref());
    Machine::new(format!("n{id}"), Ipv4Addr::new(10, 77, 0, id), root)
}

fn target_dir() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).canonicalize().unwrap()
}

/// One machine without a network, at the beginning of 2026.
pub(crate) fn one_machine() -> Config {
    Config {
        directory: target_dir(),
        date: Duration::from_secs(1_767_225_600),
        machines: vec![machine(1)],
        ..Config::default()
    }
}

/// Lets a command run where it does natively.
pub(crate) fn in_crate(command: &Command) -> Command {
    Command { working_dir: Some(CRATE.into()), ..command.clone() }
}

/// Starts a tracer that the other tests cannot disturb.
#[expect(unsafe_code)]
pub(crate) fn start(config: Config) -> Result<Tracer, Error> {
    // SAFETY: No test passes a descriptor between threads.
    unsafe { splitbrain_tracer::dedicate_thread() };
    Tracer::start(config)
}

/// Runs a program on the first machine. Unless the tracer stops it, it must succeed.
pub(crate) fn traced(config: Config, command: &Command) -> Result<Execution, Error> {
    let mut tracer = start(config)?;
    let program = tracer.spawn(0, &in_crate(command))?;

    let mut time = Duration::ZERO;
    while let Some(next) = tracer.run(time).map_err(|stopped| stopped.error)?
        && tracer.status(program).is_none()
    {
        time = next;
    }

    let status = tracer.status(program);
    let streams = std::mem::take(tracer.streams(program));
    let stdout = String::from_utf8(streams.stdout).unwrap();
    assert!(
        status.is_some_and(|status| status.success()),
        "{:?} gives {status:?}: {stdout}{}",
        command.arguments,
        String::from_utf8_lossy(&streams.stderr)
    );
    Ok(Execution { time, stdout, digest: tracer.digest() })
}

/// Runs a program without the tracer. It must succeed. Returns its stdout.
pub(crate) fn native(command: &Command) -> String {
    let mut process = std::process::Command::new(&command.program);
    process.args(&command.arguments).env_clear().envs(command.environment.iter().cloned());
    let output = process.output().unwrap();
    assert!(output.status.success(), "natively, {:?} gives {output:?}", command.arguments);
    String::from_utf8(output.stdout).unwrap()
}

/// Compiles a file of `tests/programs`.
pub(crate) fn compile(compiler: &str, file: &str, flags: &[&str]) -> PathBuf {
    let program = Path::new(env!("CARGO_TARGET_TMPDIR")).join(file).with_extension("");

    // Under nextest, a test in another process may be running the program.
    let lock = std::fs::File::create(program.with_extension("lock")).unwrap();
    lock.lock().unwrap();
    let new = program.with_extension("new");
    let mut compiler = std::process::Command::new(compiler);
    compiler.args(flags).arg(Path::new("tests/programs").join(file)).arg("-o").arg(&new);
    assert!(compiler.status().unwrap().success());

    let compiled = std::fs::read(&new).unwrap();
    if std::fs::read(&program).ok() != Some(compiled) {
        std::fs::rename(new, &program).unwrap();
    }
    program
}
