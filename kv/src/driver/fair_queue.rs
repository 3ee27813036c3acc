//! A queue in which each client gets an equal share, however much it sends.
//!
//! This is self-clocked fair queueing (Golestani, "A Self-Clocked Fair Queueing Scheme for
//! Broadband Applications", INFOCOM 1994). An item's *tag* is the virtual time at which it would be
//! done if its client had the resource to itself, and the lowest tag goes first. So the items of
//! one client keep their order, and a client with few small items passes those with many large
//! ones.

use std::collections::BTreeMap;

use kv_core::RequestId;

use crate::admission::ClientAddress;

/// The items of waiting requests, each with a cost in any unit.
pub(super) struct FairQueue<T> {
    /// By their tags. Equal tags are in the order of arrival.
    items: BTreeMap<(u64, RequestId), Queued<T>>,
    tags: BTreeMap<RequestId, u64>,
    /// The clients that have items.
    shares: BTreeMap<ClientAddress, Share>,
    /// The tag of the last item that was served.
    now: u64,
    cost: usize,
}

struct Queued<T> {
    item: T,
    client: ClientAddress,
    cost: usize,
}

#[derive(Default)]
struct Share {
    last_tag: u64,
    cost: usize,
    count: usize,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        let (items, tags, shares) = Default::default();
        Self { items, tags, shares, now: 0, cost: 0 }
    }
}

impl<T> FairQueue<T> {
    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// The cost of all items.
    pub(super) fn cost(&self) -> usize {
        self.cost
    }

    /// About the cost of the items that would go before a new one.
    pub(super) fn cost_ahead(&self, client: ClientAddress, cost: usize) -> usize {
        let own = self.shares.get(&client).map_or(0, |share| share.cost);
        self.shares.values().map(|share| share.cost.min(own + cost)).sum()
    }

    pub(super) fn push(&mut self, request: RequestId, client: ClientAddress, cost: usize, item: T) {
        let share = self.shares.entry(client).or_default();
        share.last_tag = share.last_tag.max(self.now) + cost as u64;
        share.cost += cost;
        share.count += 1;

        self.cost += cost;
        self.tags.insert(request, share.last_tag);
        self.items.insert((share.last_tag, request), Queued { item, client, cost });
    }

    /// The item that is next.
    pub(super) fn front(&self) -> Option<(RequestId, &T)> {
        self.items.first_key_value().map(|((_, request), queued)| (*request, &queued.item))
    }

    /// Removes the item that is next, to serve it.
    pub(super) fn pop(&mut self) -> Option<(RequestId, T)> {
        let &(tag, request) = self.items.first_key_value()?.0;
        self.now = tag;
        Some((request, self.remove(request)?))
    }

    /// Removes the item of a request, if it has one.
    pub(super) fn remove(&mut self, request: RequestId) -> Option<T> {
        let tag = self.tags.remove(&request)?;
        let Queued { item, client, cost } = self.items.remove(&(tag, request))?;
        self.cost -= cost;

        let share = self.shares.get_mut(&client).expect("a client with an item has a share");
        share.cost -= cost;
        share.count -= 1;
        if share.count == 0 {
            self.shares.remove(&client);
        }
        Some(item)
    }

    pub(super) fn contains(&self, request: RequestId) -> bool {
        self.tags.contains_key(&request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(port: u16) -> ClientAddress {
        ClientAddress(Some(([127, 0, 0, 1], port).into()))
    }

    #[test]
    fn light_client_passes_a_heavy_one_which_keeps_its_order() {
        let mut queue = FairQueue::default();
        for number in 1..=50 {
            queue.push(RequestId(number), client(1), 1000, ());
        }
        queue.pop();
        assert!(queue.cost_ahead(client(2), 10) <= 10);
        assert_eq!(queue.cost_ahead(client(1), 10), queue.cost());

        queue.push(RequestId(51), client(2), 10, ());
        let order = Vec::from_iter(std::iter::from_fn(|| queue.pop()).map(|(id, ())| id.0));
        assert_eq!(order, Vec::from_iter([51].into_iter().chain(2..=50)));
        assert_eq!(queue.cost(), 0);
    }

    #[test]
    fn small_items_do_not_starve_a_large_one() {
        let mut queue = FairQueue::default();
        queue.push(RequestId(0), client(1), 1000, ());

        let served = (1..).map(|number| {
            queue.push(RequestId(number), client(2), 10, ());
            queue.pop().unwrap().0
        });
        assert!(served.take(101).any(|request| request == RequestId(0)));
    }
}
