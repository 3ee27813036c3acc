//! Cache of replica steps: the same replica gets the same input in many states.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use kv_core::{Effect, Event, Input, NodeId, Replica, SessionId, Timer};
use nohash_hasher::IntMap;

use crate::action::Sync;
use crate::interned::{Interned, hash_of};
use crate::network::{Envelope, Merging, Network};
use crate::service::Service;
use crate::symmetry::Permutation;

#[derive(Debug)]
pub(crate) struct Step {
    /// The replica after the step; `None` if an assertion of the core failed.
    pub(crate) replica: Option<Interned<Replica>>,
    /// Effects of the step. Most timers are left out: they are actions that may happen at any time.
    pub(crate) effects: Box<[StepEffect]>,
}

#[derive(Debug)]
pub(crate) enum StepEffect {
    Send(Interned<Envelope>),
    Other(Box<Effect>),
    /// The disk has synced everything requested so far. The following effects are the replica's
    /// reaction to that.
    Synced,
}

/// Maximum number of cached steps per thread. A full cache is cleared.
const STEPS_MAX: usize = 400_000;

thread_local! {
    static CACHE: RefCell<IntMap<u64, Rc<Step>>> = RefCell::default();
}

/// Returns the cached result of a step, or takes the step.
pub(crate) fn step(replica: &Interned<Replica>, input: Input, sync: Sync) -> Rc<Step> {
    cached(replica, hash_of(&(&input, sync)), || take_step(replica, input, sync))
}

/// The step of a message that arrives. Of a `Prepare`, only the first `count` entries arrive.
pub(crate) fn deliver(
    replica: &Interned<Replica>,
    envelope: &Interned<Envelope>,
    count: usize,
    sync: Sync,
) -> Rc<Step> {
    let input = hash_of(&(envelope.hash_value(), count, sync));
    cached(replica, input, || {
        let Envelope { from, message, .. } = envelope.prefix(count);
        take_step(replica, Input::Message { from, message }, sync)
    })
}

/// The step of a replica that reads the state of the coordination service.
pub(crate) fn learn(
    replica: &Interned<Replica>,
    service: &Interned<Service>,
    sync: Sync,
) -> Rc<Step> {
    let input = hash_of(&(service.hash_value(), "learn", sync));
    cached(replica, input, || take_step(replica, Input::Record(service.observe()), sync))
}

/// The step of a message that arrives at a replica, taken with the names in reverse order.
pub(crate) fn deliver_mirrored(
    replica: &Interned<Replica>,
    envelope: &Interned<Envelope>,
    mirror: &Permutation,
) -> Rc<Step> {
    let input = hash_of(&(envelope.hash_value(), mirror));
    cached(replica, input, || {
        let from = mirror.node(envelope.from);
        let message = mirror.with(|names| names.message(&envelope.message));
        let before = mirror.with(|names| replica.renamed(names));
        let mut raw = take_step(&before, Input::Message { from, message }, Sync::Later);

        // Translate the result back to the real names.
        for effect in raw.effects.iter_mut().flatten() {
            match effect {
                Effect::SetRecord { record, .. } => {
                    **record = mirror.with(|names| names.record(record))
                }
                Effect::Send { to, message } => {
                    *to = mirror.node(*to);
                    *message = mirror.with(|names| names.message(message));
                }
                _ => {} // No other effect of an election has names that matter here.
            }
        }
        raw.after = raw.after.map(|after| mirror.with(|names| after.renamed(names)));
        raw
    })
}

/// Removes the knowledge that can no longer affect a replica's behaviour.
pub(crate) fn forgetting(
    replica: &Interned<Replica>,
    sessions: &[SessionId],
    followers: &[NodeId],
) -> Interned<Replica> {
    let step = cached(replica, hash_of(&(sessions, followers)), || {
        let after = replica.forgetting(sessions).having_sent(followers);
        RawStep { after: Some(after), effects: Vec::new() }
    });
    step.replica.unwrap_or(*replica)
}

/// A step before its effects are translated.
struct RawStep {
    after: Option<Replica>,
    /// The effects; `None` marks the point at which the disk has synced.
    effects: Vec<Option<Effect>>,
}

fn cached(
    replica: &Interned<Replica>,
    input: u64,
    take_step: impl FnOnce() -> RawStep,
) -> Rc<Step> {
    let key = hash_of(&(replica.hash_value(), input));
    CACHE.with_borrow_mut(|cache| {
        if cache.len() >= STEPS_MAX {
            cache.clear();
        }
        let new = || Rc::new(Step::new(replica.id(), take_step()));
        Rc::clone(cache.entry(key).or_insert_with(new))
    })
}

fn take_step(before: &Replica, input: Input, sync: Sync) -> RawStep {
    let mut replica = before.clone();
    let mut effects = Vec::new();

    // A planted bug may fail an assertion of the core; that counts as finding it.
    let result = catch_unwind(AssertUnwindSafe(|| {
        let mut next = Some(input);
        while let Some(input) = next.take() {
            let mut new_effects = Vec::new();
            replica.step(input, &mut new_effects);

            let durable = new_effects.iter().filter(|effect| is_durable(effect)).count();
            let syncs = sync == Sync::AtOnce && durable > 0 && new_effects.iter().all(is_local);
            effects.extend(new_effects.into_iter().map(Some));
            if syncs {
                effects.push(None);
                next = Some(Input::Synced(durable));
            }
        }
    }));

    let after = result.is_ok().then_some(replica);
    RawStep { after, effects }
}

/// Whether the disk syncs the effect, and the replica waits for the confirmation.
fn is_durable(effect: &Effect) -> bool {
    matches!(effect, Effect::Append(_) | Effect::Truncate { .. } | Effect::Promise(_))
}

/// Whether the consequences of an effect neither precede the sync of the disk nor depend on the
/// replica's state until then.
fn is_local(effect: &Effect) -> bool {
    match effect {
        Effect::Append(_)
        | Effect::Truncate { .. }
        | Effect::Promise(_)
        | Effect::Send { .. }
        | Effect::SendEntries { .. }
        | Effect::Apply { .. }
        | Effect::Reply { .. }
        | Effect::SetTimer(_)
        | Effect::CancelTimer(_) => true,
        Effect::Emit(event) => !matches!(event, Event::Promoted(..) | Event::RolledBack { .. }),
        _ => false,
    }
}

impl Step {
    fn new(from: NodeId, RawStep { after, effects }: RawStep) -> Self {
        let translate = |effect: Option<Effect>| match effect {
            None => Some(StepEffect::Synced),
            Some(effect) => translate(from, effect),
        };
        Self {
            replica: after.map(Interned::new),
            effects: effects.into_iter().filter_map(translate).collect(),
        }
    }

    /// Whether the step leaves the replica unchanged.
    pub(crate) fn keeps(&self, replica: &Interned<Replica>) -> bool {
        self.replica.is_some_and(|after| after == *replica)
    }

    /// Whether the step changes nothing, given the messages in flight.
    pub(crate) fn is_idle(&self, replica: &Interned<Replica>, network: &Network) -> bool {
        let merging = Merging::All;
        let is_idle = |effect: &StepEffect| match effect {
            StepEffect::Send(envelope) => network.has_sent(envelope, merging),
            StepEffect::Other(effect) => matches!(**effect, Effect::SetTimer(_)),
            StepEffect::Synced => false,
        };
        self.keeps(replica) && self.effects.iter().all(is_idle)
    }

    /// Whether the step, or its immediate consequences, may write to the disk.
    pub(crate) fn may_write_disk(&self) -> bool {
        let writes = |effect: &Effect| {
            let leads_to_input =
                matches!(effect, Effect::Lock | Effect::ReadRecord | Effect::SetRecord { .. });
            leads_to_input || is_durable(effect)
        };
        self.effects
            .iter()
            .any(|effect| matches!(effect, StepEffect::Other(effect) if writes(effect)))
    }

    /// Whether the step only updates the member's own knowledge and sends messages. Applying an
    /// entry that the replica learns to be committed counts as such an update.
    pub(crate) fn is_quiet(&self) -> bool {
        self.replica
            .is_some_and(|replica| self.effects.iter().all(|effect| is_note(effect, &replica)))
    }
}

/// Translates an effect for the model; `None` if the model ignores it.
fn translate(from: NodeId, effect: Effect) -> Option<StepEffect> {
    match effect {
        Effect::SetTimer(timer) if timer != Timer::Backoff => None,
        Effect::CancelTimer(_) => None,
        Effect::Send { to, message } => {
            let envelope = Envelope { from, to, message };
            Some(StepEffect::Send(Interned::new(envelope)))
        }
        other => Some(StepEffect::Other(Box::new(other))),
    }
}

/// Whether an effect reaches other members only through a message, and otherwise only records
/// knowledge.
pub(crate) fn is_note(effect: &StepEffect, replica: &Replica) -> bool {
    match effect {
        StepEffect::Send(_) => true,
        StepEffect::Synced => false,
        StepEffect::Other(effect) => match **effect {
            Effect::SendEntries { .. }
            | Effect::SetTimer(_)
            | Effect::FinishRepair
            | Effect::Emit(Event::RepairFinished) => true,
            Effect::Apply { .. } => replica.role_of().is_none(),
            _ => false,
        },
    }
}
