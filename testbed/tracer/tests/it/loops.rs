//! Threads that do not wait in a system call: spins, calibrations, long work and endless loops.

use std::assert_matches;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use splitbrain_tracer::{Command, Error, LoopKind};

use crate::harness::{Execution, compile, one_machine, traced};

static SPINS: LazyLock<PathBuf> = LazyLock::new(|| compile("cc", "spins.c", &["-pthread"]));
static CALIBRATE: LazyLock<PathBuf> = LazyLock::new(|| compile("cc", "calibrate.c", &[]));
static LONG_WORK: LazyLock<PathBuf> = LazyLock::new(|| compile("cc", "long_work.c", &[]));

fn run(program: &Path, arguments: &[&str]) -> Result<Execution, Error> {
    let arguments = arguments.iter().map(|&argument| argument.into()).collect();
    traced(one_machine(), &Command { program: program.into(), arguments, ..Command::default() })
}

/// Asserts that a way to spin ends the run, and that the error names the thread and the function.
fn reported_loop(way: &str, function: &str) -> LoopKind {
    let error = run(&SPINS, &[way]).unwrap_err();
    let message = error.to_string();
    assert!(message.contains("thread `spinner`") && message.contains(function), "{message}");

    let Error::Loop { kind, .. } = error else { panic!("{message}") };
    kind
}

#[test]
#[ignore = "needs virtual time"]
fn thread_that_spins_lets_the_others_run_and_repeats() {
    for way in ["thread", "process", "signal", "lock", "kernel"] {
        let first = run(&SPINS, &[way]).unwrap();
        assert!((50..80).contains(&first.time.as_millis()), "{way}: {first:?}");
        assert_eq!(first, run(&SPINS, &[way]).unwrap(), "{way}");
    }
}

#[test]
#[ignore = "needs virtual time"]
fn finite_loops_take_no_time_and_do_not_notice_the_watchdog() {
    let program = compile("cc", "finite_loops.c", &[]);
    let first = run(&program, &[]).unwrap();
    assert_eq!(first.time, Duration::ZERO);
    assert_eq!(first, run(&program, &[]).unwrap());
}

/// Regression: .NET never started, because two reads of the clock were always a nanosecond apart.
#[test]
#[ignore = "needs virtual time"]
fn loop_that_calibrates_itself_ends_while_its_work_is_small() {
    let cases = [("1000", "0"), ("1000", "5000"), ("1000000", "0"), ("10000000", "0")];

    for clock in ["clock_gettime", "gettimeofday", "rdtsc", "cycles"] {
        for (nanoseconds, earlier_reads) in cases {
            let arguments = [clock, nanoseconds, earlier_reads];
            let doublings: u32 = run(&CALIBRATE, &arguments).unwrap().stdout.parse().unwrap();
            assert!(doublings < 25, "{arguments:?}: {doublings}");
        }
    }
}

/// Regression: the setup of MySQL timed out, since it had to wait after every few `rdtsc`.
#[test]
#[ignore = "needs virtual time"]
fn function_that_only_reads_the_counter_is_as_cheap_as_the_clock() {
    let time = |clock| run(&CALIBRATE, &[clock, "0", "20000"]).unwrap().time;
    assert!(time("cycles") < 2 * time("clock_gettime"));
}

/// Regression: the restart of RabbitMQ was taken for an endless loop.
#[test]
#[ignore = "long, needs virtual time"]
fn many_useful_calls_are_no_loop_and_take_little_time() {
    assert!(run(&LONG_WORK, &["calls"]).unwrap().time < Duration::from_secs(1));
}

/// Regression: each round took 10 ms, and RabbitMQ needed half a minute to start.
#[test]
#[ignore = "needs virtual time"]
fn work_between_yields_or_polls_is_not_slowed_down_like_a_spin() {
    let program = compile("cc", "interleaved.c", &[]);
    let time = |way| run(&program, &[way]).unwrap().time;

    assert!(100 * time("files") < time("flag"));
    assert!(5 * time("polls") < time("flag"));
}

/// Regression: each turn of an event loop took up to 10 ms.
#[test]
#[ignore = "long, needs virtual time"]
fn event_loop_has_its_real_pace_and_its_spin_ends() {
    let time = |head: &str| {
        let script = format!("import select, time\nloop = select.epoll()\n{head}: loop.poll(0)");
        run("/usr/bin/python3".as_ref(), &["-Sc", &script]).unwrap().time
    };

    assert!(time("for _ in range(10_000)") < Duration::from_millis(200));
    assert!(time("while time.monotonic() < 1300") < Duration::from_secs(301));
}

#[test]
#[ignore = "long, needs virtual time"]
fn spin_that_counts_is_preempted_if_that_is_allowed() {
    let command = Command {
        program: SPINS.clone(),
        arguments: vec!["counted".into()],
        is_test: true,
        ..Command::default()
    };
    assert!(traced(one_machine(), &command).unwrap().time < Duration::from_millis(80));
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn long_computation_is_no_loop() {
    assert_eq!(run(&LONG_WORK, &["computation"]).unwrap().time, Duration::ZERO);
}

#[test]
#[ignore = "long, needs virtual time"]
fn spin_that_cannot_end_is_reported_with_its_thread_and_function() {
    assert_eq!(reported_loop("alone", "`main` of spins"), LoopKind::Spins);
    assert_eq!(reported_loop("in-vain", "`spin` of spins"), LoopKind::Spins);
    assert_eq!(reported_loop("counted", "`count_rounds` of spins"), LoopKind::Counts);
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn endless_work_is_reported_with_its_thread_and_function() {
    assert_eq!(reported_loop("calls", "libc"), LoopKind::Calls);
    assert_matches!(reported_loop("computes", "`main` of spins"), LoopKind::Computes(_));
}
