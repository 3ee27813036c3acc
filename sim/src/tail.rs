//! Rare long delays. A real message, sync or reply usually takes as long as the one before, and now
//! and then a thousand times as long: it was retransmitted, a disk was busy, a process was
//! collecting garbage.

use std::time::Duration;

use rand::Rng;

/// The delays that a few events have in addition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tail {
    /// One event in this many is late.
    pub one_in: u32,
    /// A late event is delayed by at least 1 ms, and at most by 1 ms doubled this many times.
    pub doublings: u32,
}

impl Tail {
    /// Draws the delay of one event. Each order of magnitude is as likely as the others.
    pub fn draw(self, rng: &mut impl Rng) -> Duration {
        if !rng.random_ratio(1, self.one_in) {
            return Duration::ZERO;
        }
        let micros = 1000 << rng.random_range(0..self.doublings);
        Duration::from_micros(rng.random_range(micros..2 * micros))
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::StdRng;

    use super::*;

    #[test]
    fn few_events_are_late_and_some_of_them_by_seconds() {
        let tail = Tail { one_in: 100, doublings: 13 };
        let mut rng = StdRng::seed_from_u64(1);
        let delays: Vec<_> = (0..100_000).map(|_| tail.draw(&mut rng)).collect();
        let late = delays.iter().filter(|delay| !delay.is_zero()).count();
        assert!((800..1200).contains(&late), "{late}");
        let longest = delays.iter().max().copied().unwrap();
        assert!(longest > Duration::from_secs(4) && longest <= Duration::from_millis(1 << 13));
    }
}
