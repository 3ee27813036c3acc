//! A node in virtual time. The crate `tracer` does the work; this file chooses its environment.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::task::Context;
use std::time::Duration;

use rand::Rng as _;
use testbed::run::repeat::Inputs;
use testbed::seed::stream;
use testbed::spec::system::Program;
use tracer::{Command, Error, Isolation, Tracee};

use super::{DATA_DIR, Fatal, Instance, Start, State, Streams};
use crate::host::environment;
use crate::real::lock;

pub(super) fn probe() -> Result<Option<&'static str>, String> {
    match tracer::probe() {
        Ok(Isolation::None) => Ok(Some(
            "this machine does not allow user namespaces, so process ids and the paths of the \
             nodes' directories differ from run to run",
        )),
        Ok(_) => Ok(None),
        Err(error) => Err(format!(
            "a program {error} (virtual time needs Linux 5.9 and ptrace; in Docker, --cap-add SYS_PTRACE)"
        )),
    }
}

/// The variables that a node may need, and those of `--env`.
fn environment(program: &Program) -> BTreeMap<String, String> {
    static KNOWN: Mutex<BTreeMap<PathBuf, BTreeMap<String, String>>> = Mutex::new(BTreeMap::new());
    let select = || {
        let paths = [&*program.path].into_iter().chain(program.arguments.iter().map(Path::new));
        let files: Vec<_> =
            paths.filter(|it| it.is_file()).filter_map(|it| std::fs::read(it).ok()).collect();
        environment::reduced(&files)
    };
    let mut environment = lock(&KNOWN).entry(program.path.clone()).or_insert_with(select).clone();
    environment.extend(program.environment.iter().cloned());
    environment
}

pub(super) struct Virtual {
    tracee: Tracee,
    inputs: Inputs,
}

impl From<Error> for Fatal {
    fn from(error: Error) -> Self {
        let (kind, advice) = match error {
            Error::System { .. } | Error::Unsupported(_) => {
                return Self::NeedsRealTime(error.to_string());
            }
            Error::Exec(_) => ("a node cannot start", ""),
            Error::Loop => (
                "a node loops",
                ". If the loop waits for another thread, let it sleep or block, or use --real-time",
            ),
            Error::Deadlock => (
                "a node is in a deadlock",
                ". Look for a lock that is taken twice, or is held while waiting for a reply",
            ),
            Error::TooMany(..) => {
                ("a node has too many threads", ". Look for a loop or a recursion that starts them")
            }
        };
        Self::Misbehaved(kind, format!("{error}{advice}"))
    }
}

impl Virtual {
    pub(super) fn start(start: &Start<'_>) -> Result<Self, Fatal> {
        let (program, environment) = (start.program, environment(start.program));
        let mut command = Command {
            program: program.path.clone(),
            arguments: program.arguments.iter().map(Into::into).collect(),
            environment: environment
                .iter()
                .chain(start.variables.iter().map(|(name, value)| (name, value)))
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
            directory: start.dir.to_owned(),
            name: start.name.to_owned(),
            seed: stream(start.seed, "node", start.number.into()).random(),
            number: start.number,
            has_private_tmp: program.has_private_tmp,
        };
        let seen = tracer::seen_directory(&command, tracer::probe()?);
        command.environment.retain(|(name, _)| name != DATA_DIR);
        command.environment.push((DATA_DIR.into(), seen.into()));
        let tracee = Tracee::start(&command)?;

        let command = [&[program.path.display().to_string()], &program.arguments[..]].concat();
        Ok(Self { tracee, inputs: Inputs { command, environment, ..Inputs::default() } })
    }
}

impl Instance for Virtual {
    fn run(
        &mut self,
        now: Duration,
        streams: &mut Streams,
        _task: &mut Context<'_>,
    ) -> Result<State, Fatal> {
        let Streams { stdin, stdout, stderr } = std::mem::take(streams);
        let mut lent = tracer::Streams { stdin, stdout, stderr };
        let state = self.tracee.run(now, &mut lent);
        *streams = Streams { stdin: lent.stdin, stdout: lent.stdout, stderr: lent.stderr };
        Ok(match state? {
            tracer::State::Idle(deadline) => State::Waiting(deadline),
            tracer::State::Ended(status) => State::Ended(status),
        })
    }

    fn unread(&self) -> u64 {
        self.tracee.unread()
    }

    fn terminate(&mut self) {
        self.tracee.terminate();
    }

    fn add_inputs(&self, inputs: &mut Option<Inputs>) {
        let files =
            self.tracee.opened().iter().filter(|it| !it.starts_with(self.tracee.directory()));
        inputs.get_or_insert_with(|| self.inputs.clone()).files.extend(files.cloned());
    }
}
