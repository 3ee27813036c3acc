//! Keeps the tracer in step with the paused clock of the runtime.
//!
//! The runner's tasks act at whole milliseconds, and the tracer's events lie between them. Before a
//! task looks at the tracer, all events up to the present are handled. What it changes takes effect
//! a moment later. So every event is clearly before or after every act of the runner.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};
use std::task::Waker;
use std::time::Duration;

use checker::text::{seconds, shortened};
use testbed::cluster::messages::LogLine;
use testbed::cluster::wire::Wire;
use testbed::interrupt;
use testbed::problem::listed;
use testbed::run::result::stacks::Incidents;
use testbed::run::result::{Claim, ClaimSource, Exit, Failure, Kind};
use testbed::spec::pattern::Pattern;
use testbed::units::nanoseconds;
use tracer::{Command, Error, LoopKind, Streams, TraceeError, TraceeId, Tracer};

use super::fork::Forking;
use super::job::Job;
use super::waiters::SocketWaiters;
use super::wire::{self, Author};
use crate::host::excerpt::last_lines_of;
use crate::host::launch::{Purpose, Script};
use crate::host::layout::Layout;
use crate::host::printed::Lines;
use crate::host::progress::Progress;
use crate::host::relay::{End, Output, Relay};
use crate::host::{denied, traffic};

/// Time after which the programs notice a change. The runner's stamps, one nanosecond apart, fit in
/// between.
const REACTION: Duration = Duration::from_micros(20);

/// A start that fails in less time does not hang.
const HANG_MIN: Duration = Duration::from_millis(500);

/// Maximum length of a command in a message.
const COMMAND_CHARS_MAX: usize = 60;
/// Maximum length of a line of a log in a message.
const LINE_CHARS_MAX: usize = 300;
/// Maximum number of addresses in a message.
const ADDRESSES_SHOWN: usize = 10;

/// The program at which a run has ended.
pub(super) struct Culprit {
    pub(super) program: TraceeId,
    /// The id of its thread, if it is a single one.
    pub(super) thread: Option<i32>,
    pub(super) deed: Deed,
}

pub(super) enum Deed {
    Loops,
    Deadlocks,
    /// It has written this line, at which the run was to stop.
    Logs(String),
}

/// The tracer, its programs and its time.
pub(super) struct Driver {
    pub(super) tracer: Tracer,
    jobs: BTreeMap<TraceeId, Job>,
    /// It owns the machines, so they must not own it.
    pub(super) relay: Option<Weak<dyn Relay>>,
    /// The programs whose streams go to the relay, by the ids of their nodes.
    relayed: BTreeMap<u64, TraceeId>,
    pub(super) sockets: SocketWaiters,
    /// Number of system calls of the commands of probes and roles that have ended.
    pub(super) probe_calls: u64,
    /// The time up to which all events are handled.
    pub(super) now: Duration,
    /// The time of the tracer's next event.
    next: Option<Duration>,
    /// Wakes the task that waits for that time.
    pub(super) waker: Waker,
    /// The time at which the workload began.
    pub(super) origin: Option<Duration>,
    /// From then on, if the run is a fork.
    pub(super) forking: Option<Forking>,
    /// Why the run cannot continue.
    pub(super) failure: Option<Failure>,
    pub(super) culprit: Option<Culprit>,
    /// The line of a server's log at which the run stops.
    pub(super) until_line: Option<Pattern>,
    /// Whether time has stopped for good.
    is_over: bool,
    printed: Lines,
    /// All servers and clients that have ever run, by their numbers in the journal of the network.
    authors: BTreeMap<u64, Author>,
    /// The ends of servers since the workload began. No log tells that these no longer lead.
    pub(super) exits: Vec<Claim>,
    /// The bad ends of the processes of servers that have gone on.
    pub(super) worker_exits: Vec<Exit>,
    progress: Arc<Progress>,
}

impl Driver {
    pub(super) fn new(tracer: Tracer, progress: Arc<Progress>) -> Self {
        Self {
            tracer,
            jobs: BTreeMap::new(),
            relay: None,
            relayed: BTreeMap::new(),
            sockets: SocketWaiters::default(),
            probe_calls: 0,
            now: Duration::ZERO,
            next: None,
            waker: Waker::noop().clone(),
            origin: None,
            forking: None,
            failure: None,
            culprit: None,
            until_line: None,
            is_over: false,
            printed: Lines::default(),
            authors: BTreeMap::new(),
            exits: Vec::new(),
            worker_exits: Vec::new(),
            progress,
        }
    }

    fn relay(&self) -> Option<Arc<dyn Relay>> {
        self.relay.as_ref()?.upgrade()
    }

    /// The time of the next event of the tracer or the relay.
    pub(super) fn next_event(&self) -> Option<Duration> {
        let Some(relay) = self.relay() else { return self.next };
        if relay.has_failed() {
            return None;
        }
        self.next.into_iter().chain(relay.next_delivery(&self.waker)).min()
    }

    /// Handles all events up to a time.
    pub(super) fn advance(&mut self, to: Duration) {
        while !self.is_over {
            let Some(next) = self.next_event().filter(|next| *next <= to) else {
                self.set_time(to);
                return;
            };
            self.set_time(self.now.max(next));
            self.step();
            if let Some((forking, origin)) = self.forking.as_mut().zip(self.origin) {
                forking.record(self.now - origin, &self.tracer);
            }
        }
    }

    fn set_time(&mut self, now: Duration) {
        self.now = now;
        if let Some((forking, origin)) = self.forking.as_mut().zip(self.origin) {
            let relay = self.relay.as_ref().and_then(Weak::upgrade);
            forking.set_time(now - origin, &mut self.tracer, relay.as_deref());
        }
    }

    /// Runs the programs at the present time until all are idle, and collects their output.
    fn step(&mut self) {
        self.relay_input();
        let next = self.tracer.run(self.now);
        self.relay_output();
        self.sockets.wake(&mut self.tracer);
        for (&program, job) in self.jobs.iter_mut().filter(|(_, job)| job.relayed_node().is_none())
        {
            job.collect(&mut self.tracer, program, self.now, &mut self.printed);
        }
        for program in self.tracer.active().to_vec() {
            if self.tracer.status(program).is_some() {
                self.exits.extend(self.exit_of(program));
            }
            if let Some(job) = self.jobs.get_mut(&program) {
                self.worker_exits.extend(job.take_worker_exits(
                    &mut self.tracer,
                    program,
                    self.now,
                ));
            }
        }

        match next {
            _ if interrupt::is_requested() => self.fail(Failure::interrupted()),
            Ok(next) => self.next = next,
            Err(stopped) => self.report(stopped),
        }
        self.check_denials();
        if self.progress.is_outdated() {
            self.update_progress();
        }
    }

    /// Ends the run if a server has just failed for lack of a system call.
    fn check_denials(&mut self) {
        let failure = self.tracer.active().iter().find_map(|&program| {
            let error = self.tracer.fatal_denial(program)?;
            let job = &self.jobs[&program];
            let is_server = matches!(job.purpose, Purpose::Server { .. });

            // Only in the start-up may the log decide. Later, a wrong guess would be a false alarm.
            let is_mistake = self.origin.is_none()
                && matches!(error, Error::Denied { call, .. }
                    if denied::has_other_cause(&job.logged.tail(), call));
            (is_server && !is_mistake).then(|| self.explain(program, &error))
        });
        if let Some(failure) = failure.filter(|_| !self.is_over) {
            self.fail(failure);
        }
    }

    fn relay_input(&mut self) {
        let Some(relay) = self.relay() else { return };
        relay.deliver(self.now, &mut |node, bytes| {
            let Some(&program) = self.relayed.get(&node) else { return 0 };
            let stdin = &mut self.tracer.streams(program).stdin;
            stdin.extend(bytes);
            stdin.len()
        });
    }

    fn relay_output(&mut self) {
        let Some(relay) = self.relay() else { return };
        for program in self.tracer.active().to_vec() {
            let Some(node) = self.jobs[&program].relayed_node() else { continue };
            let end = match self.tracer.status(program) {
                Some(status) => {
                    Some(self.tracer.fatal_denial(program).map_or(End::Exited(status), End::Traced))
                }
                None => self.tracer.is_deadlocked(program).then_some(End::Deadlock),
            };
            if matches!(end, Some(End::Deadlock)) {
                self.culprit.get_or_insert(Culprit {
                    program,
                    thread: None,
                    deed: Deed::Deadlocks,
                });
            }

            let Streams { stdout, stderr, .. } = self.tracer.streams(program);
            relay.accept(self.now, node, Output { stdout, stderr, end });
            stdout.clear();
            stderr.clear();
        }
    }

    /// Ends the run because the tracer has stopped a program.
    fn report(&mut self, stopped: TraceeError) {
        let culprit =
            |thread, deed| Culprit { program: stopped.tracee, thread: Some(thread), deed };
        match stopped.error {
            Error::Breakpoint { line, thread_id } => {
                self.culprit = Some(culprit(thread_id, Deed::Logs(line)));
                self.end();
                return self.waker.wake_by_ref();
            }
            Error::Loop { thread_id, .. } | Error::OverBudget { thread_id, .. } => {
                self.culprit = Some(culprit(thread_id, Deed::Loops));
            }
            _ => {}
        }

        let node = self.jobs[&stopped.tracee].relayed_node();
        let Some((relay, node)) = self.relay().zip(node) else {
            return self.fail(self.explain(stopped.tracee, &stopped.error));
        };

        let end = Some(End::Traced(stopped.error));
        relay.accept(self.now, node, Output { stdout: &[], stderr: &[], end });
    }

    fn fail(&mut self, failure: Failure) {
        self.failure = Some(failure);
        self.is_over = true;
        self.waker.wake_by_ref();
    }

    /// Returns the tracer for a change, and plans the step in which the programs notice it.
    pub(super) fn change(&mut self) -> &mut Tracer {
        let soon = self.now + REACTION;
        self.next = Some(self.next.map_or(soon, |next| next.min(soon)));
        self.waker.wake_by_ref();

        self.tracer.set_time(self.now);
        &mut self.tracer
    }

    /// Starts a program on the machine with this index.
    pub(super) fn spawn(
        &mut self,
        machine: usize,
        command: &Command,
        job: Job,
    ) -> io::Result<TraceeId> {
        if self.is_over {
            return Err(io::Error::other("the run is over"));
        }

        let program = self.change().spawn(machine, command).map_err(|error| match error {
            Error::Exec(error) if matches!(job.script, Script::Words(_)) => {
                io::Error::new(error.kind(), format!("{}: {error}", command.program.display()))
            }
            Error::Exec(error) => error,
            other => io::Error::other(format!("it {other}")),
        })?;
        self.relayed.extend(job.relayed_node().map(|node| (node, program)));
        self.authors.extend(Author::of(&job.purpose).map(|author| (program.author(), author)));
        self.jobs.insert(program, job);
        Ok(program)
    }

    /// The number in the journal of the network for a client that is no program.
    pub(super) fn author_of_client(&mut self, session: u64) -> u64 {
        let author = u64::MAX - session; // The programs count upwards.
        self.authors.insert(author, Author::Client { session });
        author
    }

    /// Kills a program, and forgets it.
    pub(super) fn remove(&mut self, program: TraceeId) {
        if matches!(self.job(program).purpose, Purpose::Probe { .. }) {
            self.probe_calls += self.tracer.calls_of(program);
        }

        self.exits.extend(self.exit_of(program));
        self.change().remove(program);
        self.relayed.retain(|_, other| *other != program);
        if let Some(mut job) = self.jobs.remove(&program) {
            job.end_line(self.now, &mut self.printed);
        }
    }

    pub(super) fn job(&mut self, program: TraceeId) -> &mut Job {
        self.jobs.get_mut(&program).expect("a program stays as long as its handle")
    }

    /// The programs that meet a condition.
    pub(super) fn programs(&self, is_wanted: impl Fn(&Job) -> bool) -> Vec<TraceeId> {
        self.jobs.iter().filter(|(_, job)| is_wanted(job)).map(|(program, _)| *program).collect()
    }

    /// Stops time. No program runs afterwards.
    pub(super) fn end(&mut self) {
        self.is_over = true;
    }

    /// Takes the lines of all logs, with their times since the start of the workload.
    pub(super) fn take_printed(&mut self) -> Vec<LogLine> {
        for job in self.jobs.values_mut() {
            job.end_line(self.now, &mut self.printed);
        }

        let origin = nanoseconds(self.origin.unwrap_or(self.now));
        let mut lines = std::mem::take(&mut self.printed).merged();
        for line in &mut lines {
            line.before = origin.saturating_sub(line.time);
            line.time = line.time.saturating_sub(origin);
        }
        lines
    }

    /// The claim that the end of a program stands for, if it is the server of a node.
    fn exit_of(&self, program: TraceeId) -> Option<Claim> {
        let node = self.jobs.get(&program).filter(|job| job.is_server())?.host.node()?;
        Some(Claim::new(nanoseconds(self.now - self.origin?), node, false, ClaimSource::Exit))
    }

    /// Takes the traffic since the start of the workload. Nodes with a relay have no network.
    pub(super) fn take_wire(&mut self, layout: &Layout) -> Wire {
        let Some(origin) = self.origin.filter(|_| self.relay.is_none()) else {
            return Wire::default();
        };
        wire::collect(self.tracer.network().journal().take(), &self.authors, layout, origin)
    }

    /// Describes the line at which the run has stopped, if it has.
    pub(super) fn reached_line(&self) -> Option<String> {
        let Some(Culprit { program, deed: Deed::Logs(line), .. }) = &self.culprit else {
            return None;
        };
        let host = self.jobs.get(program).map_or("a node".to_owned(), Job::title);
        let line = shortened(line, LINE_CHARS_MAX);
        Some(format!("{}, where {host} logs: {line}", self.when(self.now)))
    }

    /// What a second run could look into.
    pub(super) fn incidents(&mut self) -> Incidents {
        let servers = self.programs(Job::is_server);
        Incidents {
            crashes: self.tracer.crashes().ids(),
            has_stuck_program: matches!(
                self.culprit,
                Some(Culprit { deed: Deed::Loops | Deed::Deadlocks, .. })
            ),
            has_waited: self.now >= HANG_MIN
                && servers.iter().all(|server| self.tracer.status(*server).is_none()),
        }
    }

    /// A time as the timeline counts it, with its preposition.
    pub(super) fn when(&self, time: Duration) -> String {
        match self.origin.and_then(|origin| time.checked_sub(origin)) {
            Some(time) => format!("at {}", seconds(nanoseconds(time))),
            None => format!("at {} of the start-up", seconds(nanoseconds(time))),
        }
    }

    /// The present time, for a message.
    fn time(&self) -> String {
        match self.origin {
            Some(origin) => format!("{} of virtual time", seconds(nanoseconds(self.now - origin))),
            None => {
                format!("{} of virtual time in the start-up", seconds(nanoseconds(self.now)))
            }
        }
    }

    /// The failure of a run in which the tracer has stopped a program.
    fn explain(&self, program: TraceeId, error: &Error) -> Failure {
        let job = &self.jobs[&program];
        let script = job.script.to_string();
        let words: Vec<_> = script.split_whitespace().collect();
        let command = shortened(&words.join(" "), COMMAND_CHARS_MAX);

        let advice = match error {
            Error::Loop { kind: LoopKind::Computes(_), .. } => {
                ". Computing takes no virtual time. If it spins, configure it to sleep or block; \
                 if it measures its own speed, turn that off"
            }
            Error::Loop { .. } => ". If it waits by spinning, configure it to sleep or block",
            Error::TooMany(..) => ". Look for a loop that starts them, or configure fewer",
            Error::Storm => ". Look for a retry without a pause, or lower the load",
            _ => "",
        };
        let mut what =
            format!("after {}, {} (`{command}`) {error}{advice}", self.time(), job.title());
        if matches!(error, Error::Storm) {
            what += &format!("\n{}", traffic::busiest(&self.tracer.flows()));
        }
        what += &last_lines_of("log", &job.logged.tail());
        what += &self.remarks(program);

        if matches!(error, Error::Loop { kind: LoopKind::Spins, .. }) && job.is_command() {
            return Failure::new(Kind::CommandHangs, what);
        }
        Failure::new(Kind::NeedsRealTime, what)
    }

    /// Further lines for a message about a program that does not work.
    pub(super) fn remarks(&self, program: TraceeId) -> String {
        let mut text = denied::remark(self.tracer.denied(program));
        let addresses = self.tracer.listened(program);
        if !addresses.is_empty() {
            text +=
                &format!("\nit has listened on {}", listed(addresses.iter().take(ADDRESSES_SHOWN)));
        }
        text
    }

    fn update_progress(&self) {
        let setup = self.jobs.values().find(|job| matches!(job.purpose, Purpose::Setup { .. }));
        let stage = setup.map_or_else(|| self.time(), |job| format!("in {}", job.title()));

        let flows = self.relay().map_or_else(|| self.tracer.flows(), |relay| relay.flows());
        let calls = self.tracer.calls();
        self.progress.update(format!("{stage}, {calls} system calls{}", traffic::remark(&flows)));
    }
}
