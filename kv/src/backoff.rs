//! Exponential backoff with jitter, so that clients do not retry in lockstep.
//!
//! Half of each delay is fixed and half is random: "equal jitter" in Brooker, "Exponential Backoff
//! And Jitter", AWS Architecture Blog, 2015. The caller passes the random generator, so simulated
//! runs are deterministic.

use std::time::Duration;

use rand::{Rng, RngExt as _};

/// Waits that double from `first` to `max`.
#[derive(Clone, Debug)]
pub(crate) struct Backoff {
    first: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// The first wait is at most `first`, later ones at most `max`.
    pub(crate) fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, next: first }
    }

    pub(crate) fn draw(&mut self, rng: &mut impl Rng) -> Duration {
        let half = self.next / 2;
        let wait = half + half.mul_f64(rng.random::<f64>());
        self.next = (self.next * 2).min(self.max);
        wait
    }

    /// Starts again from the first wait, after a success.
    pub(crate) fn reset(&mut self) {
        self.next = self.first;
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    #[test]
    fn backoff_grows_to_its_maximum_and_resets() {
        let ms = Duration::from_millis;
        let mut backoff = Backoff::new(ms(20), ms(100));
        let mut rng = StdRng::seed_from_u64(1);

        for bound in [20, 40, 80, 100, 100] {
            let wait = backoff.draw(&mut rng);
            assert!(wait >= ms(bound) / 2 && wait <= ms(bound), "{wait:?}");
        }

        backoff.reset();
        assert!(backoff.draw(&mut rng) <= ms(20));
    }

    #[test]
    fn same_seed_gives_the_same_delays() {
        let draw = |seed| {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(9));
            [backoff.draw(&mut rng), backoff.draw(&mut rng)]
        };

        assert_eq!(draw(7), draw(7));
        assert_ne!(draw(7), draw(8));
    }
}
