//! Limits on the number of requests in flight, and on the memory that they and their replies use.
//!
//! Bytes are charged to one shared budget from the moment they arrive until the reply has been
//! sent. A request that exceeds the budget is refused with `Busy` instead of waiting.
//!
//! A caller can stall while holding bytes, by sending half a message or not reading its reply. When
//! other requests need the budget, the limiter evicts stalled holders, longest stalled first. Small
//! requests and replies are not charged, so they are served even when the budget is exhausted; only
//! their number is limited. Part of that number is reserved for connections with few requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kv_core::{Outcome, Refusal};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{AdmissionResult, ClientAddress, Counters, StopSignal};
use crate::request::{Reply, Request};

/// Default maximum of requests in flight.
pub const REQUESTS_MAX: usize = 4096;
/// Default maximum of the bytes of requests and replies in flight.
pub const REQUEST_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// Requests and replies up to this size, in bytes, are not charged to the budget.
pub const SMALL_BYTES: usize = 1024;
/// The limiter may release bytes that made no progress for this long.
const STALL_TIME: Duration = Duration::from_millis(100);
/// Minimum number of further bytes of a message that count as progress.
const PROGRESS_BYTES: u64 = 16 * 1024;

/// Limits the requests of a node. Clones share the same limits.
#[derive(Clone, Debug)]
pub struct RequestLimiter {
    in_flight: Arc<Mutex<InFlight>>,
    requests_max: usize,
    budget: Arc<Budget>,
}

/// Bytes of a reply. Dropping it releases them.
#[derive(Clone, Debug)]
pub struct ReplyPermit {
    _bytes: Arc<ByteShare>,
}

/// A request in flight. Dropping it releases the request's share of the limits.
#[derive(Debug)]
pub(crate) struct RequestPermit {
    _place: Place,
    _bytes: Option<ByteShare>,
}

/// One of the requests that [`InFlight`] has counted. Dropping it removes it from there.
#[derive(Debug)]
struct Place {
    in_flight: Arc<Mutex<InFlight>>,
    client: ClientAddress,
}

impl Drop for Place {
    fn drop(&mut self) {
        self.in_flight.lock().remove(self.client);
    }
}

/// The numbers of requests in flight.
#[derive(Debug, Default)]
struct InFlight {
    total: usize,
    /// The connections that have any.
    by_client: BTreeMap<ClientAddress, usize>,
}

impl InFlight {
    /// Counts a further request of a client, unless it exceeds `max` or the client's share of it.
    fn try_add(&mut self, client: ClientAddress, max: usize) -> bool {
        let is_light = || {
            let own = self.by_client.get(&client).copied().unwrap_or(0);
            2 * own * self.by_client.len() < self.total
        };

        let reserved = max / 8;
        let has_room = self.total < max - reserved || (self.total < max && is_light());
        if has_room {
            self.total += 1;
            *self.by_client.entry(client).or_default() += 1;
        }
        has_room
    }

    fn remove(&mut self, client: ClientAddress) {
        let own = self.by_client.get_mut(&client).expect("its request was counted");
        *own -= 1;
        if *own == 0 {
            self.by_client.remove(&client);
        }
        self.total -= 1;
    }
}

impl Default for RequestLimiter {
    fn default() -> Self {
        Self::new(REQUESTS_MAX, REQUEST_BYTES_MAX, Arc::default())
    }
}

impl RequestLimiter {
    /// Creates a limiter that counts its refusals in `counters`.
    #[must_use]
    pub fn new(requests_max: usize, bytes_max: u64, counters: Arc<Counters>) -> Self {
        Self {
            in_flight: Arc::default(),
            requests_max,
            budget: Arc::new(Budget { max: bytes_max, counters, shares: Mutex::default() }),
        }
    }

    #[must_use]
    pub fn requests_max(&self) -> usize {
        self.requests_max
    }

    /// Results of admission control, these requests included.
    #[must_use]
    pub fn counters(&self) -> &Arc<Counters> {
        &self.budget.counters
    }

    pub fn count(&self, result: AdmissionResult) {
        self.budget.counters.add(result);
    }

    /// Takes a permit for a request. Returns nothing if a limit is reached.
    pub(crate) fn request(
        &self,
        client: ClientAddress,
        request: &Request,
    ) -> Option<RequestPermit> {
        if !self.in_flight.lock().try_add(client, self.requests_max) {
            self.count(AdmissionResult::Busy);
            return None;
        }

        let place = Place { in_flight: Arc::clone(&self.in_flight), client };
        let bytes = self.reserve(request.bytes())?;
        Some(RequestPermit { _place: place, _bytes: bytes })
    }

    /// Adds the permit that a reply needs, if it needs one. If a limit is reached, the outcome is
    /// `Busy`.
    pub(crate) fn with_permit<F: From<Refusal>, I>(
        &self,
        outcome: Outcome<Reply, F, I>,
    ) -> (Outcome<Reply, F, I>, Option<ReplyPermit>) {
        let bytes = match &outcome {
            Outcome::Ok(reply) => reply.bytes(),
            Outcome::Fail(_) | Outcome::Info(_) => 0,
        };

        match self.reply(bytes) {
            Some(permit) => (outcome, permit),
            None => (Outcome::Fail(Refusal::Busy.into()), None),
        }
    }

    /// Takes the permit that a reply needs, if it needs one. Returns nothing if the limit is
    /// reached.
    fn reply(&self, value_bytes: usize) -> Option<Option<ReplyPermit>> {
        let bytes = self.reserve(value_bytes)?;
        Some(bytes.map(|bytes| ReplyPermit { _bytes: Arc::new(bytes) }))
    }

    /// Takes a share for these bytes, if they need one. Returns nothing if the limit is reached.
    fn reserve(&self, bytes: usize) -> Option<Option<ByteShare>> {
        if bytes <= SMALL_BYTES {
            return Some(None);
        }

        let share = self.share(None);
        share.resize(bytes as u64).then_some(Some(share))
    }

    /// Returns an empty share that the limiter may revoke if it stalls, by setting `stop`.
    pub fn stallable(&self, stop: Arc<StopSignal>) -> ByteShare {
        self.share(Some(stop))
    }

    fn share(&self, stop: Option<Arc<StopSignal>>) -> ByteShare {
        let mut shares = self.budget.shares.lock();
        shares.last_number += 1;
        let number = shares.last_number;

        let share = Share { bytes: 0, bytes_at_progress: 0, progress_at: Instant::now(), stop };
        shares.by_number.insert(number, share);
        ByteShare { budget: Arc::clone(&self.budget), number }
    }
}

/// Budget for the bytes of all requests and replies.
#[derive(Debug)]
struct Budget {
    max: u64,
    counters: Arc<Counters>,
    shares: Mutex<Shares>,
}

#[derive(Debug, Default)]
struct Shares {
    used: u64,
    last_number: u64,
    by_number: BTreeMap<u64, Share>,
}

#[derive(Debug)]
struct Share {
    bytes: u64,
    /// Size of the share at `progress_at`.
    bytes_at_progress: u64,
    /// Time of the last progress.
    progress_at: Instant,
    /// Set when the limiter releases the share. `None` if it may not, because the progress does not
    /// depend on the caller.
    stop: Option<Arc<StopSignal>>,
}

impl Shares {
    /// Releases stalled shares until there is room for more bytes. Returns whether there is.
    fn make_room(&mut self, bytes: u64, budget: &Budget) -> bool {
        while self.used.saturating_add(bytes) > budget.max {
            let Some(number) = self.longest_stalled() else {
                return false;
            };

            let released = self.by_number.remove(&number);
            self.used -= released.as_ref().map_or(0, |share| share.bytes);
            if let Some(stop) = released.and_then(|share| share.stop) {
                stop.set();
            }
            budget.counters.add(AdmissionResult::Stalled);
        }
        true
    }

    /// Returns the number of the share that has been stalled longest, among those that the limiter
    /// may release.
    fn longest_stalled(&self) -> Option<u64> {
        self.by_number
            .iter()
            .filter(|(_, share)| share.stop.is_some() && share.bytes > 0)
            .min_by_key(|(_, share)| share.progress_at)
            .filter(|(_, share)| share.progress_at.elapsed() >= STALL_TIME)
            .map(|(number, _)| *number)
    }
}

/// A share of the budget. Dropping it releases the bytes.
#[derive(Debug)]
pub struct ByteShare {
    budget: Arc<Budget>,
    number: u64,
}

impl ByteShare {
    /// Resizes the share to `bytes`. Returns whether the budget has room for them.
    pub fn resize(&self, bytes: u64) -> bool {
        let mut shares = self.budget.shares.lock();
        let Some(share) = shares.by_number.get_mut(&self.number) else {
            return false; // Released.
        };

        // A caller that sends only a few bytes at a time still counts as stalled.
        if bytes >= share.bytes_at_progress + PROGRESS_BYTES {
            share.bytes_at_progress = bytes;
            share.progress_at = Instant::now();
        }

        let more = bytes.saturating_sub(share.bytes);
        if more > 0 && !shares.make_room(more, &self.budget) {
            drop(shares);
            self.budget.counters.add(AdmissionResult::Busy);
            return false;
        }

        self.set(&mut shares, bytes)
    }

    /// Resizes the share to `bytes` that are already in memory, even if this exceeds the budget.
    pub fn charge(&self, bytes: u64) {
        self.set(&mut self.budget.shares.lock(), bytes);
    }

    /// Records progress that does not change the size of the share.
    pub fn touch(&self) {
        if let Some(share) = self.budget.shares.lock().by_number.get_mut(&self.number) {
            share.progress_at = Instant::now();
        }
    }

    fn set(&self, shares: &mut Shares, bytes: u64) -> bool {
        let Some(share) = shares.by_number.get_mut(&self.number) else {
            return false; // Released.
        };

        shares.used = shares.used - share.bytes + bytes;
        share.bytes = bytes;
        true
    }
}

impl Drop for ByteShare {
    fn drop(&mut self) {
        let mut shares = self.budget.shares.lock();
        if let Some(share) = shares.by_number.remove(&self.number) {
            shares.used -= share.bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const CLIENT: ClientAddress = ClientAddress(None);

    fn set(bytes: usize) -> Request {
        Request::Set { key: Bytes::from_static(b"k"), value: vec![0; bytes].into() }
    }

    #[test]
    fn dropped_permit_can_be_taken_again() {
        let limiter = RequestLimiter::new(2, 1 << 20, Arc::default());
        let first = limiter.request(CLIENT, &set(1));
        let second = limiter.request(CLIENT, &set(1));
        assert!(first.is_some() && second.is_some());
        assert!(limiter.request(CLIENT, &set(1)).is_none());

        drop(first);
        assert!(limiter.request(CLIENT, &set(1)).is_some());
    }

    #[test]
    fn heavy_clients_leave_room_for_a_light_one() {
        let limiter = RequestLimiter::new(400, 1 << 20, Arc::default());
        let request =
            |port| limiter.request(ClientAddress(Some(([127, 0, 0, 1], port).into())), &set(1));

        let heavy = Vec::from_iter((0..1000).filter_map(|number| request(number % 5)));
        let light = Vec::from_iter((0..10).filter_map(|_| request(99)));
        assert_eq!(light.len(), 10);

        let others = Vec::from_iter((100..1000).filter_map(request));
        assert_eq!(heavy.len() + light.len() + others.len(), 400);
    }

    #[test]
    fn requests_and_replies_share_the_bytes_and_small_ones_need_none() {
        let limiter = RequestLimiter::new(100, 1 << 20, Arc::default());
        let request = limiter.request(CLIENT, &set(900_000));
        assert!(request.is_some());
        assert!(limiter.request(CLIENT, &set(900_000)).is_none());
        assert!(limiter.reply(900_000).is_none());

        assert!(limiter.request(CLIENT, &set(1000)).is_some());
        assert!(limiter.reply(1000).is_some());

        drop(request);
        let reply = limiter.reply(900_000);
        assert!(reply.is_some());
        assert!(limiter.request(CLIENT, &set(900_000)).is_none());

        drop(reply);
        assert!(limiter.request(CLIENT, &set(900_000)).is_some());
    }

    #[tokio::test]
    async fn stalled_bytes_are_given_up_when_others_need_them() {
        let limiter = RequestLimiter::new(100, 1 << 20, Arc::default());
        let stops: [Arc<StopSignal>; 2] = Default::default();
        let [stalled, active] = stops.clone().map(|stop| limiter.stallable(stop));
        assert!(stalled.resize(500_000) && active.resize(400_000));
        assert!(limiter.request(CLIENT, &set(900_000)).is_none(), "both are new");

        tokio::time::sleep(STALL_TIME).await;
        assert!(active.resize(410_000));
        assert!(limiter.request(CLIENT, &set(500_000)).is_some());

        let is_set = |stop: &StopSignal| {
            let waker = futures::task::noop_waker();
            stop.poll(&mut std::task::Context::from_waker(&waker))
        };
        assert!(is_set(&stops[0]) && !is_set(&stops[1]));
        assert!(!stalled.resize(1), "it has been given up");

        drop((stalled, active));
        assert!(limiter.request(CLIENT, &set(1 << 20 >> 1)).is_some());
        assert_eq!(limiter.budget.shares.lock().used, 0);
    }
}
