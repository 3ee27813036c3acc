//! Which checks a run of a scenario has, and which promises of its system they leave out.

use std::collections::BTreeMap;

use checker::maelstrom::Promise;
use checker::outcome::Data;
use checker::{Consistency, Guarantee, Verdict};

use super::{Fault, MachineFault, Scenario, Target, Transport};
use crate::spec::system::Serves;
use crate::workload::Check;
use crate::workload::check::{Claims, Judge, SilentCut};
use crate::workload::limits::PROGRESS;

impl Scenario {
    /// The checks of a run, in the order in which they are reported.
    #[must_use]
    pub fn checks(&self) -> Vec<Check> {
        let mut checks: Vec<Check> = self.judges().iter().map(|judge| judge.check).collect();

        // Checks of the nodes' state cover these, too.
        if !self.profile().checks_node_state {
            checks.extend([Check::ONE_LEADER_PER_TERM, Check::ASSERTIONS]);
            // A script may hold just the operations that a fault must refuse.
            if self.workload.script.is_empty() && self.command().is_none() {
                checks.push(PROGRESS);
            }
        }

        checks.extend(self.limits.checks());
        checks
    }

    /// The checks of the workload, and those of its final reads.
    pub(crate) fn judges(&self) -> Vec<Judge> {
        let kind = &self.workload.kind;
        let claims = self.claims();
        let mut judges = kind.checks(&claims);

        // Nothing is worse than a loss, so it is reported first.
        if kind.data() != Data::Nothing {
            let loss = match judges.iter().position(|judge| judge.check == Guarantee::NoLostWrite) {
                Some(index) => judges.remove(index),
                None => Judge::no_lost_write(kind.data()),
            };
            judges.insert(0, loss);
        }

        if self.checks_answers_again() {
            judges.push(self.answers_again());
        }
        judges
    }

    /// Whether a run has the check `answers_again`. The simulator looks into its nodes instead.
    pub(crate) fn checks_answers_again(&self) -> bool {
        !self.profile().checks_node_state && self.command().is_none()
    }

    /// The check `answers_again`, with a hint: a server that refuses reads may simply be a
    /// follower, and only its file can say so.
    fn answers_again(&self) -> Judge {
        let client = self.variant().client();
        let has_events = self.variant().events.is_some();
        let may_be_intended = client.run.is_some() && client.serves.is_none() && !has_events;
        // With events, a read that fails need not name its node.
        let is_by_session = client.serves == Some(Serves::Leader) || has_events;
        let sessions = self.sessions();

        Judge::new(Promise::AnswersAgain, move |recorded| {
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
        let system = self.variant();

        // An isolation level in [expect] overrides the strongest one that the system promises.
        let stated = self.expect.get(&self.variant).into_iter().flat_map(|stated| stated.keys());
        let stronger =
            |one: Consistency, other: Consistency| if other.implies(one) { other } else { one };
        let promised = self.named_promises().filter_map(Check::level).reduce(stronger);
        let level = stated.copied().find_map(Check::level).or(promised).unwrap_or_default();

        let promises_real_time_order = self.promises_everything() || self.names_real_time_order();
        let drifts = self.faults.iter().map(|scheduled| match scheduled.fault {
            Fault::Machine(_, MachineFault::Clock { drift_ppm, .. }) => drift_ppm,
            _ => 0,
        });

        let silent_cuts = (0..)
            .zip(&self.faults)
            .filter_map(|(index, scheduled)| Some((index, self.silent_cut(&scheduled.fault)?)));

        Claims {
            recovery: self.workload.recovery_timeout + system.settle.0,
            silent_cuts: silent_cuts.collect(),
            sessions: self.sessions(),
            has_real_time_order: promises_real_time_order,
            drift_ppm: drifts.fold(0, i64::max),
            level,
            forbids_stale_reads: promises_real_time_order && system.client().stale != Some(true),
            has_events: system.events.is_some(),
            has_cas: self.workload.mix.cas > 0,
        }
    }

    /// The connections that a fault may end without a word to their clients.
    fn silent_cut(&self, fault: &Fault) -> Option<SilentCut> {
        if matches!(self.profile().transport, Transport::Routed) {
            return None;
        }

        let targets: Vec<Target> = fault.targets().into_iter().flat_map(|group| group.0).collect();
        match fault {
            // The kernel lives on, and tells the other side.
            Fault::Kill(_) | Fault::Pause(_) => None,
            _ if fault.cuts_power() => {
                // A service may be a proxy, and a client that seeks the leader may be anywhere.
                let is_direct = self.variant().serves() == Serves::All
                    && targets.iter().all(|target| target.is_node());
                Some(if is_direct { SilentCut::OfTargets } else { SilentCut::OfAll })
            }
            _ => targets.contains(&Target::Clients).then_some(SilentCut::OfAll),
        }
    }

    /// The promises in the system file on which a run gives no verdict.
    #[must_use]
    pub fn unchecked_promises(&self) -> Vec<Check> {
        let checks = self.checks();
        let is_checked = |promise: &Check| checks.iter().any(|check| check.covers(*promise));
        self.named_promises().filter(|promise| !is_checked(promise)).collect()
    }

    /// The promises in the system file, if neither they nor the scenario ask for any check of the
    /// workload. Such a run could not fail.
    pub(crate) fn uncheckable_promises(&self) -> Option<Vec<Check>> {
        let promises: Vec<Check> = self.named_promises().collect();
        let counts = |judge: &Judge| !judge.check.is_required() && self.is_promised(judge.check);
        let can_fail = self.expect.contains_key(&self.variant) || self.judges().iter().any(counts);

        // A simulator also runs variants that promise little, to show what they break.
        let is_refused = !promises.is_empty() && !can_fail && !self.profile().is_built_in;
        is_refused.then_some(promises)
    }

    /// Whether the system promises that a check holds, by its name or by a stronger promise.
    pub(super) fn is_promised(&self, check: Check) -> bool {
        let system = self.variant();

        // Where `recovery` is checked, a variant may be known to stay stuck, and leave it out.
        let has_recovery = system.events.is_some() && self.workload.kind.data() == Data::Registers;
        if has_recovery && check == Check::from(Promise::AnswersAgain) {
            return self.is_promised(Guarantee::Recovery.into());
        }

        check.is_required()
            || check.is_custom()
            || check == Check::EXIT_CODE
            || self.is_promised_by_name(check)
            || self.named_promises().any(|promise| promise.implies(check))
    }

    /// Whether the system promises a check itself, and not only a stronger one.
    pub(crate) fn is_promised_by_name(&self, check: Check) -> bool {
        self.promises_everything() || self.named_promises().any(|promise| promise == check)
    }

    /// Whether the system file has no list of promises for the workload.
    fn promises_everything(&self) -> bool {
        self.variant().promises.iter().all(|promises| promises.of(&self.workload.kind).is_none())
    }

    /// The promises that the system file lists for the workload.
    fn named_promises(&self) -> impl Iterator<Item = Check> {
        let list = self.variant().promises.as_ref().and_then(|all| all.of(&self.workload.kind));
        list.into_iter().flatten().map(|promise| *promise.get_ref())
    }

    /// Whether it lists a promise under which no read is stale.
    fn names_real_time_order(&self) -> bool {
        self.named_promises()
            .any(|promise| matches!(promise.name(), "linearizable" | "strict-serializable"))
    }

    /// Whether a final read may lack data that the node is about to get.
    pub(crate) fn may_be_stale(&self) -> bool {
        let system = self.variant();
        system.client().stale.unwrap_or(system.events.is_none() && !self.names_real_time_order())
    }
}
