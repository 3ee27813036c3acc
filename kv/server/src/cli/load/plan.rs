//! Operations of a client and their keys, all drawn from a seed.

use std::str::FromStr;

use bytes::Bytes;
use clap::ValueEnum;
use rand::RngExt as _;
use rand::SeedableRng as _;
use rand::distr::Distribution as _;
use rand::rngs::StdRng;
use rand_distr::Zipf;

/// Number of digits of the number that every value begins with.
pub(super) const NUMBER_DIGITS: usize = 20;

/// Byte that fills a value after its number.
const FILLER: u8 = b'.';

/// Maximum weight of a kind of operation in a mix.
const WEIGHT_MAX: u32 = 1_000_000;

/// The kinds of operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Get,
    Set,
    Delete,
    /// A set on the condition that the key still has the value that the client saw last.
    Cas,
}

impl Kind {
    /// All of them, in the order in which they are shown.
    pub(super) const ALL: [Self; 4] = [Self::Get, Self::Set, Self::Delete, Self::Cas];

    /// Its name, in a mix and in results.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Set => "set",
            Self::Delete => "delete",
            Self::Cas => "cas",
        }
    }
}

/// Relative frequency of each kind of operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Mix {
    /// By the order of [`Kind::ALL`].
    weights: [u32; 4],
}

impl Mix {
    fn draw(self, rng: &mut StdRng) -> Kind {
        let mut rest = rng.random_range(0..self.weights.iter().sum());
        for (kind, weight) in Kind::ALL.into_iter().zip(self.weights) {
            if rest < weight {
                return kind;
            }
            rest -= weight;
        }
        unreachable!("the number that was drawn is below the sum")
    }
}

/// Reason that a text is not a mix.
#[derive(Debug, thiserror::Error)]
pub(super) enum MixError {
    #[error("`{0}` is invalid; expected a mix such as get=50,set=40,delete=10 (there is also cas)")]
    Invalid(String),
    #[error("`{0}` is too large; the maximum weight is {WEIGHT_MAX}")]
    TooLarge(String),
    #[error("`{0}` occurs twice")]
    Repeated(String),
    #[error("all weights are 0; at least one must be positive")]
    AllZero,
}

impl FromStr for Mix {
    type Err = MixError;

    /// Parses `get=50,set=40,delete=10`. A kind that is not named does not occur.
    fn from_str(text: &str) -> Result<Self, MixError> {
        let mut weights = [None; 4];
        for part in text.split(',') {
            let invalid = || MixError::Invalid(part.to_owned());
            let (name, weight) = part.split_once('=').ok_or_else(invalid)?;
            let weight: u32 = weight.parse().map_err(|_| invalid())?;
            if weight > WEIGHT_MAX {
                return Err(MixError::TooLarge(part.to_owned()));
            }

            let index =
                Kind::ALL.iter().position(|kind| kind.name() == name).ok_or_else(invalid)?;
            if weights[index].replace(weight).is_some() {
                return Err(MixError::Repeated(name.to_owned()));
            }
        }

        let weights = weights.map(Option::unwrap_or_default);
        if weights.iter().all(|weight| *weight == 0) {
            return Err(MixError::AllZero);
        }
        Ok(Self { weights })
    }
}

/// Distribution of the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Distribution {
    /// Choose all keys equally often
    Uniform,
    /// Choose a few hot keys most of the time: the key of rank r in proportion to r^-s
    Zipf,
}

/// Parameters of the generators, the same for all clients of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub(super) mix: Mix,
    pub(super) keys: u64,
    /// `None` for the uniform distribution.
    pub(super) zipf: Option<Zipf<f64>>,
    pub(super) value_bytes: usize,
}

impl Plan {
    /// The key of a number below `keys`.
    pub(super) fn key(number: u64) -> Bytes {
        format!("load-{number:09}").into()
    }
}

/// One operation.
#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) kind: Kind,
    pub(super) key: Bytes,
    /// Number that a set writes. No two sets of a run write the same one.
    pub(super) number: u64,
    /// Value that a `cas` expects; `None` if the key is to be absent.
    pub(super) expected: Option<Bytes>,
}

/// Generator of one client's operations.
#[derive(Debug)]
pub(super) struct Generator {
    plan: Plan,
    rng: StdRng,
    next_number: u64,
}

impl Generator {
    /// Generator of the client `index`. Each client of a seed draws its own operations.
    pub(super) fn new(plan: Plan, seed: u64, index: u32) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        rng = StdRng::seed_from_u64(rng.random::<u64>() ^ u64::from(index));

        // Each client has its own range of numbers, so that all written values differ.
        let next_number = (u64::from(index) + 1) << 32;
        Self { plan, rng, next_number }
    }

    /// Draws the next operation.
    pub(super) fn next(&mut self) -> Operation {
        let kind = self.plan.mix.draw(&mut self.rng);
        let key = match &self.plan.zipf {
            None => self.rng.random_range(0..self.plan.keys),
            // Ranks count from 1.
            Some(zipf) => (zipf.sample(&mut self.rng) as u64).clamp(1, self.plan.keys) - 1,
        };

        self.next_number += 1;
        Operation { kind, key: Plan::key(key), number: self.next_number, expected: None }
    }

    /// Value with this number, filled or cut to the configured size.
    pub(super) fn value(&self, number: u64) -> Bytes {
        let mut value = format!("{number:0NUMBER_DIGITS$}").into_bytes();
        value.resize(self.plan.value_bytes, FILLER);
        value.into()
    }
}

/// Number that a value begins with, if a generator has written the value.
pub(super) fn number_in(value: &[u8]) -> Option<u64> {
    let (digits, rest) = value.split_at_checked(NUMBER_DIGITS)?;
    let is_ours = digits.iter().all(u8::is_ascii_digit) && rest.iter().all(|byte| *byte == FILLER);
    let digits = std::str::from_utf8(digits).ok().filter(|_| is_ours)?;
    digits.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(zipf: Option<Zipf<f64>>) -> Plan {
        Plan { mix: "get=1,set=1".parse().unwrap(), keys: 100, zipf, value_bytes: 32 }
    }

    #[test]
    fn a_mix_names_each_kind_at_most_once() {
        let mix: Mix = "delete=1,get=3".parse().unwrap();
        assert_eq!(mix.weights, [3, 0, 1, 0]);

        for (bad, says) in [
            ("", "invalid"),
            ("get", "invalid"),
            ("get=-1", "invalid"),
            ("put=1", "invalid"),
            ("get=1,get=2", "twice"),
            ("get=0,set=0", "all weights are 0"),
            ("get=1000001", "the maximum weight"),
        ] {
            let error = bad.parse::<Mix>().unwrap_err().to_string();
            assert!(error.contains(says), "{bad}: {error}");
        }
    }

    #[test]
    fn the_same_seed_gives_the_same_operations_and_each_client_has_its_own() {
        let draw = |seed, index| {
            let mut generator = Generator::new(plan(None), seed, index);
            (0..50)
                .map(|_| generator.next())
                .map(|operation| (operation.kind, operation.key))
                .collect::<Vec<_>>()
        };

        assert_eq!(draw(1, 0), draw(1, 0));
        assert_ne!(draw(1, 0), draw(1, 1));
        assert_ne!(draw(1, 0), draw(2, 0));

        let gets = draw(1, 0).into_iter().filter(|(kind, _)| *kind == Kind::Get).count();
        assert!((10..40).contains(&gets), "{gets} of 50");
    }

    #[test]
    fn zipf_draws_the_first_keys_most_and_no_key_beyond_the_last() {
        let mut generator = Generator::new(plan(Some(Zipf::new(100.0, 1.0).unwrap())), 1, 0);
        let mut counts = std::collections::BTreeMap::new();
        for _ in 0..1000 {
            *counts.entry(generator.next().key).or_insert(0) += 1;
        }

        assert!(counts.keys().all(|key| *key <= Plan::key(99)));
        let (hottest, count) = counts.iter().max_by_key(|(_, count)| **count).unwrap();
        assert_eq!(*hottest, Plan::key(0));
        assert!(*count > 100, "{count}");
    }

    #[test]
    fn a_number_is_found_in_its_own_value_only() {
        let generator = Generator::new(plan(None), 1, 0);
        let value = generator.value(77);
        assert_eq!((value.len(), number_in(&value)), (32, Some(77)));
        for other in [&b"77"[..], b"hello, world, this is no number", b""] {
            assert_eq!(number_in(other), None);
        }
    }
}
