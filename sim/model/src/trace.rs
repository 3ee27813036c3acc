//! Trace: a path through the model, with the event, the sent messages and the changed members of
//! each step.

use kv_core::Body;
use serde_json::{Value, json};

use crate::action::Action;
use crate::draft::Draft;
use crate::ghost::Property;
use crate::network::Envelope;
use crate::show;
use crate::state::State;
use crate::system::System;

/// One action of a trace, with its results.
#[derive(Clone, Debug)]
pub struct Step {
    pub action: Action,
    /// Descriptions of its results.
    pub notes: Vec<String>,
    pub sent: Vec<Envelope>,
    /// Events that the reductions performed immediately after the action (`reduction.rs`).
    pub followed: Vec<Action>,
    /// The properties that this step violates, each with an explanation.
    pub broken: Vec<(Property, String)>,
    pub before: State,
    /// The state after the action, before the events in `followed`.
    pub after_action: State,
    pub after: State,
}

impl Step {
    /// Performs an action in a state. Returns `None` if it changes nothing.
    pub fn new(system: &System, before: &State, action: &Action) -> Option<Self> {
        let mut draft = Draft::of(before);
        let changes = system.transition(&draft, action)?.finish()?;
        let notes = changes.notes.clone();
        let mut broken = changes.violations.clone();
        draft.take(changes);
        let after_action = draft.finish();

        let mut followed = Vec::new();
        let after =
            system.settle(before, Draft::of(&after_action), action.node, |event, changes| {
                followed.push(event);
                broken.extend(changes.violations.iter().cloned());
            })?;

        // Report each property once, in the step that first violates it.
        broken.retain(|(property, _)| !before.broken.has(*property));
        broken.sort_by_key(|(property, _)| *property);
        broken.dedup_by_key(|(property, _)| *property);

        let known = before.network.envelopes();
        let sent =
            after_action.network.envelopes().iter().filter(|envelope| !known.contains(envelope));
        Some(Self {
            action: *action,
            notes,
            sent: sent.map(|envelope| Envelope::clone(envelope)).collect(),
            followed,
            broken,
            before: before.clone(),
            after_action,
            after,
        })
    }

    /// The changed members, and the shard record if it changed, one line each.
    pub fn changes(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if show::record(&self.before) != show::record(&self.after) {
            lines.push(format!("record: {}", show::record(&self.after)));
        }
        for node in self.after.nodes() {
            let line = |state: &State| show::member(node, state.member(node));
            if line(&self.before) != line(&self.after) {
                lines.push(line(&self.after));
            }
        }
        lines
    }

    /// Describes the results of the step, one per line.
    pub fn text(&self) -> String {
        let mut lines = Vec::new();
        for note in &self.notes {
            lines.push(format!("       * {note}"));
        }
        for envelope in self.sent.iter().filter(|envelope| !is_heartbeat(envelope)) {
            lines.push(format!("       {}", show::envelope(envelope)));
        }
        for event in &self.followed {
            lines.push(format!("       at once: {event}"));
        }
        for change in self.changes() {
            lines.push(format!("       {change}"));
        }
        for (property, how) in &self.broken {
            lines.push(format!("  >>   VIOLATED: {} ({how})", property.name()));
        }

        lines.push(String::new());
        lines.join("\n")
    }

    pub(crate) fn as_json(&self, number: usize) -> Value {
        let envelopes = |list: &[Envelope]| list.iter().map(show::envelope).collect::<Vec<_>>();
        let members = self.after.nodes().map(|node| {
            let member = self.after.member(node);
            json!({
                "node": node.to_string(),
                "role": show::role(member),
                "log": show::log(member),
                "committed": member.replica.committed().0,
                "promised": member.replica.promised().0,
            })
        });
        let broken = self
            .broken
            .iter()
            .map(|(property, how)| json!({ "property": property.name(), "how": how }));

        json!({
            "step": number,
            "action": self.action.to_string(),
            "node": self.action.node.to_string(),
            "notes": self.notes,
            "sent": envelopes(&self.sent),
            "followed": self.followed.iter().map(Action::to_string).collect::<Vec<_>>(),
            "record": show::record(&self.after),
            "members": members.collect::<Vec<_>>(),
            "broken": broken.collect::<Vec<_>>(),
        })
    }
}

/// A trace from the first state.
#[derive(Clone, Debug)]
pub struct Trace {
    pub first: State,
    pub steps: Vec<Step>,
}

impl Trace {
    /// Follows a path of states and actions.
    pub fn new(system: &System, path: &[(State, Option<Action>)]) -> Option<Self> {
        let (first, _) = path.first()?;
        let steps =
            path.iter().filter_map(|(state, action)| Step::new(system, state, action.as_ref()?));
        Some(Self { first: first.clone(), steps: steps.collect() })
    }

    /// Renders the trace as text. Members are shown when they change.
    pub fn text(&self) -> String {
        let mut lines = vec!["     first state".to_owned()];
        for node in self.first.nodes() {
            let member = show::member(node, self.first.member(node));
            lines.push(format!("       {member}"));
        }
        lines.push(String::new());

        for (number, step) in (1..).zip(&self.steps) {
            lines.push(format!("{number:>3}  {}", step.action));
            lines.push(step.text());
        }
        lines.join("\n")
    }

    /// Renders the steps for `--json` and trace files.
    pub fn as_json(&self) -> Value {
        (1..).zip(&self.steps).map(|(number, step)| step.as_json(number)).collect()
    }

    /// The index of the step that sent the message that arrives in step `index`: the last step
    /// before which the message was not in the network. `None` if it was there in the initial
    /// state.
    pub fn sent_in(&self, index: usize, arriving: &Envelope) -> Option<usize> {
        let is_there =
            |state: &State| state.network.envelopes().iter().any(|known| carries(known, arriving));
        let waited =
            self.steps[..=index].iter().rev().take_while(|step| is_there(&step.before)).count();
        index.checked_sub(waited)
    }
}

/// Whether a message in the network is the arriving one, or a `Prepare` that has grown since.
fn carries(known: &Envelope, arriving: &Envelope) -> bool {
    let is_link = known.link() == arriving.link();
    match (&known.message.body, &arriving.message.body) {
        (
            Body::Prepare { prev, entries, .. },
            Body::Prepare { prev: arriving_prev, entries: arriving_entries, .. },
        ) => is_link && prev == arriving_prev && entries.starts_with(arriving_entries),
        (known, arriving) => is_link && known == arriving,
    }
}

/// Whether the message is an empty `Prepare`: the heartbeat of an idle writer.
pub(crate) fn is_heartbeat(envelope: &Envelope) -> bool {
    matches!(&envelope.message.body, Body::Prepare { entries, .. } if entries.is_empty())
}
