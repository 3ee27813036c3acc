//! Availability: while enough members of a shard are healthy, clients do not wait too long for an
//! acknowledged write.
//!
//! The `availability` event gives the maximum wait. It applies to a shard while one and the same
//! set of its voters is healthy:
//! 1. the set has at least max(Q, E) members, E = N − Q + 1: fewer can neither write nor elect;
//! 2. each is up, and linked both ways with the others, the coordination service and the clients;
//! 3. at least E have intact disks;
//! 4. no voter that the clients do not reach can keep the writer's role. One that is up and reaches
//!    the coordination service and Q voters can, and no node notices. The same goes for a voter
//!    that is low on disk space.
//!
//! `health.rs` determines the times when this was so. The wait begins again when every healthy set
//! has lost a member, even if another set is healthy at once: its members may first have to notice,
//! to elect, and to catch up. It also begins again when the voters or the write quorum change.
//!
//! A wait is the total time in which a write of the shard is open since the last `ok` write. Time
//! in which no client writes does not count. A write without an `ok` counts for a second longer,
//! since its client would retry: a shard that refuses everything at once is not available.
//!
//! A fault that needs no election gets no time for one. If the event has `steady_ns`, that shorter
//! bound applies after each write that a member of a healthy set has acknowledged, provided that
//! the set has no lossy link, and has had the longer bound to recover from earlier faults. A
//! change of the writer is one: clients may wait at the old writer until their deadlines.
//!
//! A disk or a link that the `links` event lists as slow counts as failed. Other links that lose or
//! delay messages count as up: the bound includes the cost of such faults. The verdict is `unknown`
//! without an `availability` event, and if the `links` events do not show which nodes reach the
//! coordination service and the clients.

mod health;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use self::health::{Health, LossyLinks, Span, VOTERS_MAX};
use super::records::{Availability, Configuration, NodeEventIndex};
use crate::{
    history::{History, KeyId, Operation, Position},
    text::node_names,
    verdict::{Milliseconds, Verdict},
};

/// Time after its end for which a write without an `ok` still counts as wanted.
const RETRY_NS: u64 = 1_000_000_000;

/// A period in which clients waited for an acknowledged write of a shard while the same members
/// were healthy.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Gap {
    /// The shard.
    pub shard: u32,
    /// Time at which the first client began to wait, in nanoseconds on the clock of the history.
    pub from_ns: u64,
    /// Time at which a write was acknowledged, the last client stopped waiting, or a member ceased
    /// to be healthy.
    pub to_ns: u64,
    /// Part of that period in which at least one client waited, in nanoseconds.
    pub waited_ns: u64,
    /// The members that were healthy during the whole period.
    pub healthy: Vec<u64>,
}

/// What a shard may have to do before it can acknowledge the next write.
#[derive(Clone, Copy)]
enum Need {
    /// Detect a failure, and elect a writer.
    Election,
    /// Nothing: the writer and its quorum have been healthy for `recovery_ns`, and stay so.
    NoElection { steady_ns: u64, recovery_ns: u64 },
}

/// Reason why a shard has no gap to compare with the bound.
#[derive(Debug, thiserror::Error)]
enum NoGap {
    #[error("shard {shard} has more than {VOTERS_MAX} voters")]
    TooManyVoters { shard: u32 },
    #[error("the `links` event is missing, or lacks without_coordination or without_clients")]
    LinksIncomplete,
    #[error("no client wrote to shard {shard} while enough of its members were healthy")]
    NoWrites { shard: u32 },
}

/// Checks availability.
pub(crate) fn check(history: &History, records: &NodeEventIndex<'_>) -> Verdict {
    let Some(bound) = records.availability else {
        return Verdict::unknown(
            "the `availability` event is missing; it sets how long clients may wait for a write",
        );
    };
    let writes = Writes::new(history, records);

    // A shard that had no slots at some time may rightly have got no writes while it was healthy.
    let is_excused = |gap: &Result<Gap, NoGap>| match gap {
        Err(NoGap::NoWrites { shard }) => {
            records.configurations(*shard).iter().any(Configuration::has_no_slots)
        }
        _ => false,
    };
    let gaps: Vec<Result<Gap, NoGap>> = records
        .configured()
        .map(|shard| writes.longest_gap(shard, Need::Election))
        .filter(|gap| !is_excused(gap))
        .collect();
    let longest = gaps.iter().flatten().max_by_key(|gap| gap.waited_ns);
    if let Some(gap) = longest.filter(|gap| gap.waited_ns > bound.timeout_ns) {
        return writes.violated(gap, &bound, Need::Election);
    }

    if let Some(steady_ns) = bound.steady_ns {
        let need = Need::NoElection { steady_ns, recovery_ns: bound.timeout_ns };
        let too_long = records
            .configured()
            .filter_map(|shard| writes.longest_gap(shard, need).ok())
            .find(|gap| gap.waited_ns > steady_ns);
        if let Some(gap) = too_long {
            return writes.violated(&gap, &bound, need);
        }
    }

    if gaps.is_empty() {
        return Verdict::unknown("the `shard_record` event is missing");
    }

    // A write right after the last fault can succeed before the links count as healed.
    let is_open = |reason: &NoGap| match reason {
        NoGap::NoWrites { shard } => !writes.ends_with_success(*shard),
        _ => true,
    };
    if let Some(reason) = gaps.into_iter().filter_map(Result::err).find(is_open) {
        return Verdict::unknown(reason.to_string());
    }
    writes.unplaced().map_or(Verdict::Holds, Verdict::unknown)
}

/// The gaps of all shards.
pub(crate) fn gaps(history: &History, records: &NodeEventIndex<'_>) -> Vec<Gap> {
    let writes = Writes::new(history, records);
    let of_shard = |shard| writes.gaps(shard, Need::Election).unwrap_or_default();
    records.configured().flat_map(of_shard).collect()
}

/// The writes of a history, by shard.
struct Writes<'a, 'e> {
    history: &'a History,
    records: &'a NodeEventIndex<'e>,
    /// The shard of each key, as known from replies and probes. Only an `ok` reply always names it.
    shards: BTreeMap<KeyId, u32>,
    /// The owner of the key's slot at its invocation, for each write whose reply names no shard.
    owners: BTreeMap<Position, u32>,
    /// The time of the last event of the history.
    end: u64,
}

impl<'a, 'e> Writes<'a, 'e> {
    fn new(history: &'a History, records: &'a NodeEventIndex<'e>) -> Self {
        let probed = |key: KeyId| {
            let probe = records.probes.iter().find(|(_, probe)| history.is_key(key, probe.key));
            probe.map(|(shard, _)| *shard)
        };
        let has_moves = records.configured().any(|shard| {
            records.configurations(shard).windows(2).any(|pair| pair[0].slots != pair[1].slots)
        });

        let shard_of = |key: KeyId| {
            if has_moves && history.on_key(key).all(|operation| operation.slot().is_none()) {
                return None; // The key may have been elsewhere.
            }
            let answered = history.on_key(key).find_map(|operation| operation.shard());
            let shard = answered.or_else(|| probed(key)).or(records.only_shard)?;
            Some((key, shard))
        };

        let owner = |write: &Operation| {
            let slot = write.slot()?;
            // The source of a move may never report the record in which it gave the slot up.
            let claims = records.configured().filter_map(|shard| {
                let since =
                    owned_since(records.configurations(shard), slot, write.invocation.time)?;
                Some((since, shard))
            });
            let (_, shard) = claims.max()?;
            Some((write.invoked, shard))
        };
        let unnamed =
            history.operations().iter().filter(|write| write.is_write() && write.shard().is_none());

        Self {
            history,
            records,
            shards: history.key_ids().filter_map(shard_of).collect(),
            owners: unnamed.filter_map(owner).collect(),
            end: history.source.end,
        }
    }

    /// The shard of a write, from the most reliable source that shows it.
    fn shard(&self, write: &Operation) -> Option<u32> {
        let owner = || self.owners.get(&write.invoked).copied();
        let known = || self.shards.get(&write.key).copied();
        write.shard().or_else(owner).or_else(known)
    }

    fn of(&self, shard: u32) -> impl Iterator<Item = &'a Operation> {
        self.history
            .operations()
            .iter()
            .filter(move |write| write.is_write() && self.shard(write) == Some(shard))
    }

    /// Whether the last change of the faults has left enough members of a shard healthy, and its
    /// last write was sent after that change and has succeeded.
    fn ends_with_success(&self, shard: u32) -> bool {
        let eras = Health::of(self.records, shard, LossyLinks::Up).unwrap_or_default();
        let mut periods = eras.iter().flat_map(|health| health.periods().into_keys());
        let ends_healthy = periods.any(|period| period.to == u64::MAX);

        let last_change = self.records.conditions.last().map_or(0, |event| event.time);
        let has_succeeded =
            |write: &Operation| write.is_ok() && write.invocation.time >= last_change;
        ends_healthy && self.of(shard).last().is_some_and(has_succeeded)
    }

    /// Reason why not every write could be checked, if there is one.
    fn unplaced(&self) -> Option<String> {
        let write = self
            .history
            .operations()
            .iter()
            .find(|write| write.is_write() && self.shard(write).is_none())?;
        Some(format!(
            "event {} writes {}, whose shard is unknown",
            write.invoked + 1,
            self.history.key_name(write.key)
        ))
    }

    /// The period in which a client wants a write.
    fn wanted(&self, write: &Operation) -> Span {
        // A condition that does not hold is an answer, and its client does not retry.
        let retry = if write.is_ok() || write.has_observed() { 0 } else { RETRY_NS };
        let from = write.invocation.time;
        let to = match write.completion {
            Some(end) => end.time.saturating_add(retry),
            None => self.end.max(from),
        };
        Span { from, to }
    }

    /// The longest gap of a shard, or the reason why there is none.
    fn longest_gap(&self, shard: u32, need: Need) -> Result<Gap, NoGap> {
        // Of equal gaps, this takes the first.
        let longest = self.gaps(shard, need)?.into_iter().min_by_key(|gap| Reverse(gap.waited_ns));
        longest.ok_or(NoGap::NoWrites { shard })
    }

    /// The gaps of a shard, once for each set of members that was healthy.
    fn gaps(&self, shard: u32, need: Need) -> Result<Vec<Gap>, NoGap> {
        let lossy_links = match need {
            Need::Election => LossyLinks::Up,
            Need::NoElection { .. } => LossyLinks::Failed,
        };
        let eras = Health::of(self.records, shard, lossy_links)?;

        let mut wanted: Vec<Span> = self.of(shard).map(|write| self.wanted(write)).collect();
        wanted.sort_unstable();
        let wanted = merged(&wanted);

        // The node that has acknowledged a write, by the time of its reply.
        let answered: BTreeMap<u64, Option<u64>> = self
            .of(shard)
            .filter(|write| write.is_ok())
            .filter_map(|write| Some((write.completion?.time, write.node())))
            .collect();

        let failovers = failovers(self.records.configurations(shard));
        let mut gaps = Vec::new();
        let periods = eras.iter().flat_map(|health| {
            health.periods().into_iter().map(move |(period, members)| (period, health, members))
        });
        for (period, health, members) in periods {
            let healthy = health.ids(members);
            let applies_from = |from: u64| match need {
                Need::Election => true,
                Need::NoElection { recovery_ns, .. } => {
                    let has_recovered =
                        health.is_since_start(period) || from - period.from >= recovery_ns;
                    let writer = answered.get(&from).copied().flatten();
                    let is_recent = |at: &u64| *at <= from && from - at < recovery_ns;
                    has_recovered
                        && !failovers.iter().any(is_recent)
                        && writer.is_some_and(|writer| healthy.contains(&writer))
                }
            };

            // Each acknowledgement ends one wait and begins the next.
            let within = answered.range(period.from + 1..period.to).map(|(at, _)| *at);
            let mut from = period.from;
            for to in within.chain([period.to]) {
                if applies_from(from)
                    && let Some(gap) = waited(&wanted, Span { from, to })
                    && gap.waited_ns > 0
                {
                    gaps.push(Gap { shard, healthy: healthy.clone(), ..gap });
                }
                from = to;
            }
        }

        Ok(gaps)
    }

    fn violated(&self, gap: &Gap, bound: &Availability<'e>, need: Need) -> Verdict {
        let (limit, limit_ns) = match need {
            Need::Election => ("the limit", bound.timeout_ns),
            Need::NoElection { steady_ns, .. } => ("the limit with a healthy writer", steady_ns),
        };
        let Gap { shard, from_ns, to_ns, waited_ns, healthy } = gap;
        let healthy = node_names(healthy);
        let why = format!(
            "no write to shard {shard} succeeded from {} to {} ms, although {healthy} \
             stayed healthy; clients waited {} ms, and {limit} is {} ms",
            Milliseconds(*from_ns),
            Milliseconds(*to_ns),
            Milliseconds(*waited_ns),
            Milliseconds(limit_ns),
        );

        let since = self.records.conditions.iter().rfind(|event| event.time <= *from_ns).copied();

        let is_within = |write: &&Operation| {
            let Span { from, to } = self.wanted(write);
            from < *to_ns && to > *from_ns
        };
        let first = self.of(*shard).find(is_within);
        let last = self.of(*shard).filter(is_within).last();
        let events = since.into_iter().chain([bound.event]);
        self.history.violation(why, events, first.into_iter().chain(last))
    }
}

/// The times at which another node became the writer of a shard.
fn failovers(records: &[Configuration<'_>]) -> Vec<u64> {
    let mut with_writer: Vec<_> = records.iter().filter(|record| record.writer.is_some()).collect();
    with_writer.sort_by_key(|record| (record.epoch, record.event.time));
    with_writer.dedup_by_key(|record| record.writer);
    with_writer.iter().skip(1).map(|record| record.event.time).collect()
}

/// The time since which a shard owns a slot, if its newest record at a time says that it does.
fn owned_since(records: &[Configuration<'_>], slot: u32, at: u64) -> Option<u64> {
    let known = || records.iter().filter(|record| record.event.time <= at);
    known().max_by_key(|record| record.epoch).filter(|newest| newest.owns(slot))?;

    // The slot may have left the shard and come back.
    let lacked_in = known().filter(|record| !record.owns(slot)).map(|record| record.epoch).max();
    known()
        .filter(|record| record.owns(slot) && Some(record.epoch) >= lacked_in)
        .map(|record| record.event.time)
        .min()
}

/// Joins the spans that touch. They must be sorted.
fn merged(spans: &[Span]) -> Vec<Span> {
    let mut merged: Vec<Span> = Vec::new();
    for span in spans {
        match merged.last_mut() {
            Some(last) if last.to >= span.from => last.to = last.to.max(span.to),
            _ => merged.push(*span),
        }
    }
    merged
}

/// The part of a window that the spans cover; `None` if they cover nothing of it. The caller sets
/// the shard and the members.
fn waited(spans: &[Span], window: Span) -> Option<Gap> {
    let first = spans.partition_point(|span| span.to <= window.from);
    let within = spans[first..].iter().take_while(|span| span.from < window.to);

    let mut gap: Option<Gap> = None;
    for span in within {
        let from_ns = span.from.max(window.from);
        let to_ns = span.to.min(window.to);
        let gap =
            gap.get_or_insert(Gap { shard: 0, from_ns, to_ns, waited_ns: 0, healthy: Vec::new() });
        gap.to_ns = to_ns;
        gap.waited_ns += to_ns - from_ns;
    }
    gap
}
