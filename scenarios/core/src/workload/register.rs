//! The workload `register`: reads, writes, deletes, compare-and-sets and scans of a few keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use checker::{EventKind, Level, Value, Version};
use rand::Rng as _;
use rand::rngs::StdRng;

use super::Generator;
use crate::cluster::record::RunRecorder;
use crate::cluster::{Completion, Invocation};
use crate::spec::scenario::{Function, Levels, Mix, Scenario};

pub(super) struct Register {
    scenario: Arc<Scenario>,
    record: Arc<RunRecorder>,
    keys: Vec<String>,
    is_reader: bool,
    /// Newest version of each shard's log that this session has seen applied.
    tokens: BTreeMap<u32, Version>,
    /// The key and the value that the last successful operation has read or written. A `cas`
    /// expects them, so that many succeed.
    seen: Option<(String, i64)>,
}

impl Register {
    pub(super) fn new(scenario: Arc<Scenario>, record: Arc<RunRecorder>, session: u64) -> Self {
        let is_reader = scenario.workload.is_reader(session);
        Self {
            keys: scenario.keys(),
            is_reader,
            scenario,
            record,
            tokens: BTreeMap::new(),
            seen: None,
        }
    }
}

impl Generator for Register {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        let Mix { get, set, delete, cas, scan } = self.scenario.workload.mix;
        let cas = if self.seen.is_some() { cas } else { 0 };
        let functions = [
            (get, Function::Read),
            (set, Function::Write),
            (delete, Function::Delete),
            (cas, Function::Cas),
            (scan, Function::Scan),
        ];
        let function = if self.is_reader { Function::Read } else { *pick(rng, &functions) };
        if let Some((key, from)) = self.seen.take_if(|_| function == Function::Cas) {
            return Invocation::new(function, Some(&key), [from, self.record.next_value()]);
        }
        let key = self.keys[rng.random_range(0..self.keys.len())].clone();
        if function == Function::Scan {
            let prefix: String = key.chars().take(rng.random_range(0..=2)).collect();
            let Levels { lease, quorum, .. } = self.scenario.workload.levels;
            let levels = [(lease, Level::Lease), (quorum, Level::Quorum)];
            let level = (lease + quorum > 0).then(|| *pick(rng, &levels));
            return Invocation { level, ..Invocation::new(function, Some(&prefix), ()) };
        }
        let shares @ Levels { lease, quorum, local, replica } = self.scenario.workload.levels;
        let levels = [
            (lease, Level::Lease),
            (quorum, Level::Quorum),
            (local, Level::Local),
            (replica, Level::Replica),
        ];
        let has_level = function == Function::Read && shares != Levels::default();
        self.scripted(function, &key, has_level.then(|| *pick(rng, &levels)))
    }

    fn observe(&mut self, invocation: &Invocation, completion: &Completion) {
        if let Some(token) = completion.token.or(completion.version) {
            let known = self.tokens.entry(completion.shard.unwrap_or(0)).or_insert(token);
            *known = token.max(*known);
        }
        if completion.kind == EventKind::Ok && self.scenario.workload.mix.cas > 0 {
            let value = match invocation.function {
                Function::Read => &completion.value,
                _ => invocation.value.as_pair().map_or(&invocation.value, |(_, to)| to),
            };
            self.seen = invocation.key.clone().zip(value.as_i64());
        }
    }

    fn probe(&mut self, key: &str) -> Invocation {
        self.scripted(Function::Write, key, None)
    }

    fn final_reads(&mut self, probed: &[String]) -> Vec<Invocation> {
        let level = self.scenario.description().client().levels.map(|_| Level::Lease);
        let keys = [&self.keys, probed].concat();
        keys.iter().map(|key| self.scripted(Function::Read, key, level)).collect()
    }

    fn scripted(&mut self, function: Function, key: &str, level: Option<Level>) -> Invocation {
        let value = Value::from((function == Function::Write).then(|| self.record.next_value()));
        let only_shard = (self.scenario.shards() == 1).then_some(0);
        let token = || self.tokens.get(&self.record.shard_of(key).or(only_shard)?).copied();
        let token = (level == Some(Level::Replica)).then(token).flatten();
        Invocation { level, token, ..Invocation::new(function, Some(key), value) }
    }
}

/// Draws a choice with the probability of its share.
fn pick<'a, T>(rng: &mut StdRng, shares: &'a [(u32, T)]) -> &'a T {
    let total: u32 = shares.iter().map(|(share, _)| share).sum();
    let mut left = rng.random_range(0..total);
    for (share, choice) in shares {
        if left < *share {
            return choice;
        }
        left -= share;
    }
    unreachable!("the shares add up to their total")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seed::stream;

    #[test]
    fn shares_are_kept_and_nothing_without_a_share_is_drawn() {
        let mut rng = stream(7, "test", 0);
        let mut drawn: BTreeMap<char, u32> = BTreeMap::new();
        for _ in 0..10_000 {
            let choice = *pick(&mut rng, &[(60, 'a'), (0, 'b'), (40, 'c')]);
            *drawn.entry(choice).or_default() += 1;
        }
        assert_eq!(drawn.get(&'b'), None);
        assert!((5_700..6_300).contains(&drawn[&'a']), "{drawn:?}");
    }
}
