//! One direction of a link: whether a message arrives, and when.
//!
//! What is drawn for a message depends only on the seed of its link, on its time, and on the
//! messages of that link at the same time. So a run keeps the rest of its course if some messages
//! are left out, as in shrinking.

mod capacity;

use std::ops::RangeInclusive;
use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::Xoshiro256PlusPlus;

pub use self::capacity::Capacity;

/// The microseconds of a hop. They stand for the kernel and the computing, which take no virtual
/// time. Without them, no two operations would overlap.
const HOP_US: RangeInclusive<u64> = 50..=300;

/// Default maximum time for which `reorder` holds a message back, besides the mean latency.
const REORDER_MAX: Duration = Duration::from_millis(200);

/// The distribution of the time that a message takes on a healthy link, with its mean.
#[derive(Clone, Copy, Debug)]
pub enum Latency {
    /// Always the mean.
    Constant(Duration),
    /// From zero to twice the mean.
    Uniform(Duration),
    /// Mostly less than the mean, and sometimes much more.
    Exponential(Duration),
}

impl Latency {
    fn mean(self) -> Duration {
        let (Self::Constant(mean) | Self::Uniform(mean) | Self::Exponential(mean)) = self;
        mean
    }

    /// The latency that this share of the messages stays below.
    fn quantile(self, share: f64) -> Duration {
        let factor = match self {
            Self::Constant(_) => 1.0,
            Self::Uniform(_) => 2.0 * share,
            Self::Exponential(_) => -(1.0 - share).ln(),
        };
        scaled(self.mean(), factor)
    }
}

/// The faults of a link that affect single messages. Probabilities are from 0 to 1.
#[derive(Clone, Copy, Debug, Default)]
pub struct Conditions {
    /// Probability that a message is lost.
    pub loss: f64,
    /// Probability that a message arrives twice.
    pub duplicate: f64,
    /// Probability that a message is held back, so that later ones overtake it.
    pub reorder: f64,
    /// Maximum time for which it is held back, if that is not the default.
    pub reorder_delay: Option<Duration>,
    /// Maximum additional delay, drawn uniformly for each message. It keeps their order.
    pub delay: Duration,
    /// The bandwidth, if it is limited.
    pub capacity: Option<Capacity>,
}

/// The times at which a message arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrivals {
    /// That of the message itself.
    pub original: Duration,
    /// That of its copy, if the link has duplicated it.
    pub copy: Option<Duration>,
}

/// Reason why a link does not take a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The link is cut.
    Cut,
    /// The link loses a share of the messages.
    Random,
}

/// One direction of a link.
#[derive(Debug)]
pub struct Link {
    /// Whether no message passes. The caller decides about those that are already on their way.
    pub is_cut: bool,
    /// Its other faults.
    pub conditions: Conditions,
    latency: Latency,
    has_hops: bool,
    /// The time at which its queue is empty.
    drained_at: Duration,
    /// The time before which no further message can leave without overtaking one.
    busy_until: Duration,
    seed: u64,
    /// The time of the last message, and the random stream of that time. A link starts a stream for
    /// nearly every message, so this is a generator that is cheap to start.
    drawn_at: Duration,
    rng: Xoshiro256PlusPlus,
}

impl Link {
    /// A healthy link. With `has_hops`, each message takes 50 to 300 µs besides its latency: in
    /// virtual time nothing else makes it take any time.
    #[must_use]
    pub fn new(seed: u64, latency: Latency, has_hops: bool) -> Self {
        Self {
            is_cut: false,
            conditions: Conditions::default(),
            latency,
            has_hops,
            drained_at: Duration::ZERO,
            busy_until: Duration::ZERO,
            seed,
            drawn_at: Duration::ZERO,
            rng: stream(seed, Duration::ZERO),
        }
    }

    /// Mixes random bits into all further draws.
    pub fn reseed(&mut self, salt: u64) {
        self.seed ^= salt;
        self.rng = stream(self.seed, self.drawn_at);
    }

    /// Time until it has sent all that is in its queue.
    #[must_use]
    pub fn backlog(&self, now: Duration) -> Duration {
        self.drained_at.saturating_sub(now)
    }

    /// The time from which its queue has room. Without a bandwidth it always has.
    #[must_use]
    pub fn room_at(&self) -> Duration {
        let queue = self.conditions.capacity.map_or(Duration::MAX, |capacity| capacity.queue);
        self.drained_at.saturating_sub(queue)
    }

    /// Adds the first bytes of a message to the queue. [`Self::send`] adds the last ones.
    pub fn enqueue(&mut self, now: Duration, bytes: usize) {
        let time = self.conditions.capacity.map(|capacity| capacity.time_for(bytes));
        self.drained_at = self.drained_at.max(now) + time.unwrap_or_default();
    }

    /// Decides when a message of this size arrives that is sent now. The times of calls must not
    /// decrease.
    ///
    /// # Errors
    /// If the message is lost.
    pub fn send(&mut self, now: Duration, bytes: usize) -> Result<Arrivals, Loss> {
        // A message that is lost on its way has used the bandwidth, too.
        self.enqueue(now, bytes);
        if self.is_cut {
            return Err(Loss::Cut);
        }

        if self.drawn_at != now {
            self.drawn_at = now;
            self.rng = stream(self.seed, now);
        }
        if self.happens(self.conditions.loss) {
            return Err(Loss::Random);
        }

        let original = self.draw_arrival();
        let copy = self.happens(self.conditions.duplicate).then(|| self.draw_arrival());
        Ok(Arrivals { original, copy })
    }

    fn draw_arrival(&mut self) -> Duration {
        // A hop and a delay also hold up the messages behind this one.
        let hop_us = if self.has_hops { self.rng.random_range(HOP_US) } else { 0 };
        let delay = scaled(self.conditions.delay, self.rng.random());
        self.busy_until =
            self.busy_until.max(self.drained_at + Duration::from_micros(hop_us) + delay);

        // Only a latency that varies, and `reorder`, change the order.
        let latency = self.latency.quantile(self.rng.random());
        let held_back = if self.happens(self.conditions.reorder) {
            let most = self.conditions.reorder_delay.unwrap_or(REORDER_MAX + self.latency.mean());
            scaled(most, self.rng.random())
        } else {
            Duration::ZERO
        };
        self.busy_until + latency + held_back
    }

    fn happens(&mut self, probability: f64) -> bool {
        probability > 0.0 && self.rng.random_bool(probability)
    }
}

/// The random stream of a link for the messages of one time.
pub(crate) fn stream(seed: u64, time: Duration) -> Xoshiro256PlusPlus {
    Xoshiro256PlusPlus::seed_from_u64(seed ^ time.as_nanos() as u64)
}

/// A multiple of a duration in whole microseconds, which no mathematical library rounds
/// differently.
fn scaled(duration: Duration, factor: f64) -> Duration {
    Duration::from_micros((duration.as_micros() as f64 * factor) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);
    const MEAN: Duration = Duration::from_millis(20);
    const MESSAGES: u32 = 4000;

    const ALL_FAULTS: Conditions = Conditions {
        loss: 0.2,
        duplicate: 0.2,
        reorder: 0.2,
        reorder_delay: None,
        delay: Duration::from_millis(5),
        capacity: None,
    };

    fn link(seed: u64, conditions: Conditions) -> Link {
        Link { conditions, ..Link::new(seed, Latency::Constant(MEAN), true) }
    }

    /// Sends messages at an interval, the first at time zero.
    fn send_all(mut link: Link, interval: Duration) -> Vec<Result<Arrivals, Loss>> {
        (0..MESSAGES).map(|index| link.send(interval * index, 1)).collect()
    }

    fn arrival_times(link: Link, interval: Duration) -> Vec<Duration> {
        send_all(link, interval).iter().map(|sent| sent.unwrap().original).collect()
    }

    fn assert_share(count: usize, expected: f64) {
        let share = count as f64 / f64::from(MESSAGES);
        assert!((share - expected).abs() < 0.04, "{share} is not about {expected}");
    }

    #[test]
    fn a_healthy_link_delivers_each_message_once_in_order_and_after_its_latency() {
        let interval = Duration::from_micros(10);
        let mut previous = Duration::ZERO;

        for (index, sent) in (0..).zip(send_all(link(1, Conditions::default()), interval)) {
            let Arrivals { original, copy } = sent.unwrap();
            let taken = original - interval * index;
            assert!(MEAN < taken && taken < MEAN + MILLISECOND, "{taken:?}");
            assert!(previous <= original);
            assert_eq!(copy, None);
            previous = original;
        }
    }

    #[test]
    fn a_cut_link_delivers_nothing_until_it_heals() {
        let mut link = link(1, Conditions::default());
        link.is_cut = true;
        assert_eq!(link.send(MILLISECOND, 1), Err(Loss::Cut));

        link.is_cut = false;
        assert!(link.send(MILLISECOND, 1).is_ok());
    }

    #[test]
    fn messages_are_lost_and_duplicated_with_their_probabilities() {
        let lossy = send_all(link(1, Conditions { loss: 0.3, ..Default::default() }), MILLISECOND);
        assert_share(lossy.iter().filter(|sent| **sent == Err(Loss::Random)).count(), 0.3);

        let conditions = Conditions { duplicate: 0.6, ..Default::default() };
        let doubled = send_all(link(1, conditions), MILLISECOND);
        assert_share(doubled.iter().filter(|sent| sent.unwrap().copy.is_some()).count(), 0.6);
    }

    #[test]
    fn a_delay_keeps_the_order_and_reorder_changes_it() {
        let delayed = link(1, Conditions { delay: 50 * MILLISECOND, ..Default::default() });
        let times = arrival_times(delayed, MILLISECOND);
        assert!(times.is_sorted());
        assert!(times[100] > 110 * MILLISECOND + MEAN);

        let reordered = link(1, Conditions { reorder: 0.1, ..Default::default() });
        assert!(!arrival_times(reordered, MILLISECOND).is_sorted());
    }

    #[test]
    fn a_message_is_held_back_for_up_to_its_limit() {
        for (reorder_delay, most) in [(None, REORDER_MAX + MEAN), (Some(MEAN), MEAN)] {
            let link = link(1, Conditions { reorder: 1.0, reorder_delay, ..Default::default() });
            let last = arrival_times(link, Duration::ZERO).into_iter().max().unwrap();
            assert!(last.abs_diff(MEAN + most) < MILLISECOND, "{last:?}");
        }
    }

    #[test]
    fn each_distribution_has_its_mean() {
        for latency in [Latency::Constant, Latency::Uniform, Latency::Exponential] {
            let times = arrival_times(Link::new(1, latency(MEAN), false), Duration::ZERO);
            let is_spread = times.iter().any(|time| *time < MEAN / 2);
            assert_eq!(is_spread, !matches!(latency(MEAN), Latency::Constant(_)));

            let mean = times.iter().sum::<Duration>() / MESSAGES;
            assert!(mean.abs_diff(MEAN) < MEAN / 10, "{mean:?} for {:?}", latency(MEAN));
        }
    }

    #[test]
    fn a_seed_repeats_a_link_and_another_seed_does_not() {
        let fates = |seed| send_all(link(seed, ALL_FAULTS), MILLISECOND);
        assert_eq!(fates(1), fates(1));
        assert_ne!(fates(1), fates(2));
    }

    #[test]
    fn leaving_out_messages_does_not_change_the_fate_of_others() {
        // No message waits behind another at this interval.
        let interval = 10 * MILLISECOND;
        let all = send_all(link(1, ALL_FAULTS), interval);

        let mut sparse = link(1, ALL_FAULTS);
        for index in (0..MESSAGES).step_by(3) {
            assert_eq!(sparse.send(interval * index, 1), all[index as usize]);
        }
    }
}
