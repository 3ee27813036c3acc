//! Export of a trace as a scenario file, which repeats it with real nodes in the simulator
//! (`cargo sim replay FILE`).
//!
//! Each action becomes a step of a directed run. Events that the reductions perform implicitly
//! (`reduction.rs`) are written out, because in the simulator every message waits for its own step.
//! The model checks instantaneous reads and the final log without an action; in the scenario, an
//! explicit read and the final checks of the run cover them.

use std::fmt::Write;

use kv_core::{Body, Fencing, NodeId};

use crate::action::{Action, Event, Sync};
use crate::bounds::Bounds;
use crate::error::Error;
use crate::ghost::{LoggedWrite, Property};
use crate::network::Envelope;
use crate::state::State;
use crate::trace::{Step, Trace};

/// The first line of a scenario file.
const COMMENT: &str = "# A trace of the model, as a directed run of real nodes.";

/// Whether a text begins as a [`scenario`] does.
pub fn is_exported(start: &str) -> bool {
    start.starts_with(COMMENT)
}

/// Checks that a trace within these bounds can be written as a scenario file.
///
/// # Errors
/// If the bounds allow replaced disks or compare-and-sets.
pub fn check(bounds: &Bounds) -> Result<(), Error> {
    match (bounds.budget.replaced_disks, bounds.budget.conditions) {
        (0, 0) => Ok(()),
        _ => Err(Error::NotDirectable),
    }
}

/// Renders the scenario file that reproduces a trace in the simulator, and expects the violation of
/// `property` there.
///
/// # Panics
/// If the trace replaces a disk or has a compare-and-set. Call [`check`] first.
pub fn scenario(bounds: &Bounds, trace: &Trace, property: Option<Property>) -> String {
    let mut text = head(bounds, property);
    for step in &trace.steps {
        let _ = write!(text, "\n# {}\n", step.action);
        directed_step(&mut text, &step.action, bounds.bad_clocks);

        let violates = |wanted| step.broken.iter().any(|(broken, _)| *broken == wanted);
        if property == Some(Property::Linearizable) && violates(Property::Linearizable) {
            read(&mut text, step);
        }

        for followed in &step.followed {
            let _ = write!(text, "\n# and at once: {followed}\n");
            directed_step(&mut text, followed, bounds.bad_clocks);
        }
    }

    text.push_str(&expectations(bounds, property));
    text
}

/// The history checker's guarantee that corresponds to a property of the model; `None` if there is
/// none.
pub fn guarantee(property: Property) -> Option<&'static str> {
    match property {
        Property::OneWriter | Property::OneLog => Some("one_log"),
        Property::OnQuorum => Some("quorum_durability"),
        Property::NoLostWrite => Some("no_lost_write"),
        Property::NoPhantom => Some("no_phantom"),
        Property::Linearizable => Some("linearizable"),
        // The simulator checks these through `kv_audit`, as the model does.
        Property::CommittedStays
        | Property::PromisesStay
        | Property::ReportedIsSynced
        | Property::Conditions
        | Property::Assertions => None,
    }
}

fn head(bounds: &Bounds, property: Option<Property>) -> String {
    let name = property.map_or("trace of the model".to_owned(), |property| {
        format!("violation in the model: {}", property.name())
    });
    let fencing = bounds.fencing.name();
    format!(
        "{COMMENT}\n\
         name = \"{name}\"\n\
         seed = 1\n\
         \n\
         [cluster]\n\
         shards = 1\n\
         replication_factor = {}\n\
         write_quorum = {}\n\
         fencing = \"{fencing}\"\n\
         \n\
         [workload]\n\
         keys = 1\n\
         deadline = \"60s\"\n\
         recovery_timeout = \"60s\"\n",
        bounds.voters, bounds.quorum,
    )
}

fn expectations(bounds: &Bounds, property: Option<Property>) -> String {
    let table = match bounds.fencing {
        Fencing::Epoch => "expect",
        Fencing::None => "expect.none",
    };
    let broken = property.and_then(guarantee);
    let broken = broken.map_or(String::new(), |name| format!("{name} = \"violated\"\n"));
    format!(
        "\n[{table}]\n{broken}convergence = \"any\"\navailability = \"any\"\nrecovery = \"any\"\n"
    )
}

/// Writes one `[[step]]`, or two if the member crashes before its disk has synced.
fn directed_step(text: &mut String, action: &Action, bad_clocks: bool) {
    text.push_str("[[step]]\n");
    let node = action.node;
    let name = match action.event {
        Event::Deliver(..) | Event::Mirrored(_) => "",
        Event::LoseSession { .. } => "seen_by",
        Event::Read => "read",
        Event::Write => "write",
        Event::Sync => "sync",
        Event::Expire => "expire",
        Event::RefreshRecord => "refresh_record",
        Event::Crash => "crash",
        Event::ReplaceDisk { .. } | Event::Cas { .. } => {
            unreachable!("directed runs have no such step")
        }
        Event::Rollback => "rollback",
        Event::Set => "set",
        Event::Release => "release",
        Event::Retry => "retry",
        Event::StopWaiting => "stop_waiting",
    };

    match action.event.arriving() {
        Some(envelope) => deliver(text, &envelope),
        None => drop(writeln!(text, "{name} = \"{node}\"")),
    }

    if let Event::LoseSession { writer } = action.event {
        let _ = writeln!(text, "lose_session = \"{writer}\"");
        if bad_clocks {
            text.push_str("early = true\n");
        }
    }
    if action.event == Event::Read {
        text.push_str("level = \"quorum\"\n");
    }
    if action.sync != Sync::AtOnce {
        text.push_str("hold_syncs = true\n");
    }
    if action.sync == Sync::Never {
        let _ = write!(text, "\n[[step]]\ncrash = \"{node}\"\n");
    }
}

fn deliver(text: &mut String, envelope: &Envelope) {
    let Envelope { from, to, message } = envelope;
    let (kind, numbers): (&str, Vec<(&str, u64)>) = match &message.body {
        Body::Prepare { prev, entries, committed } => {
            let upto = prev.offset.0 + entries.len() as u64;
            let numbers =
                vec![("after", prev.offset.0), ("upto", upto), ("committed", committed.0)];
            ("prepare", numbers)
        }
        Body::Prepared { upto, committed } => {
            ("prepared", vec![("upto", upto.0), ("committed", committed.0)])
        }
        Body::PrepareRejected { prev, hint } => {
            let numbers = vec![("after", prev.offset.0), ("upto", hint.offset.0)];
            ("refused", numbers)
        }
        Body::Stale { .. } => ("stale", Vec::new()),
        Body::Commit { upto } => ("commit", vec![("upto", upto.0)]),
        Body::Committed { upto } => ("committed", vec![("upto", upto.0)]),
        Body::Seal => ("seal", Vec::new()),
        Body::Sealed { end, .. } => ("sealed", vec![("upto", end.offset.0)]),
        Body::Confirm { round } => ("confirm", vec![("round", *round)]),
        Body::Confirmed { round } => ("confirmed", vec![("round", *round)]),
        Body::Rollback { after } => ("rollback", vec![("after", after.0)]),
        // The model's disks lose nothing, and its logs keep everything.
        Body::RepairRequest { .. } | Body::RepairTarget { .. } | Body::SnapshotOffer { .. } => {
            return;
        }
    };

    let epoch = message.epoch.0;
    let _ =
        write!(text, "deliver = \"{kind}\"\nfrom = \"{from}\"\nto = \"{to}\"\nepoch = {epoch}\n");
    for (name, number) in numbers {
        let _ = writeln!(text, "{name} = {number}");
    }
}

/// Writes the read that shows the missing write before any other event follows. In the model such a
/// read needs no action.
fn read(text: &mut String, step: &Step) {
    if let Some(reader) = stale_reader(&step.after_action) {
        let _ = write!(text, "\n# a client reads at {reader} with level lease\n");
        let _ = write!(text, "[[step]]\nread = \"{reader}\"\nlevel = \"lease\"\n");
    }
}

/// A serving writer that lacks an acknowledged write.
fn stale_reader(state: &State) -> Option<NodeId> {
    state.nodes().find(|node| {
        let member = state.member(*node);
        let is_missing = |write: &LoggedWrite| !write.is_in(&member.log, member.applied);
        member.replica.writer_of().is_some() && state.ghost.acknowledged.iter().any(is_missing)
    })
}
