//! What the runner knows of a traced program, and where its output goes.

use std::fs::File;
use std::io::{self, Write as _};
use std::task::Waker;
use std::time::Duration;

use checker::text::printable;
use testbed::cluster::Endpoint;
use testbed::cluster::messages::LogLine;
use testbed::run::result::crash::PLACE_LABEL;
use testbed::run::result::{Exit, Status};
use testbed::units::nanoseconds;
use tracer::{BadEnd, TraceeId, Tracer};

use crate::host::excerpt::last_lines;
use crate::host::launch::{Launch, Log, Purpose, Script};
use crate::host::printed::Lines;
use crate::host::process::ending;

/// Bytes of a line that the page of a run gets. The log file has all of them.
const LINE_BYTES_MAX: usize = 4096;

/// The log is quoted for this many bad ends of the workers of one program.
const QUOTED_EXITS_MAX: usize = 200;

/// A program that the tracer runs.
pub(super) struct Job {
    pub(super) host: Endpoint,
    pub(super) script: Script,
    pub(super) purpose: Purpose,
    log: File,
    /// The part of that file which it has written.
    pub(super) logged: Log,
    /// The line of its log that has no end yet.
    line: Vec<u8>,
    /// Whether it has ended because one of its processes has crashed.
    pub(super) has_crashed: bool,
    /// Number of the bad ends of its workers.
    worker_exits: usize,
    /// The task that waits for its reply or its end.
    pub(super) waiter: Option<Waker>,
}

impl Job {
    pub(super) fn new(host: Endpoint, Launch { script, purpose, log }: Launch) -> io::Result<Self> {
        let logged = Log::rest_of(&log)?;
        Ok(Self {
            host,
            script,
            purpose,
            log,
            logged,
            line: Vec::new(),
            has_crashed: false,
            worker_exits: 0,
            waiter: None,
        })
    }

    pub(super) fn is_server(&self) -> bool {
        matches!(self.purpose, Purpose::Server { .. } | Purpose::Node(_))
    }

    pub(super) fn is_command(&self) -> bool {
        matches!(self.purpose, Purpose::Command { .. })
    }

    /// The id of the node, if its streams go to the relay.
    pub(super) fn relayed_node(&self) -> Option<u64> {
        self.host.node().filter(|_| matches!(self.purpose, Purpose::Node(_)))
    }

    /// Its name in the log of calls.
    pub(super) fn name(&self) -> String {
        match &self.purpose {
            Purpose::Server { name } => name.as_deref().unwrap_or("server").replace(' ', "-"),
            Purpose::Node(_) => "node".to_owned(),
            Purpose::Setup { .. } => "setup".to_owned(),
            Purpose::Client { session } => format!("client-{session}"),
            Purpose::Command { session, .. } => format!("command-{session}"),
            Purpose::ProbeClient => "client".to_owned(),
            Purpose::Probe { .. } | Purpose::Helper { .. } => "command".to_owned(),
        }
    }

    /// Its name as the subject of a sentence.
    pub(super) fn title(&self) -> String {
        match (&self.purpose, self.host) {
            (Purpose::Server { .. } | Purpose::Node(_), host) => host.to_string(),
            (Purpose::Setup { .. }, host) => format!("the setup of {host}"),
            (Purpose::Client { session }, _) => format!("client {session}"),
            (Purpose::Command { .. }, _) => "the command".to_owned(),
            (Purpose::ProbeClient, host) => format!("the client on {host}"),
            (Purpose::Probe { .. } | Purpose::Helper { .. }, Endpoint::Clients) => {
                "a command".to_owned()
            }
            (Purpose::Probe { .. } | Purpose::Helper { .. }, host) => {
                format!("a command on {host}")
            }
        }
    }

    /// Takes what the program has written in a step. A client's replies stay until they are read.
    pub(super) fn collect(
        &mut self,
        tracer: &mut Tracer,
        program: TraceeId,
        now: Duration,
        printed: &mut Lines,
    ) {
        let streams = tracer.streams(program);

        // As in real time, a log that cannot be written does not end the run.
        if !streams.stderr.is_empty() {
            let text = std::mem::take(&mut streams.stderr);
            let _ = self.log.write_all(&text);
            self.split_lines(&text, now, printed);
        }
        if let Purpose::Setup { stdout } | Purpose::Probe { stdout } | Purpose::Helper { stdout } =
            &mut self.purpose
        {
            let _ = stdout.write_all(&std::mem::take(&mut streams.stdout));
        }

        let has_replied = !streams.stdout.is_empty();
        if let Some(waiter) =
            self.waiter.take_if(|_| has_replied || tracer.status(program).is_some())
        {
            waiter.wake();
        }
    }

    /// Takes the bad ends of the processes of a server in a step. If the server has failed with
    /// them, its own exit stands for them.
    pub(super) fn take_worker_exits(
        &mut self,
        tracer: &mut Tracer,
        program: TraceeId,
        now: Duration,
    ) -> Vec<Exit> {
        let mut ends = tracer.take_bad_ends(program);
        match tracer.status(program) {
            _ if !self.is_server() => ends.clear(),
            Some(status) if status.success() => ends.retain(|end| end.is_crash),
            Some(_) => self.has_crashed |= ends.drain(..).any(|end| end.is_crash),
            None => {}
        }
        ends.into_iter().map(|end| self.worker_exit(end, now)).collect()
    }

    fn worker_exit(&mut self, end: BadEnd, now: Duration) -> Exit {
        self.worker_exits += 1;
        let mut how = ending(end.status);
        if self.worker_exits <= QUOTED_EXITS_MAX {
            how += &last_lines(&self.logged.tail());
        }
        if let Some(place) = &end.place {
            how += &format!("\n{PLACE_LABEL}{}", printable(place));
        }

        let status = if end.is_crash { Status::Crash } else { Status::Error };
        Exit::of_worker(self.host, nanoseconds(end.started)..=nanoseconds(now), status, &how)
    }

    /// Continues the present line, and records each line that ends in this text.
    fn split_lines(&mut self, text: &[u8], now: Duration, printed: &mut Lines) {
        for piece in text.split_inclusive(|byte| *byte == b'\n') {
            let room = LINE_BYTES_MAX - self.line.len();
            self.line.extend_from_slice(&piece[..piece.len().min(room)]);
            if piece.ends_with(b"\n") {
                self.end_line(now, printed);
            }
        }
    }

    /// Records the present line of a server or a client.
    pub(super) fn end_line(&mut self, now: Duration, printed: &mut Lines) {
        let mut text = String::from_utf8_lossy(self.line.trim_ascii_end()).into_owned();
        if self.line.len() == LINE_BYTES_MAX {
            text.push('…'); // By this, the redaction recognizes the beginning of a secret.
        }
        self.line.clear();

        let source = match (&self.purpose, self.host) {
            (Purpose::Server { name }, Endpoint::Node(_)) => name.clone(),
            (Purpose::Server { .. } | Purpose::Client { .. }, _) => Some(self.title()),
            (Purpose::Command { session, .. }, _) => Some(format!("client {session}")),
            _ => return,
        };
        if !text.is_empty() {
            let node = self.host.node().unwrap_or(0);
            let line = LogLine { time: nanoseconds(now), before: 0, node, source, text };
            printed.push(self.host, line);
        }
    }
}
