//! The flags that select what is tested: systems, variants, parameters and the workload.

use std::path::PathBuf;

use clap::Args;

use super::Host;

#[cfg(not(madsim))]
use super::program::ProgramFlags;
use testbed::error::Error;
use testbed::problem::listed;
use testbed::spec::scenario::{Scenario, Subject};
use testbed::spec::system::{SHIPPED, System};
use testbed::workload::WorkloadKind;

/// The systems, where they run, and changes to them and their scenarios.
#[derive(Clone, Debug, Args)]
pub(super) struct Selection {
    /// Test this built-in system or system file; NAME:VARIANT selects a variant, and `run` takes
    /// several
    #[arg(short, long, value_name = "NAME|FILE", value_delimiter = ',', hide = cfg!(madsim))]
    system: Vec<String>,
    /// Run servers on this backend: virtual (a seed repeats the run), or in real time local
    /// (network namespaces), plain (no network faults) or docker [default: virtual; `run` falls
    /// back to local]
    #[arg(long, value_name = "BACKEND", hide = cfg!(madsim))]
    pub(super) backend: Option<String>,
    /// Use these variants of the system, or `all` [default: the one that the scenario names, and
    /// any for which its file has expectations]
    #[arg(long, visible_alias = "fencing", value_name = "NAME", value_delimiter = ',')]
    pub(super) variant: Vec<String>,
    /// Set a parameter of the system, or `nodes`; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = setting)]
    set: Vec<(String, String)>,
    /// Run this workload, or that of a file *.toml, instead of the scenario's
    #[arg(short, long, value_name = "KIND")]
    workload: Option<WorkloadKind>,
    /// Multiply the clients' request rate by this factor, 0.1 to 100 [default: 1; 8 for servers in
    /// real time, unless the scenario is that of a saved run]
    #[arg(long, value_name = "FACTOR", value_parser = rate_factor)]
    rate_factor: Option<f64>,
    /// Pass these arguments to the program of --bin
    #[cfg(not(madsim))]
    #[arg(last = true, value_name = "ARGUMENTS", requires = "bin")]
    arguments: Vec<String>,
    #[cfg(not(madsim))]
    #[command(flatten)]
    pub(super) program: ProgramFlags,
}

fn setting(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE, such as nodes=5")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn rate_factor(text: &str) -> Result<f64, &'static str> {
    let factor = text.parse().ok();
    factor
        .filter(|factor| (0.1..=100.0).contains(factor))
        .ok_or("expected a number from 0.1 to 100")
}

/// Where a command saves its runs, and what it keeps of them.
#[derive(Default)]
pub(super) struct Saving {
    /// The directory of the runs, if it is not the default.
    pub(super) out: Option<PathBuf>,
    /// Whether the files of the nodes are kept.
    pub(super) keeps_data: bool,
}

/// A system, with the variants that the user selected.
pub(super) struct Selected {
    pub(super) subject: Subject,
    /// Empty if the scenario decides.
    pub(super) variants: Vec<&'static str>,
}

impl Selection {
    /// A program, without changes.
    #[cfg(not(madsim))]
    pub(super) fn of_program(program: ProgramFlags, arguments: Vec<String>) -> Self {
        Self {
            system: Vec::new(),
            backend: None,
            variant: Vec::new(),
            set: Vec::new(),
            workload: None,
            rate_factor: None,
            arguments,
            program,
        }
    }

    /// Reads the systems that `--system` names, each as `NAME|FILE` with an optional `:VARIANT`. A
    /// variant or a parameter applies to the systems that have it, and one must.
    pub(super) fn systems(&self, host: Host, saving: &Saving) -> Result<Vec<Selected>, Error> {
        let named = &self.system;
        let mut systems = Vec::new();
        #[cfg(not(madsim))]
        if let Some(system) = self.program.system(&self.arguments)? {
            if !named.is_empty() {
                return Err(Error::Usage(
                    "--bin and --system cannot be used together; remove one".to_owned(),
                ));
            }
            systems.push((system, None));
        }
        for name in named {
            let (name, variant) = match name.rsplit_once(':') {
                Some((system, variant)) if !std::path::Path::new(name).exists() => {
                    (system, Some(variant))
                }
                _ => (name.as_str(), None),
            };
            let system = host.map_or_else(|| System::find(name), |it| Ok(it.system()))?;
            if host.is_some() && system.name != name {
                let own = system.name;
                return Err(Error::Usage(format!(
                    "the simulator runs only {own}; test {name} with `cargo splitbrain`"
                )));
            }
            let is_namesake = |(other, _): &(System, _)| {
                other.name == system.name && other.address != system.address
            };
            if systems.iter().any(is_namesake) {
                return Err(Error::Usage(format!(
                    "two systems are called {}; rename a file",
                    system.name
                )));
            }
            systems.push((system, variant));
        }
        systems.extend(host.filter(|_| named.is_empty()).map(|it| (it.system(), None)));
        let Some((first, _)) = systems.first() else {
            let shipped = listed(SHIPPED.map(|(name, _)| name));
            return Err(Error::Usage(format!(
                "no system is named; add --system with a system file, or with one of {shipped}; or name a node with --bin"
            )));
        };
        let has = |variant: &&String| {
            *variant == "all" || systems.iter().any(|it| it.0.variant(variant).is_ok())
        };
        if let Some(unknown) = self.variant.iter().find(|it| !has(it)) {
            first.variant(unknown)?;
        }
        for (name, value) in &self.set {
            let has =
                |system: &System| name == "nodes" || system.base().parameters.get(name).is_some();
            let is_known = systems.iter().any(|(system, _)| has(system));
            let mut concerned = systems.iter_mut().filter(|(system, _)| has(system) || !is_known);
            concerned.try_for_each(|(system, _)| system.set(name, value))?;
        }

        if host.is_some() && saving.keeps_data {
            return Err(Error::Usage(
                "simulated nodes have no files to keep; run `cargo splitbrain` with --system kv"
                    .to_owned(),
            ));
        }

        // A simulator does not compare a replay with a saved run.
        for (system, _) in systems.iter_mut().filter(|_| host.is_none()) {
            system.runs.clone_from(&saving.out);
            system.keep_data_in =
                saving.keeps_data.then(|| saving.out.clone().unwrap_or_else(super::runs_dir));
        }

        let select = |(system, variant): (System, Option<&str>)| {
            let mut subject = Subject {
                workload: self.workload,
                rate_factor: self.rate_factor,
                ..Subject::new(system.leak())
            };
            subject.rules = host.map_or(subject.rules, |it| it.rules());
            let all = subject.system.variants().iter().map(|it| it.name.as_str());
            let variants = match variant {
                Some(variant) => vec![subject.system.variant(variant)?.name.as_str()],
                None => all
                    .filter(|name| self.variant.iter().any(|it| it == name || it == "all"))
                    .collect(),
            };
            Ok(Selected { subject, variants })
        };
        systems.into_iter().map(select).collect()
    }

    /// Reads the system of a command that takes only one.
    pub(super) fn system(&self, host: Host, saving: &Saving) -> Result<Selected, Error> {
        if self.system.len() > 1 {
            return Err(Error::Usage("this command takes one system; name one".to_owned()));
        }
        Ok(self.systems(host, saving)?.remove(0))
    }
}

impl Selected {
    /// The variants under which a scenario runs. A simulator runs a shipped one under all.
    pub(super) fn variants_of(&self, scenario: &Scenario) -> Vec<&'static str> {
        let is_shipped = testbed::spec::scenario::suite::find(&scenario.address).is_some();
        match (is_shipped, self.subject.rules.program()) {
            _ if !self.variants.is_empty() => self.variants.clone(),
            (true, Some(_)) => scenario.variants(),
            (true, None) => vec![scenario.variant],
            (false, _) => scenario.stated_variants(),
        }
    }

    /// Reads a scenario for a command that takes one variant.
    pub(super) fn find_one(&self, name_or_file: &str) -> Result<Scenario, Error> {
        let scenario = self.subject.find(name_or_file)?;
        match self.variants[..] {
            [] => Ok(scenario),
            [variant] => Ok(scenario.under(variant)),
            _ => Err(Error::Usage("this command takes one variant; name one".to_owned())),
        }
    }
}
