//! A workload and its check in Rust, run from a test: no ticket is handed out twice.

use std::collections::BTreeMap;
use std::sync::Arc;

use splitbrain::checker::registry::Entry;
use splitbrain::checker::{History, Verdict};
use splitbrain::rand::rngs::StdRng;
use splitbrain::workload::check::{Claims, Judge};
use splitbrain::workload::protocol::{Message, integer};
use splitbrain::workload::settings::ClientCapabilities;
use splitbrain::workload::{Check, Function, Generator, Invocation, Shared, Workload};
use splitbrain::{Test, TestError};

const NODE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/workload/tickets.py");

const TAKE: Function = Function::writing("take");
const MESSAGES: &[Message] = &[Message::new(TAKE, &[]).returning("ticket", "an integer", integer)];
const UNIQUE: Entry = Entry::named("unique_tickets");

struct Tickets;

impl Workload for Tickets {
    fn name(&self) -> &'static str {
        "tickets"
    }

    fn summary(&self) -> &'static str {
        "Take numbered tickets"
    }

    fn messages(&self) -> &'static [Message] {
        MESSAGES
    }

    fn readiness(&self, _: &ClientCapabilities) -> Invocation {
        Invocation::new(TAKE, None, ())
    }

    fn generator(&self, _: Arc<Shared>, _is_reader: bool) -> Box<dyn Generator> {
        Box::new(Self)
    }

    fn checks(&self, _: &Claims) -> Vec<Judge> {
        vec![Judge::new(Check::of(&UNIQUE), |recorded| Ok(unique_tickets(recorded.history)))]
    }

    fn explanations(&self) -> &'static [Entry] {
        &[UNIQUE]
    }
}

impl Generator for Tickets {
    fn next(&mut self, _: &mut StdRng) -> Invocation {
        Invocation::new(TAKE, None, ())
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
