//! Targets of a fault: roles, which are resolved to nodes when the fault fires.
//!
//! `leader` is the node that leads at that moment. The fault stays with this node until it ends,
//! even if another node takes over. A system without shards is the one shard 0. So `leader` is
//! `writer(0)`, and `majority` is `majority(0)`.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::endpoint::Endpoint;
use super::pick::{PartId, Pick};
use super::topology::{Part, Topology};
use crate::name::Name;
use crate::problem::{Problem, did_you_mean, listed};
use crate::spec::system::{System, split_member};

/// What a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Target {
    /// Some hosts of a part.
    Of(PartId, Pick),
    /// The node of that id.
    Node(u16),
    /// Nodes that belong to no shard, drawn from the seed: this many.
    Idle(u16),
    /// The node that has reached the point of the fault.
    Caller,
    /// The machines of the clients.
    Clients,
}

impl Target {
    /// Every node, without services and clients.
    pub const ALL: Self = Self::nodes(Pick::All);
    /// One node of the cluster, drawn from the seed.
    pub const ANY: Self = Self::nodes(Pick::Any);

    /// A target that is written without a part, such as `leader`.
    #[must_use]
    pub const fn nodes(pick: Pick) -> Self {
        Self::Of(PartId::Nodes, pick)
    }

    /// Some members of a shard.
    #[must_use]
    pub const fn shard(shard: u16, pick: Pick) -> Self {
        Self::Of(PartId::Shard(shard), pick)
    }

    /// All hosts of a service.
    #[must_use]
    pub const fn whole_service(name: Name) -> Self {
        Self::Of(PartId::Service(name), Pick::All)
    }

    /// Finds the target of a system that a text names.
    ///
    /// # Errors
    /// If the system has none. The message lists its targets.
    pub fn parse(system: &System, text: &str) -> Result<Self, Problem> {
        let target = parse(system, text).ok_or_else(|| {
            let allowed = allowed(system);
            let word = text.split('(').next().unwrap_or(text);
            let words = allowed
                .split([' ', ',', '('])
                .filter(|known| *known != word && !known.contains(char::is_uppercase));
            let advice = did_you_mean(word, words);
            Problem::Invalid(format!("unknown target \"{text}\"; allowed: {allowed}{advice}"))
        })?;

        if target.needs_leader() && !system.base().has_leader() {
            let why = match system.base().nodes.as_ref().map(|nodes| *nodes.get_ref()) {
                Some(1) => "has only one node, and no `leader` in its [roles]",
                _ => "does not say which node leads; add `leader` to its [roles]",
            };
            return Err(Problem::Invalid(format!(
                "{target} cannot be found: {} {why}",
                system.name
            )));
        }
        Ok(target)
    }

    /// The same target with its shard named.
    #[must_use]
    pub fn in_full(self) -> Self {
        match self {
            Self::Of(PartId::Nodes, Pick::All | Pick::Any | Pick::Role(_)) => self,
            Self::Of(PartId::Nodes, pick) => Self::shard(0, pick),
            _ => self,
        }
    }

    /// Whether the leader of the nodes must be known to resolve the target.
    #[must_use]
    pub fn needs_leader(self) -> bool {
        matches!(
            self.in_full(),
            Self::Of(PartId::Shard(_), Pick::Leader | Pick::Follower(_) | Pick::First(_))
        )
    }

    /// The number of the target's shard, if it names one.
    pub fn shard_mut(&mut self) -> Option<&mut u16> {
        match self {
            Self::Of(PartId::Shard(shard), _) => Some(shard),
            _ => None,
        }
    }

    /// Checks that the target can exist in a cluster.
    pub(super) fn check(self, topology: Topology<'_>) -> Result<(), Problem> {
        match self.in_full().why_impossible(topology) {
            Some(why) => Err(Problem::Invalid(format!("{self} cannot exist: {why}"))),
            None => Ok(()),
        }
    }

    /// The reason why a target in its full form cannot exist, in the terms of the system.
    fn why_impossible(mut self, topology: Topology<'_>) -> Option<String> {
        if let Self::Of(part, pick) = self
            && let Some(name) = part.name()
        {
            return why_no_pick(topology, name, part.shard(), pick);
        }

        if topology.cluster.nodes == 0 && self != Self::Clients {
            return Some("there is no node; add --system".to_owned());
        }

        let shards = topology.shards_max();
        let members = topology.members();
        let nodes = topology.cluster.nodes;
        let sharding = topology.variant.sharding.as_ref();
        let part = if sharding.is_some() { "shard" } else { "cluster" };

        if self.shard_mut().is_some_and(|shard| *shard >= shards) {
            return Some(match (sharding, shards) {
                (None, 1) => "all nodes form one shard, number 0".to_owned(),
                (Some(_), 1) => "the only shard is 0".to_owned(),
                _ => format!("the shards are 0 to {}", shards - 1),
            });
        }

        Some(match self {
            Self::Of(_, Pick::Follower(index)) if index >= members - 1 => {
                let Some(sharding) = sharding else {
                    let followers = checker::text::counted(usize::from(members - 1), "follower");
                    return Some(format!("with nodes {nodes} the {part} has {followers}"));
                };

                let replicas = match members {
                    1 => "a writer and no replica".to_owned(),
                    2 => "one replica, counted from 0".to_owned(),
                    _ => format!("the replicas 0 to {}", members - 2),
                };
                format!("with {} {members} a shard has {replicas}", sharding.members.get_ref())
            }
            Self::Of(_, Pick::First(place)) if place >= members => {
                format!("the {part} has {}", checker::text::counted(members.into(), "node"))
            }
            Self::Of(_, Pick::Minority) if members < 3 => {
                format!("a majority of {members} is the whole {part}")
            }
            Self::Node(id) if !topology.nodes().contains(&id.into()) => {
                let (first, last) = topology.nodes().into_inner();
                format!("the nodes are node({first}) to node({last})")
            }
            Self::Idle(_) if nodes <= members || !topology.variant.has_moving_shards() => {
                "no node can be idle".to_owned()
            }
            Self::Idle(count) if !(1..=nodes - members).contains(&count) => {
                format!("from 1 to {} nodes can be idle", nodes - members)
            }
            _ => return None,
        })
    }

    /// Whether the target is always a single node, a service, or the clients. The machines of the
    /// clients have no links between them. A role of the system file counts as one node.
    #[must_use]
    pub fn is_single(&self) -> bool {
        match *self {
            Self::Idle(count) => count == 1,
            Self::Of(PartId::Service(_), Pick::All) => true,
            Self::Of(_, pick) => pick.is_single(),
            Self::Node(_) | Self::Caller | Self::Clients => true,
        }
    }

    /// Whether the target consists of nodes only.
    #[must_use]
    pub fn is_node(self) -> bool {
        self.service().is_none() && self != Self::Clients
    }

    /// The service whose hosts it names.
    #[must_use]
    pub fn service(self) -> Option<Name> {
        match self {
            Self::Of(PartId::Service(name) | PartId::ServiceShard(name, _), _) => Some(name),
            _ => None,
        }
    }

    /// As [`is_single`](Self::is_single), given the sizes of the kinds and services of a scenario.
    pub(super) fn is_single_in(self, topology: Topology<'_>) -> bool {
        match self {
            Self::Of(part, pick) if let Some(name) = part.name() => {
                pick.count(topology.hosts_of(&name).len()) == 1
            }
            _ => self.is_single(),
        }
    }
}

/// The reason why a kind or a service cannot have the hosts that a target picks.
fn why_no_pick(topology: Topology<'_>, name: Name, shard: u16, pick: Pick) -> Option<String> {
    let Some(part) = topology.part(&name) else {
        return Some("this variant has no such service".to_owned());
    };
    let hosts = part.hosts.len();
    let shards = part.included().map_or(1, |scope| scope.shards());

    let is_too_small = match pick {
        _ if pick.is_role() && !Pick::roles(part.section).contains(&pick) => {
            return Some(format!("{name} has no such role in this variant"));
        }
        _ if shard >= shards => {
            return Some(format!("the last shard of {name} is {}", shards - 1));
        }
        Pick::Follower(_) => hosts <= shards.into(),
        Pick::Node(number) => !(1..=hosts).contains(&number.into()),
        _ => pick.count(hosts) == 0,
    };
    is_too_small.then(|| format!("{name} has {}", checker::text::counted(hosts, "node")))
}

/// The roles of the system file, except `leader`, which is a target of every system.
fn own_roles(system: &System) -> impl Iterator<Item = &str> {
    system.base().roles.names().filter(|name| *name != "leader")
}

/// The targets of a system, for messages.
pub(super) fn allowed(system: &System) -> String {
    let base = system.base();

    let mut targets = Vec::new();
    if base.has_fixed_shards() {
        targets.push("leader(SHARD), follower(SHARD), shard(SHARD)");
        targets.push("majority(SHARD), minority(SHARD), any(SHARD)");
    } else if base.has_moving_shards() {
        targets.push("writer(SHARD), replica(SHARD, INDEX), shard(SHARD)");
        targets.push("majority(SHARD), minority(SHARD), any(SHARD), idle(COUNT)");
    }

    targets.push("leader, follower, majority, minority, any, node(ID), all");
    targets.extend(own_roles(system));
    targets.extend(Pick::FIRST.iter().filter(|_| base.has_leader()));

    let mut of_parts = Vec::new();
    for name in base.kinds.names().map(str::to_owned).chain(base.service_names()) {
        of_parts.push(name.clone());

        let part = base.kinds.get(&name).or(base.service_named(&name));
        if let Some(part) = part.filter(|part| part.nodes.is_some() || part.system.is_some()) {
            let mut picks: Vec<_> = Pick::roles(part).iter().map(Pick::to_string).collect();
            picks.push("any|majority|minority|node(N)".to_owned());
            of_parts.push(format!("{name}.{{{}}}", picks.join("|")));
        }
    }
    targets.extend(of_parts.iter().map(String::as_str));

    targets.push("clients");
    listed(targets)
}

/// Reads `db`, `db.leader` or `db-2`, with the numbers that follow it.
fn parse_of_part(system: &System, text: &str, numbers: &[u16]) -> Option<Target> {
    let base = system.base();
    if let (Some((name, number)), []) = (split_member(text), numbers) {
        return parse_of_part(system, &format!("{name}.node"), &[number]);
    }

    let (name, word) = text.split_once('.').unwrap_or((text, "all"));
    let (part, section) = match base.kinds.get(name) {
        Some(kind) => (PartId::Kind(Name::new(name)), kind),
        None => {
            let service = base.service_named(name)?;
            (PartId::Service(Name::new(name)), service)
        }
    };

    let role = Pick::roles(section).into_iter().find(|role| role.to_string() == word);
    Some(match (word, numbers) {
        ("node", [number]) => Target::Of(part, Pick::Node(*number)),
        (_, []) => Target::Of(part, Pick::parse(word).or(role)?),
        (_, [shard]) => Target::Of(PartId::in_service(Name::new(name), *shard), role?),
        _ => return None,
    })
}

/// Splits `replica(0, 1)` into its name and its numbers.
fn split_numbers(text: &str) -> Option<(&str, Vec<u16>)> {
    let Some((name, rest)) = text.split_once('(') else { return Some((text, Vec::new())) };

    let mut numbers = Vec::new();
    for number in rest.strip_suffix(')')?.split(',') {
        numbers.push(number.trim().parse().ok()?);
    }
    Some((name.trim(), numbers))
}

fn parse(system: &System, text: &str) -> Option<Target> {
    let (role, numbers) = split_numbers(text.trim())?;

    let own = own_roles(system).find(|name| *name == role).map(Name::new).map(Pick::Role);
    let first = (0..).zip(Pick::FIRST).find(|(_, name)| *name == role);
    if numbers.len() < 2
        && let Some(pick) = own.or(first.map(|(place, _)| Pick::First(place)))
    {
        let part = numbers.first().copied().map_or(PartId::Nodes, PartId::Shard);
        return Some(Target::Of(part, pick));
    }

    Some(match (role, numbers.as_slice()) {
        ("leader" | "writer", [shard]) => Target::shard(*shard, Pick::Leader),
        ("follower", [shard]) => Target::shard(*shard, Pick::Follower(0)),
        ("replica", [shard, index]) => Target::shard(*shard, Pick::Follower(*index)),
        ("shard", [shard]) => Target::shard(*shard, Pick::All),
        ("majority", [shard]) => Target::shard(*shard, Pick::Majority),
        ("minority", [shard]) => Target::shard(*shard, Pick::Minority),
        ("any", [shard]) => Target::shard(*shard, Pick::Any),
        ("caller", []) => Target::Caller,
        ("leader", []) => Target::nodes(Pick::Leader),
        ("follower", []) => Target::nodes(Pick::Follower(0)),
        ("node", [id]) => Target::Node(*id),
        ("idle", [count]) => Target::Idle(*count),
        ("clients", []) => Target::Clients,
        (_, []) if let Some(pick) = Pick::parse(role) => Target::nodes(pick),
        _ => parse_of_part(system, role, &numbers)?,
    })
}

impl From<Endpoint> for Target {
    fn from(endpoint: Endpoint) -> Self {
        match endpoint {
            Endpoint::Node(id) => Self::Node(id as u16),
            Endpoint::Service(name) => match split_member(&name) {
                Some((service, number)) => {
                    Self::Of(PartId::Service(Name::new(service)), Pick::Node(number))
                }
                None => Self::whole_service(name),
            },
            Endpoint::Clients => Self::Clients,
        }
    }
}

impl From<&Part<'_>> for Target {
    fn from(part: &Part<'_>) -> Self {
        Self::Of(part.id(), Pick::All)
    }
}

impl Endpoint {
    /// `all` for a node, and the whole service for a member.
    #[must_use]
    pub fn with_peers(self) -> Target {
        match self {
            Self::Node(_) => Target::ALL,
            _ => self.service().map_or(Target::Clients, Target::whole_service),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Of(PartId::Nodes, pick) => pick.fmt(f),
            Self::Of(PartId::Shard(shard), pick) => match pick {
                Pick::Leader => write!(f, "writer({shard})"),
                Pick::Follower(index) => write!(f, "replica({shard}, {index})"),
                Pick::All => write!(f, "shard({shard})"),
                _ => write!(f, "{pick}({shard})"),
            },
            Self::Of(PartId::Kind(name) | PartId::Service(name), pick) => match pick {
                Pick::All => f.write_str(name),
                _ => write!(f, "{name}.{pick}"),
            },
            Self::Of(PartId::ServiceShard(name, shard), pick) => {
                write!(f, "{name}.{pick}({shard})")
            }
            Self::Caller => f.write_str("caller"),
            Self::Node(id) => write!(f, "node({id})"),
            Self::Idle(count) => write!(f, "idle({count})"),
            Self::Clients => f.write_str("clients"),
        }
    }
}

/// One or several targets that a fault affects together. In a file: `"leader"` or
/// `["leader", "clients"]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group(pub Vec<Target>);

impl From<Target> for Group {
    fn from(target: Target) -> Self {
        Self(vec![target])
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&listed(&self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::scenario::SystemUnderTest;

    fn kv() -> System {
        System::find("kv").unwrap()
    }

    #[test]
    fn every_target_is_read_as_it_is_written() {
        let kv = kv();
        let all = "writer(0);replica(0, 1);elector(1);shard(1);majority(0);minority(1);any(0);any;\
                   node(3);idle(2);all;coordination;clients;leader;follower;majority;minority;\
                   first_leader;second_follower(1)";
        for text in all.split(';') {
            assert_eq!(Target::parse(&kv, text).unwrap().to_string(), text);
        }
        assert_eq!(Target::parse(&kv, "replica(0,1)"), Ok(Target::shard(0, Pick::Follower(1))));
    }

    #[test]
    fn unknown_target_is_refused_with_the_allowed_ones() {
        let kv = kv();
        for text in ";leader(0,1);writer;writer();writer(0;writer(x);writer(-1);any(0,1)".split(';')
        {
            let refused = Target::parse(&kv, text).unwrap_err().to_string();
            assert!(refused.contains(&format!("\"{text}\"")), "{refused}");
            assert!(refused.contains("writer(SHARD)"), "{refused}");
        }
        assert!(Target::parse(&System::find("etcd").unwrap(), "coordination").is_err());
    }

    #[test]
    fn targets_exist_only_within_the_cluster() {
        let scenario =
            SystemUnderTest::new(kv()).parse("x", "x.toml", "name = \"x\"").unwrap().scenario;
        let check =
            |text: &str| Target::parse(scenario.system(), text).unwrap().check(scenario.topology());
        for text in ["writer(1)", "replica(1,1)", "node(6)", "minority(0)", "clients"] {
            assert_eq!(check(text), Ok(()), "{text}");
        }

        let message = |text: &str| check(text).unwrap_err().to_string();
        assert_eq!(message("writer(7)"), "writer(7) cannot exist: the shards are 0 to 1");
        assert_eq!(
            message("replica(0,2)"),
            "replica(0, 2) cannot exist: with replication_factor 3 a shard has the replicas 0 to 1"
        );
        assert_eq!(message("node(0)"), "node(0) cannot exist: the nodes are node(1) to node(6)");
    }
}
