//! Which checks a run of a scenario has, and which promises of its system they leave out.

use std::collections::BTreeMap;

use checker::maelstrom::Promise;
use checker::outcome::Data;
use checker::{Guarantee, Verdict};

use super::{
    Expectation, Fault, MachineFault, Profile, Promises, ScheduledFault, Sessions, Target,
    Topology, Transport,
};
use crate::spec::system::Serves;
use crate::workload::Check;
use crate::workload::check::{Checker, Claims, SilentCut};
use crate::workload::limits::{Limits, PROGRESS};
use crate::workload::settings::WorkloadSettings;

/// Selects the checks of a run.
pub struct Checks<'a> {
    pub(crate) promises: Promises<'a>,
    pub(crate) workload: &'a WorkloadSettings,
    pub(crate) faults: &'a [ScheduledFault],
    pub(crate) limits: Limits,
    pub(crate) sessions: Sessions,
    pub(crate) profile: Profile,
    pub(crate) topology: Topology<'a>,
}

impl Checks<'_> {
    /// The checks of a run, in the order in which they are reported.
    #[must_use]
    pub fn all(&self) -> Vec<Check> {
        let mut checks: Vec<Check> = self.checkers().iter().map(|checker| checker.check).collect();

        // Checks of the nodes' state cover these, too.
        if !self.profile.checks_node_state {
            checks.extend([Check::ONE_LEADER_PER_TERM, Check::ASSERTIONS]);
            // A script may hold just the operations that a fault must refuse.
            if self.workload.script.is_empty() && self.workload.kind.command().is_none() {
                checks.push(PROGRESS);
            }
        }

        checks.extend(self.has_majority_serves().then_some(Check::MAJORITY_SERVES));
        checks.extend(self.limits.checks());
        checks
    }

    /// The checks of the workload, and those of its final reads.
    pub fn checkers(&self) -> Vec<Checker> {
        let kind = &self.workload.kind;
        let claims = self.claims();
        let mut checkers = kind.checks(&claims);

        // Nothing is worse than a loss, so it is reported first.
        if kind.data() != Data::Nothing {
            let loss =
                match checkers.iter().position(|checker| checker.check == Guarantee::NoLostWrite) {
                    Some(index) => checkers.remove(index),
                    None => Checker::no_lost_write(kind.data()),
                };
            checkers.insert(0, loss);
        }

        if self.has_answers_again() {
            checkers.push(self.answers_again());
        }
        checkers
    }

    /// Whether a run has the check `answers_again`. The simulator looks into its nodes instead.
    pub(crate) fn has_answers_again(&self) -> bool {
        !self.profile.checks_node_state && self.workload.kind.command().is_none()
    }

    /// Whether a run has the check `majority_serves`. Many correct systems need more than a
    /// majority, so it takes a promise by name. Stdio nodes make it with a parameter.
    #[must_use]
    pub fn has_majority_serves(&self) -> bool {
        let check = Check::MAJORITY_SERVES;
        let is_promised = self.promises.named().any(|promise| promise == check)
            || self.topology.parameter(check.name()) == Some(&true.into());
        is_promised && self.has_answers_again() && self.topology.shards() == 1
    }

    /// The check `answers_again`, with a hint: a server that refuses reads may simply be a
    /// follower, and only its file can say so.
    fn answers_again(&self) -> Checker {
        let client = self.promises.variant.client();
        let has_events = self.promises.variant.events.is_some();
        let may_be_intended = client.run.is_some() && client.serves.is_none() && !has_events;
        // With events, a read that fails need not name its node.
        let is_by_session = client.serves == Some(Serves::Leader) || has_events;
        let sessions = self.sessions.count();

        Checker::new(Promise::AnswersAgain, move |recorded| {
            // A node that has lost its office meanwhile need not answer, if its successor has.
            let reads = recorded.history.operations().iter().filter(|read| read.is_final());
            let last_reads: BTreeMap<_, _> =
                reads.map(|read| (read.process() % sessions, read)).collect();
            if is_by_session && last_reads.values().all(|read| read.is_ok()) {
                return Ok(Verdict::Holds);
            }

            let mut verdict = recorded.check(&Promise::AnswersAgain)?;
            if let Verdict::Violated(evidence) = &mut verdict
                && may_be_intended
            {
                evidence.why +=
                    "; if only the leader serves reads, add serves = \"leader\" to [client]";
            }
            Ok(verdict)
        })
    }

    /// The facts about the system and the scenario from which a workload selects its checks.
    pub(crate) fn claims(&self) -> Claims {
        let system = self.promises.variant;

        let promises_real_time_order = self.promises.has_real_time_order();
        let drifts = self.faults.iter().map(|scheduled| match scheduled.fault {
            Fault::Machine(_, MachineFault::Clock { drift_ppm, .. }) => drift_ppm,
            _ => 0,
        });

        let silent_cuts = (0..)
            .zip(self.faults)
            .filter_map(|(index, scheduled)| Some((index, self.silent_cut(&scheduled.fault)?)));

        Claims {
            recovery: self.workload.usual_recovery() + system.settle.0,
            has_deadline: self.workload.recovery_timeout.is_some(),
            silent_cuts: silent_cuts.collect(),
            sessions: self.sessions.count(),
            has_real_time_order: promises_real_time_order,
            drift_ppm: drifts.fold(0, i64::max),
            level: self.promises.level(),
            forbids_stale_reads: promises_real_time_order && system.client().stale != Some(true),
            has_events: system.events.is_some(),
            has_cas: self.workload.mix.cas > 0,
        }
    }

    /// The connections that a fault may end without a word to their clients.
    fn silent_cut(&self, fault: &Fault) -> Option<SilentCut> {
        if matches!(self.profile.transport, Transport::Routed) {
            return None;
        }

        let targets: Vec<Target> = fault.targets().into_iter().flat_map(|group| group.0).collect();
        match fault {
            // The kernel lives on, and tells the other side.
            Fault::Kill(_) | Fault::Pause(_) => None,
            _ if fault.cuts_power() => {
                // A service may be a proxy, and a client that seeks the leader may be anywhere.
                let is_direct = self.promises.variant.serves() == Serves::All
                    && targets.iter().all(|target| target.is_node());
                Some(if is_direct { SilentCut::OfTargets } else { SilentCut::OfAll })
            }
            _ => targets.contains(&Target::Clients).then_some(SilentCut::OfAll),
        }
    }

    /// Whether nothing is expected beyond what every system must do.
    #[must_use]
    pub fn promise_nothing(&self) -> bool {
        let is_open = |check: Check| self.promises.expected(check) == Expectation::Any;
        self.all().into_iter().all(|check| check.is_required() || is_open(check))
    }

    /// The promises in the system file on which a run gives no verdict.
    #[must_use]
    pub fn unchecked_promises(&self) -> Vec<Check> {
        let checks = self.all();
        let is_checked = |promise: &Check| checks.iter().any(|check| check.covers(*promise));
        self.promises.named().filter(|promise| !is_checked(promise)).collect()
    }

    /// The promises in the system file, if neither they nor the scenario ask for any check of the
    /// workload. Such a run could not fail.
    pub fn uncheckable_promises(&self) -> Option<Vec<Check>> {
        let promises: Vec<Check> = self.promises.named().collect();
        let counts =
            |checker: &Checker| !checker.check.is_required() && self.promises.has(checker.check);
        let can_fail = self.promises.stated.is_some()
            || self.has_majority_serves()
            || self.checkers().iter().any(counts);

        // A simulator also runs variants that promise little, to show what they break.
        let is_refused = !promises.is_empty() && !can_fail && !self.profile.is_built_in;
        is_refused.then_some(promises)
    }
}
