//! Exploration: visits every state within the bounds, and checks each property.
//!
//! If the properties are expected to hold, the search is depth-first, which needs less memory and
//! lets stateright apply symmetry reduction. A depth-first search rarely finds the shortest trace,
//! so after a violation a single thread searches again, breadth-first and without symmetry. If a
//! violation is expected, the first search is already breadth-first.

use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use stateright::{Checker, Model};
use strum::VariantArray as _;

use crate::bounds::Bounds;
use crate::checked_system::{CheckedSystem, Goal};
use crate::error::Error;
use crate::ghost::Property;
use crate::milestones::Milestone;
use crate::state::State;
use crate::symmetry;
use crate::system::System;
use crate::trace::Trace;

/// The bounds, properties and strategy of an exploration.
#[derive(Clone, Debug)]
pub struct Plan {
    pub bounds: Bounds,
    /// The properties that are checked.
    pub properties: Vec<Property>,
    pub goal: Goal,
    pub order: Order,
    pub threads: usize,
    /// Time after which the exploration gives up.
    pub timeout: Option<Duration>,
}

/// Search order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    DepthFirst,
    BreadthFirst,
}

/// Statistics of an exploration.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Generated states.
    pub states: usize,
    /// Distinct states among them.
    pub unique: usize,
    /// Maximum number of steps from the first state.
    pub depth: usize,
    pub elapsed: Duration,
    /// CPU time of all threads.
    pub processor: Duration,
}

impl Counts {
    /// Generated states per CPU-second.
    pub fn rate(&self) -> u64 {
        (self.states as f64 / self.processor.as_secs_f64().max(0.001)) as u64
    }
}

/// Why an exploration ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Complete,
    /// The goal was reached.
    Found,
    TimedOut,
}

/// Result of an exploration.
#[derive(Clone, Debug)]
pub struct Findings {
    pub bounds: Bounds,
    /// The checked properties, each with the shortest trace that violates it.
    pub properties: Vec<(Property, Option<Trace>)>,
    /// The milestones, and the number of times that each was reached.
    pub reached: Vec<(Milestone, u64)>,
    pub ending: Ending,
    pub counts: Counts,
}

impl Findings {
    /// The trace that violates a property.
    pub fn counterexample(&self, property: Property) -> Option<&Trace> {
        self.violated().find_map(|(broken, trace)| (broken == property).then_some(trace))
    }

    /// The violated properties, each with its trace.
    pub fn violated(&self) -> impl Iterator<Item = (Property, &Trace)> {
        self.properties.iter().filter_map(|(property, trace)| Some((*property, trace.as_ref()?)))
    }
}

/// Interval between progress reports.
const REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// Runs an exploration, and calls `report` with the progress at least every 200 ms.
///
/// # Errors
/// If the bounds are invalid ([`Bounds::check`]).
pub fn explore(plan: &Plan, report: &mut dyn FnMut(&Counts)) -> Result<Findings, Error> {
    let findings = explore_once(plan, report)?;
    let is_shortest = plan.threads == 1 && plan.order == Order::BreadthFirst;
    if is_shortest || findings.violated().next().is_none() {
        return Ok(findings);
    }

    let again = Plan {
        order: Order::BreadthFirst,
        goal: Goal::Each(findings.violated().map(|(property, _)| property).collect()),
        threads: 1,
        ..plan.clone()
    };
    let shortest = explore_once(&again, report)?;

    let properties = findings.properties.into_iter().map(|(property, trace)| {
        let shortest = shortest.counterexample(property).cloned();
        (property, shortest.or(trace))
    });
    Ok(Findings { properties: properties.collect(), ..findings })
}

/// Explores the states that are reachable from `first`.
///
/// # Errors
/// If the write quorum is invalid for the number of voters.
pub fn explore_from(plan: &Plan, first: State) -> Result<Findings, Error> {
    let mut system = System::new(plan.bounds)?;
    system.initial = first;
    Ok(explore_system(plan, system, &mut |_| {}))
}

fn explore_once(plan: &Plan, report: &mut dyn FnMut(&Counts)) -> Result<Findings, Error> {
    plan.bounds.check()?;
    let system = System::new(Bounds {
        symmetric: plan.bounds.symmetric && plan.order == Order::DepthFirst,
        ..plan.bounds
    })?;
    Ok(explore_system(plan, system, report))
}

fn explore_system(plan: &Plan, system: System, report: &mut dyn FnMut(&Counts)) -> Findings {
    let symmetric = system.bounds.symmetric;
    let checked = CheckedSystem::new(system, plan.properties.clone(), plan.goal.clone());
    let builder = checked.clone().checker().threads(plan.threads);

    match (plan.order, symmetric) {
        (Order::BreadthFirst, _) => finish(plan, &checked, builder.spawn_bfs(), report),
        (Order::DepthFirst, false) => finish(plan, &checked, builder.spawn_dfs(), report),
        (Order::DepthFirst, true) => {
            let builder = builder.symmetry_fn(symmetry::representative);
            finish(plan, &checked, builder.spawn_dfs(), report)
        }
    }
}

/// Waits until the checker has finished, and collects the findings.
fn finish(
    plan: &Plan,
    checked: &CheckedSystem,
    mut checker: impl Checker<CheckedSystem>,
    report: &mut dyn FnMut(&Counts),
) -> Findings {
    let start = Instant::now();
    let processor_before = processor_time();
    let mut has_timed_out = false;
    let handles = checker.handles();
    let count = || Counts {
        states: checker.state_count(),
        unique: checker.unique_state_count(),
        // Stateright counts the states of a path, not its steps.
        depth: checker.max_depth().saturating_sub(1),
        elapsed: start.elapsed(),
        processor: processor_time().saturating_sub(processor_before),
    };

    while !handles.iter().all(JoinHandle::is_finished) {
        // Poll often at first, so that a short exploration does not wait for a whole interval.
        thread::park_timeout(REPORT_INTERVAL.min(start.elapsed() / 10 + Duration::from_millis(1)));
        report(&count());
        if plan.timeout.is_some_and(|timeout| start.elapsed() >= timeout) && !checked.is_halted() {
            has_timed_out = true;
            checked.halt();
        }
    }

    for handle in handles {
        if let Err(panic) = handle.join() {
            std::panic::resume_unwind(panic);
        }
    }

    let counts = count();
    let ending = if has_timed_out {
        Ending::TimedOut
    } else if checked.is_halted() {
        Ending::Found
    } else {
        Ending::Complete
    };

    let milestones = &checked.system.milestones;
    let reached = Milestone::VARIANTS
        .iter()
        .map(|&milestone| (milestone, milestones.count(milestone)))
        .collect();

    checked.resume();
    let mut discoveries = checker.discoveries();
    let properties = plan.properties.iter().map(|property| {
        let path = discoveries.remove(property.name());
        let trace = path.and_then(|path| Trace::new(&checked.system, &path.into_vec()));
        (*property, trace)
    });
    Findings { bounds: plan.bounds, properties: properties.collect(), reached, ending, counts }
}

/// Processor time that all threads of this process have used.
fn processor_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec.try_into().unwrap_or(0))
}
