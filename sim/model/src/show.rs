//! Text forms of messages and states, for the playground, traces, diagrams and failing tests.

use std::fmt;

use kv_core::{Body, Entry, NodeId, Offset, SessionId};

use crate::ghost::{LoggedWrite, Property, WaitingRead};
use crate::network::Envelope;
use crate::service::place;
use crate::state::{ModelMember, Proposal, State};
use crate::wal::{Item, offset_of};

/// Abbreviates a message for the label of an arrow. Its `Display` form has all fields.
pub fn short(body: &Body) -> String {
    match body {
        Body::Prepare { entries, .. } => {
            let entries: Vec<_> = entries.iter().map(Entry::to_string).collect();
            format!("Prepare [{}]", entries.join(", "))
        }
        Body::Prepared { upto, committed } if committed.0 > 0 => {
            format!("Prepared {upto}, committed {committed}")
        }
        Body::Prepared { upto, .. } => format!("Prepared {upto}"),
        Body::PrepareRejected { .. } => "PrepareRejected".to_owned(),
        Body::Commit { upto } => format!("Commit {upto}"),
        Body::Committed { upto } => format!("Committed {upto}"),
        Body::Sealed { end, .. } => format!("Sealed at {end}"),
        other => other.to_string(),
    }
}

/// A number of steps, such as "1 step" or "9 steps".
pub fn steps(count: usize) -> String {
    format!("{count} step{}", if count == 1 { "" } else { "s" })
}

/// Renders a log, oldest entry first. Entries after the bar are not on disk yet.
pub fn log(member: &ModelMember) -> String {
    let entry = |(index, item): (usize, &Item)| self::item(offset_of(index), *item);
    let on_disk = member.disk.log.len();
    if !member.log.starts_with(&member.disk.log) {
        let written: Vec<_> = member.log.iter().enumerate().map(entry).collect();
        let disk: Vec<_> = member.disk.log.iter().enumerate().map(entry).collect();
        return format!("[{}] (on disk: [{}])", written.join(" "), disk.join(" "));
    }

    let mut words = Vec::new();
    for (index, item) in member.log.iter().enumerate() {
        if index == on_disk {
            words.push("|".to_owned());
        }
        words.push(entry((index, item)));
    }
    format!("[{}]", words.join(" "))
}

/// Renders an entry by its epoch, offset and value.
pub fn item(offset: Offset, item: Item) -> String {
    match item {
        Item { epoch, value: 0 } => format!("e{epoch}.{offset}=start"),
        Item { epoch, value } => format!("e{epoch}.{offset}={value}"),
    }
}

/// Renders a write by its version.
pub fn logged_write(write: &LoggedWrite) -> String {
    item(write.offset, write.item)
}

/// Renders a member's role, and the election that it runs, if any.
pub fn role(member: &ModelMember) -> String {
    let replica = &member.replica;
    let mut role = match (replica.role_of(), replica.writer_of()) {
        (Some(epoch), Some(_)) => format!("writer of {epoch}"),
        (Some(epoch), None) => format!("starting {epoch}"),
        (None, _) => "replica".to_owned(),
    };
    if let Some(epoch) = replica.sealing() {
        role.push_str(&format!(", electing for {epoch}"));
    }
    role
}

/// Renders a member in one line: role, log, commit offset and promise.
pub fn member(node: NodeId, member: &ModelMember) -> String {
    let replica = &member.replica;
    let mut line =
        format!("{node}  {:<16} {}, committed {}", role(member), log(member), replica.committed());

    if !replica.is_unfenced() {
        line.push_str(&format!(", promised {}", replica.promised()));
        if member.disk.promised != replica.promised() {
            line.push_str(" (not synced)");
        }
    }
    if replica.role_of().is_some() && !member.lease {
        line.push_str(", lease ended");
    }
    if let Some(Proposal { record, .. }) = &member.proposal {
        line.push_str(&format!(", has requested {}", record.epoch));
    }
    if member.incarnation > 0 {
        line.push_str(&format!(", restarted {}x", member.incarnation));
    }
    line
}

/// Renders the shard record and the election lock.
pub fn record(state: &State) -> String {
    let service = &state.service;
    let writer = match service.record.writer {
        Some(writer) if service.sessions[place(writer.node)] == Some(writer.session) => {
            format!("writer {}", writer.node)
        }
        Some(writer) => format!("writer {}, whose session has ended", writer.node),
        None => "no writer".to_owned(),
    };

    let lock =
        service.lock.map_or_else(String::new, |holder| format!(", election lock at {holder}"));
    format!("{}, {writer}{lock}", service.record.epoch)
}

/// Renders a message with its sender, receiver and epoch.
pub fn envelope(envelope: &Envelope) -> String {
    let Envelope { from, to, message } = envelope;
    format!("{from} -> {to} ({}) {}", message.epoch, message.body)
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "shard record: {}", record(self))?;
        for node in self.nodes() {
            let member = self.member(node);
            writeln!(f, "  {}", self::member(node, member))?;
            let registered = self.service.sessions[place(node)];
            if registered != member.replica.session() {
                let name = |session: Option<SessionId>| {
                    session.map_or_else(|| "none".to_owned(), |session| session.to_string())
                };
                let believed = name(member.replica.session());
                writeln!(f, "      assumes session {believed}, but has {}", name(registered))?;
            }
        }

        writeln!(f, "messages that may arrive:")?;
        for known in self.network.envelopes() {
            writeln!(f, "  {}", envelope(known))?;
        }

        let ghost = &self.ghost;
        let acknowledged: Vec<_> = ghost.acknowledged.iter().map(logged_write).collect();
        writeln!(f, "acknowledged: [{}]", acknowledged.join(" "))?;
        if !ghost.failed.is_empty() {
            writeln!(f, "failed: {:?}", ghost.failed)?;
        }
        for WaitingRead { node, request, .. } in &ghost.reads {
            writeln!(f, "read {request} is waiting at {node}")?;
        }

        write!(f, "remaining: {}", self.left)?;
        for &property in Property::ALL {
            if self.broken.has(property) {
                write!(f, "\nVIOLATED: {}", property.name())?;
            }
        }
        Ok(())
    }
}

/// Uses the `Display` form, so that failing tests are readable.
impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
