//! The actions of a system file: faults that are commands. They run on the machine of the clients.

use std::time::Duration;

use async_trait::async_trait;
use checker::text::quoted;
use futures::future::join_all;
use rand::RngExt as _;
use testbed::cluster::{Cluster as _, Endpoint, ResolvedFault};
use testbed::nemesis::{Actions, FaultResult, Nemesis};
use testbed::seed::stream;
use testbed::spec::scenario::{Action, End};
use testbed::spec::system::text;
use tokio::time::{Instant, sleep};

use crate::cluster::ServerCluster;
use crate::cluster::probe::RETRY_AFTER;

/// Time that the command of an action has beyond the timeout that it is given.
const GRACE: Duration = Duration::from_secs(10);
/// Exit code of an action that is not possible now (`EX_TEMPFAIL`). It is tried again.
const TRY_AGAIN: i32 = 75;
/// Exit code of an action that has begun, and is not done within its timeout.
const NOT_DONE: i32 = 3;

/// Pause before `heal` is tried again, if another fault may have made it fail.
const HEAL_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// Which command of an action runs, and why.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Run,
    Heal,
    /// The `heal` after a `run` that has failed. It may never succeed.
    HealInCase,
}

#[async_trait]
impl Actions for ServerCluster {
    async fn perform(
        &self,
        nemesis: &Nemesis,
        index: usize,
        actions: Vec<Action<Endpoint>>,
    ) -> FaultResult {
        self.alarm.http.note_fault();
        let results =
            join_all(actions.iter().map(|action| self.perform_one(nemesis, index, action))).await;
        results
            .into_iter()
            .find(|result| *result != FaultResult::Fired)
            .unwrap_or(FaultResult::Fired)
    }
}

impl ServerCluster {
    /// Performs an action on one target, which is cut off meanwhile from the service that the
    /// action `isolates`.
    async fn perform_one(
        &self,
        nemesis: &Nemesis,
        index: usize,
        action: &Action<Endpoint>,
    ) -> FaultResult {
        let mut cuts = Vec::new();
        if let Some(service) = &action.rule.isolates
            && let Some(target) = action.target
        {
            for service in self.layout().scenario().topology().hosts_of(service.get_ref()) {
                cuts.push(ResolvedFault::Cut { from: target, to: service });
                cuts.push(ResolvedFault::Cut { from: service, to: target });
            }
        }

        nemesis.set_active(index, action, true).await;
        nemesis.inject_all(index, &cuts).await;

        let mut result = self.run_action(nemesis, index, action, Step::Run).await;
        if action.rule.has_end() && result == FaultResult::Fired {
            let end = self.layout().scenario().faults[index].end;
            nemesis.record().sleep_in_workload(nemesis.time_until(end)).await;
            result = self.run_action(nemesis, index, action, Step::Heal).await;
        }

        nemesis.heal_all(index, &cuts).await;
        nemesis.set_active(index, action, false).await;
        result
    }

    /// Whether an action is optional, and another fault may be the reason that its command fails.
    fn may_be_disturbed(&self, nemesis: &Nemesis, index: usize) -> bool {
        let faults = &self.layout().scenario().faults;
        let now = nemesis.record().now();
        faults[index].start_by.is_some()
            && (0..).zip(faults).any(|(other, fault)| other != index && fault.due() <= now)
    }

    /// Runs the command of an action until it is possible, or may no longer start.
    async fn run_action(
        &self,
        nemesis: &Nemesis,
        index: usize,
        action: &Action<Endpoint>,
        step: Step,
    ) -> FaultResult {
        let layout = self.layout();
        let scheduled = &layout.scenario().faults[index];
        let rule = layout.system().actions.get(&action.name).expect("all variants have its entry");
        let command = match step {
            Step::Run => &rule.run,
            Step::Heal | Step::HealInCase => &rule.heal,
        };
        let Some(command) = command else { return FaultResult::Fired };

        let now = Instant::now();
        let recovery = layout.scenario().workload.usual_recovery();
        let start_by = match step {
            Step::Run => now + nemesis.start_timeout(index),
            // It may need a system that has recovered, so it waits as long as the final reads do.
            Step::Heal => now + nemesis.time_left() + nemesis.record().patience.limit.max(recovery),
            Step::HealInCase => now + nemesis.time_left() + recovery,
        };
        let done_by = match step {
            Step::Run if rule.is_command() => now + nemesis.time_until(scheduled.end),
            Step::Run => now + recovery,
            Step::Heal | Step::HealInCase => start_by,
        };

        // Without a target, any member gives the action of a service its placeholders.
        let member = rule.service.map(|service| layout.scenario().topology().hosts_of(&service)[0]);
        let host = action.target.or(member).unwrap_or(Endpoint::Clients);

        // Each fault and each target has its own stream of seeds.
        let mut rng = stream(nemesis.seed(), &action.name, (index as u64) << 32 | host.number());

        loop {
            let began = self.now();
            let timeout = done_by.saturating_duration_since(Instant::now());
            let more = [
                ("argument", quoted(&action.argument.as_ref().map(text).unwrap_or_default())),
                ("timeout_ms", timeout.as_millis().max(1).to_string()),
                ("seed", rng.random::<u32>().to_string()),
            ];
            let script = layout.in_dir_of(layout.scope(host), layout.render(command, host, &more));
            let output = self.prober().run(script, Endpoint::Clients, timeout + GRACE).await;
            self.fault_log.note(format!("run: {action}"), began, self.now(), None);

            let events = match self.events_of(&action.name, Endpoint::Clients, &output) {
                Ok(events) => events,
                Err(error) => return FaultResult::Broken(error.to_string()),
            };
            // The checks would take the events of a service for those of the nodes.
            for event in events.into_iter().filter(|_| rule.service.is_none()) {
                nemesis.record().note(event.node, event.kind);
            }

            let is_excused = self.may_be_disturbed(nemesis, index) && !output.lacks_program();
            return match output.code {
                Some(0) => FaultResult::Fired,
                Some(NOT_DONE) if rule.is_command() && scheduled.end == End::WithTheWorkload => {
                    FaultResult::Fired
                }
                Some(TRY_AGAIN) if Instant::now() + RETRY_AFTER < start_by => {
                    sleep(RETRY_AFTER).await;
                    continue;
                }
                _ if is_excused && step == Step::Run => {
                    // A command that has timed out may still have had its effect. If it has had
                    // none, `heal` may well fail.
                    Box::pin(self.run_action(nemesis, index, action, Step::HealInCase)).await;
                    FaultResult::Skipped
                }
                _ if is_excused && Instant::now() + HEAL_AGAIN_AFTER < start_by => {
                    sleep(HEAL_AGAIN_AFTER).await;
                    continue;
                }
                Some(TRY_AGAIN) if scheduled.start_by.is_some() && step == Step::Run => {
                    FaultResult::Skipped
                }
                _ if output.lacks_program() => FaultResult::Broken(output.how),
                _ => FaultResult::Failed(output.how),
            };
        }
    }
}
