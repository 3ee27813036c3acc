//! A workload and its check in Rust, run from a test: no ticket is handed out twice.

use std::collections::BTreeMap;

use splitbrain::workload::{
    Function, History, HistoryCheck, Invocation, Message, StdRng, Verdict, Workload,
};
use splitbrain::{Test, TestError};

const NODE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/workload/tickets.py");

const TAKE: Function = Function::writing("take");

#[derive(Clone)]
struct Tickets;

impl Workload for Tickets {
    fn name(&self) -> &'static str {
        "tickets"
    }

    fn messages(&self) -> Vec<Message> {
        vec![Message::new(TAKE, &[]).with_result("ticket")]
    }

    fn readiness(&self) -> Invocation {
        Invocation::new(TAKE, None, ())
    }

    fn next(&mut self, _client: u64, _: &mut StdRng) -> Invocation {
        Invocation::new(TAKE, None, ())
    }

    fn checks(&self) -> Vec<HistoryCheck> {
        vec![HistoryCheck::new("unique_tickets", unique_tickets)]
    }
}

fn unique_tickets(history: &History) -> Verdict {
    let mut takers = BTreeMap::new();
    for take in history.operations() {
        let Some(ticket) = take.output() else { continue };
        if let Some(first) = takers.insert(ticket, take) {
            let why = format!("the ticket {ticket} was handed out twice");
            return Verdict::Violated(history.evidence(why, [first, take]));
        }
    }
    Verdict::Holds
}

#[test]
#[ignore = "needs virtual time"]
fn tickets_survive_a_power_loss_only_with_a_sync() -> Result<(), TestError> {
    let check = |arguments| {
        let test = Test::node("python3", arguments).set("nodes", 1).workload(Tickets);
        test.scenario("power-loss").seeds(1..=3).check()
    };

    check(&[NODE])?;

    let lazy = check(&[NODE, "--lazy"]).expect_err("a power loss takes the last ticket back");
    assert!(
        lazy.report().is_some_and(|report| report.failed_checks.contains("unique_tickets")),
        "{lazy}"
    );
    Ok(())
}
