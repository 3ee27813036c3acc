//! Cut links between containers: packet filter rules in the containers' own network namespaces,
//! entered from the host.
//!
//! Each cut direction has two rules, one at the sender and one at the receiver. A restarted
//! container has a new namespace without rules, and gets its rules again. Until then, the rules at
//! the other ends keep its links cut. The host itself is never changed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

use super::engine::run;
use crate::error::DockerError;

/// The commands of iptables that add and remove a rule.
const APPEND: &str = "-A";
const DELETE: &str = "-D";

/// One direction of a link.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Link {
    pub(super) from: Ipv4Addr,
    pub(super) to: Ipv4Addr,
}

/// Packet filter for all links of a cluster. Hosts are known by their addresses.
#[derive(Default)]
pub(super) struct Firewall {
    cut: BTreeSet<Link>,
    /// Process id of each container that is up. It identifies the container's network namespace.
    pids: BTreeMap<Ipv4Addr, String>,
}

/// Whether this process can cut the links between containers.
pub(crate) fn can_cut() -> bool {
    let is_there = |program: &str| Command::new(program).arg("--version").output().is_ok();
    nix::unistd::geteuid().is_root() && ["iptables", "nsenter"].into_iter().all(is_there)
}

impl Firewall {
    /// Cuts a link, unless it is cut already.
    pub(super) fn cut(&mut self, link: Link) -> Result<(), DockerError> {
        if self.cut.insert(link) {
            self.change_rule(APPEND, link.from, link)?;
            self.change_rule(APPEND, link.to, link)?;
        }
        Ok(())
    }

    /// Heals a link, if it is cut.
    pub(super) fn heal(&mut self, link: Link) -> Result<(), DockerError> {
        if self.cut.remove(&link) {
            self.change_rule(DELETE, link.from, link)?;
            self.change_rule(DELETE, link.to, link)?;
        }
        Ok(())
    }

    /// Handles the end of a container: it has no rules until it starts again.
    pub(super) fn forget(&mut self, host: Ipv4Addr) {
        self.pids.remove(&host);
    }

    /// Handles the start of a container as that process: sets its rules.
    pub(super) fn renew(&mut self, host: Ipv4Addr, pid: String) -> Result<(), DockerError> {
        self.pids.insert(host, pid);
        for link in self.cut.iter().filter(|link| link.from == host || link.to == host) {
            self.change_rule(APPEND, host, *link)?;
        }
        Ok(())
    }

    /// Adds or removes the rule of a link at one of its ends. Does nothing for the machine of the
    /// clients, which has no rules, and for a container that is down.
    fn change_rule(&self, command: &str, at: Ipv4Addr, link: Link) -> Result<(), DockerError> {
        let is_up = |pid: &&String| Path::new(&format!("/proc/{pid}")).exists();
        let Some(pid) = self.pids.get(&at).filter(is_up) else { return Ok(()) };

        let rule = if at == link.from {
            [command, "OUTPUT", "-d", &link.to.to_string(), "--jump", "DROP"]
        } else {
            [command, "INPUT", "-s", &link.from.to_string(), "--jump", "DROP"]
        };
        run(&["nsenter", "--target", pid, "--net", "iptables", "--wait"], &rule).map(drop)
    }
}
