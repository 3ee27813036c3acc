//! The workload `lock`: clients take locks with leases, and update a resource while they hold them.
//!
//! ```text
//!  lock ──► granted ═══ works, or is paused ═══► unlock
//!   └────────── the lease is certain ──────┘
//! ```
//!
//! Some holders pause for longer than their lease, as in a long garbage collection. The lock then
//! passes on without their knowledge, and only a fencing token can protect the resource (Kleppmann,
//! "How to do distributed locking", 2016). The resource exists only in the check: a holder reads it
//! at the grant, and writes it right before the unlock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use checker::registry::Entry;
use checker::text::seconds;
use checker::{Evidence, History, Operation, Value, Verdict};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::check::{Check, Checker, Claims, Recovery, RunRecord, calls_of, end_of};
use super::protocol::{Key, Message};
use super::settings::{ClientCapabilities, Setting};
use super::{Completion, Definition, Function, Generator, Invocation, Shared};
use crate::fault_event::FaultPeriods;
use crate::units::nanoseconds;

const LEASE: Duration = Duration::from_secs(2);

/// A holder does not rely on the very end of its lease, since servers round their times.
const MARGIN: Duration = Duration::from_millis(50);

/// One in this many holders pauses, for up to three leases.
const PAUSED_ONE_IN: u32 = 6;

/// Number of unlocks in a row after which a delayed request may happen to take the lock.
const COINCIDENCES_MAX: usize = 3;

const LOCK: Function = Function::writing("lock");
const UNLOCK: Function = Function::writing("unlock");

const MESSAGES: &[Message] = &[
    Message::new(LOCK, &["owner", "lease_ms"]).with_key(Key::Text).returning(
        "granted",
        "the fencing token as an integer; true without tokens; or false if the lock is taken",
        |_, granted| matches!(granted, Value::Bool(_) | Value::Int(_)).then(|| granted.clone()),
    ),
    Message::new(UNLOCK, &["owner"]).with_key(Key::Text),
];

const KLEPPMANN: &str = "Kleppmann, How to do distributed locking (2016).";
const LEASES: &str = "Gray and Cheriton, Leases (SOSP 1989).";
const NEEDS: &str = "A run of the workload lock, in which a lock was granted.";

const EXCLUSIVE_LEASES: Entry = Entry {
    name: "exclusive_leases",
    summary: "A lock is not granted while another client's lease lasts.",
    definition: "A client certainly holds a lock from the grant until it unlocks, or until the \
        lease has passed since its request. No two such periods overlap. Leases rely on clocks, \
        so drift shortens them. A step of the wall clock excuses nothing: a server can count \
        them on its monotonic clock.",
    source: LEASES,
    needs: NEEDS,
    evidence: "Both grants.",
};

const FENCING_TOKENS: Entry = Entry {
    name: "fencing_tokens",
    summary: "Each grant of a lock has a higher token than those before it.",
    definition: "No two grants of a lock have the same token, and a request that begins after \
        another one was granted gets a higher one.",
    source: KLEPPMANN,
    needs: "A run of the workload lock, with a token in every grant.",
    evidence: "Both grants.",
};

const MUTUAL_EXCLUSION: Entry = Entry {
    name: "mutual_exclusion",
    summary: "The lock protects a resource, even if its holder is paused.",
    definition: "Each holder reads a resource at the grant, and writes it before the unlock. The \
        resource refuses a token below the highest that it has seen. No write may overwrite one \
        that its client has not read. A lock with leases and without tokens cannot keep this.",
    source: KLEPPMANN,
    needs: NEEDS,
    evidence: "The grants and the unlocks of both holders.",
};

const LEASES_EXPIRE: Entry = Entry {
    name: "leases_expire",
    summary: "No lock stays taken for ever.",
    definition: "After the workload, which leaves some locks taken, each lock is granted again \
        within `recovery_timeout`.",
    source: LEASES,
    needs: NEEDS,
    evidence: "The last refused request.",
};

const UNLOCK_RELEASES: Entry = Entry {
    name: "unlock_releases",
    summary: "A lock is free once its holder has unlocked it.",
    definition: "After an acknowledged unlock, the lock is not refused twice while nobody else \
        holds it or asks for it. Each request without an outcome may have taken the lock, and so \
        excuses this once, up to three times in a row. The time of a fault, and the second after \
        it, is not judged.",
    source: LEASES,
    needs: NEEDS,
    evidence: "The grant, its unlock, and both refusals.",
};

pub(super) struct Lock;

impl Definition for Lock {
    fn name(&self) -> &'static str {
        "lock"
    }

    fn summary(&self) -> &'static str {
        "Take locks with leases and fencing tokens, and pause while holding them"
    }

    fn messages(&self) -> &'static [Message] {
        MESSAGES
    }

    fn settings(&self, _: &ClientCapabilities) -> &'static [Setting] {
        &[Setting::Keys]
    }

    fn default_keys(&self) -> u32 {
        2
    }

    fn readiness(&self, _: &ClientCapabilities) -> Invocation {
        Invocation::new(UNLOCK, Some("ready"), 0)
    }

    fn generator(&self, shared: Arc<Shared>, _: bool) -> Box<dyn Generator> {
        let keys = shared.settings.key_names(false);
        Box::new(Locker { shared, keys, unlock: None, is_final: false })
    }

    fn has_final_reads(&self) -> bool {
        true
    }

    fn checks(&self, claims: &Claims) -> Vec<Checker> {
        // A server whose clock runs fast ends a lease early.
        let lease = (LEASE - MARGIN).div_f64(1.0 + claims.drift_ppm as f64 / 1e6);

        vec![
            Checker::new(Check::of(&EXCLUSIVE_LEASES), move |recorded| {
                Ok(of_each_lock(recorded.history, |grants| exclusive_leases(grants, lease)))
            }),
            Checker::new(Check::of(&FENCING_TOKENS), |recorded| {
                let mut results =
                    recorded.history.operations().iter().filter_map(Operation::output);
                if results.any(|granted| *granted == Value::Bool(true)) {
                    return Ok(Verdict::unknown("a lock was granted without a token"));
                }
                Ok(of_each_lock(recorded.history, fencing_tokens))
            }),
            Checker::new(Check::of(&MUTUAL_EXCLUSION), |recorded| {
                Ok(of_each_lock(recorded.history, mutual_exclusion))
            }),
            Checker::new(Check::of(&LEASES_EXPIRE), |recorded| Ok(leases_expire(recorded.history))),
            Checker::new(Check::of(&UNLOCK_RELEASES), |recorded| Ok(unlock_releases(recorded))),
        ]
    }

    fn late_answer(&self, history: &History, recovery: Recovery) -> Option<Evidence> {
        // A lease from the time of the faults may run out first.
        let recovery = Recovery { due_at: recovery.due_at + nanoseconds(LEASE), ..recovery };

        grants(history).into_keys().find_map(|key| {
            let requests = calls_of(history, LOCK).filter(|lock| {
                history.key(lock) == key && end_of(lock) > recovery.healed_at && !lock.is_failed()
            });
            let is_refused = |lock: &&Operation| lock.output() == Some(&Value::Bool(false));
            let last = recovery.overdue(requests.take_while(is_refused))?;

            let why =
                format!("lock {} was still taken {}", key.name(), recovery.after_faults(last));
            Some(history.evidence(why, [last]))
        })
    }

    fn explanations(&self) -> &'static [Entry] {
        &[EXCLUSIVE_LEASES, FENCING_TOKENS, MUTUAL_EXCLUSION, LEASES_EXPIRE, UNLOCK_RELEASES]
    }
}

fn is_granted(result: &Value) -> bool {
    matches!(result, Value::Bool(true) | Value::Int(_))
}

/// Takes a lock, and releases it with its next operation.
struct Locker {
    shared: Arc<Shared>,
    /// The locks. In the end, those that it has still to get.
    keys: Vec<String>,
    /// The request that releases the lock which it holds.
    unlock: Option<Invocation>,
    is_final: bool,
}

impl Locker {
    fn lock(&self, key: &str) -> Invocation {
        Invocation::new(LOCK, Some(key), [self.shared.next_value(), LEASE.as_millis() as i64])
    }
}

impl Generator for Locker {
    fn pause(&mut self, rng: &mut StdRng) -> Duration {
        let is_paused = self.unlock.is_some() && rng.random_ratio(1, PAUSED_ONE_IN);
        if is_paused { rng.random_range(LEASE / 2..3 * LEASE) } else { Duration::ZERO }
    }

    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        let key = &self.keys[rng.random_range(0..self.keys.len())];
        self.unlock.take().unwrap_or_else(|| self.lock(key))
    }

    fn observe(&mut self, invocation: &Invocation, completion: &Completion) {
        if let Some((owner, _)) = invocation.value.as_pair()
            && is_granted(&completion.value)
        {
            self.unlock = Some(Invocation::new(UNLOCK, invocation.key.as_deref(), owner.clone()));
            if self.is_final
                && let Some(index) =
                    self.keys.iter().position(|key| Some(key) == invocation.key.as_ref())
            {
                self.keys.remove(index);
            }
        }
    }

    fn follow_up(&mut self) -> Option<Invocation> {
        self.unlock.take_if(|_| self.is_final)
    }

    fn final_reads(&mut self, _: &[String]) -> Vec<Invocation> {
        // Taking one lock again and again shows whether an unlock frees it. The first time may be
        // too close to a fault.
        if !self.is_final {
            let key = self.keys[0].clone();
            self.keys.extend(vec![key; COINCIDENCES_MAX + 2]);
        }

        self.is_final = true;
        self.further_reads()
    }

    fn further_reads(&mut self) -> Vec<Invocation> {
        self.keys.iter().map(|key| self.lock(key)).collect()
    }
}

/// A lock that a client has got.
struct Grant<'h> {
    lock: &'h Operation,
    unlock: Option<&'h Operation>,
    token: Option<i64>,
    /// The time at which the client learned of it, in nanoseconds.
    time: u64,
}

/// Two grants that contradict each other.
struct Conflict<'g> {
    why: String,
    grants: [&'g Grant<'g>; 2],
}

/// Checks a rule for each lock. `rule` gets the grants of one lock, in the order of their times.
fn of_each_lock(
    history: &History,
    rule: impl for<'g> Fn(&'g [Grant<'g>]) -> Option<Conflict<'g>>,
) -> Verdict {
    let locks = grants(history);
    for (key, grants) in &locks {
        if let Some(Conflict { why, grants }) = rule(grants) {
            let operations = grants.iter().flat_map(|grant| [Some(grant.lock), grant.unlock]);
            let why = format!("lock {}: {why}", key.name());
            return Verdict::Violated(history.evidence(why, operations.flatten()));
        }
    }

    if locks.is_empty() { Verdict::unknown("no lock was granted") } else { Verdict::Holds }
}

/// The grants of each lock, in the order of their times.
fn grants(history: &History) -> BTreeMap<&Value, Vec<Grant<'_>>> {
    // Each request has a new owner, which therefore identifies its unlock.
    let unlocks: BTreeMap<_, _> =
        calls_of(history, UNLOCK).map(|unlock| (unlock.input(), unlock)).collect();

    let mut locks: BTreeMap<_, Vec<Grant<'_>>> = BTreeMap::new();
    for lock in calls_of(history, LOCK).filter(|lock| lock.output().is_some_and(is_granted)) {
        locks.entry(history.key(lock)).or_default().push(Grant {
            lock,
            unlock: lock.input().as_pair().and_then(|(owner, _)| unlocks.get(owner).copied()),
            token: lock.output().and_then(Value::as_i64),
            time: lock.completion().map_or(0, |completion| completion.time),
        });
    }

    for grants in locks.values_mut() {
        grants.sort_by_key(|grant| grant.time);
    }
    locks
}

impl Grant<'_> {
    /// The time until which the client may rely on the lock. The server has begun to count the
    /// lease at some time after the request.
    fn certain_until(&self, lease: Duration) -> u64 {
        let expiry = self.lock.invocation().time + nanoseconds(lease);
        self.unlock.map_or(expiry, |unlock| expiry.min(unlock.invocation().time))
    }
}

/// Finds a grant that came while another client certainly held the lock.
fn exclusive_leases<'g>(grants: &'g [Grant<'g>], lease: Duration) -> Option<Conflict<'g>> {
    let is_certain = |grant: &&Grant<'_>| {
        let period = grant.lock.invocation().time..grant.certain_until(lease);
        period.contains(&grant.time)
    };

    let certain: Vec<_> = grants.iter().filter(is_certain).collect();
    let &[first, second] =
        certain.array_windows().find(|[first, second]| second.time < first.certain_until(lease))?;

    let why = format!(
        "{} got it at {}, but {} held it from {} to {}, within its lease",
        second.lock.client(),
        seconds(second.time),
        first.lock.client(),
        seconds(first.time),
        seconds(first.certain_until(lease))
    );
    Some(Conflict { why, grants: [first, second] })
}

/// Finds two grants whose tokens are equal, or contradict their order in time.
fn fencing_tokens<'g>(grants: &'g [Grant<'g>]) -> Option<Conflict<'g>> {
    let mut by_token: Vec<_> = grants.iter().filter(|grant| grant.token.is_some()).collect();
    by_token.sort_by_key(|grant| grant.token);

    // Of the grants with lower tokens, the one whose request began last.
    let mut latest = *by_token.first()?;
    for &[previous, grant] in by_token.array_windows() {
        let token = grant.token?;
        if previous.token == grant.token {
            let why = format!("two grants have the token {token}");
            return Some(Conflict { why, grants: [previous, grant] });
        }
        if grant.lock.precedes(latest.lock) {
            let why = format!("the token went back from {token} to {}", latest.token?);
            return Some(Conflict { why, grants: [grant, latest] });
        }

        if grant.lock.invocation().time > latest.lock.invocation().time {
            latest = grant;
        }
    }
    None
}

/// Replays the reads and writes of the resource, and finds a lost update.
fn mutual_exclusion<'g>(grants: &'g [Grant<'g>]) -> Option<Conflict<'g>> {
    let write_of = |grant: &'g Grant<'g>| Some((grant.unlock?.invocation().time, grant));
    let mut writes: Vec<_> = grants.iter().filter_map(write_of).collect();
    writes.sort_by_key(|(time, _)| *time);

    let mut reads = grants.iter().peekable();
    let mut highest_token = None;
    let mut last_write: Option<(u64, &Grant<'_>)> = None;

    for (time, grant) in writes {
        while let Some(read) = reads.next_if(|read| read.time <= time) {
            highest_token = highest_token.max(read.token);
        }
        if grant.token.is_some() && grant.token < highest_token {
            continue; // The resource refuses the write.
        }

        if let Some((other_time, other)) = last_write.filter(|(time, _)| grant.time < *time) {
            let why = format!(
                "{} read the resource at {} and wrote it at {}, over the update of {} at {}; no \
                 fencing token told them apart",
                grant.lock.client(),
                seconds(grant.time),
                seconds(time),
                other.lock.client(),
                seconds(other_time)
            );
            return Some(Conflict { why, grants: [other, grant] });
        }
        last_write = Some((time, grant));
    }
    None
}

/// Checks that each lock was granted again after the workload.
fn leases_expire(history: &History) -> Verdict {
    let mut attempts: BTreeMap<_, Vec<&Operation>> = BTreeMap::new();
    for lock in history.operations().iter().filter(|lock| lock.is_final() && lock.is_ok()) {
        attempts.entry(history.key(lock)).or_default().push(lock);
    }
    if attempts.is_empty() {
        return Verdict::unknown("no final request for a lock was answered");
    }

    for (key, locks) in attempts {
        if !locks.iter().any(|lock| lock.output().is_some_and(is_granted)) {
            let why = format!("lock {}: nobody got it after the workload", key.name());
            return Verdict::Violated(history.evidence(why, locks.last().copied()));
        }
    }
    Verdict::Holds
}

/// Checks that no lock stays taken after its unlock.
fn unlock_releases(&RunRecord { history, events, .. }: &RunRecord<'_>) -> Verdict {
    let faults = FaultPeriods::of(events);
    let locks = grants(history);

    for (key, grants) in &locks {
        let requests: Vec<_> =
            calls_of(history, LOCK).filter(|lock| history.key(lock) == *key).collect();
        let mut excused = 0;

        for grant in grants {
            let Some(unlock) = grant.unlock.filter(|unlock| unlock.is_ok()) else { continue };

            // A client that waits in line may give up once, because the server is slow.
            let mut refusals = needless_refusals(grant.lock, unlock, &requests);
            let Some((first, second)) = refusals.next().zip(refusals.next()) else {
                excused = 0;
                continue;
            };
            if faults.disturb(grant.lock, second, FaultPeriods::LAG) {
                continue;
            }

            let may_hold =
                |lock: &&&Operation| !lock.is_ok() && !lock.is_failed() && !second.precedes(lock);
            if excused < requests.iter().filter(may_hold).count().min(COINCIDENCES_MAX) {
                excused += 1;
                continue;
            }

            let why = format!(
                "lock {}: {} unlocked it at {}, but at {} it was still refused",
                key.name(),
                unlock.client(),
                seconds(unlock.invocation().time),
                seconds(second.invocation().time)
            );
            return Verdict::Violated(history.evidence(why, [grant.lock, unlock, first, second]));
        }
    }

    if locks.is_empty() { Verdict::unknown("no lock was granted") } else { Verdict::Holds }
}

/// The refusals that follow the unlock of a grant, and that no other answered request explains.
/// `requests` are those for this lock, in the order in which they began.
fn needless_refusals<'h>(
    granted: &Operation,
    unlock: &Operation,
    requests: &[&'h Operation],
) -> impl Iterator<Item = &'h Operation> {
    let is_grant = |request: &Operation| request.output().is_some_and(is_granted);

    // A later grant may hold the lock. A request that fails may hold a part of it while it lasts,
    // as in Redlock.
    let explains = move |other: &Operation, refusal: &Operation| {
        let over_before = if is_grant(other) { granted } else { refusal };
        (other.is_ok() || other.is_failed())
            && ![granted.input(), refusal.input()].contains(&other.input())
            && end_of(other) >= over_before.invocation().time
            && !other.precedes(over_before)
            && !refusal.precedes(other)
    };

    requests[requests.partition_point(|request| !unlock.precedes(request))..]
        .iter()
        .copied()
        .take_while(move |request| !is_grant(request))
        .filter(move |request| {
            request.is_ok() && !requests.iter().any(|other| explains(other, request))
        })
}
