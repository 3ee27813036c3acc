//! Cut links between containers: packet filter rules in the containers' own network namespaces,
//! entered from the host.
//!
//! Each cut direction has two rules, one at the sender and one at the receiver. A restarted
//! container has a new namespace without rules, and gets its rules again. Until then, the rules at
//! the other ends keep its links cut. The host itself is never changed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::process::Command;

use super::engine::run;

/// Packet filter for all links of a cluster. Hosts are known by their addresses.
#[derive(Default)]
pub(super) struct Firewall {
    cut: BTreeSet<(Ipv4Addr, Ipv4Addr)>,
    /// Process id of each container that is up. It identifies the container's network namespace.
    pids: BTreeMap<Ipv4Addr, String>,
}

/// Reason why this machine cannot cut links, or `None` if it can.
pub(crate) fn cannot_cut() -> Option<String> {
    if !nix::unistd::geteuid().is_root() {
        let why = "only root can partition containers; run as root, or use the backend local";
        return Some(why.to_owned());
    }
    let is_there = |program: &str| Command::new(program).arg("--version").output().is_ok();
    let missing = ["iptables", "nsenter"].into_iter().find(|program| !is_there(program))?;
    Some(format!(
        "partitioning containers needs iptables and nsenter, and {missing} is missing; run \
         `apt-get install iptables util-linux`, or use the backend local"
    ))
}

impl Firewall {
    /// Cuts one direction of a link, or heals it.
    pub(super) fn set(&mut self, from: Ipv4Addr, to: Ipv4Addr, is_cut: bool) -> Result<(), String> {
        let is_change =
            if is_cut { self.cut.insert((from, to)) } else { self.cut.remove(&(from, to)) };
        let change = if is_cut { "-A" } else { "-D" };
        [from, to]
            .into_iter()
            .filter(|_| is_change)
            .try_for_each(|at| self.rule(change, at, (from, to)))
    }

    /// Handles the end of a container: it has no rules until it starts again.
    pub(super) fn forget(&mut self, host: Ipv4Addr) {
        self.pids.remove(&host);
    }

    /// Handles the start of a container as that process: sets its rules.
    pub(super) fn renew(&mut self, host: Ipv4Addr, pid: String) -> Result<(), String> {
        self.pids.insert(host, pid);
        let mut links = self.cut.iter().filter(|(from, to)| [*from, *to].contains(&host));
        links.try_for_each(|link| self.rule("-A", host, *link))
    }

    /// Adds or removes the rule of a link at one of its ends. Does nothing for the machine of the
    /// clients, which has no rules, and for a container that is down.
    fn rule(
        &self,
        change: &str,
        at: Ipv4Addr,
        (from, to): (Ipv4Addr, Ipv4Addr),
    ) -> Result<(), String> {
        let is_up = |pid: &&String| std::path::Path::new(&format!("/proc/{pid}")).exists();
        let Some(pid) = self.pids.get(&at).filter(is_up) else { return Ok(()) };
        let (chain, side, other) =
            if at == from { ("OUTPUT", "-d", to) } else { ("INPUT", "-s", from) };
        let rule = [change, chain, side, &other.to_string(), "--jump", "DROP"];
        run(&["nsenter", "--target", pid, "--net", "iptables", "--wait"], &rule).map(drop)
    }
}
