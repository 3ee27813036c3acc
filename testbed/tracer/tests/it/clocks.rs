//! Steps of the wall clock. No test may set the real one, so the expected times are those of
//! `clock_nanosleep(2)`, `timer_settime(2)` and `timerfd_create(2)`.

use std::time::Duration;

use splitbrain_tracer::Command;

use crate::harness::{compile, in_crate, one_machine, start};

/// The second at which the clock steps.
const STEP_AT: i64 = 2;

/// Runs a program with a step of this many seconds, and returns all that it prints.
fn output_with_step(command: &Command, step: i64) -> String {
    let mut tracer = start(one_machine()).unwrap();
    let program = tracer.spawn(0, &in_crate(command)).unwrap();

    let mut step_at = Some(Duration::from_secs(STEP_AT as u64));
    let mut next = Some(Duration::ZERO);
    while let Some(now) = next.into_iter().chain(step_at).min() {
        if step_at.take_if(|time| *time == now).is_some() {
            tracer.set_time(now);
            tracer.step_wall_clock(0, step * 1_000_000_000);
        }
        next = tracer.run(now).unwrap();
    }
    assert!(tracer.calls() < 500, "the program does not use the vDSO");

    let streams = std::mem::take(tracer.streams(program));
    String::from_utf8([streams.stdout, streams.stderr].concat()).unwrap()
}

#[test]
#[ignore = "needs virtual time"]
fn only_waits_for_a_time_on_the_wall_clock_follow_its_steps() {
    let program = compile("cc", "steps.c", &["-pthread"]);

    for way in ["sleep", "futex", "signal", "timerfd", "ticks", "cancel"] {
        for deadline in ["wall", "monotonic", "relative"] {
            let arguments = vec![way.into(), deadline.into()];
            let command = Command { program: program.clone(), arguments, ..Command::default() };

            for step in [-60, 4, 60] {
                let waited = match (way, deadline) {
                    ("futex", "relative") => continue,
                    ("cancel", "wall") => STEP_AT,
                    ("ticks", "wall") => (10 - step).max(3),
                    (_, "wall") => (10 - step).max(STEP_AT),
                    _ => 10,
                };
                let expected = format!("{waited} {}", waited + step);
                assert_eq!(output_with_step(&command, step), expected, "{way} {deadline} {step}");
            }
        }
    }
}
