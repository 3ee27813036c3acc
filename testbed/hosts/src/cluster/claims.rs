//! Keeps what the probe of the role `leader` answers, for the page of the run.

use std::time::Duration;

use futures::future::join_all;
use testbed::cluster::Endpoint;
use testbed::run::result::{Claim, ClaimSource};
use testbed::spec::system::{Probe, Request, Role};
use testbed::units::nanoseconds;
use tokio::time::{Instant, sleep};

use super::ServerCluster;
use super::probe::Output;

/// Time within which a node must answer a question for the page. The longer a replay goes on after
/// the question, the less it says about the recorded run.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(250);
/// Pause between two questions in real time.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The answers so far. Their times are those of the runtime, because a look at the clock of the run
/// lets programs run.
#[derive(Default)]
pub(super) struct Answers {
    /// The start of the workload.
    origin: Option<Instant>,
    pub(super) claims: Vec<Claim>,
}

impl Answers {
    /// Notes that the workload begins.
    pub(super) fn begin(&mut self) {
        self.origin = Some(Instant::now());
    }

    fn add(&mut self, node: u64, leads: bool, source: ClaimSource) {
        // Of the start-up, only the last answer counts.
        if self.origin.is_none() {
            self.claims.retain(|claim| claim.node != node);
        }

        let time = self.origin.map_or(0, |origin| nanoseconds(origin.elapsed()));
        self.claims.push(Claim::new(time, node, leads, source));
    }
}

impl ServerCluster {
    /// Keeps the answer that the probe has just given on a host.
    pub(super) fn note_answer(&self, host: Endpoint, output: &Output, source: ClaimSource) {
        let answers = &mut self.state().answers;
        match host.node() {
            Some(node) if !output.is_late => answers.add(node, output.is_ok(), source),
            None if output.is_ok() => {
                let printed = String::from_utf8_lossy(&output.stdout);
                for node in self.layout.nodes().filter_map(Endpoint::node) {
                    answers.add(
                        node,
                        self.prober().is_named(Endpoint::Node(node), &printed),
                        source,
                    );
                }
            }
            _ => {}
        }
    }

    /// Asks all nodes at the same time whether they lead.
    pub(super) async fn ask_all(&self, source: ClaimSource) {
        let Some(Role::Probe(probe)) = self.layout.system().roles.get("leader") else { return };
        let scope = self.layout.scenario().topology().scope();

        let ask = |host| async move {
            let output = self.prober().ask(probe, &[], host, ANSWER_TIMEOUT).await;
            self.note_answer(host, &output, source);
        };
        join_all(self.hosts_to_ask(scope, probe, scope.nodes()).await.into_iter().map(ask)).await;
    }

    /// Keeps asking during a run in real time, which cannot be asked later. Only a request of the
    /// runner itself is cheap enough for that. Never returns.
    pub(super) async fn poll_leaders(&self) {
        let is_cheap = matches!(
            self.layout.system().roles.get("leader"),
            Some(Role::Probe(Probe::Request { request, .. }))
                if !matches!(**request, Request::Client(_))
        );
        if self.hosts.is_virtual() || !is_cheap || self.layout.scenario().faults.is_empty() {
            return std::future::pending().await;
        }

        loop {
            sleep(POLL_INTERVAL).await;
            self.ask_all(ClaimSource::Probe).await;
        }
    }
}
