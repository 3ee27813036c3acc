//! A node in virtual time. The crate `tracer` does the work; this file chooses its environment.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::task::Context;
use std::time::Duration;

use parking_lot::Mutex;
use rand::Rng as _;
use testbed::cluster::Endpoint;
use testbed::run::assertions::VARIABLE;
use testbed::run::repeat::Inputs;
use testbed::seed::stream;
use testbed::spec::system::NodeCommand;
use tracer::{Command, Config, Isolation, Machine, TraceeId, Tracer};

use super::{DATA_DIR, Fatal, Instance, Start, State, Streams};
use crate::error::NoVirtualTime;
use crate::host::{assertions, environment, visible};

/// Implements [`Stdio::probe_virtual_time`](super::Stdio::probe_virtual_time).
pub(super) fn probe() -> Result<Option<&'static str>, NoVirtualTime> {
    match tracer::probe() {
        Ok(Isolation::None) => Ok(Some(
            "this machine does not allow user namespaces, so process ids and the paths of the \
             nodes' directories differ from run to run",
        )),
        Ok(_) => Ok(None),
        Err(error) => Err(NoVirtualTime::Programs(error)),
    }
}

type Variables = BTreeMap<String, String>;

/// The variables that a node may need, and those of `--env`.
fn environment(program: &NodeCommand) -> Variables {
    // The selection searches the whole program, so it is made once for all starts and runs.
    static KNOWN: Mutex<BTreeMap<Vec<PathBuf>, Variables>> = Mutex::new(BTreeMap::new());

    // The program may be an interpreter, and its script an argument.
    let mut paths = vec![program.path.clone()];
    paths.extend(program.arguments.iter().map(PathBuf::from).filter(|path| path.is_file()));
    let select = |paths: &Vec<PathBuf>| {
        let files: Vec<_> = paths.iter().filter_map(|path| std::fs::read(path).ok()).collect();
        environment::reduced(&files)
    };

    let mut environment = KNOWN.lock().entry(paths).or_insert_with_key(select).clone();
    environment.extend(program.environment.iter().cloned());
    environment
}

/// A running node in virtual time: the only program of its own tracer.
pub(super) struct Virtual {
    tracer: Tracer,
    program: TraceeId,
    inputs: Inputs,
}

impl Virtual {
    pub(super) fn start(start: &Start<'_>, call_log: Option<&Path>) -> Result<Self, Fatal> {
        let program = start.program;
        let environment = environment(program);
        let call_log = call_log
            .map(|path| File::options().append(true).open(path))
            .transpose()
            .map_err(Fatal::CallLog)?;

        let mut machine = Machine::new(start.name, Ipv4Addr::LOCALHOST);
        machine.disk = start.disks.map(|disks| disks.of(Endpoint::Node(start.id)).clone());
        let mut visible = vec![program.path.clone(), ".".into()];
        visible.extend(program.arguments.iter().map(PathBuf::from));
        let visible = visible.into_iter().filter_map(|path| path.canonicalize().ok());
        let config = Config {
            directory: start.dir.to_owned(),
            name: start.name.to_owned(),
            visible: visible.into_iter().filter_map(|path| visible::mount_for(&path)).collect(),
            private_bytes_max: program.has_private_tmp.then_some(32 << 20),
            machines: vec![machine],
            call_log: call_log.map(|file| Box::new(file) as _),
            ..Config::default()
        };

        let mut command = Command {
            name: "node".to_owned(),
            program: program.path.clone(),
            arguments: program.arguments.iter().map(Into::into).collect(),
            environment: environment
                .iter()
                .chain(start.variables.iter().map(|(name, value)| (name, value)))
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
            seed: stream(start.seed, "node", start.number.into()).random(),
            has_input: true,
            hook: Some(start.points.hook(Endpoint::Node(start.id))),
            ..Command::default()
        };

        // With namespaces, the node sees its directory at a path that is the same in every run.
        let seen = tracer::seen_directory(&config, tracer::probe()?);
        command.environment.retain(|(name, _)| name != DATA_DIR && name != VARIABLE);
        command.environment.push((VARIABLE.into(), seen.join(assertions::SUFFIX).into()));
        command.environment.push((DATA_DIR.into(), seen.into()));

        let mut tracer = Tracer::start(config)?;
        let started = tracer.spawn(0, &command)?;

        let command = [&[program.path.display().to_string()], &program.arguments[..]].concat();
        let inputs = Inputs { command, environment, ..Inputs::default() };
        Ok(Self { tracer, program: started, inputs })
    }
}

impl Instance for Virtual {
    fn run(
        &mut self,
        now: Duration,
        clock: world::Clock,
        streams: &mut Streams,
        _task: &mut Context<'_>,
    ) -> Result<State, Fatal> {
        // The tracer has the buffers for this turn. They return also if the node has failed.
        let Streams { stdin, stdout, stderr } = std::mem::take(streams);
        *self.tracer.streams(self.program) = tracer::Streams { stdin, stdout, stderr };
        self.tracer.machine(0).clock = clock;
        let next = self.tracer.run(now);
        let lent = std::mem::take(self.tracer.streams(self.program));
        *streams = Streams { stdin: lent.stdin, stdout: lent.stdout, stderr: lent.stderr };

        let next = next.map_err(|stopped| stopped.error)?;
        if let Some(status) = self.tracer.status(self.program) {
            return Ok(State::Ended(status));
        }
        if self.tracer.is_deadlocked(self.program) {
            return Err(Fatal::Deadlock);
        }
        Ok(State::Waiting(next))
    }

    fn unread(&self) -> u64 {
        self.tracer.unread(self.program)
    }

    fn terminate(&mut self) {
        self.tracer.terminate(self.program);
    }

    fn add_inputs(&self, inputs: &mut Option<Inputs>) {
        let files = self.tracer.opened().iter().cloned();
        inputs.get_or_insert_with(|| self.inputs.clone()).files.extend(files);
    }
}
