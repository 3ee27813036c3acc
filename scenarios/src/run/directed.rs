//! Directed run: the steps of the scenario, one after the other, instead of clients and nemesis.

use checker::limits::LINK_GRACE_NS;
use checker::{Level, NodeEventKind};
use serde_json::json;
use tokio::task::JoinHandle;

use super::RunContext;
use crate::backend::Direction;
use crate::result::Failure;
use crate::scenario::Function;
use crate::scenario::{DirectedStep, StepKind};
use crate::workload::Session;

/// Key of all operations.
const KEY: &str = "k0";

/// Runs all steps. Returns a failure if a step was not possible. Afterwards, the cluster is no
/// longer directed.
pub(super) async fn run(run: &RunContext) -> Vec<Failure> {
    let links = NodeEventKind::Links {
        down: Vec::new(),
        cut: Vec::new(),
        grace_ns: LINK_GRACE_NS,
        without_coordination: None,
        without_clients: None,
        slow_disks: Vec::new(),
        slow_links: Vec::new(),
    };
    run.record.note(None, links);
    let mut operations = Vec::new();
    let mut failures = Vec::new();
    let steps = &run.scenario.steps;
    let retries = steps.iter().any(|step| matches!(step.what, StepKind::Retry(_)));
    let steps = steps.iter().cloned().map(Direction::Step);
    let steps = [Direction::Begin { retries }].into_iter().chain(steps);
    for (index, direction) in steps.enumerate() {
        if let Direction::Step(step) = &direction {
            note(run, index, step);
        }
        let given = run.cluster.direct(&direction).await;
        if let Err(why) = given {
            let what = match &direction {
                Direction::Step(step) => in_one_line(step),
                _ => "to begin".to_owned(),
            };
            failures.push(Failure::StepMissed { step: index, what, why });
            break;
        }
        if let Direction::Step(step) = &direction
            && step.is_operation()
        {
            let session = operations.len() as u64;
            operations.extend(operation(run, session, step).await);
            run.settle().await;
        }
    }
    // If directed mode could begin, it can end.
    let _ = run.cluster.direct(&Direction::End).await;
    for operation in operations {
        operation.await.expect("a client does not panic");
    }
    failures
}

/// Starts a new client that performs the operation of a step.
async fn operation(run: &RunContext, number: u64, step: &DirectedStep) -> Option<JoinHandle<()>> {
    let client = run.cluster.client_at(number, step.node().0).await?;
    let mut session =
        Session::new(number, run.scenario.clone(), run.record.clone(), client, run.seed);
    let (function, level): (Function, Option<Level>) = match &step.what {
        StepKind::Read(_, level) => (Function::Read, Some(*level)),
        _ => (Function::Write, None),
    };
    let work = Box::pin(async move {
        session.do_one(function, KEY, level).await;
    });
    Some(run.cluster.spawn(number, work).await)
}

fn note(run: &RunContext, index: usize, step: &DirectedStep) {
    let fields = [("step", json!(index)), ("what", json!(in_one_line(step)))];
    run.record.note(None, NodeEventKind::other("directed_step", fields));
}

fn in_one_line(step: &DirectedStep) -> String {
    step.to_string().trim().replace('\n', ", ")
}
