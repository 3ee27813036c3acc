//! The scenario of a survey. It makes the system do, once each, what it otherwise does rarely.

use std::ops::Range;
use std::time::Duration;

use testbed::spec::scenario::{
    Action, Call, ConnectionFault, Dimension, Fault, FaultKind, GeneratedFaults, Pick, Point,
    Scenario, ScheduledFault, Side, Target,
};
use testbed::workload::limits::Limits;

use super::activities::{Activity, Stop};
use super::{CALM, STEPS, SURGE_RATE, TIMEOUT_MIN, load_factor};
use crate::pace::{self, DEADLINE, Failovers, VICTIMS_MAX};
use crate::repertoire::Repertoire;
use crate::victims;

/// The least and the most time that the others get to replace a victim.
const OUTAGE: Range<Duration> = Duration::from_secs(2)..Duration::from_secs(5);

/// The lengths of the surge, of the idle time, and of each command of an action.
const SURGE: Duration = Duration::from_secs(2);
const IDLE: Duration = Duration::from_secs(1);
const ACTION: Duration = Duration::from_secs(1);

/// Number of the replies of each service that are lost, and the time for each.
const LOST_REPLIES: u32 = 12;
const LOST_REPLY: Duration = Duration::from_millis(150);

/// The time in which short leases of jobs run out.
const REPAIR: Duration = Duration::from_secs(8);

/// A scenario, and what the system does when.
pub(super) struct Tour {
    pub(super) scenario: Scenario,
    pub(super) stops: Vec<Stop>,
    /// The times of the highest load, and of none.
    pub(super) surge: Range<Duration>,
    pub(super) idle: Range<Duration>,
    /// The time by which an application should have made up for its lost replies.
    pub(super) repaired_by: Duration,
}

impl Tour {
    /// The tour of a system whose failovers take these times.
    pub(super) fn new(scenario: &Scenario, repertoire: &Repertoire, failovers: &Failovers) -> Self {
        let mut first = Scenario { id: "survey".to_owned(), old_disks: true, ..scenario.clone() };
        first.workload.duration = CALM;
        first.workload.deadline = DEADLINE;
        first.workload.load.0.clear();
        first.generated = GeneratedFaults::after(&first);

        // Its load is not the one for which the scenario has bounds.
        first.limits = Limits::default();
        first = first.without_verdict_on_progress();

        // If it fails, a soak repeats it with patience.
        first.workload.recovery_timeout = Some(first.workload.usual_recovery().min(10 * CALM));

        let is_application = victims::is_application(scenario);
        if is_application {
            first.workload.duration = STEPS.end;
            // Some steps, such as filling a cache, need a key that has been written.
            first.workload.keys = first.workload.keys.min(3);
        }

        let mut tour = Self {
            scenario: first,
            stops: Vec::new(),
            surge: CALM..CALM,
            idle: CALM..CALM,
            repaired_by: STEPS.end,
        };
        tour.idle = tour.at_rate(0.0, IDLE);
        tour.pass(DEADLINE);

        let pace = pace::factor(scenario, failovers);
        let failover = failovers.get(&Target::ALL).map(|time| *time / pace);
        let outage = failover.map_or(OUTAGE.end, |time| (3 * time).clamp(OUTAGE.start, OUTAGE.end));
        tour.take_nodes_away(repertoire, outage);

        // Restarts would double the cost for an application, whose steps show without them.
        if is_application {
            tour.lose_replies(repertoire);
        } else {
            tour.wait_for_compaction(repertoire);
            victims::all(scenario).for_each(|hosts| tour.crash(repertoire, hosts));
        }

        // These come last, since nothing says what they leave behind.
        for kind in repertoire.kinds_at(scenario, Target::ALL) {
            tour.perform(kind);
        }
        tour
    }

    /// Cuts off the leader, or else each node that could be one. The last falls far behind.
    fn take_nodes_away(&mut self, repertoire: &Repertoire, outage: Duration) {
        let scenario = &self.scenario;
        let victims = if scenario.cluster.nodes == 1 {
            Vec::new()
        } else if scenario.variant().always_shows_leader() {
            vec![Target::shard(0, Pick::Leader)]
        } else if victims::is_application(scenario) {
            Vec::new() // Its nodes have no failovers to watch.
        } else {
            scenario
                .topology()
                .nodes()
                .take(VICTIMS_MAX)
                .map(|id| Target::Node(id as u16))
                .collect()
        };

        for &victim in &victims {
            let cut = Fault::Isolate { group: victim.into(), from: None };
            let choices = [cut, Fault::Pause(victim.into()), Fault::Kill(victim.into())];
            let has_surge = Some(&victim) == victims.last() && varies_load(repertoire);
            let length = if has_surge { outage + SURGE } else { outage };
            if !self.add_first_allowed(repertoire, victim, choices, length) {
                return;
            }

            self.stop(Activity::Failover, outage);
            if has_surge {
                self.surge = self.at_rate(SURGE_RATE, SURGE);
                self.note(Activity::Compaction, self.surge.clone());
            }
            self.stop(Activity::CatchUp, CALM);
        }
    }

    /// Gives a system without a victim its surge, and time for its periodic tasks.
    fn wait_for_compaction(&mut self, repertoire: &Repertoire) {
        if self.surge.is_empty() && varies_load(repertoire) {
            self.surge = self.at_rate(SURGE_RATE, SURGE);
            let end = self.at_rate(2.0, 8 * CALM).end;
            self.note(Activity::Compaction, self.surge.start..end);
        }
    }

    /// Leaves an application with some work half done, and gives it time to notice.
    fn lose_replies(&mut self, repertoire: &Repertoire) {
        let mut services = Vec::from_iter(victims::services(&self.scenario));
        services.retain(|service| {
            repertoire.kinds_at(&self.scenario, *service).contains(&FaultKind::Reset)
        });
        if services.is_empty() {
            return;
        }

        for turn in 0..LOST_REPLIES {
            let time = self.pass(LOST_REPLY);
            for &service in &services {
                // The first reply after a pause mostly belongs to the same step.
                let reply = Point::new(Side::Before, Call::Send, 1 + turn % 4, service.into());
                let reset = Fault::Connections(None, ConnectionFault::Reset);
                self.scenario.faults.push(ScheduledFault {
                    point: Some(Point { to: Some(Target::ALL.into()), ..reply }),
                    ..ScheduledFault::within(reset, time.start, time.end)
                });
            }
        }
        self.repaired_by = self.at_rate(1.0, REPAIR).end;
    }

    fn crash(&mut self, repertoire: &Repertoire, hosts: Target) {
        let crashes =
            [Fault::Kill, Fault::PowerLoss, Fault::Restart].map(|crash| crash(hosts.into()));
        if self.add_first_allowed(repertoire, hosts, crashes, TIMEOUT_MIN) {
            self.stop(Activity::Recovery, TIMEOUT_MIN + CALM);
        }
    }

    /// Performs a kind of fault, if it is an action.
    fn perform(&mut self, kind: FaultKind) {
        let FaultKind::Action(name) = kind else { return };

        // Some actions apply only to the leader, and some only to the others.
        let has_roles =
            self.scenario.variant().always_shows_leader() && self.scenario.topology().members() > 1;
        let picks: &[Pick] =
            if has_roles { &[Pick::Follower(0), Pick::Leader] } else { &[Pick::Any] };
        for pick in picks {
            let action = Action::of(self.scenario.system(), &name);
            let has_heal = action.rule.has_end();
            self.add(
                Fault::Action(Action { target: Some(Target::nodes(*pick).into()), ..action }),
                ACTION,
            );

            self.stop(Activity::Action(name), ACTION);
            if has_heal {
                self.stop(Activity::Heal(name), ACTION);
            }
        }
    }

    /// Adds the first of some faults that `random` may draw. Returns whether there is one.
    fn add_first_allowed(
        &mut self,
        repertoire: &Repertoire,
        target: Target,
        choices: [Fault; 3],
        length: Duration,
    ) -> bool {
        let kinds = repertoire.kinds_at(&self.scenario, target);
        let fault = choices.into_iter().find(|fault| kinds.contains(&fault.kind()));
        fault.map(|fault| self.add(fault, length)).is_some()
    }

    /// Adds a fault that begins at the present end of the tour.
    fn add(&mut self, fault: Fault, length: Duration) {
        let now = self.scenario.workload.duration;
        self.scenario.faults.push(ScheduledFault::within(fault, now, now + length));
    }

    /// Makes the tour longer, and returns the new time.
    fn pass(&mut self, length: Duration) -> Range<Duration> {
        let start = self.scenario.workload.duration;
        self.scenario.workload.duration += length;
        start..start + length
    }

    /// The same with this many operations per second.
    fn at_rate(&mut self, rate: f64, length: Duration) -> Range<Duration> {
        let time = self.pass(length);
        let workload = &mut self.scenario.workload;
        workload.load.set(time.start, load_factor(workload, rate));
        workload.load.set(time.end, 1.0);
        time
    }

    fn stop(&mut self, activity: Activity, length: Duration) {
        let time = self.pass(length);
        self.note(activity, time);
    }

    fn note(&mut self, activity: Activity, time: Range<Duration>) {
        self.stops.push(Stop { activity, time, fault: self.scenario.faults.len().checked_sub(1) });
    }
}

fn varies_load(repertoire: &Repertoire) -> bool {
    repertoire.limits.vary.contains(&Dimension::Rate)
}
