//! Targets of a fault: roles, which are resolved to nodes when the fault fires.
//!
//! `leader` is the node that leads at that moment. The fault stays with this node until it ends,
//! even if another node takes over. A system without shards is the one shard 0. So `leader` is
//! `writer(0)`, and `majority` is `majority(0)`.

use std::fmt;

use strum::{Display, EnumString};

use super::Scenario;
use super::pick::Pick;
use crate::name::Name;
use crate::problem::{Problem, did_you_mean, listed};
use crate::spec::system::{System, split_member};

/// A role, a node, a service or the clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// The leader of the shard.
    Writer(u16),
    /// The other members of the shard in the order of their ids, counted from 0.
    Replica(u16, u16),
    /// A role of the system file, in a shard or without one.
    Role(Name, Option<u16>),
    /// Every member of the shard.
    Shard(u16),
    /// More than half of the shard's members, drawn from the seed.
    Majority(u16),
    /// The members that are not in the `majority` of the same fault.
    Minority(u16),
    /// One member of the shard, drawn from the seed.
    AnyOf(u16),
    /// `leader`, `follower`, `majority` or `minority`: that target of shard 0.
    Short(ShortTarget),

    /// One node of the cluster, drawn from the seed.
    Any,
    /// The node that has reached the point of the fault.
    Caller,
    /// The node of that id.
    Node(u16),
    /// Nodes that belong to no shard, drawn from the seed: this many.
    Idle(u16),
    /// Every node, without services and clients.
    All,
    /// Nodes of a kind.
    Kind(Name, Pick),
    /// All hosts of a service.
    Service(Name),
    /// Some of them.
    Members(Name, Pick),
    /// The machines of the clients.
    Clients,
}

/// A target that is written without a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Display, EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum ShortTarget {
    /// `replica(0, 0)`.
    Follower,
    /// `writer(0)`.
    Leader,
    /// `majority(0)`.
    Majority,
    /// `minority(0)`.
    Minority,
}

impl Target {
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
            Self::Short(ShortTarget::Leader) => Self::Writer(0),
            Self::Short(ShortTarget::Follower) => Self::Replica(0, 0),
            Self::Short(ShortTarget::Majority) => Self::Majority(0),
            Self::Short(ShortTarget::Minority) => Self::Minority(0),

            _ => self,
        }
    }

    /// Whether the leader must be known to resolve the target.
    #[must_use]
    pub fn needs_leader(self) -> bool {
        matches!(self.in_full(), Self::Writer(_) | Self::Replica(..))
    }

    /// The number of the target's shard, if it names one.
    pub fn shard_mut(&mut self) -> Option<&mut u16> {
        match self {
            Self::Writer(shard)
            | Self::Replica(shard, _)
            | Self::Role(_, Some(shard))
            | Self::Shard(shard)
            | Self::Majority(shard)
            | Self::Minority(shard)
            | Self::AnyOf(shard) => Some(shard),
            _ => None,
        }
    }

    /// Checks that the target can exist in the cluster of a scenario.
    pub(super) fn check(self, scenario: &Scenario) -> Result<(), Problem> {
        match self.in_full().why_impossible(scenario) {
            Some(why) => Err(Problem::Invalid(format!("{self} cannot exist: {why}"))),
            None => Ok(()),
        }
    }

    /// The reason why a target in its full form cannot exist, in the terms of the system.
    fn why_impossible(mut self, scenario: &Scenario) -> Option<String> {
        if let Some((part, pick)) = self.of_part() {
            return why_no_pick(scenario, part, pick);
        }

        let shards = scenario.topology().shards_max();
        let members = scenario.topology().members();
        let nodes = scenario.cluster.nodes;
        let sharding = scenario.variant().sharding.as_ref();
        let part = if sharding.is_some() { "shard" } else { "cluster" };

        if self.shard_mut().is_some_and(|shard| *shard >= shards) {
            return Some(match (sharding, shards) {
                (None, 1) => "all nodes form one shard, number 0".to_owned(),
                (Some(_), 1) => "the only shard is 0".to_owned(),
                _ => format!("the shards are 0 to {}", shards - 1),
            });
        }

        Some(match self {
            Self::Replica(_, index) if index >= members - 1 => {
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
            Self::Minority(_) if members < 3 => {
                format!("a majority of {members} is the whole {part}")
            }
            Self::Node(id) if !scenario.topology().nodes().contains(&id.into()) => {
                let (first, last) = scenario.topology().nodes().into_inner();
                format!("the nodes are node({first}) to node({last})")
            }
            Self::Idle(_) if nodes <= members || sharding.is_none() => {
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
        match self.in_full() {
            Self::Idle(count) => count == 1,
            Self::Kind(_, pick) | Self::Members(_, pick) => pick.is_single(),
            Self::Shard(_) | Self::Majority(_) | Self::Minority(_) | Self::All => false,
            _ => true,
        }
    }

    /// Whether the target consists of nodes only.
    #[must_use]
    pub fn is_node(self) -> bool {
        !matches!(self, Self::Service(_) | Self::Members(..) | Self::Clients)
    }

    /// The service whose hosts it names.
    #[must_use]
    pub fn service(self) -> Option<Name> {
        match self {
            Self::Service(name) | Self::Members(name, _) => Some(name),
            _ => None,
        }
    }

    /// The kind or the service that it names, and which of its hosts.
    #[must_use]
    pub fn of_part(self) -> Option<(Name, Pick)> {
        match self {
            Self::Service(name) => Some((name, Pick::All)),
            Self::Kind(name, pick) | Self::Members(name, pick) => Some((name, pick)),
            _ => None,
        }
    }

    /// As [`is_single`](Self::is_single), given the sizes of the kinds and services of a scenario.
    pub(super) fn is_single_in(self, scenario: &Scenario) -> bool {
        match self.of_part() {
            Some((part, pick)) => pick.count(scenario.topology().hosts_of(&part).len()) == 1,
            None => self.is_single(),
        }
    }
}

/// The reason why a kind or a service cannot have the hosts that a target picks.
fn why_no_pick(scenario: &Scenario, name: Name, pick: Pick) -> Option<String> {
    let Some(part) = scenario.topology().part(&name) else {
        return Some("this variant has no such service".to_owned());
    };
    let hosts = part.hosts.len();
    let groups = part.included().map_or(1, |scope| scope.shards());

    let is_too_small = match pick {
        Pick::Role(role, _) if !Pick::roles(part.section).contains(&role) => {
            return Some(format!("{name} has no such role in this variant"));
        }
        Pick::Role(_, group) if group >= groups => {
            return Some(format!("the last group of {name} is {}", groups - 1));
        }
        Pick::Role(role, _) => role == Pick::FOLLOWER && hosts <= groups.into(),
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
    if base.sharding.is_some() {
        targets.push("writer(SHARD), replica(SHARD, INDEX), shard(SHARD)");
        targets.push("majority(SHARD), minority(SHARD), any(SHARD), idle(COUNT)");
    }

    targets.push("leader, follower, majority, minority, any, node(ID), all");
    targets.extend(own_roles(system));

    let mut of_parts = Vec::new();
    for name in base.kinds.names().map(str::to_owned).chain(base.service_names()) {
        of_parts.push(name.clone());

        let part = base.kinds.get(&name).or(base.service_named(&name));
        if let Some(part) = part.filter(|part| part.nodes.is_some() || part.system.is_some()) {
            let mut picks: Vec<_> = Pick::roles(part).iter().map(Name::to_string).collect();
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
    if let Some(kind) = base.kinds.get(name) {
        return Some(Target::Kind(Name::new(name), Pick::parse(kind, word, numbers)?));
    }
    Some(match Pick::parse(base.service_named(name)?, word, numbers)? {
        Pick::All => Target::Service(Name::new(name)),
        pick => Target::Members(Name::new(name), pick),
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

    if numbers.len() < 2
        && let Some(role) = own_roles(system).find(|name| *name == role)
    {
        return Some(Target::Role(Name::new(role), numbers.first().copied()));
    }

    Some(match (role, numbers.as_slice()) {
        ("writer", [shard]) => Target::Writer(*shard),
        ("replica", [shard, index]) => Target::Replica(*shard, *index),
        ("shard", [shard]) => Target::Shard(*shard),
        ("majority", [shard]) => Target::Majority(*shard),
        ("minority", [shard]) => Target::Minority(*shard),
        ("any", [shard]) => Target::AnyOf(*shard),
        ("caller", []) => Target::Caller,
        ("any", []) => Target::Any,
        ("node", [id]) => Target::Node(*id),
        ("idle", [count]) => Target::Idle(*count),
        ("all", []) => Target::All,
        ("clients", []) => Target::Clients,
        (_, []) if let Ok(short) = role.parse() => Target::Short(short),
        _ => parse_of_part(system, role, &numbers)?,
    })
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Writer(shard) => write!(f, "writer({shard})"),
            Self::Replica(shard, index) => write!(f, "replica({shard}, {index})"),
            Self::Role(name, Some(shard)) => write!(f, "{name}({shard})"),
            Self::Role(name, None) | Self::Service(name) | Self::Kind(name, Pick::All) => {
                f.write_str(name)
            }
            Self::Kind(name, pick) | Self::Members(name, pick) => write!(f, "{name}.{pick}"),
            Self::Short(name) => write!(f, "{name}"),

            Self::Shard(shard) => write!(f, "shard({shard})"),
            Self::Majority(shard) => write!(f, "majority({shard})"),
            Self::Minority(shard) => write!(f, "minority({shard})"),
            Self::AnyOf(shard) => write!(f, "any({shard})"),
            Self::Caller => f.write_str("caller"),
            Self::Any => f.write_str("any"),
            Self::Node(id) => write!(f, "node({id})"),
            Self::Idle(count) => write!(f, "idle({count})"),
            Self::All => f.write_str("all"),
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
                   node(3);idle(2);all;coordination;clients;leader;follower;majority;minority";
        for text in all.split(';') {
            assert_eq!(Target::parse(&kv, text).unwrap().to_string(), text);
        }
        assert_eq!(Target::parse(&kv, "replica(0,1)"), Ok(Target::Replica(0, 1)));
    }

    #[test]
    fn unknown_target_is_refused_with_the_allowed_ones() {
        let kv = kv();
        for text in ";leader(0);writer;writer();writer(0;writer(x);writer(-1);any(0,1)".split(';') {
            let refused = Target::parse(&kv, text).unwrap_err().to_string();
            assert!(refused.contains(&format!("\"{text}\"")), "{refused}");
            assert!(refused.contains("writer(SHARD)"), "{refused}");
        }
        assert!(Target::parse(&System::find("etcd").unwrap(), "coordination").is_err());
    }

    #[test]
    fn targets_exist_only_within_the_cluster() {
        let scenario = SystemUnderTest::new(kv()).parse("x", "x.toml", "name = \"x\"").unwrap();
        let check = |text: &str| Target::parse(scenario.system(), text).unwrap().check(&scenario);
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
