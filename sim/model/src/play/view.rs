//! View of a play: everything that the page shows, as JSON.

use kv_core::NodeId;
use serde_json::{Value, json};

use super::challenges::{CHALLENGES, Challenge};
use super::{Fate, Move, MoveResult, Play, explain};
use crate::action::{Action, Event, Sync};
use crate::diagram;
use crate::interned::Interned;
use crate::network::Envelope;
use crate::scenario_export;
use crate::service::place;
use crate::show;
use crate::state::{ModelMember, State};
use crate::wal::offset_of;

pub(super) fn view(play: &Play) -> Value {
    let state = play.state();
    let bounds = &play.system.bounds;
    let moves = play.moves();
    let messages = state.network.envelopes();
    let solved: Vec<_> = CHALLENGES
        .iter()
        .filter(|challenge| challenge.is_solved(play))
        .map(|challenge| challenge.id)
        .collect();

    json!({
        "revision": play.revision,
        "position": play.position,
        "protocol": {
            "fencing": bounds.fencing.name(),
            "voters": bounds.voters,
            "quorum": bounds.quorum,
            "election_quorum": bounds.election_quorum().unwrap_or_default(),
            "bad_clocks": bounds.bad_clocks,
        },
        "history": history(play),
        "last": last(play),
        "record": record(state),
        "nodes": state.nodes().map(|node| member(state, node)).collect::<Vec<_>>(),
        "messages": messages.iter().map(|envelope| message(play, envelope)).collect::<Vec<_>>(),
        "moves": moves.iter().map(|chosen| as_json(messages, chosen)).collect::<Vec<_>>(),
        "clients": clients(state),
    "solved": solved,
    })
}

/// The challenges with their texts.
pub(super) fn challenges() -> Value {
    CHALLENGES
        .iter()
        .map(|Challenge { id, title, hint, .. }| json!({ "id": id, "title": title, "hint": hint }))
        .collect()
}

/// All moves, including the ones that were undone. Only steps have numbers, which are those of the
/// diagram.
fn history(play: &Play) -> Vec<Value> {
    let mut number = 0;
    let entries = play.results.iter().map(|result| match result {
        MoveResult::Step(step) => {
            number += 1;
            let is_broken = !step.broken.is_empty();
            json!({ "number": number, "title": diagram::caption(step), "is_broken": is_broken })
        }
        MoveResult::Loss(envelope) => {
            json!({ "title": format!("lost: {}", title(envelope)), "is_broken": false })
        }
    });
    entries.collect()
}

/// The last move in effect, with its explanation.
fn last(play: &Play) -> Option<Value> {
    Some(match play.in_effect().last()? {
        MoveResult::Step(step) => {
            // The violations that a client notices come first.
            let mut broken: Vec<_> = step.broken.iter().collect();
            broken.sort_by_key(|(property, _)| scenario_export::guarantee(*property).is_none());
            let broken = broken.into_iter().map(|(property, how)| {
                json!({ "name": property.name(), "meaning": property.meaning(), "how": how })
            });

            json!({
                "number": play.steps().count(),
                "title": diagram::caption(step),
                "facts": explain::facts(&play.system.bounds, step),
                "followed": step.followed.iter().map(Action::to_string).collect::<Vec<_>>(),
                "broken": broken.collect::<Vec<_>>(),
            })
        }
        MoveResult::Loss(envelope) => json!({
            "title": format!("The network loses {}", title(envelope)),
            "facts": [], "followed": [], "broken": [],
        }),
    })
}

fn title(envelope: &Envelope) -> String {
    let Envelope { from, to, message } = envelope;
    format!("{} from {from} to {to}", show::short(&message.body))
}

fn record(state: &State) -> Value {
    let service = &state.service;
    let sessions = state.nodes().map(|node| {
        let registered = service.sessions[place(node)];
        let known = state.member(node).replica.session();
        json!({
            "node": node.to_string(),
            "session": registered.map(|session| session.to_string()),
            "is_known": registered == known,
        })
    });

    let writer = service.record.writer.map(|writer| {
        let lives = service.sessions[place(writer.node)] == Some(writer.session);
        json!({ "node": writer.node.to_string(), "session": writer.session.to_string(), "lives": lives })
    });

    json!({
        "epoch": service.record.epoch.0,
        "writer": writer,
        "lock": service.lock.map(|node| node.to_string()),
        "sessions": sessions.collect::<Vec<_>>(),
    })
}

fn member(state: &State, node: NodeId) -> Value {
    let member: &ModelMember = state.member(node);
    let replica = &member.replica;
    let disk = &member.disk;

    let log = member.log.iter().enumerate().map(|(index, item)| {
        let offset = offset_of(index);
        json!({
            "version": format!("e{}.{offset}", item.epoch),
            "value": (item.value != 0).then_some(item.value),
            "epoch": item.epoch,
            "is_synced": disk.log.get(index) == Some(item),
            "is_committed": offset <= replica.committed(),
        })
    });
    let replaced = !member.log.starts_with(&disk.log);

    json!({
        "name": node.to_string(),
        "role": show::role(member),
        "epoch": replica.role_of().or(replica.sealing()).map(|epoch| epoch.0),
        "is_writer": replica.role_of().is_some(),
        "log": log.collect::<Vec<_>>(),
        "disk": replaced.then(|| show::log(member)),
        "committed": replica.committed().to_string(),
        "promised": (!replica.is_unfenced()).then(|| replica.promised().to_string()),
        "lease": replica.role_of().map(|_| member.lease),
        "restarts": member.incarnation,
    })
}

fn clients(state: &State) -> Value {
    let ghost = &state.ghost;
    let reads = ghost.reads.iter().map(|read| read.node.to_string());
    json!({
        "ok": ghost.acknowledged.iter().map(|write| write.item.value).collect::<Vec<_>>(),
        "fail": ghost.failed,
        "reads": reads.collect::<Vec<_>>(),
    })
}

fn message(play: &Play, envelope: &Interned<Envelope>) -> Value {
    let fate = match play.fate(envelope) {
        Fate::InFlight => "in flight",
        Fate::Arrived => "arrived",
        Fate::Lost => "lost",
    };
    json!({
        "from": envelope.from.to_string(),
        "to": envelope.to.to_string(),
        "epoch": envelope.message.epoch.0,
        "title": show::short(&envelope.message.body),
        "text": envelope.message.body.to_string(),
        "fate": fate,
    })
}

/// A move, with the element of the page that it belongs to: a message or a node.
fn as_json(messages: &[Interned<Envelope>], chosen: &Move) -> Value {
    let place =
        |envelope: &Interned<Envelope>| messages.iter().position(|message| message == envelope);
    let text = chosen.to_string();

    match chosen {
        Move::Loss(envelope) => json!({
            "text": text,
            "label": "lose",
            "kind": "message",
            "message": place(envelope),
            "is_variant": false,
        }),
        Move::Action(action) => {
            let (kind, label) = label(action);
            let message = match &action.event {
                Event::Deliver(envelope, _) | Event::Mirrored(envelope) => place(envelope),
                _ => None,
            };
            json!({
                "text": text,
                "label": label,
                "kind": kind,
                "node": action.node.to_string(),
                "message": message,
                "is_variant": is_variant(action),
            })
        }
    }
}

/// Whether the action is a rare variant of another one: a partial delivery, or a slow disk.
pub(super) fn is_variant(action: &Action) -> bool {
    action.event.is_partial() || action.sync != Sync::AtOnce
}

/// The group of an action, and the text of its button.
fn label(action: &Action) -> (&'static str, String) {
    let (kind, label) = match &action.event {
        Event::Deliver(envelope, count) if action.event.is_partial() => {
            ("message", format!("deliver {count} of {} entries", envelope.entry_count()))
        }
        Event::Deliver(..) | Event::Mirrored(_) => ("message", "deliver".to_owned()),
        Event::Write => ("client", "write".to_owned()),
        Event::Cas { expected } => ("client", format!("cas from {expected}")),
        Event::Read => ("client", "quorum read".to_owned()),
        Event::LoseSession { writer } => ("session", format!("see the session of {writer} end")),
        Event::Expire => ("session", "lose the session".to_owned()),
        Event::RefreshRecord => ("session", "read the shard record".to_owned()),
        Event::Set => ("session", "set the shard record".to_owned()),
        Event::Sync => ("process", "sync the disk".to_owned()),
        Event::Crash => ("process", "crash and restart".to_owned()),
        Event::ReplaceDisk { kept: 0 } => ("process", "restart on an empty disk".to_owned()),
        Event::ReplaceDisk { kept } => {
            ("process", format!("restart on an old disk with {kept} entries"))
        }
        Event::Rollback => ("timer", "roll back".to_owned()),
        Event::Release => ("timer", "step down".to_owned()),
        Event::Retry => ("timer", "try an election again".to_owned()),
        Event::StopWaiting => ("timer", "end the wait for voters".to_owned()),
    };

    let sync = match action.sync {
        Sync::AtOnce => "",
        Sync::Later => "; sync later",
        Sync::Never => "; crash before the sync",
    };
    (kind, format!("{label}{sync}"))
}
