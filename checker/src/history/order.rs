//! The real-time order of the events of a file: that of its lines, or that of its times.
//!
//! The lines of each process are always in its order. Those of different processes need not be, as
//! in the joined logs of several clients.
//!
//! Events with the same time are concurrent, unless they are of one process. A sequence of events
//! cannot always express that: if two processes each end an operation and begin the next at one
//! time, then one of the two ends comes before the other process's beginning. See [`Ties`].

use super::{History, NEVER, Operation, Order, Position};
use crate::{
    error::{Invalid, Problem},
    map::{Map, Set},
};

/// What the times of the clients' events show, in the order of their lines.
#[derive(Clone, Debug, Default)]
pub(crate) struct Timing {
    /// The first line without a time.
    pub(crate) missing: Option<u32>,
    /// The first line whose time is less than that of an earlier one.
    pub(crate) goes_back: Option<u32>,
    /// Whether a time equals the greatest before it.
    pub(crate) has_ties: bool,
    /// The error if the times seem to have different units.
    pub(crate) mixed_units: Option<Invalid>,
    /// Whether the format is Jepsen's, which takes the time of an event before it writes the line.
    pub(crate) may_lag: bool,
}

/// How to order the events of one time where no sequence is exact.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ties {
    /// As they may have happened. What holds in this order is possible.
    Sequenced,
    /// Without the order within some processes. What is violated in this order is impossible.
    Overlapping,
}

/// The place of an event among those of the same time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// An invocation.
    Begins,
    /// A completion, or the invocation that its process makes at the same time. Processes take
    /// turns: `turn` counts these pairs within the process, and `next` is the invoked operation.
    Continues { turn: u32, next: u32 },
    /// A completion.
    Ends,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Moment {
    time: u64,
    phase: Phase,
    is_invocation: bool,
    operation: u32,
}

/// The first lines on which the times contradict the order of the events.
#[derive(Default)]
pub(crate) struct Disorder {
    /// An operation began before one ended that precedes it.
    pub(crate) overlap: Option<u32>,
    /// An operation ended before one began that precedes it.
    pub(crate) reversal: Option<u32>,
}

impl History {
    /// Orders the events by their times, unless the lines are known to be in real-time order.
    /// Returns whether the order has changed. The keys must be indexed afterwards.
    pub(super) fn order(&mut self, timing: Option<&Timing>) -> Result<bool, Invalid> {
        let chosen = self.reading.order;
        let is_stated = chosen.map_or(self.source.is_indexed, |order| order == Order::Lines);
        if is_stated || !self.source.has_invocations || self.operations.is_empty() {
            return Ok(false);
        }

        let untimed = |line: u32| at(line, &Problem::Untimed);
        let Some(timing) = timing else {
            let first = self.operations[0].invocation.line;
            return if chosen.is_some() { Err(untimed(first)) } else { Ok(false) };
        };
        if let Some(mixed) = &timing.mixed_units {
            return Err(mixed.clone());
        }
        if let Some(line) = timing.missing {
            let may_be_joined = timing.goes_back.is_some() || self.has_untimed_process();
            return if chosen.is_some() || may_be_joined { Err(untimed(line)) } else { Ok(false) };
        }

        if chosen.is_none() && timing.goes_back.is_none() {
            // The lines are a possible order, but they may have been sorted by a coarse clock.
            self.assumed.ties = timing.has_ties;
            return Ok(false);
        }
        if chosen.is_none() && timing.may_lag && self.is_one_log() {
            return Ok(false);
        }

        self.validate_times()?;
        self.assumed.ties = chosen.is_none();
        let ties = if chosen.is_none() { Ties::Sequenced } else { Ties::Overlapping };
        sort_by_time(&mut self.operations, ties, |operation, is_invocation, position| {
            let mark = match &mut operation.completion {
                Some(completion) if !is_invocation => completion,
                _ => &mut operation.invocation,
            };
            mark.position = position;
        });
        Ok(true)
    }

    /// The history in which the events of one time are concurrent, if its order among them is only
    /// assumed and differs. The marks keep their positions, so evidence refers to this history.
    pub(super) fn with_overlapping_ties(&self) -> Option<Self> {
        if !self.assumed.ties {
            return None;
        }

        let mut operations = self.operations.clone();
        sort_by_time(&mut operations, Ties::Overlapping, |_, _, _| {});
        let span =
            |operation: &Operation| (operation.number, operation.invoked, operation.completed);
        let is_same = operations.iter().map(span).eq(self.operations.iter().map(span));
        (!is_same).then(|| self.with_operations(operations))
    }

    /// Whether a process has no time on any of its events.
    fn has_untimed_process(&self) -> bool {
        let timed = self.operations.iter().filter(|operation| end(operation) > 0);
        let timed: Set<u64> = timed.map(Operation::process).collect();
        self.operations.iter().any(|operation| !timed.contains(&operation.process))
    }

    /// Whether concurrent processes seem to have written the lines as their events happened. A line
    /// may then lag behind its time, but the two never order two operations in opposite ways.
    fn is_one_log(&self) -> bool {
        let is_interleaved = self.operations.array_windows().any(|[earlier, later]| {
            earlier.completion.is_some_and(|completion| later.invoked < completion.position)
        });
        is_interleaved && self.disorder().reversal.is_none()
    }

    /// Checks that the times of each process never fall.
    fn validate_times(&self) -> Result<(), Invalid> {
        let mut latest = Map::default();
        for operation in &self.operations {
            let process = operation.process;
            for mark in [operation.invocation].into_iter().chain(operation.completion) {
                if let Some(before) = latest.insert(process, mark)
                    && mark.time < before.time
                {
                    let since = before.line as usize;
                    return Err(at(mark.line, &Problem::TimeFalls { process, since }));
                }
            }
        }
        Ok(())
    }

    /// Compares the times with the order of the events.
    pub(crate) fn disorder(&self) -> Disorder {
        let mut disorder = Disorder::default();
        if !self.source.has_invocations {
            return disorder;
        }

        let ended = self.operations.iter().filter(|operation| operation.completed != NEVER);
        let mut ended: Vec<_> = ended
            .map(|operation| (operation.completed, operation.invocation.time, end(operation)))
            .collect();
        ended.sort_unstable();

        let mut ended = ended.into_iter().peekable();
        let mut latest_start = 0;
        let mut latest_end = 0;
        // The time 0 stands for none, unless the completion has one.
        for operation in self.operations.iter().filter(|operation| end(operation) > 0) {
            while let Some((_, start, end)) = ended.next_if(|(at, ..)| *at < operation.invoked) {
                latest_start = latest_start.max(start);
                latest_end = latest_end.max(end);
            }

            if operation.invocation.time < latest_end {
                disorder.overlap.get_or_insert(operation.invocation.line);
            }
            if operation.completion.is_some_and(|mark| (1..latest_start).contains(&mark.time)) {
                disorder.reversal.get_or_insert(operation.invocation.line);
            }
        }
        disorder
    }
}

fn at(line: u32, problem: &Problem) -> Invalid {
    Invalid { line: line as usize, problem: problem.to_string() }
}

/// The last known time of an operation.
fn end(operation: &Operation) -> u64 {
    operation.completion.map_or(0, |completion| completion.time).max(operation.invocation.time)
}

/// Gives the events the positions of their times, and sorts the operations by them. `on_move` gets
/// each event: its operation, whether it is the invocation, and its new position.
fn sort_by_time(
    operations: &mut [Operation],
    ties: Ties,
    on_move: impl Fn(&mut Operation, bool, Position),
) {
    let mut moments = Vec::with_capacity(2 * operations.len());
    for ((index, operation), phases) in (0..).zip(&*operations).zip(phases(operations, ties)) {
        let moment =
            |time, phase, is_invocation| Moment { time, phase, is_invocation, operation: index };
        moments.push(moment(operation.invocation.time, phases.invocation, true));
        moments
            .extend(operation.completion.map(|mark| moment(mark.time, phases.completion, false)));
    }
    moments.sort_unstable();

    for (position, Moment { is_invocation, operation, .. }) in (0..).zip(moments) {
        let operation = &mut operations[operation as usize];
        if is_invocation {
            operation.invoked = position;
        } else if operation.completed != NEVER {
            operation.completed = position;
        }
        on_move(operation, is_invocation, position);
    }
    operations.sort_by_cached_key(|operation| operation.invoked);
}

/// The phases of the two events of an operation.
#[derive(Clone, Copy)]
struct Phases {
    invocation: Phase,
    completion: Phase,
}

/// The phases of each operation. Those of one process must be in its order.
fn phases(operations: &[Operation], ties: Ties) -> Vec<Phases> {
    let apart = Phases { invocation: Phase::Begins, completion: Phase::Ends };
    let mut phases = vec![apart; operations.len()];
    let mut last_of_process = Map::default();
    // For each time, the one process that can keep its order without ordering others.
    let mut keepers = Map::default();

    for (next, operation) in operations.iter().enumerate() {
        let time = operation.invocation.time;
        let last = last_of_process.insert(operation.process, next);
        let Some(last) = last.filter(|last| end(&operations[*last]) == time) else { continue };
        if ties == Ties::Overlapping
            && *keepers.entry(time).or_insert(operation.process) != operation.process
        {
            continue;
        }

        let turn = match phases[last].invocation {
            Phase::Continues { turn, .. } if operations[last].invocation.time == time => turn + 1,
            _ => 0,
        };
        let phase = Phase::Continues { turn, next: next as u32 };
        phases[last].completion = phase;
        phases[next].invocation = phase;
    }
    phases
}
