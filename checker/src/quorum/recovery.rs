//! Recovery: after the last fault heals, each shard accepts writes again within T.
//!
//! Once the last fault has healed (`healed`, with coordination up), a session writes a key of each
//! shard until that is `ok`, as the event `probe` describes. A shard has recovered in time if one
//! of these writes, invoked after `healed`, was `ok` no later than `within_ns` after it. If none
//! was, that is a violation as long as at least max(Q, E) voters of the newest configuration were
//! live, E = N − Q + 1: fewer can neither write nor elect.
//!
//! The `final_state` of each member shows whether it was live. Without one in that shard, the last
//! `links` event does. The verdict is `unknown` without `healed`, without a probe of the shard, or
//! if the session made no attempt in time. It is also `unknown` if the number of live voters was
//! too low or is not known.
//!
//! This is a liveness property with a bound, which makes Alpern and Schneider's *Defining liveness*
//! (1985) checkable: the partition is over, so an available service replies (Gilbert and Lynch
//! 2002).

use super::records::{Configuration, NodeEventIndex, Probe};
use crate::{
    history::{History, Operation, Session},
    node_events::NodeEvent,
    verdict::{Milliseconds, Verdict},
};

/// Checks recovery.
pub(crate) fn check(history: &History, records: &NodeEventIndex<'_>) -> Verdict {
    let Some(healed) = records.healed else {
        return Verdict::unknown(
            "the `healed` event is missing; it marks the end of the last fault",
        );
    };
    if records.probes.is_empty() {
        return Verdict::unknown("the `probe` event is missing; it sets the recovery timeout");
    }

    let probed = records
        .probes
        .iter()
        .map(|(&shard, probe)| Attempts { history, records, shard, healed, probe }.check());
    let unprobed = records
        .configured()
        .filter(|shard| !records.probes.contains_key(shard))
        .filter(|shard| !records.is_without_slots(*shard))
        .map(|shard| Verdict::unknown(format!("the `probe` event of shard {shard} is missing")));
    Verdict::of_all(probed.chain(unprobed))
}

/// Reason why a shard that accepts no write may still be correct.
#[derive(Debug, thiserror::Error)]
enum Exemption {
    #[error("no shard_record describes it")]
    NoRecord,
    #[error("no event shows which of its members were live")]
    LivenessUnknown,
    #[error("only {live} of the {needed} voters that it needs were live")]
    TooFewLive { live: usize, needed: usize },
}

/// The writes of one probe.
struct Attempts<'a, 'e> {
    history: &'a History,
    records: &'a NodeEventIndex<'e>,
    shard: u32,
    healed: &'e NodeEvent,
    probe: &'a Probe<'e>,
}

impl Attempts<'_, '_> {
    fn check(&self) -> Verdict {
        let deadline = self.healed.time.saturating_add(self.probe.within_ns);
        let attempts: Vec<&Operation> = self
            .history
            .operations()
            .iter()
            .filter(|operation| self.is_attempt(operation))
            .collect();

        let ok = attempts
            .iter()
            .copied()
            .filter(|attempt| attempt.is_ok())
            .min_by_key(|attempt| attempt.completed);
        let ended = ok.and_then(|ok| ok.completion);
        if ended.is_some_and(|ended| ended.time <= deadline) {
            return Verdict::Holds;
        }

        // The shard is to blame only if it was asked in time, and could have replied.
        let Probe { session, key, .. } = self.probe;
        let tried = attempts.iter().any(|attempt| attempt.invocation.time <= deadline);
        if !tried {
            return Verdict::unknown(format!(
                "client {session} did not try to write key {key} of shard {} in time, so its recovery \
                 is unknown",
                self.shard
            ));
        }
        if let Err(reason) = self.enough_live() {
            return Verdict::unknown(format!(
                "shard {} accepted no write in time, but {reason}",
                self.shard
            ));
        }

        self.violated(&attempts, ok)
    }

    fn is_attempt(&self, operation: &Operation) -> bool {
        let (Session::Named(session) | Session::Process(session)) = operation.session();
        operation.is_write()
            && session == self.probe.session
            && self.history.is_key(operation.key, self.probe.key)
            && operation.shard().is_none_or(|shard| shard == self.shard)
            && operation.invocation.index > Some(self.healed.index)
    }

    /// Checks that enough members were live for the shard to accept a write.
    fn enough_live(&self) -> Result<(), Exemption> {
        let Configuration { voters, write_quorum, election_quorum, .. } =
            self.records.newest(self.shard).ok_or(Exemption::NoRecord)?;
        let needed = *write_quorum.max(election_quorum);

        let mut states = self.records.final_states(self.shard).peekable();
        let live = if states.peek().is_some() {
            states.filter(|state| state.live && voters.contains(&state.node)).count()
        } else {
            let links = self.records.links.last().ok_or(Exemption::LivenessUnknown)?;
            voters.iter().filter(|voter| !links.down.contains(voter)).count()
        };

        if live < needed {
            return Err(Exemption::TooFewLive { live, needed });
        }
        Ok(())
    }

    fn violated(&self, attempts: &[&Operation], ok: Option<&Operation>) -> Verdict {
        let end = match ok.and_then(|ok| ok.completion) {
            Some(ended) => {
                let late = Milliseconds(ended.time.saturating_sub(self.healed.time));
                format!("the first write succeeded after {late} ms")
            }
            None if attempts.len() == 1 => "the only write did not succeed".to_owned(),
            None => format!("none of {} writes succeeded", attempts.len()),
        };
        let why = format!(
            "shard {} must accept a write to key {} within {} ms after the last fault, but \
             {end}",
            self.shard,
            self.probe.key,
            Milliseconds(self.probe.within_ns)
        );

        let first = attempts.first().copied();
        let last = attempts.last().copied();
        let shown = first.into_iter().chain(ok.or(last));
        self.history.violation(why, [self.healed, self.probe.event], shown)
    }
}
