//! Clients of the workload: closed loops of random or scripted operations, one session each.
//!
//! A session invokes an operation, waits for the completion and for a think time, and continues.
//! Every value is written only once in a run, so a read shows which write it saw. After an
//! indeterminate outcome the session continues as a new process, since the old operation may still
//! take effect at any time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use checker::{EventKind, Level, Version};
use rand::Rng as _;
use rand::rngs::StdRng;
use tokio::time::{sleep, timeout};

use crate::backend::{Client, Completion, Invocation};
use crate::record::{ClientId, RunRecorder};
use crate::scenario::Function;
use crate::scenario::{Levels, Scenario};
use crate::seed::stream;

/// Time after its deadline within which a client must return. A client that takes longer has a bug.
const GRACE: Duration = Duration::from_secs(10);

/// Session of one client with the store.
pub struct Session {
    scenario: Arc<Scenario>,
    record: Arc<RunRecorder>,
    client: Box<dyn Client>,
    rng: StdRng,
    who: ClientId,
    keys: Vec<String>,
    /// Newest version of each shard's log that this session has seen applied.
    tokens: BTreeMap<u32, Version>,
}

impl Session {
    /// Creates a session.
    #[must_use]
    pub fn new(
        session: u64,
        scenario: Arc<Scenario>,
        record: Arc<RunRecorder>,
        client: Box<dyn Client>,
        seed: u64,
    ) -> Self {
        Self {
            keys: scenario.keys(),
            scenario,
            record,
            client,
            rng: stream(seed, "session", session),
            who: ClientId { session, process: session },
            tokens: BTreeMap::new(),
        }
    }

    /// Performs operations until the workload is over: those of the script if there is one,
    /// otherwise random ones.
    pub async fn work(self) {
        if self.scenario.workload.script.is_empty() {
            self.improvise().await;
        } else {
            self.follow_script().await;
        }
    }

    async fn follow_script(mut self) {
        let scenario = self.scenario.clone();
        let (end, session) = (scenario.workload.duration, self.who.session);
        let script = scenario.workload.script.iter();
        for step in script.filter(|step| u64::from(step.client) == session) {
            sleep(step.at.saturating_sub(self.record.now())).await;
            if self.record.now() >= end {
                return;
            }
            let invocation = self.invocation(step.function, step.key.clone(), step.level);
            self.perform(invocation).await;
        }
        sleep(end.saturating_sub(self.record.now())).await;
    }

    async fn improvise(mut self) {
        let end = self.scenario.workload.duration;
        loop {
            let think = self.think_time();
            sleep(think.min(end.saturating_sub(self.record.now()))).await;
            if self.record.now() >= end {
                return;
            }
            let invocation = self.draw();
            self.perform(invocation).await;
        }
    }

    /// Returns a time between zero and twice the mean, evenly distributed, so that clients are not
    /// synchronized.
    fn think_time(&mut self) -> Duration {
        let mean = 1.0 / self.scenario.workload.ops_per_second;
        Duration::from_secs_f64(self.rng.random_range(0.0..=2.0 * mean))
    }

    fn draw(&mut self) -> Invocation {
        let mix = self.scenario.workload.mix;
        let function = *pick(
            &mut self.rng,
            &[
                (mix.get, Function::Read),
                (mix.set, Function::Write),
                (mix.delete, Function::Delete),
            ],
        );
        let key = self.keys[self.rng.random_range(0..self.keys.len())].clone();
        let level = (function == Function::Read).then(|| {
            let Levels { lease, quorum, local, replica } = self.scenario.workload.levels;
            let levels = [
                (lease, Level::Lease),
                (quorum, Level::Quorum),
                (local, Level::Local),
                (replica, Level::Replica),
            ];
            *pick(&mut self.rng, &levels)
        });
        self.invocation(function, key, level)
    }

    fn invocation(&mut self, function: Function, key: String, level: Option<Level>) -> Invocation {
        let token = (level == Some(Level::Replica))
            .then(|| self.tokens.get(&self.scenario.shard_of(&key)).copied());
        Invocation {
            function,
            value: (function == Function::Write).then(|| self.record.next_value()),
            level,
            token: token.flatten(),
            key,
        }
    }

    /// Performs a single operation.
    pub async fn do_one(
        &mut self,
        function: Function,
        key: &str,
        level: Option<Level>,
    ) -> Completion {
        let invocation = self.invocation(function, key.to_owned(), level);
        self.perform(invocation).await
    }

    /// Writes a new value.
    pub async fn write(&mut self, key: &str) -> Completion {
        let invocation = self.invocation(Function::Write, key.to_owned(), None);
        self.perform(invocation).await
    }

    /// Reads from the writer, with the level `lease`.
    pub async fn read(&mut self, key: &str) -> Completion {
        let invocation = self.invocation(Function::Read, key.to_owned(), Some(Level::Lease));
        self.perform(invocation).await
    }

    async fn perform(&mut self, invocation: Invocation) -> Completion {
        let deadline = self.scenario.workload.deadline;
        self.record.invoke(self.who, &invocation);
        let completion = timeout(deadline + GRACE, self.client.perform(&invocation)).await;
        let completion = completion.expect("a client answers at its deadline at the latest");
        self.record.complete(self.who, &invocation, completion.clone());
        if completion.kind == EventKind::Info {
            self.who.process += u64::from(self.scenario.workload.clients) + 1;
        }
        if let Some(token) = completion.token.or(completion.version) {
            let owner = || self.scenario.shard_of(&invocation.key);
            let shard = completion.shard.unwrap_or_else(owner);
            let known = self.tokens.entry(shard).or_insert(token);
            *known = token.max(*known);
        }
        completion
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
