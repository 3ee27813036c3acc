//! What stage 6 of the course adds to the nodes: the action `move` of `systems/stdio.toml`.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use checker::NodeEventKind;
use serde_json::json;
use testbed::cluster::Endpoint;
use testbed::nemesis::{Actions, FaultResult, Nemesis};
use testbed::spec::scenario::{Action, Scenario};
use testbed::spec::system::text;
use testbed::units::HumanDuration;
use testbed::workload::protocol::field;
use tokio::time::{sleep, timeout};

use super::hosts::RoutedHosts;
use super::session::Session;
use crate::host::Hosts as _;

/// The group that the keys leave, and the one that takes them.
const SOURCE: usize = 0;
const TARGET: usize = 1;

/// Time for which the operator waits for a reply to `move`.
const DEADLINE: Duration = Duration::from_secs(1);
/// Its pause after an error.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Reason why the moves of a scenario are impossible, if they are.
pub(super) fn unsupported(scenario: &Scenario) -> Option<&'static str> {
    match scenario.actions().count() {
        1.. if scenario.topology().shards() != 2 => Some("`move` needs `groups = 2` in [cluster]"),
        2.. => Some("the keys can move only once"),
        _ => None,
    }
}

/// Performs `move`: asks the nodes in turn until one confirms it, and then retires the first group.
pub(super) struct Operator(pub(super) Arc<RoutedHosts>);

#[async_trait]
impl Actions for Operator {
    async fn perform(
        &self,
        nemesis: &Nemesis,
        _: usize,
        actions: Vec<Action<Endpoint>>,
    ) -> FaultResult {
        let Self(hosts) = self;
        let sources = hosts.router.lock().groups.members(SOURCE).to_vec();
        let targets = hosts.router.lock().groups.members(TARGET).to_vec();
        let first = actions[0].target.and_then(Endpoint::node).expect("it takes one node");

        let lost_for =
            hosts.layout().scenario().topology().parameter("move_replies_lost").map(text);
        let lost_for = lost_for.unwrap_or_default().parse::<HumanDuration>().unwrap_or_default().0;
        let lost_until = nemesis.record().now() + lost_for;

        let mut last = "no node was up".to_owned();
        for &node in sources.iter().chain(&targets).cycle().skip_while(|id| **id != first) {
            if nemesis.time_left().is_zero() {
                break;
            }

            let session = Session { hosts: hosts.clone(), client: hosts.operator(), node };
            let Some(replied) = session.send(&mut json!({ "type": "move" })) else {
                sleep(RETRY_AFTER).await;
                continue;
            };
            if nemesis.record().now() < lost_until {
                sleep(DEADLINE).await;
                last = format!("n{node} was asked last, and the scenario has dropped its reply");
                continue;
            }
            let Ok(Ok(reply)) = timeout(DEADLINE, replied).await else {
                last = format!("n{node} was asked last, and did not reply");
                continue;
            };

            if field(&reply.body, "type").and_then(checker::Value::as_str) == Some("move_ok") {
                for (source, target) in sources.iter().zip(&targets) {
                    hosts.router_now().groups.retire(*source, *target);
                    if let Err(error) = hosts.kill(Endpoint::Node(*source)) {
                        return FaultResult::Failed(error.to_string());
                    }
                    hosts.router_now().note(*source, NodeEventKind::other("stopped for good", []));
                }
                return FaultResult::Fired;
            }

            last = format!("the last reply, of n{node}, is {}", reply.text);
            sleep(RETRY_AFTER).await;
        }

        FaultResult::Failed(format!("no node replied move_ok before the workload ended; {last}"))
    }
}
