//! Connection limits of a port, by class.
//!
//! ```text
//! Handshake ──spoke the protocol──▶ Unauthenticated ──first request that was admitted──▶ Client or Peer
//! ```
//!
//! A connection with a certificate skips the second class. Each class has its own limit, so
//! unauthenticated callers cannot crowd out clients, nor clients members. When a class is full, a
//! new connection evicts another:
//!
//! - Among unauthenticated connections, a random one from the source address that has the most. The
//!   newer half is spared, so that others can finish their handshake during a flood.
//! - Among clients and members, the one that has been idle longest, if it has been idle long
//!   enough. Otherwise the new connection is refused.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use kv::admission::{AdmissionResult, Counters, StopSignal};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, TryAcquireError};
use tokio::time::Instant;

use super::Limits;

/// A client or peer connection that has been idle for this long may be evicted.
const IDLE_TIME: Duration = Duration::from_millis(if cfg!(test) { 50 } else { 10_000 });

/// Requests in flight on one connection that need no authentication.
const OPEN_REQUESTS_MAX: usize = 8;

/// Class of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConnectionClass {
    Handshake,
    Unauthenticated,
    Client,
    Peer,
}

/// The connections of a port.
#[derive(Debug)]
pub(crate) struct Connections {
    limits: Limits,
    counters: Arc<Counters>,
    /// Indexed by [`ConnectionClass`].
    classes: Mutex<[Class; 4]>,
}

#[derive(Debug)]
struct Class {
    max: usize,
    /// By number: older ones have lower numbers.
    connections: BTreeMap<u64, Entry>,
    /// Number of connections of each source.
    sources: BTreeMap<IpAddr, usize>,
    random: RandomState,
}

#[derive(Clone, Debug)]
struct Entry {
    source: IpAddr,
    last_request: Instant,
    stop: Arc<StopSignal>,
}

/// Counts a connection against the limit of its class until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    connections: Arc<Connections>,
    number: u64,
    /// Set when the connection is evicted.
    pub(crate) stop: Arc<StopSignal>,
    /// Requests that need no authentication.
    open_requests: Arc<Semaphore>,
}

impl Connections {
    pub(crate) fn new(limits: &Limits, counters: Arc<Counters>) -> Arc<Self> {
        let classes = Mutex::new(limits.configured_connections().map(Class::new));
        Arc::new(Self { limits: limits.clone(), counters, classes })
    }

    /// Lowers the limits, or raises them again, so that they fit a number of descriptors. Closes
    /// the connections that are too many.
    pub(crate) fn fit(&self, descriptors: u64) {
        let limits = self.limits.connections_within(descriptors);
        for (class, max) in self.classes.lock().iter_mut().zip(limits) {
            class.max = max.max(1);
            while class.connections.len() > class.max
                && let Some((&newest, _)) = class.connections.last_key_value()
            {
                class.remove(newest).inspect(|evicted| evicted.stop.set());
                self.counters.add(AdmissionResult::Evicted);
            }
        }
    }

    /// Admits a new connection. `number` increases with each connection.
    pub(crate) fn accept(self: &Arc<Self>, number: u64, address: IpAddr) -> ConnectionPermit {
        let stop = Arc::<StopSignal>::default();
        let entry = Entry {
            source: source_of(address),
            last_request: Instant::now(),
            stop: Arc::clone(&stop),
        };

        // The result does not matter: a handshake can always evict another one.
        self.add_to_class(&mut self.classes.lock(), ConnectionClass::Handshake, number, entry);

        ConnectionPermit {
            connections: Arc::clone(self),
            number,
            stop,
            open_requests: Arc::new(Semaphore::new(OPEN_REQUESTS_MAX)),
        }
    }

    /// Adds a connection to a class, evicting another one if the class is full. Returns whether the
    /// connection was admitted.
    fn add_to_class(
        &self,
        classes: &mut [Class; 4],
        class: ConnectionClass,
        number: u64,
        entry: Entry,
    ) -> bool {
        let members = &mut classes[class as usize];
        if members.connections.len() >= members.max {
            let victim = match class {
                ConnectionClass::Handshake | ConnectionClass::Unauthenticated => {
                    members.random_old_connection()
                }
                ConnectionClass::Client | ConnectionClass::Peer => members.longest_idle(),
            };

            let Some(evicted) = victim.and_then(|number| members.remove(number)) else {
                self.counters.add(AdmissionResult::LimitReached);
                return false;
            };
            evicted.stop.set();
            self.counters.add(AdmissionResult::Evicted);
        }

        *members.sources.entry(entry.source).or_default() += 1;
        members.connections.insert(number, entry);
        true
    }
}

impl Class {
    fn new(max: usize) -> Self {
        Self {
            max: max.max(1),
            connections: BTreeMap::new(),
            sources: BTreeMap::new(),
            random: RandomState::new(),
        }
    }

    fn remove(&mut self, number: u64) -> Option<Entry> {
        let entry = self.connections.remove(&number)?;
        if let Some(count) = self.sources.get_mut(&entry.source) {
            *count -= 1;
            if *count == 0 {
                self.sources.remove(&entry.source);
            }
        }
        Some(entry)
    }

    /// A random connection among the older half of those from the source that has the most.
    fn random_old_connection(&self) -> Option<u64> {
        let (newest, _) = self.connections.last_key_value()?;

        // In a tie the source is random, too. Otherwise a flood from many addresses would always
        // evict the connection of the same one.
        let (source, count) = self
            .sources
            .iter()
            .max_by_key(|&(source, count)| (*count, self.random.hash_one((source, newest))))?;

        // The hasher has a random key, and the newest number changes with each connection.
        let older_half = count.div_ceil(2) as u64;
        let position = usize::try_from(self.random.hash_one(newest) % older_half).ok()?;
        self.connections
            .iter()
            .filter(|(_, entry)| entry.source == *source)
            .nth(position)
            .map(|(number, _)| *number)
    }

    /// The connection that has been idle longest, if that is at least [`IDLE_TIME`].
    fn longest_idle(&self) -> Option<u64> {
        let (number, entry) =
            self.connections.iter().min_by_key(|(_, entry)| entry.last_request)?;
        (entry.last_request.elapsed() >= IDLE_TIME).then_some(*number)
    }
}

impl ConnectionPermit {
    /// Records a request, which promotes the connection to at least that class. Returns whether the
    /// class has room for it.
    pub(crate) fn request(&self, class: ConnectionClass) -> bool {
        let mut classes = self.connections.classes.lock();

        let found = classes.iter_mut().enumerate().rev().find_map(|(index, members)| {
            let entry = members.connections.get_mut(&self.number)?;
            entry.last_request = Instant::now();
            Some((index, entry.clone()))
        });
        let Some((index, entry)) = found else {
            return false; // The connection has been evicted.
        };

        if index >= class as usize {
            return true;
        }

        // A refused connection stays open, so it must still count, and may try again.
        let is_admitted = self.connections.add_to_class(&mut classes, class, self.number, entry);
        if is_admitted {
            classes[index].remove(self.number);
        }
        is_admitted
    }

    /// Whether the connection has been admitted as that of a client or a member.
    pub(crate) fn is_authenticated(&self) -> bool {
        let classes = self.connections.classes.lock();
        let authenticated = &classes[ConnectionClass::Client as usize..];
        authenticated.iter().any(|class| class.connections.contains_key(&self.number))
    }

    /// A permit for a request that needs no authentication.
    pub(crate) fn open_request(&self) -> Result<OwnedSemaphorePermit, TryAcquireError> {
        self.open_requests.clone().try_acquire_owned()
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        for class in &mut *self.connections.classes.lock() {
            class.remove(self.number);
        }
    }
}

/// Source by which connections are counted: an IPv4 address, or a /64 network of IPv6, because a
/// host has all addresses of its network.
fn source_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) if !address.is_loopback() => {
            Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into()
        }
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(handshakes: usize, connections: usize) -> Limits {
        Limits { handshakes, connections, ..Limits::default() }
    }

    fn address(last: u8) -> IpAddr {
        [10, 0, 0, last].into()
    }

    fn holds(permit: &ConnectionPermit, class: ConnectionClass) -> bool {
        let classes = permit.connections.classes.lock();
        classes[class as usize].connections.contains_key(&permit.number)
    }

    #[tokio::test]
    async fn flood_replaces_its_own_connections() {
        let counters = Arc::<Counters>::default();
        let connections = Connections::new(&limits(100, 1), counters.clone());
        let other = connections.accept(0, address(1));
        let flood: Vec<_> =
            (1..=10_000).map(|number| connections.accept(number, address(2))).collect();

        assert!(holds(&other, ConnectionClass::Handshake));
        let newest = &flood[flood.len() - 49..];
        let handshake = ConnectionClass::Handshake;
        assert!(newest.iter().all(|permit| holds(permit, handshake)));
        assert_eq!(counters.get(AdmissionResult::Evicted), 9_901);
    }

    #[tokio::test]
    async fn replaced_connection_is_random() {
        let connections = Connections::new(&limits(100, 1), Arc::default());
        let flood: Vec<_> = (0..200).map(|number| connections.accept(number, address(1))).collect();

        let kept =
            flood[..100].iter().filter(|permit| holds(permit, ConnectionClass::Handshake)).count();
        assert!((1..100).contains(&kept), "{kept}");
    }

    #[tokio::test]
    async fn no_address_is_replaced_first_in_every_tie() {
        let is_kept = |_: &u32| {
            let connections = Connections::new(&limits(100, 1), Arc::default());
            let highest = connections.accept(0, address(255));
            let _others: Vec<_> =
                (1..=100).map(|last| connections.accept(last.into(), address(last))).collect();
            holds(&highest, ConnectionClass::Handshake)
        };
        assert!((0..100).filter(is_kept).count() > 50);
    }

    /// Regression: it was in no class, and so was refused for as long as its client kept it.
    #[tokio::test]
    async fn refused_connection_is_admitted_once_there_is_room() {
        let connections = Connections::new(&limits(10, 1), Arc::default());
        let [first, second] = [0, 1].map(|number| connections.accept(number, address(1)));
        assert!(first.request(ConnectionClass::Client));
        assert!(!second.request(ConnectionClass::Client));
        assert!(holds(&second, ConnectionClass::Handshake));

        drop(first);
        assert!(second.request(ConnectionClass::Client));
    }

    #[tokio::test]
    async fn client_replaces_an_idle_client_only() {
        let connections = Connections::new(&limits(10, 2), Arc::default());
        let permits = [0, 1, 2].map(|number| connections.accept(number, address(1)));
        let client = ConnectionClass::Client;
        assert!(permits[0].request(client) && permits[1].request(client));
        assert!(!permits[2].request(client));

        drop(permits);
        let permits = [3, 4, 5].map(|number| connections.accept(number, address(1)));
        assert!(permits[0].request(client) && permits[1].request(client));
        tokio::time::sleep(IDLE_TIME).await;
        assert!(permits[0].request(client));
        assert!(permits[2].request(client));
        assert!(holds(&permits[0], client) && !holds(&permits[1], client));
        assert!(!permits[1].request(client), "it has lost its place");

        assert!(permits[2].request(ConnectionClass::Peer));
    }

    #[test]
    fn hosts_have_networks_of_ipv6() {
        let source = |text: &str| source_of(text.parse().unwrap());
        assert_eq!(source("2001:db8:1:2::1"), source("2001:db8:1:2:3:4:5:6"));
        assert_ne!(source("2001:db8:1:2::1"), source("2001:db8:1:3::1"));
        assert_eq!(source("::ffff:10.0.0.1"), source("10.0.0.1"));
    }
}
