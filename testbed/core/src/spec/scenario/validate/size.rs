//! The limits of a scenario's size. Below them, the cost of a run grows linearly.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use crate::problem::{Located, Problem, Span};
use crate::spec::scenario::{End, FaultKind, Periodic, Scenario, ScheduledFault, Start};
use crate::units::HumanDuration;

/// Maximum size of a file in MiB. The longest script needs half of it.
const FILE_MIB_MAX: usize = 16;

/// Maximum number of faults in a run, and of steps in a directed run.
pub const FAULTS_MAX: usize = 10_000;

/// Maximum number of faults that are active or wait for their start at one time. The nemesis looks
/// at all of these whenever one begins or ends.
const AT_ONCE_MAX: usize = 1_000;

/// Refuses a text that would take long to parse.
pub(in crate::spec::scenario) fn check_text(text: &str) -> Located<()> {
    if text.len() > FILE_MIB_MAX << 20 {
        let given = format!("{} MiB", text.len().div_ceil(1 << 20));
        return Err((
            0..0,
            Problem::range("the file", given, format!("at most {FILE_MIB_MAX} MiB")),
        ));
    }

    // Most files name each fault on a line of its own. The others are counted once they are parsed.
    let faults = text.lines().filter(|line| *line == "[[fault]]").count();
    check_count(faults).map_err(|problem| (0..0, problem))
}

pub(super) fn check_count(faults: usize) -> Result<(), Problem> {
    if faults <= FAULTS_MAX {
        return Ok(());
    }
    let allowed = format!("at most {FAULTS_MAX}; divide them among several scenarios");
    Err(Problem::range("the number of faults", faults, allowed))
}

/// Checks the faults that a nemesis would add to those of a scenario.
pub(super) fn check_nemesis(nemesis: &Periodic, scenario: &Scenario) -> Result<(), Problem> {
    // A lasting fault takes one interval, and the time until the next takes another.
    let intervals = scenario.workload.duration.div_duration_f64(nemesis.interval.0);
    let of_types = nemesis.faults.iter().map(|recurring| match recurring.kind() {
        FaultKind::Restart | FaultKind::Action(_) => intervals,
        _ => intervals / 2.0,
    });

    // A seed may draw more than the mean, and its saved scenario must be within the limit, too.
    let faults = scenario.faults.len() + (1.1 * of_types.sum::<f64>()) as usize;
    if faults <= FAULTS_MAX {
        return Ok(());
    }
    let why = format!(
        "would make up to {faults} faults, and a run may have {FAULTS_MAX}; give a longer \
         interval, or a shorter duration"
    );
    Err(Problem::contradiction("nemesis", why))
}

/// Refuses the first fault with which too many overlap. Each comes with its position in the file.
pub(super) fn check_overlap(faults: &[(Span, ScheduledFault)]) -> Located<()> {
    let mut by_start = Vec::from_iter(faults);
    by_start.sort_by_key(|(_, scheduled)| scheduled.due());

    let mut ends = BinaryHeap::new();
    for (span, scheduled) in by_start {
        while ends.peek().is_some_and(|Reverse(end)| *end < scheduled.due()) {
            ends.pop();
        }
        ends.push(Reverse(latest_end(scheduled)));

        if ends.len() > AT_ONCE_MAX {
            let why = format!(
                "is one of more than {AT_ONCE_MAX} that are active or wait at {}; start them with \
                 `at`, and end them with `for`",
                HumanDuration(scheduled.due())
            );
            return Err((span.clone(), Problem::contradiction("this fault", why)));
        }
    }
    Ok(())
}

/// The time until which a fault may wait for its event, or be active.
fn latest_end(scheduled: &ScheduledFault) -> Duration {
    let start = match scheduled.start {
        Start::At(at) if scheduled.point.is_none() => at,
        _ => scheduled.start_by.unwrap_or(Duration::MAX),
    };
    match scheduled.end {
        End::Until(end) => end,
        End::For(length) => start.saturating_add(length),
        End::WithTheWorkload if scheduled.fault.is_instantaneous() => start,
        End::WithTheWorkload | End::Never => Duration::MAX,
    }
}
