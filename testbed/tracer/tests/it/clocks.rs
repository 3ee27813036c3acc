//! What the clocks of a program show.
//!
//! No test may set the real wall clock, so the expected times after its steps are those of
//! `clock_nanosleep(2)`, `timer_settime(2)` and `timerfd_create(2)`.

use std::time::Duration;

use splitbrain_tracer::{Command, UPTIME};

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

/// Regression: after many reads of its clock, a program gave a message a time before its arrival.
/// The events of two machines were then out of order, and a correct store failed.
#[test]
#[ignore = "needs virtual time"]
fn clock_is_never_behind_its_machine_nor_far_ahead() {
    const AHEAD_MAX: Duration = Duration::from_millis(2);

    let program = compile("cc", "arrivals.c", &[]);
    let command = Command { program, has_input: true, ..Command::default() };
    let mut tracer = start(one_machine()).unwrap();
    let program = tracer.spawn(0, &in_crate(&command)).unwrap();

    // Each streak of reads is followed by messages that come faster than a loan of time ends.
    let messages = (0..=u8::MAX).flat_map(|streak| [streak].into_iter().chain([0; 20]));
    let mut now = Duration::ZERO;
    for reads in messages {
        let arrival = now;
        tracer.streams(program).stdin.extend([reads]);
        let mut next = tracer.run(now).unwrap();
        while tracer.streams(program).stdout.is_empty() {
            now = next.expect("the program answers");
            next = tracer.run(now).unwrap();
        }

        let answer = String::from_utf8(std::mem::take(&mut tracer.streams(program).stdout));
        let reading = Duration::from_nanos(answer.unwrap().parse::<u64>().unwrap() - UPTIME);
        assert!((arrival..now + AHEAD_MAX).contains(&reading), "{reading:?} at {arrival:?}");
        now += Duration::from_micros(10);
    }
}
