//! The native frames of a core, which gdb unwinds in batch mode.

use std::collections::BTreeMap;
use std::io;
use std::process::Command;

use testbed::run::result::stacks::{Core, StackRequest, ThreadStack};
use tracer::{ABORTING_FUNCTIONS, Dump, Language};

use super::tool;

/// Maximum number of frames of a thread. An endless recursion has far more.
const FRAMES_MAX: usize = 100;

/// No scripts of the program, no values, and an address in every frame.
const SETTINGS: [&str; 4] = [
    "set auto-load off",
    "set print frame-arguments presence",
    "set print frame-info location-and-address",
    "set width 0",
];

/// What gdb prints between a handler and the frame that its signal has interrupted.
const SIGNAL_FRAME: &str = "<signal handler called>";

/// The beginnings of the libraries, functions and sources that only report the errors of their
/// callers.
const RUNTIME_LIBRARIES: &str = "libc.so libc-2 libpthread ld- libstdc++ libc++ libgcc_s libasan \
                                 libubsan";
const RUNTIME_FUNCTIONS: &str = "std:: core:: alloc:: panic_abort:: rust_ runtime. __";
const RUNTIME_SOURCES: &str = "/rustc/ library/ /usr/include/";

/// The native stacks of a process.
pub(super) struct Unwound {
    pub(super) threads: Vec<ThreadStack>,
    /// The faulty frame of the marked thread.
    pub(super) frame: Option<String>,
}

#[derive(Debug, Default, PartialEq)]
struct Frame {
    address: u64,
    function: Option<String>,
    /// `FILE:LINE`.
    source: Option<String>,
}

/// Unwinds all threads of a dump. Without gdb or a core, each has only its innermost frame.
pub(super) fn unwind(
    dump: &Dump,
    core: Option<&Core>,
    request: &StackRequest,
    hints: &mut Vec<String>,
) -> Unwound {
    let mut stacks = BTreeMap::new();
    match core.map(|core| run(core, request)) {
        Some(Ok(unwound)) => stacks = unwound,
        Some(Err(error)) if tool::is_missing(&error) => hints.push(
            "for whole stacks with files and lines, install gdb (`apt install gdb`)".to_owned(),
        ),
        Some(Err(error)) => hints.push(format!("gdb cannot read {}: {error}", dump.name)),
        None => {}
    }

    let mut own = stacks.values().flatten().filter(|frame| !frame.is_of_runtime(dump)).peekable();
    if matches!(dump.language, Language::Native | Language::Go)
        && own.peek().is_some()
        && own.all(|frame| frame.source.is_none())
    {
        hints.push(format!(
            "for files and lines, build {} with debug information, or install its debug symbols",
            dump.name
        ));
    }

    let mut unwound = Unwound { threads: Vec::new(), frame: None };
    for thread in &dump.threads {
        let frames = stacks.remove(&thread.id).unwrap_or_else(|| {
            vec![Frame { address: thread.address, function: thread.function.clone(), source: None }]
        });

        let is_marked = dump.marked == Some(thread.id);
        if is_marked {
            unwound.frame = faulty(&frames, dump).map(|frame| frame.describe(dump));
        }

        let mut frames: Vec<_> = frames.iter().map(|frame| frame.describe(dump)).collect();
        if frames.len() == FRAMES_MAX {
            frames.push("...".to_owned());
        }
        let name = format!("thread {} \"{}\"", thread.id, thread.name);
        unwound.threads.push(ThreadStack { name, is_marked, frames });
    }
    unwound
}

fn run(core: &Core, request: &StackRequest) -> io::Result<BTreeMap<i32, Vec<Frame>>> {
    let mut command = Command::new(&request.gdb);
    command.args(["-nx", "-batch"]).env("LANGUAGE", "C");
    for setting in SETTINGS {
        command.args(["-iex", setting]);
    }
    command.args(["-ex", &format!("thread apply all -c backtrace {FRAMES_MAX}")]);
    command.args(core.gdb_arguments(&request.dir));

    tool::read(&mut command, |text| Some(parse(text)).filter(|stacks| !stacks.is_empty()))
}

/// The frames of each thread, by its id. They follow a line such as `Thread 2 (LWP 14):`.
fn parse(text: &str) -> BTreeMap<i32, Vec<Frame>> {
    let mut stacks: BTreeMap<i32, Vec<Frame>> = BTreeMap::new();
    let mut thread = None;
    for line in text.lines() {
        if line.starts_with("Thread ") {
            let rest = line.split_once("LWP ").map_or("", |(_, rest)| rest);
            thread = rest.split([')', ' ']).next().and_then(|id| id.parse().ok());
        } else if let Some((thread, frame)) = thread.zip(Frame::parse(line)) {
            stacks.entry(thread).or_default().push(frame);
        }
    }
    stacks
}

/// The innermost frame of the program itself. If a handler has reported the crash, it is among
/// those that the first signal has interrupted.
fn faulty<'a>(frames: &'a [Frame], dump: &Dump) -> Option<&'a Frame> {
    let interrupted = frames.rsplit(Frame::is_of_signal).next()?;

    // A call through a null pointer has a frame at address 0.
    let is_own = |frame: &&Frame| frame.address != 0 && !frame.is_of_runtime(dump);
    interrupted.iter().find(is_own).or(interrupted.first())
}

impl Frame {
    /// Reads a line such as `#1  0x0000555555555171 in apply (...) at server.c:12`.
    fn parse(line: &str) -> Option<Self> {
        let (_number, rest) = line.strip_prefix('#')?.split_once(' ')?;
        let rest = rest.trim();
        if rest.ends_with(SIGNAL_FRAME) {
            return Some(Self { function: Some(SIGNAL_FRAME.to_owned()), ..Self::default() });
        }

        let (address, call) = rest.strip_prefix("0x")?.split_once(" in ")?;
        let (function, place) = call.rsplit_once(" (...)").or_else(|| call.rsplit_once(" ()"))?;
        Some(Self {
            address: u64::from_str_radix(address, 16).ok()?,
            function: (function != "??").then(|| function.to_owned()),
            source: place.strip_prefix(" at ").map(str::to_owned),
        })
    }

    fn is_of_signal(&self) -> bool {
        self.function.as_deref() == Some(SIGNAL_FRAME)
    }

    /// The name of the file with its code, and its offset there.
    fn module<'a>(&self, dump: &'a Dump) -> Option<(&'a str, u64)> {
        let module = dump.modules.iter().find(|module| module.addresses.contains(&self.address))?;

        // The file of a program may have another name: `redis-server` is a link.
        let name = if module.path == dump.executable {
            dump.name.as_str()
        } else {
            module.path.file_name()?.to_str()?
        };
        Some((name, self.address - module.addresses.start))
    }

    fn is_of_runtime(&self, dump: &Dump) -> bool {
        let is_among = |name: Option<&str>, all: &str| {
            name.is_some_and(|name| all.split_whitespace().any(|start| name.starts_with(start)))
        };
        let function = self.function.as_deref();

        is_among(self.module(dump).map(|(name, _)| name), RUNTIME_LIBRARIES)
            || is_among(function, RUNTIME_FUNCTIONS)
            || is_among(self.source.as_deref(), RUNTIME_SOURCES)
            || function.is_some_and(|function| ABORTING_FUNCTIONS.contains(&function))
    }

    fn describe(&self, dump: &Dump) -> String {
        match (&self.function, &self.source, self.module(dump)) {
            (Some(function), Some(source), _) => tool::frame(function, source),
            (Some(function), None, Some((module, _))) => format!("{function} of {module}"),
            (Some(function), None, None) => function.clone(),
            (None, _, Some((module, offset))) => format!("{module}+{offset:#x}"),
            (None, _, None) => format!("code at {:#x}", self.address),
        }
    }
}
