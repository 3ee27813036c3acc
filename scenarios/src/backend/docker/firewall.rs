//! Cut links between containers: packet filter rules in the containers' own network namespaces,
//! entered from the host.
//!
//! Each cut direction has two rules, one at the sender and one at the receiver. A restarted
//! container has a new namespace without rules, and gets its rules again. Until then, the rules at
//! the other ends keep its links cut. The host itself is never changed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::process::Command;

use tokio::sync::Mutex;

use super::compose::Subnet;
use super::engine::{Docker, run};
use crate::backend::Endpoint;
use crate::backend::error::BackendError;
use crate::backend::real::reason::Reason;

/// Packet filter for all links of a cluster.
pub(super) struct Firewall {
    subnet: Subnet,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    cut: BTreeMap<(Endpoint, Endpoint), BTreeSet<Reason>>,
    /// Process id of each container that is up. It identifies the container's network namespace.
    pids: BTreeMap<Endpoint, String>,
}

/// Reason why this machine cannot cut links, or `None` if it can.
pub(super) fn missing() -> Option<String> {
    if !rustix::process::geteuid().is_root() {
        let why = "only root can cut links of containers; run it as root, or use the backend local";
        return Some(why.to_owned());
    }
    let is_there = |program: &str| Command::new(program).arg("--version").output().is_ok();
    let missing = ["iptables", "nsenter"].into_iter().find(|program| !is_there(program))?;
    Some(format!(
        "links of containers are cut with iptables and nsenter, and there is no {missing}; run `apt-get install iptables util-linux`, or use the backend local"
    ))
}

impl Firewall {
    /// Creates the links of these containers, which must be up.
    pub(super) fn new(docker: Docker, containers: &[(Endpoint, String)], subnet: Subnet) -> Self {
        let pids =
            containers.iter().filter_map(|(endpoint, name)| Some((*endpoint, docker.pid(name)?)));
        let state = State { cut: BTreeMap::new(), pids: pids.collect() };
        Self { subnet, state: Mutex::new(state) }
    }

    /// Cuts a link from one endpoint to the other, for this reason. There may be several.
    pub(super) async fn cut(
        &self,
        from: Endpoint,
        to: Endpoint,
        reason: Reason,
    ) -> Result<(), BackendError> {
        let mut state = self.state.lock().await;
        let reasons = state.cut.entry((from, to)).or_default();
        let is_first = reasons.is_empty();
        reasons.insert(reason);
        if is_first { self.at_both_ends(&state, "-A", from, to).await } else { Ok(()) }
    }

    /// Removes a reason for a cut. The link heals when no reason is left.
    pub(super) async fn reconnect(
        &self,
        from: Endpoint,
        to: Endpoint,
        reason: Reason,
    ) -> Result<(), BackendError> {
        let mut state = self.state.lock().await;
        let Some(reasons) = state.cut.get_mut(&(from, to)) else {
            return Ok(());
        };
        reasons.remove(&reason);
        if !reasons.is_empty() {
            return Ok(());
        }
        state.cut.remove(&(from, to));
        self.at_both_ends(&state, "-D", from, to).await
    }

    /// Handles the end of a container: it has no rules until it starts again.
    pub(super) async fn forget(&self, endpoint: Endpoint) {
        self.state.lock().await.pids.remove(&endpoint);
    }

    /// Handles the restart of a container as that process: sets its rules again.
    pub(super) async fn renew(
        &self,
        endpoint: Endpoint,
        pid: Option<String>,
    ) -> Result<(), BackendError> {
        let mut state = self.state.lock().await;
        state.pids.extend(pid.map(|pid| (endpoint, pid)));
        for (from, to) in state.cut.keys() {
            if *from == endpoint {
                self.rule(&state, "-A", (*from, "OUTPUT"), ("-d", *to)).await?;
            }
            if *to == endpoint {
                self.rule(&state, "-A", (*to, "INPUT"), ("-s", *from)).await?;
            }
        }
        Ok(())
    }

    async fn at_both_ends(
        &self,
        state: &State,
        change: &str,
        from: Endpoint,
        to: Endpoint,
    ) -> Result<(), BackendError> {
        let here = self.rule(state, change, (from, "OUTPUT"), ("-d", to)).await;
        let there = self.rule(state, change, (to, "INPUT"), ("-s", from)).await;
        here.and(there)
    }

    /// Adds or removes one rule at an endpoint. Does nothing for the host, which has no rules, and
    /// for a container that is down, which gets its rules when it starts.
    async fn rule(
        &self,
        state: &State,
        change: &str,
        (at, chain): (Endpoint, &str),
        (side, other): (&str, Endpoint),
    ) -> Result<(), BackendError> {
        let Some(pid) = state.pids.get(&at) else {
            return Ok(());
        };
        let address = self.address(other).to_string();
        let rule = ["--target", pid, "--net", "iptables", "--wait", change, chain, side, &address];
        let rule: Vec<String> = rule.iter().map(|word| (*word).to_owned()).collect();
        let done = tokio::task::spawn_blocking(move || {
            let rule: Vec<&str> = rule.iter().map(String::as_str).collect();
            run(&["nsenter"], &[&rule[..], &["--jump", "DROP"]].concat()).map(drop)
        });
        done.await.expect("a command does not panic")
    }

    fn address(&self, endpoint: Endpoint) -> Ipv4Addr {
        match endpoint {
            Endpoint::Node(node) => self.subnet.node(node),
            Endpoint::Coordination => self.subnet.zookeeper(),
            Endpoint::Clients => self.subnet.clients(),
        }
    }
}
