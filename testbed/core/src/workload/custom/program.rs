//! A program that exchanges lines of JSON with the runner. Whatever it does, a call returns within
//! its timeout, or at Ctrl-C.

use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, SyncSender};
use std::thread;
use std::time::Duration;

use checker::text::shortened;
use serde::de::DeserializeOwned;

use crate::interrupt;
use crate::problem::listed;
use crate::script::check_command;
use crate::units::HumanDuration;
use crate::workload::Breakdown;

/// A longer line is cut, and so is no valid answer.
const LINE_BYTES_MAX: u64 = 16 << 20;

/// What a message shows of the program's output: characters of a line, and lines of stderr.
const SHOWN_CHARS_MAX: usize = 200;
const SHOWN_LINES_MAX: usize = 6;

/// Time in which a killed program closes its stderr.
const KILL_TAKES: Duration = Duration::from_secs(1);

/// A command of a workload file.
#[derive(Clone)]
pub(super) struct Script {
    /// What it is, for messages: "the generator".
    pub(super) role: String,
    pub(super) command: String,
    pub(super) dir: PathBuf,
    /// Time within which it must answer.
    pub(super) timeout: Duration,
}

/// The reason why a line of a program is not a valid answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum AnswerError {
    #[error("{0}; print each answer as one line of JSON, and all else on stderr")]
    Json(serde_json::Error),
    #[error(
        "a request is an object whose `type` is among `reads` and `writes`: {}",
        listed(.known)
    )]
    UnknownRequest { known: Vec<String> },
    #[error("answer `final` with a list of requests")]
    NotAList,
    #[error("no operation has the id {id}")]
    UnknownOperation { id: usize },
}

/// A line on a program's stdout, or its end.
enum Output {
    Line(String),
    Exit(io::Result<ExitStatus>),
}

/// A started program. It is killed when this is dropped, with all that it has started.
pub(super) struct ScriptProcess {
    script: Script,
    input: Option<Sender<String>>,
    output: Receiver<Output>,
    /// The last lines of its stderr, once that is closed.
    log: Receiver<Vec<String>>,
    /// The input of the guard. Closing it kills the program.
    lifeline: Option<io::PipeWriter>,
}

impl Script {
    pub(super) fn start(&self) -> Result<ScriptProcess, Breakdown> {
        check_command(&self.command, &self.dir)
            .map_err(|error| self.breakdown(&format!("cannot be started: {error}")))?;
        self.spawn().map_err(|error| self.breakdown(&format!("cannot be started: {error}")))
    }

    fn spawn(&self) -> io::Result<ScriptProcess> {
        let (stdin, mut to_stdin) = io::pipe()?;
        let (from_stderr, stderr) = io::pipe()?;
        let (guard_input, lifeline) = io::pipe()?;

        let mut command = Command::new("sh");
        command.args(["-c", &self.command]).current_dir(&self.dir);
        command.stdin(stdin).stdout(Stdio::piped()).stderr(stderr);
        command.env("PYTHONHASHSEED", "0"); // Otherwise the order of its sets differs between runs.

        // The thread of a run may be a tracer, which takes all its children for nodes.
        let (printed, output) = mpsc::sync_channel(1);
        thread::spawn(move || {
            if let Err(error) = supervise(command, guard_input, &printed) {
                let _ = printed.send(Output::Exit(Err(error))); // Nobody may be waiting.
            }
        });

        // A write blocks if the program does not read, so it needs a thread, too.
        let (input, questions) = mpsc::channel::<String>();
        thread::spawn(move || {
            questions.iter().try_for_each(|line| to_stdin.write_all(line.as_bytes()))
        });

        let (logged, log) = mpsc::channel();
        thread::spawn(move || logged.send(last_lines(from_stderr)));

        Ok(ScriptProcess {
            script: self.clone(),
            input: Some(input),
            output,
            log,
            lifeline: Some(lifeline),
        })
    }

    fn breakdown(&self, what: &str) -> Breakdown {
        Breakdown::Broken {
            role: self.role.clone(),
            command: self.command.clone(),
            what: what.to_owned(),
        }
    }
}

/// Runs the command in the process group of a guard. That kills the group when its input ends,
/// which also happens if the runner is killed.
fn supervise(
    mut command: Command,
    guard_input: io::PipeReader,
    printed: &SyncSender<Output>,
) -> io::Result<()> {
    let mut guard = Command::new("sh")
        .args(["-c", "read _; kill -9 0"])
        .stdin(guard_input)
        .process_group(0)
        .spawn()?;
    let mut child = command.process_group(guard.id() as i32).spawn()?;
    drop(command); // It holds ends of the pipes.

    // A send fails only once the runner has lost interest.
    let stdout = child.stdout.take().expect("it is piped");
    let _ = lines(stdout).try_for_each(|line| printed.send(Output::Line(line)));
    let _ = printed.send(Output::Exit(child.wait()));
    guard.wait().map(drop)
}

fn lines(source: impl Read) -> impl Iterator<Item = String> {
    let mut reader = BufReader::new(source);
    std::iter::from_fn(move || {
        let mut line = Vec::new();
        let length = reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line).ok()?;
        (length > 0).then(|| String::from_utf8_lossy(line.trim_ascii_end()).into_owned())
    })
}

fn last_lines(source: impl Read) -> Vec<String> {
    let mut last = Vec::new();
    for line in lines(source) {
        last.push(shortened(&line, SHOWN_CHARS_MAX));
        last.drain(..last.len().saturating_sub(SHOWN_LINES_MAX));
    }
    last
}

impl ScriptProcess {
    pub(super) fn send(&self, line: String) {
        if let Some(input) = &self.input {
            let _ = input.send(line); // If the program is gone, its missing answer tells more.
        }
    }

    pub(super) fn close_input(&mut self) {
        self.input = None;
    }

    /// Reads the next line, and converts it. An invalid one ends the program.
    pub(super) fn answer<A: DeserializeOwned, T>(
        &mut self,
        convert: impl FnOnce(A) -> Result<T, AnswerError>,
    ) -> Result<T, Breakdown> {
        let line = match self.next_output()? {
            Some(Output::Line(line)) => line,
            other => return Err(self.unexpected(other)),
        };

        let answer = serde_json::from_str(&line).map_err(AnswerError::Json);
        answer.and_then(convert).map_err(|why| {
            self.give_up(&format!("has printed `{}`: {why}", shortened(&line, SHOWN_CHARS_MAX)))
        })
    }

    /// An answer counts only if the program neither takes it back nor crashes afterwards.
    pub(super) fn expect_end(mut self) -> Result<(), Breakdown> {
        match self.next_output()? {
            Some(Output::Exit(Ok(status))) if status.success() => Ok(()),
            other => Err(self.unexpected(other)),
        }
    }

    /// Waits for what the program does next. Returns `None` at its timeout.
    fn next_output(&self) -> Result<Option<Output>, Breakdown> {
        let mut left = self.script.timeout;
        loop {
            // The program has a process group of its own, so Ctrl-C does not reach it.
            if interrupt::is_requested() {
                return Err(Breakdown::Interrupted);
            }

            let wait = left.min(interrupt::POLL_INTERVAL);
            match self.output.recv_timeout(wait) {
                Err(RecvTimeoutError::Timeout) if left > wait => left -= wait,
                output => return Ok(output.ok()),
            }
        }
    }

    fn unexpected(&mut self, output: Option<Output>) -> Breakdown {
        let what = match output {
            Some(Output::Line(line)) => format!(
                "has printed a second line, `{}`; print one verdict",
                shortened(&line, SHOWN_CHARS_MAX)
            ),
            Some(Output::Exit(Ok(status))) if status.success() => {
                "has ended without an answer".to_owned()
            }
            Some(Output::Exit(Ok(status))) => format!("has failed ({status})"),
            Some(Output::Exit(Err(error))) => format!("cannot be started: {error}"),
            None => format!(
                "hangs for more than {}; flush stdout after each line, or raise `timeout` in the \
                 workload file",
                HumanDuration(self.script.timeout)
            ),
        };
        self.give_up(&what)
    }

    /// Kills the program, and adds the end of its stderr to what it did.
    fn give_up(&mut self, what: &str) -> Breakdown {
        self.lifeline = None;

        let log = self.log.recv_timeout(KILL_TAKES).unwrap_or_default().join("\n  ");
        if log.is_empty() {
            self.script.breakdown(what)
        } else {
            self.script.breakdown(&format!("{what}; its stderr ends with:\n  {log}"))
        }
    }
}
