//! Directed run: executes the scenario's steps in order, instead of a workload and a nemesis.

use checker::limits::LINK_GRACE_NS;
use checker::{Level, NodeEventKind};
use serde_json::json;
use testbed::cluster::Cluster as _;
use testbed::run::Run;
use testbed::run::result::{Failure, Kind};
use testbed::workload::Function;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::client::DirectClient;
use super::{POLL_INTERVAL, SimCluster};
use crate::system::directed::{DirectedStep, StepKind};

/// Key of all operations.
const KEY: &str = "k0";

/// Runs all steps, and then leaves directed mode. Returns a failure if a step was not possible.
pub(super) async fn run(run: &Run, cluster: &SimCluster, steps: &[DirectedStep]) -> Vec<Failure> {
    let links = NodeEventKind::Links {
        down: Vec::new(),
        cut: Vec::new(),
        grace_ns: LINK_GRACE_NS,
        without_coordination: None,
        without_clients: None,
        slow_disks: Vec::new(),
        slow_links: Vec::new(),
        lossy_links: Vec::new(),
        low_space: Vec::new(),
    };
    run.record.note(None, links);

    let mut operations = Vec::new();
    let mut failures = Vec::new();
    cluster.begin_directed(steps).await;
    for (index, step) in (1..).zip(steps) {
        note_step(run, index, step);
        if let Err(error) = cluster.perform(step).await {
            let why = error.to_string();
            let detail = format!("step {index} was not possible ({}): {why}", in_one_line(step));
            failures.push(Failure::new(Kind::StepMissed, detail));
            break;
        }

        if step.is_operation() {
            operations.push(start_operation(run, cluster, operations.len() as u64, step).await);
            sleep(2 * POLL_INTERVAL).await; // The immediate effects of the operation.
        }
    }

    cluster.end_directed().await;
    for operation in operations {
        operation.await.expect("a client does not panic");
    }
    failures
}

/// Starts a new client that performs the operation of a step.
async fn start_operation(
    run: &Run,
    cluster: &SimCluster,
    number: u64,
    step: &DirectedStep,
) -> JoinHandle<()> {
    let node = cluster.cluster.lock().await.handle(step.node());
    let deadline = run.plan.scenario.workload.deadline;
    let registers =
        run.plan.scenario.workload.kind.operations().expect("a directed run has registers");
    let mut session = run.session(registers, number, Box::new(DirectClient { node, deadline }));

    let (function, level): (Function, Option<Level>) = match &step.what {
        StepKind::Read(_, level) => (Function::READ, Some(*level)),
        _ => (Function::WRITE, None),
    };

    let work = Box::pin(async move {
        session.perform_single(function, KEY, level).await;
    });
    cluster.spawn(number, work).await
}

fn note_step(run: &Run, index: usize, step: &DirectedStep) {
    let fields = [("step", json!(index)), ("what", json!(in_one_line(step)))];
    run.record.note(None, NodeEventKind::other("directed_step", fields));
}

fn in_one_line(step: &DirectedStep) -> String {
    step.to_string().trim().replace('\n', ", ")
}
