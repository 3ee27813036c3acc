//! The events of a run that have not happened yet.

use std::collections::BTreeMap;
use std::time::Duration;

/// The place of an event in a [`Queue`]. An event with a smaller ticket happens first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket {
    /// The time of the event.
    pub time: Duration,
    /// Number of events that were scheduled before it.
    pub number: u64,
}

/// Events in the order of their times. Those of one time keep the order in which they were
/// scheduled, so the same calls always give the same order.
#[derive(Debug)]
pub struct Queue<E> {
    events: BTreeMap<Ticket, E>,
    scheduled: u64,
}

impl<E> Default for Queue<E> {
    fn default() -> Self {
        Self { events: BTreeMap::new(), scheduled: 0 }
    }
}

impl<E> Queue<E> {
    /// Adds an event.
    pub fn schedule(&mut self, time: Duration, event: E) -> Ticket {
        let ticket = Ticket { time, number: self.scheduled };
        self.scheduled += 1;
        self.events.insert(ticket, event);
        ticket
    }

    /// Removes an event and returns it, unless it has been removed before.
    pub fn remove(&mut self, ticket: Ticket) -> Option<E> {
        self.events.remove(&ticket)
    }

    /// The event that happens next.
    #[must_use]
    pub fn first(&self) -> Option<(Ticket, &E)> {
        self.events.first_key_value().map(|(ticket, event)| (*ticket, event))
    }

    /// Removes the next event and returns it with its time, unless it is later than `until`.
    pub fn pop_until(&mut self, until: Duration) -> Option<(Duration, E)> {
        let next = self.events.first_entry().filter(|entry| entry.key().time <= until)?;
        let (ticket, event) = next.remove_entry();
        Some((ticket.time, event))
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _};
    use rand_xoshiro::Xoshiro256PlusPlus;

    use super::*;

    const EVENTS: usize = 500;

    /// Each event is its index among the tickets. Many events share a time.
    fn random_queue() -> (Queue<usize>, Vec<Ticket>) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut queue = Queue::default();
        let schedule = |index| queue.schedule(Duration::from_secs(rng.random_range(0..20)), index);
        let tickets = (0..EVENTS).map(schedule).collect();
        (queue, tickets)
    }

    fn drain(queue: &mut Queue<usize>, until: Duration) -> Vec<(Duration, usize)> {
        std::iter::from_fn(|| queue.pop_until(until)).collect()
    }

    #[test]
    fn events_happen_once_by_time_and_then_in_the_order_of_scheduling() {
        let (mut queue, tickets) = random_queue();
        let happened = drain(&mut queue, Duration::MAX);

        assert_eq!(happened.len(), EVENTS);
        assert!(happened.is_sorted_by(|earlier, later| earlier < later));
        assert!(happened.iter().all(|(time, index)| tickets[*index].time == *time));
    }

    #[test]
    fn an_event_is_due_at_its_time_and_not_before() {
        let (mut queue, _) = random_queue();
        let until = Duration::from_secs(7);

        assert!(drain(&mut queue, until).iter().all(|(time, _)| *time <= until));
        assert!(queue.first().unwrap().0.time > until);
    }

    #[test]
    fn a_removed_event_never_happens_and_all_others_do() {
        let (mut queue, tickets) = random_queue();
        for index in (0..EVENTS).step_by(2) {
            assert_eq!(queue.remove(tickets[index]), Some(index));
        }
        let happened = drain(&mut queue, Duration::MAX);

        assert_eq!(happened.len(), EVENTS / 2);
        assert!(happened.iter().all(|(_, index)| index % 2 == 1));
    }

    #[test]
    fn a_used_ticket_removes_no_later_event() {
        let mut queue = Queue::default();
        let used = queue.schedule(Duration::ZERO, "first");
        queue.pop_until(Duration::ZERO);
        queue.schedule(Duration::ZERO, "second");

        assert_eq!(queue.remove(used), None);
        assert_eq!(queue.pop_until(Duration::ZERO), Some((Duration::ZERO, "second")));
    }
}
