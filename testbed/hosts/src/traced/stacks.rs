//! The stacks of traced programs: the tracer dumps their processes, and other tools read the dumps.
//!
//! | file | content |
//! |---|---|
//! | `gdb.rs` | the native frames of a core, and the faulty one among them |
//! | `python.rs` | Python's frames, from py-spy |
//! | `traceback.rs` | what Go and the JVM print of themselves |
//! | `tool.rs` | a program that reads a core |

mod gdb;
mod python;
mod tool;
mod traceback;

use std::path::{Path, PathBuf};

use checker::text::counted;
use testbed::run::result::stacks::{Core, ProcessStacks, StackRequest, Stacks};
use tracer::{Dump, Language, TraceeId};

use super::driver::{Culprit, Deed, Driver};
use super::job::Job;
use crate::host::process::Signal;

/// Maximum number of running processes that are dumped. Each takes about half a second.
const PROCESSES_MAX: usize = 48;

/// The directories whose libraries a program always loads by their full paths.
const SYSTEM_DIRS: [&str; 4] = ["/usr", "/lib", "/lib64", "/nix"];

/// The dumps of a run. They outlast its tracer.
pub(super) struct Dumps {
    processes: Vec<DumpedProcess>,
    /// Number of the processes beyond the limit.
    skipped: usize,
}

struct DumpedProcess {
    dump: Dump,
    /// The time of the dump and its reason, in words.
    occasion: String,
    /// Its program, unless it has crashed.
    program: Option<TraceeId>,
    /// What its runtime has printed of its stacks.
    traceback: Option<String>,
}

impl Dumps {
    /// Takes the dumps of a run that has ended. Its programs may change their files meanwhile.
    pub(super) fn take(driver: &mut Driver, request: &StackRequest) -> Self {
        let mut dumps = Self { processes: Vec::new(), skipped: 0 };
        for dump in driver.tracer.crashes().take_dumps() {
            let signal = signal_name(&dump).unwrap_or_default();
            let occasion = format!("crashes with {signal} {}", driver.when(dump.time));
            dumps.processes.push(DumpedProcess { dump, occasion, program: None, traceback: None });
        }
        if request.at_end {
            for program in suspects(driver) {
                dumps.add_running(driver, program, &request.dir);
            }
        }

        // This lets programs run, so all cores come first.
        for DumpedProcess { dump, program, traceback, .. } in &mut dumps.processes {
            *traceback = program.and_then(|program| driver.tracer.traceback(program, dump));
        }

        // What has ended the run comes before an earlier crash.
        dumps
            .processes
            .sort_by_key(|process| (process.dump.marked.is_none(), process.dump.signal.is_some()));
        dumps
    }

    /// Dumps the processes of any program, on any machine.
    fn add_running(&mut self, driver: &Driver, program: TraceeId, dir: &Path) {
        let culprit = driver.culprit.as_ref().filter(|culprit| culprit.program == program);
        let dumps = driver.tracer.dump(program, culprit.and_then(|culprit| culprit.thread), dir);
        let room = PROCESSES_MAX.saturating_sub(self.processes.len());
        self.skipped += dumps.len().saturating_sub(room);

        for dump in dumps.take(room) {
            let deed = match culprit.map(|culprit| &culprit.deed) {
                Some(Deed::Deadlocks) => "is in a deadlock ",
                Some(Deed::Loops) if dump.marked.is_some() => "is in an endless loop ",
                Some(Deed::Logs(_)) if dump.marked.is_some() => "logs the line ",
                _ => "",
            };
            let occasion = format!("{deed}{}", driver.when(driver.now));
            let program = Some(program);
            self.processes.push(DumpedProcess { dump, occasion, program, traceback: None });
        }
    }

    /// Reads the stacks, if there are any dumps. The tracer must be gone: it would take the exit
    /// of a tool for that of a program.
    pub(super) fn read(self, request: &StackRequest) -> Option<Stacks> {
        let mut stacks = Stacks::default();
        if self.skipped > 0 {
            let all = self.processes.len() + self.skipped;
            stacks.hints.insert(format!("only {PROCESSES_MAX} of {all} processes are shown"));
        }

        for process in &self.processes {
            let mut hints = Vec::new();
            stacks.processes.push(process.read(request, &mut hints));
            stacks.hints.extend(hints);
        }
        (!stacks.processes.is_empty()).then_some(stacks)
    }
}

/// The programs to look into at the end of a run: the one that is stuck, or else the commands of
/// the workload and all servers.
fn suspects(driver: &Driver) -> Vec<TraceeId> {
    let mut servers = [Job::is_command, Job::is_server].map(|is| driver.programs(is)).concat();
    match driver.culprit {
        Some(Culprit { program, deed: Deed::Loops | Deed::Deadlocks, .. }) => return vec![program],
        Some(Culprit { program, .. }) => servers.sort_by_key(|server| *server != program),
        None => {}
    }
    servers
}

impl DumpedProcess {
    fn read(&self, request: &StackRequest, hints: &mut Vec<String>) -> ProcessStacks {
        let Self { dump, occasion, traceback, .. } = self;
        let core = core_of(dump, &request.dir, hints);

        // The frames of a language say more than those of its runtime, unless that has crashed.
        let mut threads = match (dump.language, traceback, &dump.core) {
            (Language::Go, Some(text), _) => traceback::of_go(text, dump.marked.is_some()),
            (Language::Java, Some(text), _) => traceback::of_java(text, dump.marked),
            (Language::Python, _, Ok(core)) => python::threads(dump, core, hints),
            _ => Vec::new(),
        };
        let lacks_marked = dump.marked.is_some() && !threads.iter().any(|thread| thread.is_marked);
        let lacks_running =
            traceback.as_ref().is_some_and(|text| text.contains("stack unavailable"));

        let mut frame = None;
        if threads.is_empty() || lacks_marked || lacks_running || dump.signal.is_some() {
            let native = gdb::unwind(dump, core.as_ref(), request, hints);
            threads.extend(native.threads);
            frame = native.frame;
        }

        ProcessStacks {
            host: dump.machine.clone(),
            name: dump.name.clone(),
            title: format!("{}: {} (process {}) {occasion}", dump.machine, dump.name, dump.id),
            signal: signal_name(dump),
            frame,
            threads,
            core,
        }
    }
}

fn signal_name(dump: &Dump) -> Option<String> {
    Some(Signal::try_from(dump.signal?).ok()?.to_string())
}

/// The core of a dump, with paths that stay valid when its directory moves.
fn core_of(dump: &Dump, dir: &Path, hints: &mut Vec<String>) -> Option<Core> {
    let title = format!("the core of {} on {}", dump.name, dump.machine);
    let file = match &dump.core {
        Ok(file) => file,
        Err(error) => {
            hints.push(format!("{title} cannot be written: {error}"));
            return None;
        }
    };
    if dump.left_out > 0 {
        let size = counted(dump.left_out.div_ceil(1_000_000) as usize, "megabyte");
        hints.push(format!("{title} is at its limit, and lacks {size} of its largest mappings"));
    }

    let relative = |path: &Path| -> PathBuf { path.strip_prefix(dir).unwrap_or(path).to_owned() };
    let libraries = dump
        .modules
        .iter()
        .filter(|module| module.path != dump.executable)
        .filter(|module| !SYSTEM_DIRS.iter().any(|system| module.path.starts_with(system)))
        .filter_map(|module| module.path.parent().map(relative))
        .collect();
    Some(Core { file: relative(file), executable: relative(&dump.executable), libraries })
}
