//! The result of one failed attempt to find a cluster ready, or a node with a role.

use testbed::cluster::Endpoint;
use testbed::problem::listed;
use testbed::spec::scenario::Scope;

/// Why a cluster is not ready, or a role is vacant.
///
/// `how` is the exit status of a command, with the end of its output. `lacks_program` says that
/// the shell could not run it, or that a request is invalid.
/// `shard` is `None` in a system without fixed shards.
#[derive(Debug, thiserror::Error)]
pub enum NotYet {
    #[error("`bootstrap`{} fails: {how}", of_host(*.host))]
    Bootstrap { host: Endpoint, how: String, lacks_program: bool },
    #[error("the probe `ready`{} fails: {how}", of_host(*.host))]
    Probe { host: Endpoint, how: String, lacks_program: bool },
    #[error("the health check of {host} fails: {how}")]
    Unhealthy { host: Endpoint, how: String },
    #[error("the job {host} has not ended")]
    Job { host: Endpoint },
    #[error(
        "{part} has opened no port on {host}, although it publishes one; if nothing is to listen \
         there, remove its `ports`"
    )]
    Closed { host: Endpoint, part: String },
    #[error("no operation through {node} succeeds: {why}")]
    Operation { node: Endpoint, why: String },
    #[error("[client.requests] {transcript}, but {rule}; check the paths, the bodies and `reply`")]
    Rehearsal { transcript: String, rule: String },
    #[error("in the service {service}, {why}")]
    InService { service: String, why: Box<Self> },
    #[error("the nodes have not opened their ports; if they have none, add `ready` to [probe]")]
    Ports,
    #[error("this backend cannot see when the nodes open their ports; add `ready` to [probe]")]
    UnknownPorts,
    /// A client or an observer has raised the alarm.
    #[error("{why}")]
    Broken { why: String },

    #[error("no node{} has the role {role}", of_shard(*.shard))]
    Vacant { role: String, shard: Option<u16> },
    #[error(
        "no node{} has the role {role}; the probe for that role {how}",
        of_shard(*.shard)
    )]
    RoleCommand { role: String, shard: Option<u16>, how: String, lacks_program: bool },
    #[error(
        "several nodes{} claim to be the leader: {}; the `leader` probe must succeed on only one",
        of_shard(*.shard),
        listed(.leaders)
    )]
    SeveralLeaders { shard: Option<u16>, leaders: Vec<Endpoint> },
}

impl NotYet {
    /// Names the service whose role is vacant, if it is that of a service.
    pub(crate) fn within(self, scope: Scope<'_>) -> Self {
        match scope.service {
            Some(service) => Self::InService { service: service.to_string(), why: Box::new(self) },
            None => self,
        }
    }

    /// The host that has not answered, if that is known.
    pub(crate) fn suspect(&self) -> Option<Endpoint> {
        match self {
            Self::Probe { host, .. }
            | Self::Unhealthy { host, .. }
            | Self::Job { host }
            | Self::Closed { host, .. }
            | Self::Operation { node: host, .. } => Some(*host),
            _ => None,
        }
    }

    /// Whether another attempt is useless.
    pub(crate) fn is_hopeless(&self) -> bool {
        match self {
            Self::Bootstrap { lacks_program, .. }
            | Self::Probe { lacks_program, .. }
            | Self::RoleCommand { lacks_program, .. } => *lacks_program,
            Self::InService { why, .. } => why.is_hopeless(),
            Self::Broken { .. } | Self::UnknownPorts => true,
            Self::Ports
            | Self::Unhealthy { .. }
            | Self::Job { .. }
            | Self::Closed { .. }
            | Self::Operation { .. }
            | Self::Rehearsal { .. }
            | Self::Vacant { .. }
            | Self::SeveralLeaders { .. } => false,
        }
    }
}

/// Names the host of a probe in a message, unless the probe is about the whole cluster.
pub(crate) fn of_host(host: Endpoint) -> String {
    if host == Endpoint::Clients { String::new() } else { format!(" of {host}") }
}

fn of_shard(shard: Option<u16>) -> String {
    shard.map_or(String::new(), |shard| format!(" of shard {shard}"))
}
