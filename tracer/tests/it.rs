//! Ways to wait that the nodes in `runtimes/` do not use.
//!
//! Goal: each works, and takes the virtual time that it asks for.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

use std::path::Path;
use std::time::Duration;

use splitbrain_tracer::{Command, Error, State, Streams, Tracee};

/// Runs a program that must succeed. Returns the virtual time at its end, and its stdout.
fn run(program: &Path, arguments: &[&str], seed: u64) -> Result<(Duration, String), Error> {
    let mut tracee = Tracee::start(&Command {
        program: program.into(),
        arguments: arguments.iter().map(Into::into).collect(),
        directory: env!("CARGO_TARGET_TMPDIR").into(),
        name: "n1".into(),
        seed,
        ..Command::default()
    })?;
    let (mut now, mut streams) = (Duration::ZERO, Streams::default());
    loop {
        match tracee.run(now, &mut streams)? {
            State::Idle(deadline) => now = deadline.expect("it waits for a time"),
            State::Ended(status) => {
                assert!(
                    status.success(),
                    "{arguments:?}: {}",
                    String::from_utf8_lossy(&streams.stderr)
                );
                return Ok((now, String::from_utf8(streams.stdout).unwrap()));
            }
        }
    }
}

#[test]
#[ignore = "needs virtual time"]
fn every_way_to_wait_takes_its_time() {
    let program = Path::new(env!("CARGO_TARGET_TMPDIR")).join("calls");
    let mut compiler = std::process::Command::new("cc");
    compiler.args(["-static", "-pthread", "tests/calls.c", "-o"]).arg(&program);
    assert!(compiler.status().unwrap().success());
    let cases = include_str!("calls.c").split("strcmp(name, \"").skip(1);
    for case in cases.filter_map(|it| it.split('"').next()) {
        let (time, _) = run(&program, &[case], 1).unwrap_or_else(|error| panic!("{case} {error}"));
        assert!((3000..3020).contains(&time.as_millis()), "{case} takes {time:?}");
    }
}

#[test]
#[ignore = "needs virtual time"]
fn ids_times_and_randomness_come_from_the_seed() {
    let script = ["-c", "echo $$; date +%s.%N; od -N16 /dev/urandom; shuf -i 1-999999 -n 3"];
    let [first, again, other] =
        [1, 1, 2].map(|seed| run(Path::new("/bin/sh"), &script, seed).unwrap());
    assert_eq!(first, again);
    assert_ne!(first, other);
}

#[test]
#[ignore = "needs virtual time"]
fn call_that_blocks_in_real_time_is_named() {
    let script = ["-c", "cd /tmp/splitbrain-nodes/n1; rm -f fifo; mkfifo fifo; read x < fifo"];
    let error = run(Path::new("/bin/sh"), &script, 1).unwrap_err();
    assert!(matches!(error, Error::Unsupported(_)), "{error}");
    assert!(matches!(run(Path::new("/no/program"), &[], 1), Err(Error::Exec(_))));
}
