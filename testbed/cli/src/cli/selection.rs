//! The flags that select what is tested: systems, variants, parameters and the workload.

pub(super) mod here;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::{Arg, Args, ValueEnum as _};
use search::fit::MEMORY_LIMIT;
use testbed::date::{Date, TODAY_VARIABLE};
use testbed::error::Error;
use testbed::name::Name;
use testbed::notice;
use testbed::problem::listed;
use testbed::run::variables::{self, DOT_ENV};
use testbed::secrets;
use testbed::spec::scenario::{
    Scenario, ScenarioFile, SystemUnderTest, is_harmless_setting, suite,
};
use testbed::spec::system::{SHIPPED, Suite, System};
use testbed::units::ByteSize;
use testbed::workload::{CommandLine, WorkloadKind};

use super::command::CommandFlags;
use super::program::{ProgramFlags, REAL_BACKEND};
use super::{Host, names, runs_dir};

/// The depth of `NAME/SYSTEM/SEED`. Below it, a saved run may have any file of a node.
const LEVELS_ABOVE_A_RUN: usize = 3;

/// The systems, where they run, and changes to them and their scenarios.
#[derive(Clone, Debug, Args)]
pub(super) struct Selection {
    /// Test this built-in system, system file or Compose file
    ///
    /// NAME:VARIANT selects a variant, and `run` takes a list. The default is system.toml,
    /// node.toml or the Compose file in the working directory. A command after -- has no default,
    /// and then runs alone.
    #[arg(short, long, value_name = "NAME|FILE", value_delimiter = ',')]
    pub(super) system: Vec<String>,
    /// Run in virtual time, where a seed repeats the run, or in real time [default: virtual]
    ///
    /// `real` selects the usual backend in real time. For servers, these are `local` (network
    /// namespaces), `plain` (no network faults) and `docker`.
    #[arg(long, value_name = "BACKEND")]
    pub(super) backend: Option<String>,
    /// Use these variants of the system, or `all` [default: the one that the scenario names, and
    /// any for which its file has expectations]
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(super) variant: Vec<String>,
    /// Set a parameter of the system; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = setting)]
    pub(super) set: Vec<(String, String)>,
    /// Start N nodes
    #[arg(long, value_name = "N")]
    nodes: Option<u16>,
    /// Whether `node.toml` has named the program and its arguments.
    #[arg(skip)]
    pub(super) has_node_file: bool,
    /// The faults that `node.toml` names.
    #[arg(skip)]
    pub(super) default_faults: Option<Vec<String>>,
    /// Test an upgrade, after which a parameter has this value; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = setting)]
    pub(super) upgrade: Vec<(String, String)>,
    /// Run this built-in workload or workload file
    #[arg(short, long, value_name = "NAME|FILE")]
    pub(super) workload: Option<WorkloadKind>,
    /// Multiply the clients' request rate by this factor, 0.1 to 100 [default: 1; 8 for servers in
    /// real time, unless the scenario is that of a saved run]
    #[arg(long, value_name = "FACTOR", value_parser = rate_factor)]
    rate_factor: Option<f64>,
    // A simulator starts no programs, so the remaining flags keep their defaults there.
    #[cfg_attr(not(madsim), command(flatten))]
    #[cfg_attr(madsim, arg(skip))]
    pub(super) command: CommandFlags,
    #[cfg_attr(not(madsim), command(flatten))]
    #[cfg_attr(madsim, arg(skip))]
    pub(super) program: ProgramFlags,
}

/// Hides `--backend` in a command that repeats runs. The command still parses it, so that its error
/// can say why real time does not apply.
pub(super) fn hide_backend(flag: Arg) -> Arg {
    if flag.get_long() == Some("backend") { flag.hide(true) } else { flag }
}

pub(super) fn setting(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE, such as nodes=5")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Whether a shell gives its programs a variable of this name as it has got it.
fn shell_passes(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        && !name.starts_with(|first: char| first.is_ascii_digit())
        && !["_", "IFS", "LINENO", "OPTIND", "PPID", "PWD"].contains(&name)
}

fn rate_factor(text: &str) -> Result<f64, &'static str> {
    match text.parse() {
        Ok(factor) if (0.1..=100.0).contains(&factor) => Ok(factor),
        _ => Err("expected a number from 0.1 to 100"),
    }
}

/// The flag `--memory-limit`.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct MemoryLimit {
    /// Refuse a scenario if one run would need more memory than this
    #[arg(long = "memory-limit", value_name = "SIZE", default_value_t = MEMORY_LIMIT)]
    pub(super) bytes: ByteSize,
}

impl Default for MemoryLimit {
    fn default() -> Self {
        Self { bytes: MEMORY_LIMIT }
    }
}

/// Where a command saves its runs, and what it keeps of them.
#[derive(Default)]
pub(super) struct OutputFlags {
    /// The directory of the runs, if it is not the default.
    pub(super) out: Option<PathBuf>,
    /// Whether the files of the nodes are kept.
    pub(super) keeps_data: bool,
}

/// The directories with saved runs, given the value of `--out`.
pub(super) fn saved_runs(out: Option<&Path>) -> Vec<PathBuf> {
    // With --out, a directory of the default name may be the user's own.
    let is_ours = |dir: &PathBuf| {
        out.is_none_or(|out| out.starts_with(dir)) || dir.join("index.html").exists()
    };
    let named = out.filter(|out| !has_sources(out, LEVELS_ABOVE_A_RUN)).map(Path::to_owned);
    Some(runs_dir()).filter(is_ours).into_iter().chain(named).collect()
}

/// Whether a directory has a kind of file that no command writes. If `--out tests` hid that, a
/// suite could pass for lack of its tests.
fn has_sources(dir: &Path, levels: usize) -> bool {
    const OURS: [&str; 9] =
        ["html", "json", "jsonl", "log", "pcap", "toml", "txt", "unfinished", "xml"];

    let entries = dir.read_dir().into_iter().flatten().flatten();
    let shown = entries.filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    shown.map(|entry| entry.path()).any(|path| {
        if path.is_dir() {
            return levels > 1 && has_sources(&path, levels - 1);
        }
        !OURS.iter().any(|ours| path.extension() == Some(ours.as_ref()))
    })
}

/// A system, with the variants that the user selected.
pub(super) struct SelectedSystem {
    pub(super) sut: SystemUnderTest,
    /// Empty if the scenario decides.
    pub(super) variants: Vec<Name>,
}

/// A system as the command line names it, before the other flags are applied.
struct SystemArgument<'a> {
    system: System,
    /// The variant of `NAME:VARIANT`.
    variant: Option<&'a str>,
}

impl<'a> SystemArgument<'a> {
    /// Reads the system of one value of `--system`.
    fn read(host: Host, argument: &'a str) -> Result<Self, Error> {
        // The name of a file may contain a colon, too, and colons join several Compose files.
        let has_only_files = Path::new(argument).exists();
        #[cfg(not(madsim))]
        let has_only_files = has_only_files || crate::compose::is_file(argument);

        let (name, variant) = match argument.rsplit_once(':') {
            Some((name, variant)) if !has_only_files => (name, Some(variant)),
            _ => (argument, None),
        };
        let Some(simulator) = host else {
            #[cfg(not(madsim))]
            if crate::compose::is_file(name) {
                return Ok(Self { system: crate::compose::system(name)?, variant });
            }
            return Ok(Self { system: System::find(name)?, variant });
        };

        let system = simulator.system();
        if system.name != name {
            return Err(Error::Usage(format!(
                "the simulator runs only {}; test {name} with `{}`",
                system.name,
                names::test_bed()
            )));
        }
        Ok(Self { system, variant })
    }
}

impl Selection {
    /// A program, without changes to its parameters.
    pub(super) fn of_program(
        program: ProgramFlags,
        arguments: Vec<String>,
        workload: Option<WorkloadKind>,
    ) -> Self {
        Self {
            system: Vec::new(),
            backend: None,
            variant: Vec::new(),
            set: Vec::new(),
            nodes: None,
            has_node_file: false,
            default_faults: None,
            upgrade: Vec::new(),
            workload,
            rate_factor: None,
            command: CommandFlags { arguments, ..CommandFlags::default() },
            program,
        }
    }

    /// Whether a flag names what to test.
    pub(super) fn names_system(&self) -> bool {
        self.program.bin.is_some() || !self.system.is_empty()
    }

    /// The values of `--set`, and that of `--nodes` as one of them.
    pub(super) fn parameters(&self) -> Vec<(String, String)> {
        let nodes = self.nodes.map(|count| ("nodes".to_owned(), count.to_string()));
        self.set.iter().cloned().chain(nodes).collect()
    }

    /// The name in `--backend`, unless it leaves the choice to us.
    pub(super) fn named_backend(&self) -> Option<&str> {
        self.backend.as_deref().filter(|name| *name != REAL_BACKEND)
    }

    /// Reads the systems that `--system` names, each as `NAME|FILE` with an optional `:VARIANT`. A
    /// variant or a parameter applies to the systems that have it, and one must.
    pub(super) fn systems(
        &self,
        host: Host,
        output: &OutputFlags,
    ) -> Result<Vec<SelectedSystem>, Error> {
        self.note_secrets(output);
        let mut systems = self.read_systems(host)?;
        systems.iter().for_each(|named| variables::note_system(&named.system));
        let command = self.command()?;
        if let Some(command) = &command
            && systems.is_empty()
        {
            systems.push(SystemArgument { system: System::absent(command), variant: None });
        }
        if systems.is_empty() {
            let shipped = listed(SHIPPED.map(|(name, _)| name));
            return Err(Error::Usage(format!(
                "no system is named, and this directory has no system.toml; write one with \
                 `splitbrain init`, or name a node with --bin, a command after --, or with \
                 --system a file or one of {shipped}"
            )));
        }
        self.check_variants(&systems)?;
        self.set_parameters(&mut systems)?;
        for (name, value) in &self.upgrade {
            systems.iter_mut().try_for_each(|named| named.system.set_upgrade(name, value))?;
        }

        if host.is_some() && output.keeps_data {
            return Err(Error::Usage(format!(
                "simulated nodes have no files to keep; run `{}` with --system kv",
                names::test_bed()
            )));
        }

        let command = command.map(|command| WorkloadKind::Command(Arc::new(command)));
        let workload = command.or_else(|| self.workload.clone());
        systems
            .into_iter()
            .map(|named| self.select(host, named, workload.clone(), output))
            .collect()
    }

    /// Keeps the user's values in these flags out of all further output.
    fn note_secrets(&self, output: &OutputFlags) {
        let arguments = &self.command.arguments;
        let settings = || self.set.iter().chain(&self.upgrade);
        let words = arguments.iter().chain(settings().map(|(_, value)| value));

        // The output needs the names of what is tested, and of its files.
        let program = arguments.first().filter(|word| self.has_command() && !word.contains('='));
        let names = self.system.iter().chain(&self.variant).chain(&self.program.bin).chain(program);
        secrets::note_public(names.chain(&self.program.outputs).cloned());
        secrets::note_public(self.workload.iter().map(|workload| workload.source().to_string()));
        let scenarios = Suite::value_variants().iter().flat_map(|suite| suite.names());
        secrets::note_public(scenarios.map(str::to_owned));

        let paths = words.clone().filter_map(|word| word.split("::").next());
        secrets::note_public(paths.filter(|path| Path::new(path).exists()).map(str::to_owned));
        let dirs = std::env::current_dir().into_iter().chain(output.out.clone());
        secrets::note_public(dirs.map(|dir| dir.display().to_string()));

        // The user's shell may have put the value of any variable into a flag.
        let texts = Vec::from_iter(words.chain(self.program.env.iter().map(|(_, value)| value)));
        let is_in_flag = |(name, value): &(String, String)| {
            let is_dir = name == "PWD" || name == "HOME";
            !is_dir && secrets::is_long(value) && texts.iter().any(|text| text.contains(value))
        };

        // They are noted together, so that a password within one keeps the name of another.
        let of_shell = secrets::environment().filter(is_in_flag);
        let of_file = variables::of_file(DOT_ENV.as_ref());
        secrets::note_variables(self.program.env.iter().cloned().chain(of_shell).chain(of_file));

        secrets::note_command(arguments);
        settings().for_each(|(name, value)| secrets::note_field(name, value));
    }

    /// Whether a stranger may choose this value of a parameter of the selected systems.
    pub(super) fn is_harmless(&self, host: Host, name: &str, value: &str) -> Result<bool, Error> {
        let systems = self.read_systems(host)?;
        let is_harmless =
            |named: &SystemArgument<'_>| is_harmless_setting(&named.system, name, value);
        Ok(!systems.is_empty() && systems.iter().all(is_harmless))
    }

    /// Whether the workload is a command.
    pub(super) fn has_command(&self) -> bool {
        self.program.bin.is_none() && !self.command.arguments.is_empty()
    }

    /// That command, with its flags.
    fn command(&self) -> Result<Option<CommandLine>, Error> {
        let refuse = |why: &str| Err(Error::Usage(why.to_owned()));
        let timeout = self.command.timeout.map(|timeout| timeout.0);
        if self.command.judge.is_some() && !self.has_command() {
            return refuse("--judge is about a command; name one after --, without --bin");
        }
        match timeout {
            None if !self.has_command() => return Ok(None),
            Some(_) if !self.has_command() => {
                return refuse("--timeout limits a command; name one after --, without --bin");
            }
            Some(time) if time.as_millis() == 0 => return refuse("--timeout must be at least 1ms"),
            _ => {}
        }
        if self.workload.is_some() || self.rate_factor.is_some() {
            return refuse(
                "the command after -- is the workload; remove --workload and --rate-factor",
            );
        }
        if let Some((name, _)) = self.program.env.iter().find(|(name, _)| !shell_passes(name)) {
            return refuse(&format!(
                "a shell starts the command, and would not pass on the variable {name}; remove its \
                 --env, and put `env {name}=VALUE` before the command"
            ));
        }
        let templates = super::command::templates(&self.command.arguments)?;
        if templates.is_none() {
            super::command::check(&self.command.arguments)?;
        }

        Ok(Some(CommandLine {
            words: self.command.arguments.clone(),
            templates,
            built: super::command::build(&self.command.arguments, &self.program.env)?,
            environment: self.program.env.clone(),
            timeout,
            judge: self.command.judge,
        }))
    }

    /// Reads the system of a command that takes only one.
    pub(super) fn system(&self, host: Host, output: &OutputFlags) -> Result<SelectedSystem, Error> {
        if self.system.len() > 1 {
            return Err(Error::Usage("this command takes one system; name one".to_owned()));
        }
        Ok(self.systems(host, output)?.remove(0))
    }

    /// The systems of `--bin` or `--system`, or else that of the simulator.
    fn read_systems(&self, host: Host) -> Result<Vec<SystemArgument<'_>>, Error> {
        if let Some(system) = self.program.system(&self.command.arguments)? {
            if !self.system.is_empty() {
                return Err(Error::Usage(
                    "--bin and --system cannot be used together; remove one".to_owned(),
                ));
            }
            return Ok(vec![SystemArgument { system, variant: None }]);
        }

        if let Some(simulator) = host
            && self.system.is_empty()
        {
            return Ok(vec![SystemArgument { system: simulator.system(), variant: None }]);
        }

        let mut systems = Vec::new();
        for argument in &self.system {
            let named = SystemArgument::read(host, argument)?;
            let System { name, source, .. } = &named.system;
            let is_namesake = |other: &SystemArgument<'_>| {
                other.system.name == *name && other.system.source != *source
            };
            if systems.iter().any(is_namesake) {
                return Err(Error::Usage(format!("two systems are called {name}; rename a file")));
            }
            systems.push(named);
        }
        Ok(systems)
    }

    /// Fails with the error of the first system if no system has a variant of `--variant`.
    fn check_variants(&self, systems: &[SystemArgument<'_>]) -> Result<(), Error> {
        for variant in &self.variant {
            let is_known = systems.iter().any(|named| named.system.variant(variant).is_ok());
            if !is_known && variant != "all" {
                systems[0].system.variant(variant)?;
            }
        }
        Ok(())
    }

    /// Applies each `--set` to the systems that have its parameter.
    fn set_parameters(&self, systems: &mut [SystemArgument<'_>]) -> Result<(), Error> {
        if self.nodes.is_some() && self.set.iter().any(|(name, _)| name == "nodes") {
            return Err(Error::Usage("--nodes and --set nodes say the same; remove one".into()));
        }

        for (name, value) in &self.parameters() {
            let has_parameter =
                |system: &System| name == "nodes" || system.base().parameters.get(name).is_some();
            let is_known = systems.iter().any(|named| has_parameter(&named.system));

            // If no system has the parameter, the first one reports the error.
            for SystemArgument { system, .. } in systems.iter_mut() {
                if has_parameter(system) || !is_known {
                    system.set(name, value)?;
                }
            }
        }
        Ok(())
    }

    /// Applies the flags for the workload, the output and the variants.
    fn select(
        &self,
        host: Host,
        named: SystemArgument<'_>,
        workload: Option<WorkloadKind>,
        output: &OutputFlags,
    ) -> Result<SelectedSystem, Error> {
        // The seeds of shipped systems and of nodes on pipes mean the same every day.
        let is_users = named.system.file().is_some() || self.has_command();
        let today = (is_users && host.is_none()).then(Date::today).transpose();

        let mut sut = SystemUnderTest {
            date: self.program.date,
            today: today.map_err(|error| Error::Usage(format!("{TODAY_VARIABLE}: {error}")))?,
            outputs: self.program.outputs.clone(),
            hidden: saved_runs(output.out.as_deref()),
            workload,
            rate_factor: self.rate_factor,
            disk_model: self.program.disk_model,
            ..SystemUnderTest::new(named.system)
        };
        if let Some(simulator) = host {
            sut.hooks = simulator.hooks();
        } else {
            // A simulator does not compare a replay with a saved run.
            sut.runs.clone_from(&output.out);
            sut.keep_data_in =
                output.keeps_data.then(|| output.out.clone().unwrap_or_else(runs_dir));
        }

        let system = &sut.system;
        let variants = match named.variant {
            Some(variant) => vec![system.variant(variant)?.name],
            None => system
                .variants()
                .iter()
                .map(|variant| variant.name)
                .filter(|name| {
                    self.variant.iter().any(|wanted| wanted == name.as_str() || wanted == "all")
                })
                .collect(),
        };
        Ok(SelectedSystem { sut, variants })
    }
}

impl SelectedSystem {
    /// The system once for each workload with which a scenario runs.
    pub(super) fn for_each_workload(&self, name_or_file: &str) -> Result<Vec<Self>, Error> {
        let all = self.sut.for_each_workload(name_or_file);
        let all = all
            .map_err(|error| Error::Usage(format!("{}: {error}", self.sut.system.as_written())))?;
        Ok(all.into_iter().map(|sut| Self { sut, variants: self.variants.clone() }).collect())
    }

    /// Of the workloads that take turns, those that none of these scenarios has.
    pub(super) fn untested_workloads<'a>(
        &self,
        scenarios: impl Iterator<Item = &'a Scenario>,
    ) -> Vec<WorkloadKind> {
        // An invalid file has been reported with the scenarios.
        let mut untested = self.sut.workloads().unwrap_or_default();
        for scenario in scenarios.filter(|scenario| scenario.sut == self.sut) {
            untested.retain(|kind| *kind != scenario.workload.kind);
        }
        untested
    }

    pub(super) fn note_untested(&self, workloads: &[WorkloadKind]) {
        if !workloads.is_empty() {
            let name = &self.sut.system.name;
            notice!("note: these workloads of {name} are not tested: {}", listed(workloads));
        }
    }

    /// The variants under which a scenario runs. A simulator runs a shipped one under all.
    pub(super) fn variants_of(&self, scenario: &Scenario) -> Vec<Name> {
        let is_shipped = suite::find(&scenario.source).is_some();

        if !self.variants.is_empty() {
            self.variants.clone()
        } else if !is_shipped {
            scenario.stated_variants()
        } else if scenario.profile().is_built_in {
            scenario.variants()
        } else {
            vec![scenario.variant]
        }
    }

    /// Reads a scenario for a command that takes one variant.
    pub(super) fn find_one(&self, name_or_file: &str) -> Result<ScenarioFile, Error> {
        self.under_one(self.sut.find(name_or_file)?)
    }

    /// Applies the variant of such a command.
    pub(super) fn under_one(&self, file: ScenarioFile) -> Result<ScenarioFile, Error> {
        match self.variants[..] {
            [] => Ok(file),
            [variant] => Ok(file.under(&variant)),
            _ => Err(Error::Usage("this command takes one variant; name one".to_owned())),
        }
    }
}
