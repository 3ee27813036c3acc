//! The workload `kafka`: clients send messages to logs, poll them, and commit how far they have
//! come.
//!
//! Occasionally a client takes other keys, and lists their committed offsets. As in Maelstrom, it
//! polls a new key from offset 0. In the end, each node is polled for all acknowledged messages.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use checker::{EventKind, Value};
use rand::Rng as _;
use rand::rngs::StdRng;

use super::Generator;
use crate::cluster::record::RunRecorder;
use crate::cluster::{Completion, Invocation};
use crate::spec::scenario::Function;

/// Maximum number of keys of a poll, and of a final one.
const POLLED_MAX: usize = 4;
const FINAL_MAX: usize = 32;

pub(super) struct Kafka {
    record: Arc<RunRecorder>,
    /// The keys that the client polls, each with its next offset.
    positions: BTreeMap<i64, i64>,
    /// The last offsets that the last poll has returned.
    polled: BTreeMap<i64, i64>,
    /// The keys that the final polls have not read to their end, in their turn.
    left: Option<VecDeque<i64>>,
    /// Number of final polls since one has returned a message.
    empty_polls: usize,
}

/// Keys are strings on the wire.
fn offsets<'a>(all: impl IntoIterator<Item = (&'a i64, &'a i64)>) -> Value {
    Value::map(all.into_iter().map(|(key, offset)| (key.to_string().into(), (*offset).into())))
}

fn number(key: &Value) -> Option<i64> {
    key.as_str()?.parse().ok()
}

impl Kafka {
    pub(super) fn new(record: Arc<RunRecorder>) -> Self {
        Self {
            record,
            positions: BTreeMap::new(),
            polled: BTreeMap::new(),
            left: None,
            empty_polls: 0,
        }
    }
}

impl Generator for Kafka {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        let mut keys = self.record.keys();
        if self.positions.is_empty() || rng.random_ratio(1, 16) {
            let chosen = (0..POLLED_MAX).map(|_| keys.at(keys.draw(rng)).0);
            let position = |key| (key, self.positions.get(&key).copied().unwrap_or(0));
            self.positions = chosen.map(position).collect();
            let names = self.positions.keys().map(i64::to_string).collect::<Value>();
            Invocation::new(Function::ListCommittedOffsets, None, names)
        } else if rng.random_bool(0.5) {
            Invocation::new(Function::Poll, None, offsets(&self.positions))
        } else {
            let place = keys.draw(rng);
            let (key, message) = keys.write(place);
            Invocation::new(Function::Send, None, [Value::from(key.to_string()), message.into()])
        }
    }

    fn observe(&mut self, invocation: &Invocation, completion: &Completion) {
        self.polled.clear();
        match invocation.function {
            _ if completion.kind != EventKind::Ok => {}
            Function::Send => {
                let key = invocation.value.as_pair().and_then(|(key, _)| number(key));
                if let Some((key, offset)) = key.zip(completion.value.as_i64()) {
                    self.record
                        .keys()
                        .offsets
                        .entry(key)
                        .and_modify(|it| *it = offset.max(*it))
                        .or_insert(offset);
                }
            }
            Function::Poll | Function::FinalPoll => {
                for (key, messages) in completion.value.as_map().unwrap_or_default() {
                    let all = messages.as_list().unwrap_or_default().iter();
                    let last = all.filter_map(|it| it.as_pair()?.0.as_i64()).max();
                    if let Some((key, last)) = number(key).zip(last)
                        && let Some(position) =
                            self.positions.get_mut(&key).filter(|it| **it <= last)
                    {
                        *position = last.saturating_add(1);
                        self.polled.insert(key, last);
                    }
                }
                self.empty_polls = if self.polled.is_empty() { self.empty_polls + 1 } else { 0 };
            }
            _ => {}
        }
    }

    fn follow_up(&mut self) -> Option<Invocation> {
        (!self.polled.is_empty())
            .then(|| Invocation::new(Function::CommitOffsets, None, offsets(&self.polled)))
    }

    fn final_operation(&mut self, _ok: u64) -> Option<Invocation> {
        let ends = &self.record.keys().offsets;
        let left = self.left.get_or_insert_with(|| {
            self.positions = ends.keys().map(|key| (*key, 0)).collect();
            ends.keys().copied().collect()
        });
        left.retain(|key| self.positions[key] <= ends[key]);
        let count = left.len().min(FINAL_MAX);
        let asked = offsets(left.iter().take(count).map(|key| (key, &self.positions[key])));
        left.rotate_left(count);
        (count > 0).then(|| Invocation::new(Function::FinalPoll, None, asked))
    }

    /// Each key has had its turn in vain.
    fn is_stuck(&self) -> bool {
        self.empty_polls * FINAL_MAX >= self.left.as_ref().map_or(0, VecDeque::len)
    }
}
