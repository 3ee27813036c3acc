//! The workload `register`: reads, writes, deletes, compare-and-sets and scans of a few keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use checker::maelstrom::Promise;
use checker::outcome::Data;
use checker::registry::Entry;
use checker::{EventKind, Guarantee, History, Level, Operation, Value, Verdict, Version};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use super::check::{Check, Checker, Claims, node_of};
use super::protocol::{Key, Message, list_of};
use super::settings::{ClientCapabilities, EMPTY_VALUE, Levels, Mix, Setting, Values};
use super::{Completion, Definition, Function, Generator, Invocation, Shared};

pub(super) const READ: Message = Message::new(Function::READ, &[])
    .with_key(Key::Text)
    .returning("value", "the integer that was written, or null", |_, value| {
        (value.is_null() || value.as_i64().is_some()).then(|| value.clone())
    })
    .or_absent();
pub(super) const WRITE: Message = Message::new(Function::WRITE, &["value"]).with_key(Key::Text);
pub(super) const CAS: Message = Message::new(Function::CAS, &["from", "to"]).with_key(Key::Text);
const DELETE: Message = Message::new(Function::DELETE, &[]).with_key(Key::Text);
const SCAN: Message = Message::new(Function::SCAN, &[]).with_key(Key::Text).returning(
    "value",
    "a list of [key, integer]",
    |_, rows| list_of(rows, is_row),
);

fn is_row(row: &Value) -> bool {
    row.as_pair().is_some_and(|(key, value)| key.as_str().is_some() && value.as_i64().is_some())
}

/// A write to a key that no workload reads.
pub(super) fn readiness() -> Invocation {
    Invocation::new(Function::WRITE, Some("ready"), 0)
}

pub(super) struct Register;

impl Definition for Register {
    fn name(&self) -> &'static str {
        "register"
    }

    fn summary(&self) -> &'static str {
        "Read, write, delete, compare-and-set and scan a few keys"
    }

    fn messages(&self) -> &'static [Message] {
        &[READ, WRITE, DELETE, CAS, SCAN]
    }

    fn required(&self, _: &ClientCapabilities) -> &'static [Message] {
        &[READ, WRITE]
    }

    fn settings(&self, _: &ClientCapabilities) -> &'static [Setting] {
        &[Setting::Keys, Setting::Readers, Setting::Operations, Setting::Values(Values::Edge)]
    }

    fn readiness(&self, _: &ClientCapabilities) -> Invocation {
        readiness()
    }

    fn generator(&self, shared: Arc<Shared>, is_reader: bool) -> Box<dyn Generator> {
        let keys = shared.settings.key_names(shared.client.has_odd_keys);
        Box::new(Operations { shared, keys, is_reader, tokens: BTreeMap::new(), seen: None })
    }

    fn data(&self) -> Data {
        Data::Registers
    }

    fn checks(&self, claims: &Claims) -> Vec<Checker> {
        if claims.has_events {
            return Guarantee::ALL.map(with_events).into();
        }

        let mut checks = Vec::from(Check::WITHOUT_EVENTS.map(Checker::of_registers));
        checks.push(no_invented_value());
        if claims.has_cas {
            checks.push(Checker::of(Promise::TruthfulErrors));
        }
        checks
    }

    fn explanations(&self) -> &'static [Entry] {
        &[NO_INVENTED_VALUE]
    }
}

const NO_INVENTED_VALUE: Entry = Entry {
    name: "no_invented_value",
    summary: "A read returns only values that a client has written to its key.",
    definition: "For every value that a read or a scan returns, some write or compare-and-set of \
        that value to that key had begun before the read ended. The value may be stale.",
    source: "The garbage reads of Kingsbury and Alvaro, Elle (VLDB 2020).",
    needs: "A history of registers that begin without values.",
    evidence: "The read.",
};

/// Linearizability includes this, but a system that allows stale reads promises it, too.
pub(super) fn no_invented_value() -> Checker {
    Checker::new(Check::of(&NO_INVENTED_VALUE), |recorded| {
        Ok(reads_written_values(recorded.history))
    })
}

fn reads_written_values(history: &History) -> Verdict {
    let mut first_writes = BTreeMap::new();
    for operation in history.operations() {
        if matches!(operation.f(), "write" | "cas") {
            let row = (history.key(operation), written(operation.input()));
            first_writes.entry(row).or_insert(operation);
        }
    }

    for read in history.operations() {
        let is_invented = |row: &_| first_writes.get(row).is_none_or(|write| read.precedes(write));
        if let Some((key, value)) = rows_read(history, read).into_iter().find(is_invented) {
            let node = node_of(read);
            let why = format!(
                "{node} returned {} for key {}, but no client had written that value there",
                value.brief(),
                key.brief()
            );
            return Verdict::Violated(history.evidence(why, [read]));
        }
    }
    Verdict::Holds
}

/// The keys and values that an operation has returned, if it is a read or a scan.
fn rows_read<'h>(history: &'h History, read: &'h Operation) -> Vec<(&'h Value, &'h Value)> {
    match (read.f(), read.output()) {
        ("read" | "final-read", Some(value)) if !value.is_null() => {
            vec![(history.key(read), value)]
        }
        ("scan", Some(rows)) => {
            rows.as_list().into_iter().flatten().filter_map(Value::as_pair).collect()
        }
        _ => Vec::new(),
    }
}

/// The new value in the argument of a write, or in the `[from, to]` of a `cas`.
fn written(argument: &Value) -> &Value {
    argument.as_pair().map_or(argument, |(_, to)| to)
}

/// A system with events has no separate `truthful_errors`: its `linearizable` already verifies a
/// refused `cas` that has a token. So that check covers the other refusals, too.
fn with_events(guarantee: Guarantee) -> Checker {
    Checker::new(guarantee, move |recorded| {
        let verdict = recorded.verdict(guarantee);
        let has_refusals =
            || recorded.history.operations().iter().any(|operation| operation.refusal().is_some());
        if guarantee == Guarantee::Linearizable && verdict.holds() && has_refusals() {
            return recorded.check(&Promise::TruthfulErrors);
        }
        Ok(verdict)
    })
}

/// Draws operations by the `mix` and the `levels` of the scenario.
struct Operations {
    shared: Arc<Shared>,
    keys: Vec<String>,
    is_reader: bool,
    /// Newest version of each shard's log that this session has seen applied.
    tokens: BTreeMap<u32, Version>,
    /// The key and the value that the last successful operation has read or written. A `cas`
    /// expects them, so that many succeed.
    seen: Option<(String, i64)>,
}

impl Operations {
    fn on_key(&self, function: Function, key: &str, level: Option<Level>) -> Invocation {
        let value =
            Value::from((function == Function::WRITE).then(|| self.shared.next_value_of(key)));
        let token = if level == Some(Level::Replica) {
            self.shared.shard_of(key).and_then(|shard| self.tokens.get(&shard)).copied()
        } else {
            None
        };
        Invocation { level, token, ..Invocation::new(function, Some(key), value) }
    }

    fn draw_function(&self, rng: &mut StdRng) -> Function {
        if self.is_reader {
            return Function::READ;
        }

        let Mix { get, set, delete, cas, scan } = self.shared.settings.mix;
        let cas = if self.seen.is_some() { cas } else { 0 }; // It needs a value to expect.
        let functions = [
            (get, Function::READ),
            (set, Function::WRITE),
            (delete, Function::DELETE),
            (cas, Function::CAS),
            (scan, Function::SCAN),
        ];
        *pick(rng, &functions)
    }

    /// Draws the level of a read. `None` if the system has no levels.
    fn draw_level(&self, rng: &mut StdRng) -> Option<Level> {
        let shares @ Levels { lease, quorum, local, replica } = self.shared.settings.levels;
        let levels = [
            (lease, Level::Lease),
            (quorum, Level::Quorum),
            (local, Level::Local),
            (replica, Level::Replica),
        ];
        (shares != Levels::default()).then(|| *pick(rng, &levels))
    }

    /// Draws a scan of a prefix of this key, at a level that is never stale.
    fn draw_scan(&self, key: &str, rng: &mut StdRng) -> Invocation {
        let prefix: String = key.chars().take(rng.random_range(0..=2)).collect();

        let Levels { lease, quorum, .. } = self.shared.settings.levels;
        let levels = [(lease, Level::Lease), (quorum, Level::Quorum)];
        let level = (lease + quorum > 0).then(|| *pick(rng, &levels));
        Invocation { level, ..Invocation::new(Function::SCAN, Some(&prefix), ()) }
    }
}

impl Generator for Operations {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        let function = self.draw_function(rng);
        if function == Function::CAS
            && let Some((key, from)) = self.seen.take()
        {
            let key = self.shared.renamed_keys().current(&key);
            return Invocation::new(function, Some(&key), [from, self.shared.next_value()]);
        }

        let key = &self.keys[rng.random_range(0..self.keys.len())];
        let key = &self.shared.renamed_keys().current(key);
        match function {
            Function::SCAN => self.draw_scan(key, rng),
            Function::READ => self.on_key(function, key, self.draw_level(rng)),
            _ => self.on_key(function, key, None),
        }
    }

    fn observe(&mut self, invocation: &Invocation, completion: &Completion) {
        if let Some(token) = completion.token.or(completion.version) {
            let known = self.tokens.entry(completion.shard.unwrap_or(0)).or_insert(token);
            *known = token.max(*known);
        }

        // A lost delete does not show if all else is lost, too. A script names its own keys.
        let has_value = [Function::WRITE, Function::CAS].contains(&invocation.function);
        if completion.kind == EventKind::Ok
            && has_value
            && self.shared.settings.script.is_empty()
            && let Some(key) = invocation.key.clone()
        {
            self.shared.renamed_keys().last_written.insert(completion.node, key);
        }

        if completion.kind == EventKind::Ok && self.shared.settings.mix.cas > 0 {
            let value = match invocation.function {
                Function::READ => &completion.value,
                _ => written(&invocation.value),
            };

            // To the built-in clients, a `cas` from an empty text is one from no value.
            let value = value.as_i64().filter(|value| *value != EMPTY_VALUE);
            self.seen = invocation.key.clone().zip(value);
        }
    }

    fn scripted(
        &mut self,
        function: Function,
        key: &str,
        level: Option<Level>,
    ) -> Option<Invocation> {
        Some(self.on_key(function, key, level))
    }

    fn probe(&mut self, key: &str) -> Option<Invocation> {
        Some(self.on_key(Function::WRITE, key, None))
    }

    fn final_reads(&mut self, probed: &[String]) -> Vec<Invocation> {
        let level = self.shared.client.strong_level();
        let later = Vec::from_iter(self.shared.renamed_keys().successors.values().cloned());
        let keys = self.keys.iter().chain(&later).chain(probed);
        keys.map(|key| self.on_key(Function::READ, key, level)).collect()
    }
}

/// Draws a choice with the probability of its share.
fn pick<'a, T>(rng: &mut StdRng, shares: &'a [(u32, T)]) -> &'a T {
    let drawn = shares.choose_weighted(rng, |(share, _)| *share);
    &drawn.expect("a choice has a share").1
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
