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
    pub(crate) asked: Box<[StepEffect]>,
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
    static KNOWN: RefCell<IntMap<u64, Rc<Step>>> = RefCell::default();
}

/// Returns the cached result of a step, or takes the step.
pub(crate) fn step(replica: &Interned<Replica>, input: Input, sync: Sync) -> Rc<Step> {
    remember(replica, hash_of(&(&input, sync)), || take(replica, input, sync))
}

/// The step of a message that arrives. Of a `Prepare`, only the first `count` entries arrive.
pub(crate) fn deliver(
    replica: &Interned<Replica>,
    envelope: &Interned<Envelope>,
    count: usize,
    sync: Sync,
) -> Rc<Step> {
    let input = hash_of(&(envelope.hash_value(), count, sync));
    remember(replica, input, || {
        let Envelope { from, message, .. } = envelope.prefix(count);
        take(replica, Input::Message { from, message }, sync)
    })
}

/// The step of a replica that reads the state of the coordination service.
pub(crate) fn learn(
    replica: &Interned<Replica>,
    service: &Interned<Service>,
    sync: Sync,
) -> Rc<Step> {
    let input = hash_of(&(service.hash_value(), "learn", sync));
    remember(replica, input, || take(replica, Input::Record(service.observe()), sync))
}

/// The step of a message that arrives at a replica, taken with the names in reverse order.
pub(crate) fn deliver_mirrored(
    replica: &Interned<Replica>,
    envelope: &Interned<Envelope>,
    mirror: &Permutation,
) -> Rc<Step> {
    let input = hash_of(&(envelope.hash_value(), mirror));
    remember(replica, input, || {
        let (from, message) =
            (mirror.node(envelope.from), mirror.with(|names| names.message(&envelope.message)));
        let before = mirror.with(|names| replica.renamed(names));
        let mut taken = take(&before, Input::Message { from, message }, Sync::Later);
        for effect in taken.effects.iter_mut().flatten() {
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
        let after = taken.after;
        taken.after = after.map(|after| mirror.with(|names| after.renamed(names)));
        taken
    })
}

/// Removes the knowledge that can no longer affect a replica's behaviour.
pub(crate) fn forgetting(
    replica: &Interned<Replica>,
    sessions: &[SessionId],
    followers: &[NodeId],
) -> Interned<Replica> {
    let step = remember(replica, hash_of(&(sessions, followers)), || {
        let after = replica.forgetting(sessions).having_sent(followers);
        Taken { after: Some(after), effects: Vec::new() }
    });
    step.replica.unwrap_or(*replica)
}

/// A step before its effects are translated.
struct Taken {
    after: Option<Replica>,
    /// The effects; `None` marks the point at which the disk has synced.
    effects: Vec<Option<Effect>>,
}

fn remember(replica: &Interned<Replica>, input: u64, take: impl FnOnce() -> Taken) -> Rc<Step> {
    let key = hash_of(&(replica.hash_value(), input));
    KNOWN.with_borrow_mut(|known| {
        if known.len() >= STEPS_MAX {
            known.clear();
        }
        let new = || Rc::new(Step::new(replica.id(), take()));
        Rc::clone(known.entry(key).or_insert_with(new))
    })
}

fn take(before: &Replica, input: Input, sync: Sync) -> Taken {
    let mut replica = before.clone();
    let mut effects = Vec::new();
    // A planted bug may fail an assertion of the core; that counts as finding it.
    let done = catch_unwind(AssertUnwindSafe(|| {
        let mut next = Some(input);
        while let Some(input) = next.take() {
            let mut asked = Vec::new();
            replica.step(input, &mut asked);
            let durable = asked.iter().filter(|effect| is_durable(effect)).count();
            let syncs = sync == Sync::AtOnce && durable > 0 && asked.iter().all(is_local);
            effects.extend(asked.into_iter().map(Some));
            if syncs {
                effects.push(None);
                next = Some(Input::Synced(durable));
            }
        }
    }));
    let after = done.is_ok().then_some(replica);
    Taken { after, effects }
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
    fn new(from: NodeId, Taken { after, effects }: Taken) -> Self {
        let asked = |effect: Option<Effect>| match effect {
            None => Some(StepEffect::Synced),
            Some(effect) => asked(from, effect),
        };
        Self {
            replica: after.map(Interned::new),
            asked: effects.into_iter().filter_map(asked).collect(),
        }
    }

    /// Whether the step leaves the replica unchanged.
    pub(crate) fn keeps(&self, replica: &Interned<Replica>) -> bool {
        self.replica.is_some_and(|after| after == *replica)
    }

    /// Whether the step changes nothing, given the messages in flight.
    pub(crate) fn is_idle(&self, replica: &Interned<Replica>, network: &Network) -> bool {
        let merging = Merging::of(replica, true);
        let is_idle = |asked: &StepEffect| match asked {
            StepEffect::Send(envelope) => network.has_sent(envelope, merging),
            StepEffect::Other(effect) => matches!(**effect, Effect::SetTimer(_)),
            StepEffect::Synced => false,
        };
        self.keeps(replica) && self.asked.iter().all(is_idle)
    }

    /// Whether the step, or its immediate consequences, may write to the disk.
    pub(crate) fn may_write_disk(&self) -> bool {
        let writes = |effect: &Effect| {
            let leads_on =
                matches!(effect, Effect::Lock | Effect::ReadRecord | Effect::SetRecord { .. });
            leads_on || is_durable(effect)
        };
        let mut asked = self.asked.iter();
        asked.any(|asked| matches!(asked, StepEffect::Other(effect) if writes(effect)))
    }

    /// Whether the step only updates the member's own knowledge and sends messages. Applying an
    /// entry that the replica learns to be committed counts as such an update.
    pub(crate) fn is_quiet(&self) -> bool {
        let mut asked = self.asked.iter();
        let replica = self.replica.as_ref();
        replica.is_some_and(|replica| asked.all(|asked| is_note(asked, replica)))
    }
}

/// Translates an effect for the model; `None` if the model ignores it.
fn asked(from: NodeId, effect: Effect) -> Option<StepEffect> {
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
pub(crate) fn is_note(asked: &StepEffect, replica: &Replica) -> bool {
    match asked {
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
