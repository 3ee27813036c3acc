//! Turns the journal of the network into the traffic of a run, between nodes, services and clients.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use testbed::cluster::Endpoint;
use testbed::cluster::messages::{Loss, Message, Party};
use testbed::cluster::wire::{Transfer, Wire};
use testbed::name::Name;
use testbed::units::nanoseconds;
use world::network::journal::{Content, Entry, Obstacle, Path};

use crate::host::launch::Purpose;
use crate::host::layout::Layout;

/// The kind of program that has sent something.
#[derive(Clone, Copy)]
pub(super) enum Author {
    Server { name: Option<Name> },
    Client { session: u64 },
}

impl Author {
    /// `None` for probes and other commands.
    pub(super) fn of(purpose: &Purpose) -> Option<Self> {
        match purpose {
            Purpose::Server { name } => Some(Self::Server { name: name.as_deref().map(Name::new) }),
            Purpose::Client { session } | Purpose::Command { session, .. } => {
                Some(Self::Client { session: *session })
            }
            _ => None,
        }
    }
}

/// The traffic since `origin`, without that of the commands on the machine of the clients.
pub(super) fn collect(
    entries: impl IntoIterator<Item = Entry>,
    authors: &BTreeMap<u64, Author>,
    layout: &Layout,
    origin: Duration,
) -> Wire {
    let hosts: BTreeMap<Ipv4Addr, Party> =
        layout.hosts().map(|host| (layout.ip(host), party_of(host))).collect();
    let with_several = layout.hosts().filter(|host| layout.servers(*host).len() > 1);
    let with_several: Vec<Ipv4Addr> = with_several.map(|host| layout.ip(host)).collect();

    // All clients share a machine. A port belongs to the one that has last sent from it.
    let mut sessions: BTreeMap<SocketAddr, u64> = BTreeMap::new();
    let mut opened = BTreeSet::new();
    let mut transfers = Vec::new();
    for entry in entries {
        let Path { from, to, source, destination } = entry.path;
        let mut process = None;
        match entry.author.and_then(|author| authors.get(&author)) {
            Some(Author::Server { name }) => {
                process = name.filter(|_| with_several.contains(&from))
            }
            Some(Author::Client { session }) => _ = sessions.insert(source, *session),
            None if entry.content == Content::Connect => _ = sessions.remove(&source),
            None => {}
        }

        if entry.content == Content::Connect {
            opened.insert((source, destination));
        }
        let is_request = matches!(entry.content, Content::Data { .. })
            && opened.contains(&(source, destination));

        let party = |host, socket| {
            let client = || Some(Party::Client { client: *sessions.get(&socket)? });
            hosts.get(&host).cloned().or_else(client)
        };
        if entry.sent >= origin
            && let Some(from) = party(from, source)
            && let Some(to) = party(to, destination)
        {
            transfers.push(Transfer { process, is_request, ..transfer(entry, from, to, origin) });
        }
    }
    Wire(transfers)
}

fn party_of(host: Endpoint) -> Party {
    host.node().map_or_else(|| Party::Service(host.to_string().into()), Party::Node)
}

fn transfer(entry: Entry, from: Party, to: Party, origin: Duration) -> Transfer {
    let message = Message {
        from,
        to,
        sent: Some(nanoseconds(entry.sent - origin)),
        received: entry.arrived.map(|time| nanoseconds(time - origin)),
        lost: entry.obstacle.map(|obstacle| match obstacle {
            Obstacle::Cut => Loss::Partition,
            Obstacle::BadLink => Loss::Network,
            Obstacle::HostDown => Loss::Down,
        }),
        ..Message::default()
    };

    let text = match entry.content {
        Content::Data { head, length } => {
            return Transfer { message, head, length, ..Transfer::default() };
        }
        Content::Connect => format!("connects to port {}", entry.path.destination.port()).into(),
        Content::Refusal => format!("port {} is closed", entry.path.source.port()).into(),
        Content::Reset => "resets the connection".into(),
    };
    Transfer { message: Message { text, control: true, ..message }, ..Transfer::default() }
}
