//! What the names in a system file stand for: its placeholders, and its host names.

use std::net::Ipv4Addr;

use nix::unistd::{getgid, getuid};
use testbed::cluster::Endpoint;
use testbed::spec::scenario::Scope;
use testbed::spec::system::{List, Template};

use super::Layout;

impl Layout {
    /// The value of a placeholder in a host's own file, if it has one. `more` has other values, by
    /// their names in the outermost file.
    pub(crate) fn value(
        &self,
        name: &str,
        host: Endpoint,
        more: &[(&str, String)],
    ) -> Option<String> {
        self.value_in(self.scope(host), name, host, more)
    }

    /// Replaces the placeholders in a text of any file.
    pub(crate) fn render_in(&self, scope: Scope<'_>, text: &Template, host: Endpoint) -> String {
        text.render(|name| self.value_in(scope, name, host, &[]))
    }

    fn value_in(
        &self,
        scope: Scope<'_>,
        name: &str,
        host: Endpoint,
        more: &[(&str, String)],
    ) -> Option<String> {
        if let Some((_, value)) = more.iter().find(|(other, _)| *other == scope.setting(name)) {
            return Some(value.clone());
        }

        let has_shards = scope.variant.has_fixed_shards();
        let part_before = |suffix| hosts_of(scope, name.strip_suffix(suffix)?);

        Some(match name {
            "id" => host.number().to_string(),
            "name" => host.to_string(),
            "ip" => self.ip(host).to_string(),
            "dir" => self.seen_dir(host).display().to_string(),
            "nodes" => scope.nodes().len().to_string(),
            "nodes_minus_one" => (scope.nodes().len() - 1).to_string(),
            "first_ip" => self.ip(*scope.nodes().first()?).to_string(),
            "shared" => self.seen_shared(scope).display().to_string(),
            "variant" => scope.variant.name.to_string(),
            "seed" => self.plan.seed.to_string(),
            "user" => format!("{}:{}", getuid(), getgid()),
            "timeout_ms" => self.plan.scenario.workload.deadline.as_millis().to_string(),
            "shard" if has_shards => shard_of(scope, host)?.0.to_string(),
            "shard_first_ip" if has_shards => self.ip(shard_of(scope, host)?.1[0]).to_string(),
            _ if let Some(list) = scope.variant.lists.get(name) => {
                self.list(scope, list, host, more)?
            }
            _ if let Some(hosts) = part_before("_ip") => self.ip(hosts[0]).to_string(),
            _ if let Some(hosts) = part_before("_ips") => {
                Vec::from_iter(hosts.iter().map(|host| self.ip(*host).to_string())).join(",")
            }
            _ => {
                scope.parameter_with(name, |outer, name| self.value_in(outer, name, host, more))?
            }
        })
    }

    fn list(
        &self,
        scope: Scope<'_>,
        list: &List,
        host: Endpoint,
        more: &[(&str, String)],
    ) -> Option<String> {
        let hosts = match &list.of {
            Some(part) => hosts_of(scope, part.get_ref())?,
            None if list.of_shard => shard_of(scope, host)?.1,
            None => scope.nodes(),
        };
        let each = hosts
            .into_iter()
            .map(|listed| list.each.render(|name| self.value_in(scope, name, listed, more)));
        Some(Vec::from_iter(each).join(&list.join))
    }

    /// The names that a host can resolve. That of a kind or a service stands for its first host.
    pub(crate) fn known_hosts(&self, at: Endpoint) -> Vec<(String, Ipv4Addr)> {
        let all = self.hosts().chain([Endpoint::Clients]);
        let mut names: Vec<_> = all.map(|host| (host.to_string(), self.ip(host))).collect();
        let mut define = |name: String, host| {
            let entry = (name, self.ip(host));
            if !names.contains(&entry) {
                names.retain(|(other, _)| *other != entry.0);
                names.push(entry);
            }
        };

        // An included file keeps the names that it has when it is tested alone.
        for scope in [self.plan.scenario.topology().scope(), self.scope(at)] {
            for node in scope.nodes() {
                define(Endpoint::Node(node.number()).to_string(), node);
            }
            for part in scope.parts() {
                define(part.own_name.to_owned(), part.hosts[0]);
                let aliases = part.section.aliases.iter().map(|alias| alias.get_ref());
                for alias in aliases.chain(&part.section.container().hostname) {
                    define(alias.clone(), part.hosts[0]);
                }
                if part.section.nodes.is_some()
                    || part.section.system.is_some()
                    || part.hosts.len() > 1
                {
                    let aliases = part.section.aliases.iter().map(|alias| alias.get_ref().as_str());
                    for name in
                        aliases.filter(|_| part.section.image.is_some()).chain([part.own_name])
                    {
                        for (number, host) in (1..).zip(&part.hosts) {
                            define(format!("{name}-{number}"), *host);
                        }
                    }
                }
            }
        }

        // As under Docker, the names of an image stand for all its replicas.
        let parts = self.scope(at).parts().into_iter();
        for part in parts.filter(|part| part.section.image.is_some()) {
            let aliases = part.section.aliases.iter().map(|alias| alias.get_ref().as_str());
            for name in aliases.chain([part.own_name]) {
                names.extend(part.hosts[1..].iter().map(|host| (name.to_owned(), self.ip(*host))));
            }
        }

        let apart = self.hosts().filter(|host| !self.are_linked(at, *host));
        let apart = Vec::from_iter(apart.map(|host| self.ip(host)));
        let extra = self.extra_hosts(at);
        names.retain(|(name, ip)| !apart.contains(ip) && extra.iter().all(|own| own.0 != *name));
        [names, extra].concat()
    }

    /// Replaces the host name in `HOST:PORT`, for a connection that the runner makes itself.
    pub(crate) fn resolve(&self, at: Endpoint, address: &str) -> String {
        let local =
            ["localhost:", "127.0.0.1:"].into_iter().find_map(|host| address.strip_prefix(host));
        let target_of = |number: u16| {
            let mut published = self.published_ports().into_iter();
            published.find(|(port, _)| !port.is_udp && port.published == number)
        };
        if at == Endpoint::Clients
            && let Some((_, target)) = local.and_then(|port| target_of(port.parse().ok()?))
        {
            return target.to_string();
        }

        let resolved = self.known_hosts(at).into_iter().find_map(|(name, ip)| {
            let port = address.strip_prefix(&name)?.strip_prefix(':')?;
            Some(format!("{ip}:{port}"))
        });
        resolved.unwrap_or_else(|| address.to_owned())
    }
}

/// The hosts of a kind or a service of a file.
fn hosts_of(scope: Scope<'_>, name: &str) -> Option<Vec<Endpoint>> {
    scope.parts().into_iter().find(|part| part.own_name == name).map(|part| part.hosts)
}

/// The number and the nodes of the shard of a host.
fn shard_of(scope: Scope<'_>, host: Endpoint) -> Option<(usize, Vec<Endpoint>)> {
    scope.fixed_shards().into_iter().enumerate().find(|(_, nodes)| nodes.contains(&host))
}
