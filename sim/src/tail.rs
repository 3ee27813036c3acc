//! Tail latency. A real message, sync or reply occasionally takes a thousand times longer than
//! usual, because of a retransmission, a busy disk or a garbage collection pause.

use std::time::Duration;

use rand::{Rng, RngExt as _};

/// Distribution of the extra delay of rare slow events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tail {
    /// One event in this many is late.
    pub one_in: u32,
    /// The maximum delay is 2^`doublings` ms; the minimum is 1 ms.
    pub doublings: u32,
}

impl Tail {
    /// Draws the extra delay of one event: usually zero, otherwise roughly log-uniform.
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
