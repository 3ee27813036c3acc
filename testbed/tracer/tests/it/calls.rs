//! Waits, signals, processes, and what a program learns about its machine.

use std::assert_matches;
use std::time::Duration;

use splitbrain_tracer::{Command, Error};

use crate::harness::{compile, native, one_machine, start, traced};

#[test]
#[ignore = "needs virtual time"]
fn every_way_to_wait_takes_its_time_and_behaves_as_on_linux() {
    let program = compile("cc", "waits.c", &["-static", "-pthread"]);
    let cases = include_str!("../programs/waits.c").split("strcmp(name, \"").skip(1);

    // Natively, each case takes three real seconds.
    std::thread::scope(|scope| {
        for case in cases.filter_map(|rest| rest.split('"').next()) {
            let arguments = vec![case.into()];
            let command = Command { program: program.clone(), arguments, ..Command::default() };
            scope.spawn(move || {
                let ran = traced(one_machine(), &command);
                let ran = ran.unwrap_or_else(|error| panic!("{case} {error}"));
                assert!(
                    (3000..3020).contains(&ran.time.as_millis()),
                    "{case} takes {:?}",
                    ran.time
                );
                assert_eq!(ran.stdout, native(&command), "{case}");
            });
        }
    });
}

#[test]
#[ignore = "needs virtual time"]
fn ids_times_and_randomness_come_from_the_seed() {
    let script = "echo $$; date +%s.%N; od -N16 /dev/urandom; shuf -i 1-999999 -n 3; cd /proc; \
                  cat sys/kernel/random/uuid stat meminfo uptime self/stat self/status | cksum";
    let [first, again, other] = [1, 1, 2]
        .map(|seed| traced(one_machine(), &Command { seed, ..Command::shell(script) }).unwrap());
    assert_eq!(first, again);
    assert_ne!(first.stdout, other.stdout);
}

#[test]
#[ignore = "needs virtual time"]
fn call_that_the_table_lacks_fails_and_is_named() {
    let mut tracer = start(one_machine()).unwrap();
    let program = tracer.spawn(0, &Command::shell("! unshare --user true")).unwrap();
    tracer.run(Duration::ZERO).unwrap();
    assert!(tracer.status(program).unwrap().success());
    assert!(tracer.denied(program).contains("unshare"));
}

#[test]
#[ignore = "needs virtual time"]
fn missing_program_is_an_error() {
    let missing = Command { program: "/no/program".into(), ..Command::default() };
    assert_matches!(traced(one_machine(), &missing), Err(Error::Exec(_)));
}

#[test]
#[ignore = "needs virtual time"]
fn random_device_of_cpp_comes_from_the_seed() {
    let command =
        Command { program: compile("c++", "random_device.cpp", &[]), ..Command::default() };
    let [first, again, other] =
        [1, 1, 2].map(|seed| traced(one_machine(), &Command { seed, ..command.clone() }).unwrap());
    assert_eq!(first, again);
    assert_ne!(first.stdout, other.stdout);
}

/// Regression: a correct node that needed such a call was reported as a violation.
#[test]
#[ignore = "needs virtual time"]
fn denied_call_explains_only_the_failure_of_a_program_that_needs_it() {
    let program = compile("cc", "denied.c", &[]);
    let mut tracer = start(one_machine()).unwrap();
    let mut time = Duration::ZERO;

    // The last start is a failed recovery: the one before it has worked without the call.
    for (steps, is_cause) in [("", false), ("d", true), ("da", true), ("dw", false), ("d", false)] {
        let arguments = vec![steps.into()];
        let command = Command { program: program.clone(), arguments, ..Command::default() };
        let tracee = tracer.spawn(0, &command).unwrap();
        while let Some(next) = tracer.run(time).map_err(|stopped| stopped.error).unwrap() {
            time = next;
        }

        assert_eq!(tracer.fatal_denial(tracee).is_some(), is_cause, "{steps}");
    }
}

#[test]
#[ignore = "needs virtual time"]
fn no_copy_of_a_descriptor_keeps_its_file_open() {
    let command = Command::shell("/usr/bin/python3 tests/programs/copies.py");
    assert_eq!(traced(one_machine(), &command).unwrap().stdout, native(&command));
}

#[test]
#[ignore = "needs virtual time"]
fn all_sources_agree_on_the_number_of_processors() {
    let script = "nproc; getconf _NPROCESSORS_ONLN; grep -c ^processor /proc/cpuinfo; \
                  grep -c '^cpu[0-9]' /proc/stat";
    for cpus in [1, 2, 12] {
        let mut config = one_machine();
        config.machines[0].cpus = cpus;
        let ran = traced(config, &Command::shell(script)).unwrap();
        assert_eq!(ran.stdout, format!("{cpus}\n").repeat(4));
    }
}

#[test]
#[ignore = "long, needs Go and Node.js and Java"]
fn monitor_of_go_does_not_oversleep_while_a_goroutine_blocks() {
    let program = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("monitor");
    let mut build = std::process::Command::new("go");
    build.args(["build", "-o"]).arg(&program).arg("tests/programs/monitor.go");
    assert!(build.status().unwrap().success());

    let mut config = one_machine();
    config.machines[0].cpus = 1;
    let ran = traced(config, &Command { program, ..Command::default() }).unwrap();
    assert!(ran.stdout.parse::<u32>().unwrap() < 10, "a goroutine has waited {} ms", ran.stdout);
}

/// Regression: the fault behind `rdtsc` removed the handler of a thread that blocked the signal.
#[test]
#[ignore = "needs virtual time"]
fn reading_the_counter_leaves_the_signals_alone() {
    let program = compile("cc", "counter.c", &["-pthread"]);
    let command = Command { program, ..Command::default() };
    assert_eq!(traced(one_machine(), &command).unwrap().stdout, native(&command));
}

#[test]
#[ignore = "needs virtual time"]
fn adjtimex_reports_the_error_of_the_clock_and_cannot_set_it() {
    let script = "/usr/bin/python3 -BSc '
import ctypes, struct, time
libc = ctypes.CDLL(None, use_errno=True)
state = ctypes.create_string_buffer(208)
result = libc.adjtimex(state)
error, seconds, tick = struct.unpack_from(\"24xq40xq8xq\", state)
print(result, error // 1000, seconds == int(time.time()), tick)
state[0] = 1
print(libc.clock_adjtime(0, state), ctypes.get_errno())'";

    for (ahead, expected) in [(0, "0 1"), (3, "0 3001"), (20, "5 16000")] {
        let mut config = one_machine();
        config.machines[0].clock = world::Clock::ahead_by(Duration::from_secs(ahead));
        let ran = traced(config, &Command::shell(script)).unwrap();
        assert_eq!(ran.stdout, format!("{expected} True 10000\n-1 1\n"));
    }
}
