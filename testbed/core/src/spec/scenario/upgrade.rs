//! Upgrades: a fault that ends the processes of a host can start them with other parameters.
//!
//! The new values come from `--upgrade` or from the system file, since they usually name a program.
//! A scenario only says which hosts get them, and when. It may also state values of its own, under
//! the same rules as in `[cluster]`.

use std::time::Duration;

use super::change::assignments;
use super::{Change, Endpoint, Parameters, Scope, Topology};
use crate::problem::Problem;
use crate::spec::system::{Template, flattened, text};

/// The changes of parameters that the hosts of a cluster can undergo.
pub struct Upgrade<'a> {
    pub(crate) topology: Topology<'a>,
}

impl Upgrade<'_> {
    /// Time before the first restart, in which the old version writes some data.
    pub const LEAD_IN: Duration = Duration::from_secs(3);

    /// The upgrades of these hosts, and then perhaps their rollbacks in the opposite order.
    pub fn steps(hosts: &[Endpoint], rolls_back: bool) -> Vec<(Endpoint, Change)> {
        let mut steps: Vec<_> = hosts.iter().map(|host| (*host, Change::Upgrade)).collect();
        if rolls_back {
            steps.extend(hosts.iter().rev().map(|host| (*host, Change::Rollback)));
        }
        steps
    }

    /// The new values of the upgrade. Empty if none is given.
    #[must_use]
    pub fn values(&self) -> Parameters {
        let of_file = self.topology.variant.upgrade.entries();
        let of_file = of_file.flat_map(|(name, value)| flattened(name, value));
        of_file.chain(self.topology.system.upgrade.clone()).collect()
    }

    /// Whether the command line asks for an upgrade. That of a system file is only one more fault.
    #[must_use]
    pub fn is_required(&self) -> bool {
        !self.topology.system.upgrade.is_empty()
    }

    /// The parameters in which a host differs from its first start, after one more change. Those
    /// that the host does not use are left out.
    #[must_use]
    pub fn changed(&self, host: Endpoint, before: &Parameters, change: &Change) -> Parameters {
        let mut after = before.clone();
        match change {
            Change::Upgrade => after.extend(self.values()),
            Change::Rollback => after.clear(),
            Change::Set(values) => after.extend(values.clone()),
        }

        after.retain(|name, value| self.affects(host, name, value));
        after
    }

    /// The hosts that the upgrade changes, the services first.
    pub fn hosts(&self) -> Vec<Endpoint> {
        self.topology.hosts().filter(|host| !self.upgrade_of(*host).is_empty()).collect()
    }

    fn upgrade_of(&self, host: Endpoint) -> Parameters {
        self.changed(host, &Parameters::new(), &Change::Upgrade)
    }

    /// Why no restart can change a parameter, as the rest of a sentence that begins with its name.
    pub(crate) fn why_fixed(&self, name: &str) -> Option<&'static str> {
        let sharding = self.topology.variant.sharding.iter();
        let mut of_shape = sharding.flat_map(|sharding| [&sharding.shards, &sharding.members]);
        if of_shape.any(|parameter| parameter.get_ref() == name) {
            return Some("decides which nodes exist, so a restart cannot change it; remove it");
        }

        let why = "is in no `run` or `files` of a node or a service, so a restart cannot change \
                   it; use it there, or remove it";
        let unlike_any = toml::Value::from("\0");
        let is_used = self.topology.hosts().any(|host| self.affects(host, name, &unlike_any));
        (!is_used).then_some(why)
    }

    /// Checks that an upgrade is given, and that restarts can bring it about.
    pub fn check(&self) -> Result<(), Problem> {
        let upgrade = self.values();
        if upgrade.is_empty() {
            return Err(Problem::invalid(
                "no upgrade is given; add --upgrade NAME=VALUE, such as --upgrade \
                 program=/path/to/new/server, or [upgrade] to the system file",
            ));
        }

        for name in upgrade.keys() {
            if let Some(why) = self.why_fixed(name) {
                return Err(Problem::Invalid(format!("the upgrade has {name}, which {why}")));
            }
        }
        if self.hosts().is_empty() {
            return Err(Problem::Invalid(format!(
                "the upgrade changes nothing, since the cluster starts with {}; give the old \
                 values with --set, and the new ones with --upgrade",
                assignments(&upgrade)
            )));
        }
        Ok(())
    }

    /// The commands of a host after these parameters have changed.
    pub(crate) fn commands_with(&self, host: Endpoint, changed: &Parameters) -> Vec<String> {
        let scope = self.topology.scope_of(host);
        self.commands(host).into_iter().map(|command| fill_in(scope, command, changed)).collect()
    }

    /// Whether this value of a parameter gives a host other commands, other files or another image.
    fn affects(&self, host: Endpoint, name: &str, value: &toml::Value) -> bool {
        let scope = self.topology.scope_of(host);
        let changed = Parameters::from([(name.to_owned(), value.clone())]);

        let files = self.topology.files_of(host).map(|(_, file)| file);
        let section = self.topology.section_of(host);
        let of_image = section
            .into_iter()
            .flat_map(|part| part.image.iter().chain(part.container().templates()));

        let mut texts = self.commands(host).into_iter().chain(files).chain(of_image);
        texts.any(|text| fill_in(scope, text, &changed) != fill_in(scope, text, &Parameters::new()))
    }

    /// The commands of the processes of a host.
    fn commands(&self, host: Endpoint) -> Vec<&Template> {
        let section = self.topology.section_of(host);
        let processes =
            section.map_or(&self.topology.scope_of(host).variant.process, |part| &part.process);

        let single = section.and_then(|section| section.run.as_ref());
        single.into_iter().chain(processes.iter().map(|process| &process.run)).collect()
    }
}

/// A text with the values of its parameters. A list has one item, and other placeholders stay.
fn fill_in(scope: Scope<'_>, template: &Template, changed: &Parameters) -> String {
    template.render(|name| Some(value(scope, name, changed).unwrap_or(format!("{{{name}}}"))))
}

/// The value of such a placeholder. `None` for a parameter that is not set.
fn value(scope: Scope<'_>, name: &str, changed: &Parameters) -> Option<String> {
    if let Some(list) = scope.variant.lists.get(name) {
        return Some(fill_in(scope, &list.each, changed));
    }
    if scope.variant.parameters.get(name).is_none() {
        return Some(format!("{{{name}}}"));
    }

    // The including file may pass one of its own parameters on.
    let inherited = || scope.parameter_with(name, |outer, name| value(outer, name, changed));
    changed.get(&scope.setting(name)).map(text).or_else(inherited)
}
