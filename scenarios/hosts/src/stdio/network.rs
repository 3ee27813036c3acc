//! The links between nodes, services and clients: how long a message takes, and whether it arrives.
//!
//! Latency applies to nodes and services, never to clients. Faults apply to the links between
//! nodes. What is drawn for a message depends only on the seed, its link and its time. So a run
//! keeps the rest of its course if some messages are left out, as in shrinking.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

use super::services;
use testbed::cluster::messages::{Loss, Party};
use testbed::seed::stream;
use testbed::spec::scenario::{LinkConditions, Scenario};
use testbed::spec::system::text;
use testbed::units::{HumanDuration, nanoseconds};

/// The microseconds that a message takes in virtual time besides its latency. They stand for the
/// pipes and the computing. Without them, no two operations would overlap.
const HOP_US: std::ops::RangeInclusive<u64> = 50..=300;

/// Maximum time for which `reorder` holds a message back, besides the latency.
const REORDER_MAX: Duration = Duration::from_millis(200);

/// Sender or receiver of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Address {
    Node(u64),
    Service(&'static str),
    /// A session. The client after the last one sets the nodes up.
    Client(u64),
}

impl Address {
    pub(super) fn parse(name: &str) -> Option<Self> {
        let number = |prefix| {
            let digits =
                name.strip_prefix(prefix).filter(|it| *it == "0" || !it.starts_with(['0', '+']))?;
            digits.parse().ok()
        };
        let service = || services::NAMES.into_iter().find(|it| *it == name).map(Self::Service);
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

/// One direction of a link.
pub(super) struct Link {
    pub(super) is_cut: bool,
    pub(super) conditions: LinkConditions,
    /// Time at which its last message arrives.
    busy_until: Duration,
    /// The seed of the link, and the stream for the time of its last message.
    seed: u64,
    rng: Option<(Duration, SmallRng)>,
}

pub(super) struct Network {
    links: BTreeMap<(Address, Address), Link>,
    latency: Duration,
    distribution: String,
    is_virtual: bool,
    seed: u64,
}

impl Network {
    pub(super) fn new(scenario: &Scenario, is_virtual: bool, seed: u64) -> Self {
        let parameter = |name| scenario.parameter(name).map(text).unwrap_or_default();
        let latency = parameter("latency").parse::<HumanDuration>().unwrap_or_default().0;
        Self {
            links: BTreeMap::new(),
            latency,
            distribution: parameter("latency_dist"),
            is_virtual,
            seed,
        }
    }

    pub(super) fn link(&mut self, from: Address, to: Address) -> &mut Link {
        self.links.entry((from, to)).or_insert_with(|| Link {
            is_cut: false,
            conditions: LinkConditions::default(),
            busy_until: Duration::ZERO,
            seed: stream(self.seed, &format!("link {from} {to}"), 0).random(),
            rng: None,
        })
    }

    /// The time at which a message arrives that is sent now, and that of its copy, if it has one.
    pub(super) fn arrivals(
        &mut self,
        from: Address,
        to: Address,
        now: Duration,
    ) -> Result<(Duration, Option<Duration>), Loss> {
        let (mean, is_virtual) = (
            if matches!(from, Address::Client(_)) { Duration::ZERO } else { self.latency },
            self.is_virtual,
        );
        let (is_constant, is_uniform) =
            (self.distribution == "constant", self.distribution == "uniform");
        let Link { is_cut, conditions, busy_until, seed, rng } = self.link(from, to);
        rng.take_if(|(time, _)| *time != now);
        let (_, rng) =
            rng.get_or_insert_with(|| (now, SmallRng::seed_from_u64(*seed ^ nanoseconds(now))));
        let LinkConditions { loss, duplicate, reorder, delay } = *conditions;
        let happens = |share: f64, rng: &mut SmallRng| share > 0.0 && rng.random_bool(share);
        if *is_cut || happens(loss, rng) {
            return Err(if *is_cut { Loss::Partition } else { Loss::Network });
        }
        // Whole microseconds, which no mathematical library rounds differently.
        let share = |of: Duration, share: f64| {
            Duration::from_micros((of.as_micros() as f64 * share) as u64)
        };
        let mut arrival = |rng: &mut SmallRng| {
            let hop = Duration::from_micros(if is_virtual { rng.random_range(HOP_US) } else { 0 });
            // Only a latency that varies, and `reorder`, change the order of a link.
            *busy_until = (*busy_until).max(now + hop + share(delay, rng.random()));
            let factor = match rng.random::<f64>() {
                _ if is_constant => 1.0,
                uniform if is_uniform => 2.0 * uniform,
                uniform => -(1.0 - uniform).ln(),
            };
            let held = if happens(reorder, rng) {
                share(REORDER_MAX + mean, rng.random())
            } else {
                Duration::ZERO
            };
            *busy_until + share(mean, factor) + held
        };
        Ok((arrival(rng), happens(duplicate, rng).then(|| arrival(rng))))
    }
}
