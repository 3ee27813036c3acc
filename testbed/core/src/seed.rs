//! Random streams of a run. All randomness of a run comes from its seed, with one stream for each
//! purpose. Drawing more for one purpose does not change another.

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

/// Parameters of the 64-bit hash FNV-1a (Fowler, Noll, Vo).
const FNV_OFFSET_BASIS: u64 = 0xCBF2_9CE4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01B3;

/// Returns the random stream of a seed for a purpose. `index` distinguishes several users with the
/// same purpose. The generator is ChaCha with 12 rounds.
#[must_use]
pub fn stream(seed: u64, purpose: &str, index: u64) -> StdRng {
    let mut hash = FNV_OFFSET_BASIS;
    for byte in seed.to_le_bytes().into_iter().chain(index.to_le_bytes()).chain(purpose.bytes()) {
        hash = (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME);
    }

    // A weak hash is enough, since the generator mixes it further.
    StdRng::seed_from_u64(hash)
}

/// Draws one of the choices.
///
/// # Panics
/// If there are none.
pub fn one_of<T: Copy>(choices: &[T], rng: &mut StdRng) -> T {
    *choices.choose(rng).expect("there are choices")
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;

    use super::*;

    #[test]
    fn streams_repeat_themselves_and_differ_from_each_other() {
        let draw = |seed, purpose, index| stream(seed, purpose, index).random::<u64>();
        assert_eq!(draw(1, "session", 2), draw(1, "session", 2));
        assert_ne!(draw(1, "session", 2), draw(2, "session", 2));
        assert_ne!(draw(1, "session", 2), draw(1, "session", 3));
        assert_ne!(draw(1, "session", 2), draw(1, "fault", 2));
    }

    /// `rand` may give `StdRng` another algorithm in any release, and then every kept seed would
    /// name another run. If this fails, return `ChaCha12Rng` from `stream`.
    #[test]
    fn streams_are_chacha12() {
        let mut ours = StdRng::seed_from_u64(7);
        let mut named = rand_chacha::ChaCha12Rng::seed_from_u64(7);
        assert_eq!(ours.random::<[u64; 4]>(), named.random::<[u64; 4]>());
    }
}
