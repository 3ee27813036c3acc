//! Upgrades: a fault that ends the processes of a host can start them with other parameters.
//!
//! The new values come from `--upgrade` or from the system file, since they usually name a program.
//! A scenario only says which hosts get them, and when. It may also state values of its own, under
//! the same rules as in `[cluster]`.
//!
//! | file | content |
//! |---|---|
//! | `rollout.rs` | the faults of `rolling`, and those that `random` adds |
//! | `programs.rs` | whether the new programs are installed, and their versions |

mod programs;
pub(super) mod rollout;

use super::{Change, Endpoint, Parameters, Scenario, ScheduledFault};
use crate::spec::system::Template;

impl Scenario {
    /// The new values of the upgrade. Empty if none is given.
    #[must_use]
    pub fn upgrade(&self) -> Parameters {
        let of_file = self.variant().upgrade.entries();
        let of_file = of_file.map(|(name, value)| (name.to_owned(), value.clone()));
        of_file.chain(self.system().upgrade.clone()).collect()
    }

    /// Whether the command line asks for an upgrade. That of a system file is only one more fault.
    #[must_use]
    pub fn must_upgrade(&self) -> bool {
        !self.system().upgrade.is_empty()
    }

    /// Whether a fault upgrades a host, or a seed may draw one that does.
    #[must_use]
    pub fn may_upgrade(&self) -> bool {
        let upgrades = |scheduled: &ScheduledFault| scheduled.change == Some(Change::Upgrade);
        self.faults.iter().any(upgrades)
            || self.random.as_ref().is_some_and(|limits| !self.drawn_changes(limits).is_empty())
    }

    /// The parameters in which a host differs from its first start, after one more change. Those
    /// that the host does not use are left out.
    #[must_use]
    pub fn changed(&self, host: Endpoint, before: &Parameters, change: &Change) -> Parameters {
        let mut after = before.clone();
        match change {
            Change::Upgrade => after.extend(self.upgrade()),
            Change::Rollback => after.clear(),
            Change::Set(values) => after.extend(values.clone()),
        }

        after.retain(|name, value| self.parameter(name) != Some(value) && self.uses(host, name));
        after
    }

    /// The hosts that the upgrade changes, the services first.
    pub(crate) fn upgraded_hosts(&self) -> Vec<Endpoint> {
        self.services_and_nodes().filter(|host| !self.upgrade_of(*host).is_empty()).collect()
    }

    fn upgrade_of(&self, host: Endpoint) -> Parameters {
        self.changed(host, &Parameters::new(), &Change::Upgrade)
    }

    /// Why no restart can change a parameter, as the rest of a sentence that begins with its name.
    pub(crate) fn why_fixed(&self, name: &str) -> Option<&'static str> {
        let sharding = self.variant().sharding.iter();
        let mut of_shape = sharding.flat_map(|sharding| [&sharding.shards, &sharding.members]);
        if of_shape.any(|parameter| parameter.get_ref() == name) {
            return Some("decides which nodes exist, so a restart cannot change it; remove it");
        }

        let why = "is in no `run` or `files` of a node or a service, so a restart cannot change \
                   it; use it there, or remove it";
        (!self.services_and_nodes().any(|host| self.uses(host, name))).then_some(why)
    }

    fn services_and_nodes(&self) -> impl Iterator<Item = Endpoint> + use<> {
        self.services().chain(self.nodes().map(Endpoint::Node))
    }

    /// Whether the commands or the files of a host have a parameter, also through a list.
    fn uses(&self, host: Endpoint, name: &str) -> bool {
        let system = self.variant();
        let files = system.service(host.into()).map_or(&system.files, |service| &service.files);
        let files = files.entries().map(|(_, file)| file);

        self.commands(host).into_iter().chain(files).any(|template| {
            let mut lists = system.lists.entries().filter(|(list, _)| template.uses(list));
            template.uses(name) || lists.any(|(_, list)| list.each.uses(name))
        })
    }

    /// The commands of the processes of a host.
    fn commands(&self, host: Endpoint) -> Vec<&Template> {
        let system = self.variant();
        match system.service(host.into()) {
            Some(service) => service.run.iter().collect(),
            None => system.process.iter().map(|process| &process.run).collect(),
        }
    }
}
