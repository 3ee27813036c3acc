//! The addresses of nodes, services and clients, and the links between them.
//!
//! Latency applies to nodes and services, never to clients. [`world::Link`] is the model of a link.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use testbed::cluster::messages::Party;
use testbed::seed::stream;
use testbed::spec::scenario::Scenario;
use testbed::spec::system::text;
use testbed::units::HumanDuration;
use world::{Latency, Link};

use super::services;
use crate::host::LinkChange;

/// Sender or receiver of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Address {
    Node(u64),
    Service(&'static str),
    /// A session. The client after the last one sets the nodes up.
    Client(u64),
}

impl Address {
    /// Parses a name such as `n1`, `c2` or `lin-kv`.
    pub(super) fn parse(name: &str) -> Option<Self> {
        let number = |prefix| {
            // `n01` and `n+1` would parse, but are not the name of `n1`.
            let digits = name.strip_prefix(prefix)?;
            if digits != "0" && digits.starts_with(['0', '+']) {
                return None;
            }
            digits.parse().ok()
        };

        let service =
            || services::NAMES.into_iter().find(|service| *service == name).map(Self::Service);
        number('n').map(Self::Node).or_else(|| number('c').map(Self::Client)).or_else(service)
    }

    /// The same in a record, unless it is a client.
    pub(super) fn party(self) -> Option<Party> {
        match self {
            Self::Node(id) => Some(Party::Node(id)),
            Self::Service(name) => Some(Party::Service(name.into())),
            Self::Client(_) => None,
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(f, "n{id}"),
            Self::Service(name) => f.write_str(name),
            Self::Client(id) => write!(f, "c{id}"),
        }
    }
}

/// A message on its way.
#[derive(Clone)]
pub(super) struct Packet {
    /// The real sender. It differs from `src` if a node passes on the request of a client.
    pub(super) from: Address,
    pub(super) src: Address,
    pub(super) dest: Address,
    pub(super) body: Arc<str>,
    /// Its position among all messages, from 1. It is 0 until the router sends it.
    pub(super) number: u64,
}

impl Packet {
    /// A message of a client or a service to a node.
    pub(super) fn to_node(src: Address, node: u64, body: String) -> Self {
        Self { from: src, src, dest: Address::Node(node), body: body.into(), number: 0 }
    }
}

/// All links. Each is created at its first use.
pub(super) struct Network {
    links: BTreeMap<(Address, Address), Link>,
    /// The links that deliver a late copy of each message, with its delay.
    late_copies: BTreeMap<(Address, Address), Duration>,
    latency: Latency,
    is_virtual: bool,
    seed: u64,
}

impl Network {
    pub(super) fn new(scenario: &Scenario, is_virtual: bool, seed: u64) -> Self {
        let parameter = |name| scenario.topology().parameter(name).map(text).unwrap_or_default();
        let mean = parameter("latency").parse::<HumanDuration>().unwrap_or_default().0;
        let latency = match parameter("latency_dist").as_str() {
            "uniform" => Latency::Uniform(mean),
            "exponential" => Latency::Exponential(mean),
            _ => Latency::Constant(mean),
        };
        Self { links: BTreeMap::new(), late_copies: BTreeMap::new(), latency, is_virtual, seed }
    }

    /// Mixes random bits into all further draws.
    pub(super) fn reseed(&mut self, salt: u64) {
        self.seed ^= salt;
        for link in self.links.values_mut() {
            link.reseed(salt);
        }
    }

    /// One direction of a link.
    pub(super) fn link(&mut self, from: Address, to: Address) -> &mut Link {
        self.links.entry((from, to)).or_insert_with(|| {
            // Each link has its own stream, so the order of their first uses does not matter.
            let seed = stream(self.seed, &format!("link {from} {to}"), 0).random();
            let latency = match from {
                Address::Client(_) => Latency::Constant(Duration::ZERO),
                Address::Node(_) | Address::Service(_) => self.latency,
            };
            Link::new(seed, latency, self.is_virtual)
        })
    }

    /// Cuts or heals one direction of a link, or sets its conditions.
    pub(super) fn change(&mut self, from: Address, to: Address, change: LinkChange) {
        change.apply_to(self.link(from, to));

        if let LinkChange::Conditions(conditions) = change {
            match conditions.late_copy {
                Some(delay) => self.late_copies.insert((from, to), delay),
                None => self.late_copies.remove(&(from, to)),
            };
        }
    }

    /// The delay of the copy that a link makes of each message, if it makes one.
    pub(super) fn late_copy(&self, from: Address, to: Address) -> Option<Duration> {
        self.late_copies.get(&(from, to)).copied()
    }

    /// The time from which the queue of a link has room.
    pub(super) fn room_at(&self, from: Address, to: Address) -> Duration {
        self.links.get(&(from, to)).map(Link::room_at).unwrap_or_default()
    }
}
