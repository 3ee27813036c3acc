//! A tracee: the process of a program with all its descendants, from their creation to their end.

pub(crate) mod aio;
pub(crate) mod backoff;
pub(crate) mod busy_wait;
pub(crate) mod clock_reads;
pub(crate) mod crash;
pub(crate) mod denial;
pub(crate) mod descriptor;
mod emptied;
pub(crate) mod exec;
pub(crate) mod fault_action;
mod go;
mod held_files;
mod job_control;
mod spin;
pub(crate) mod stdio;
pub(crate) mod thread;
pub(crate) mod timer;
pub(crate) mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::hash::{Hash, Hasher as _};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use nix::libc;
use nix::sys::ptrace;
use nix::unistd::Pid;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha12Rng;
use rustix::process::{PidfdGetfdFlags, pidfd_getfd};
use siphasher::sip::SipHasher13;

use self::aio::Aio;
use self::crash::{ErrorSignals, Traceback};
use self::denial::Denial;
use self::descriptor::{DescriptionId, Descriptions, Poller};
use self::emptied::EmptiedFile;
use self::fault_action::FaultAction;
use self::go::Runtime;
use self::stdio::Stdio;
pub use self::stdio::Streams;
use self::thread::{Event, Number, Thread, Wait, WakeReason};
use self::timer::{SignalTimer, TimerId};
use self::worker::{BadEnd, Lineage};
use crate::abi::{Fd, MILLISECOND};
use crate::breakpoint::Breakpoint;
use crate::clock::{self, Clock};
use crate::cluster::{Cluster, Notice, Recipient};
use crate::command::Command;
use crate::error::Error;
use crate::hook::Hook;
use crate::init::Child;
use crate::sys::{self, Resume, Status, Stop};
use crate::vdso::Vdso;

/// The time that the start of a program takes in a test. Without it, the files that two steps of a
/// script write would be equally old, and `make` would see no change.
const EXEC_TIME: u64 = MILLISECOND;

/// Maximum numbers of processes and threads that a program has at one time.
const PROCESSES_MAX: usize = 200;
const THREADS_MAX: usize = 5000;

/// The number of the first process.
const MAIN: Number = 1;

pub(crate) struct Tracee {
    pub(crate) name: String,
    /// The index of its machine.
    pub(crate) machine: usize,
    pub(crate) threads: BTreeMap<Number, Thread>,
    pub(crate) processes: BTreeMap<Number, Process>,
    pub(crate) descriptions: Descriptions,
    /// The sockets that blocked calls keep open.
    held_sockets: Vec<DescriptionId>,
    pub(crate) aio: Aio,
    pub(crate) stdio: Stdio,
    pub(crate) may_keep_data: bool,
    /// As [`Command::append_only`].
    pub(crate) append_only: Vec<PathBuf>,
    pub(crate) is_test: bool,
    is_container: bool,
    /// The real processor time for which its threads have computed since one was first preempted.
    pub(crate) preempted_for: Option<Duration>,
    /// Whether `SIGSTOP` or `SIGCONT` may be pending for one of its processes.
    pub(crate) may_stop_or_continue: bool,
    /// Whether it has opened a pseudo-terminal. Those send signals that the tracer does not see.
    pub(crate) has_terminal: bool,
    /// The time on the clock of its machine up to which its processor time is counted.
    charged_until: u64,
    pub(crate) hook: Option<Arc<dyn Hook>>,
    pub(crate) breakpoint: Option<Breakpoint>,
    pub(crate) traceback: Option<Traceback>,
    /// How its first process has ended.
    pub(crate) status: Option<ExitStatus>,
    /// How its processes have ended since it was asked to stop, if it was.
    pub(crate) ends_in_shutdown: Option<Vec<ExitStatus>>,
    /// Those of its processes that nobody has asked for yet.
    pub(crate) bad_ends: Vec<BadEnd>,
    /// The denied call that it has not overcome yet. Its processes share this, since a shell fails
    /// after its child.
    pub(crate) denial: Option<Denial>,
    /// All calls that it was denied, as a message names them.
    pub(crate) denied: BTreeSet<String>,
    /// The TCP addresses on which it has ever listened.
    pub(crate) listened: BTreeSet<SocketAddr>,
    /// The names whose addresses it has asked of DNS.
    pub(crate) looked_up: BTreeSet<String>,
    /// The source of the random bytes that it reads.
    pub(crate) random: ChaCha12Rng,
    /// Number of its writes to stdout.
    pub(crate) writes: u64,
    /// Number of its waits for a futex, which gives the waiters their order.
    pub(crate) futex_waits: u64,
    emptied: Vec<EmptiedFile>,
    seed: u64,
    last_thread: Number,
}

/// What the threads of a process share.
pub(crate) struct Process {
    pub(crate) pid: Pid,
    /// Its id as programs see it.
    pub(crate) inner_id: i32,
    /// Its emulated descriptors.
    pub(crate) descriptors: BTreeMap<Fd, DescriptionId>,
    pub(crate) timers: BTreeMap<TimerId, SignalTimer>,
    /// The virtual time that all its threads have spent at work.
    pub(crate) cpu_clock: Clock,
    pub(crate) vdso: Option<Vdso>,
    pub(crate) fault_action: FaultAction,
    pub(crate) runtime: Runtime,
    pub(crate) errors: ErrorSignals,
    pub(crate) lineage: Lineage,
    /// Whether it has ever forked. Only then can it have children, adopted ones included.
    pub(crate) may_have_children: bool,
    /// Its real `/proc/self/stat`, once it has read that.
    pub(crate) stat: Option<File>,
    pidfd: OwnedFd,
}

impl Process {
    fn new(pid: Pid, inner_id: i32) -> Result<Self, Error> {
        Ok(Self {
            pid,
            inner_id,
            descriptors: BTreeMap::new(),
            timers: BTreeMap::new(),
            cpu_clock: Clock::default(),
            vdso: None,
            fault_action: FaultAction::default(),
            runtime: Runtime::Unknown,
            errors: ErrorSignals::default(),
            lineage: Lineage::default(),
            may_have_children: false,
            stat: None,
            pidfd: sys::pidfd(pid)?,
        })
    }

    /// Copies one of its descriptors. Calls on the copy act on the same open file.
    pub(crate) fn copy(&self, fd: Fd) -> rustix::io::Result<OwnedFd> {
        if fd < 0 {
            return Err(rustix::io::Errno::BADF);
        }
        pidfd_getfd(&self.pidfd, fd, PidfdGetfdFlags::empty())
    }
}

impl Tracee {
    pub(crate) fn new(
        child: Child,
        command: &Command,
        seed: u64,
        machine: usize,
        cluster: &mut Cluster,
    ) -> Result<Self, Error> {
        let inner_id = Status::of(child.pid).inner_id();
        cluster.machines[machine].last_pid = inner_id;
        cluster.machines[machine].note_start(inner_id, Some(command.credentials.clone()));

        let mut tracee = Self {
            name: command.name.clone(),
            machine,
            threads: BTreeMap::from([(MAIN, Thread::new(child.pid, inner_id, MAIN))]),
            processes: BTreeMap::from([(MAIN, Process::new(child.pid, inner_id)?)]),
            descriptions: Descriptions::default(),
            held_sockets: Vec::new(),
            aio: Aio::default(),
            stdio: Stdio::new(child, command)?,
            may_keep_data: command.may_keep_data,
            append_only: command.append_only.clone(),
            is_test: command.is_test,
            is_container: command.is_container,
            preempted_for: None,
            may_stop_or_continue: false,
            has_terminal: false,
            charged_until: 0,
            hook: command.hook.clone(),
            breakpoint: command.breakpoint.clone(),
            traceback: None,
            status: None,
            ends_in_shutdown: None,
            bad_ends: Vec::new(),
            denial: None,
            denied: BTreeSet::new(),
            listened: BTreeSet::new(),
            looked_up: BTreeSet::new(),
            random: ChaCha12Rng::seed_from_u64(seed),
            writes: 0,
            futex_waits: 0,
            emptied: Vec::new(),
            seed,
            last_thread: MAIN,
        };
        tracee.on_exec(MAIN, cluster);
        Ok(tracee)
    }

    pub(crate) fn thread(&mut self, number: Number) -> &mut Thread {
        self.threads.get_mut(&number).expect("the thread lives")
    }

    pub(crate) fn is_halted(&self) -> bool {
        self.hook.as_ref().is_some_and(|hook| hook.is_halted())
            || self.traceback.as_ref().is_some_and(|traceback| traceback.is_complete)
    }

    /// Adds the time that has passed to the CPU clocks of the threads that were at work meanwhile.
    pub(crate) fn charge_work(&mut self, now: u64) {
        let since = std::mem::replace(&mut self.charged_until, now);
        for thread in self.threads.values_mut().filter(|thread| !thread.is_stopped) {
            let until = match thread.wait {
                Some(Wait { is_work: true, deadline: Some(end), .. }) => now.min(clock::due(end)),
                Some(Wait { event: Event::Yield, .. }) => now,
                _ => continue,
            };
            let process = self.processes.get_mut(&thread.process).expect("the process lives");
            thread.cpu_time += until.saturating_sub(since);
            process.cpu_clock.pass(until.saturating_sub(since));
        }
    }

    /// Ends the waits for some events.
    pub(crate) fn wake_all(&mut self, has_happened: impl Fn(&Event) -> bool) {
        for thread in self.threads.values_mut() {
            if thread.awaited().is_some_and(&has_happened) {
                thread.wake(WakeReason::Event);
            }
        }
    }

    /// Notes that any of its threads may have got a signal.
    pub(crate) fn alert_all(&mut self) {
        self.threads.values_mut().for_each(Thread::alert);
    }

    /// Lets the epoll instances note the files that have become ready, so that they keep the order.
    pub(crate) fn queue_ready_files(&self, cluster: &Cluster) {
        let Some(thread) = self.threads.values().next() else { return };
        for epoll in self.descriptions.epolls() {
            self.poller(thread, cluster).queue_ready(epoll);
        }
    }

    /// Delivers what the program has sent within its machine. Returns the nanoseconds that it took.
    pub(crate) fn settle_network(&self, cluster: &mut Cluster) -> u64 {
        let cost = cluster.network.as_mut().map_or(0, |network| network.settle().as_nanos() as u64);
        if cost > 0 {
            self.queue_ready_files(cluster);
        }
        cost
    }

    /// Mixes random bits into all further draws.
    pub(crate) fn reseed(&mut self, salt: u64) {
        self.seed ^= salt;
        self.random = ChaCha12Rng::seed_from_u64(self.seed);
    }

    /// A number that depends only on the seed and on a key.
    pub(crate) fn draw(&self, key: impl Hash) -> u64 {
        let mut hasher = SipHasher13::new();
        (self.seed, key).hash(&mut hasher);
        hasher.finish()
    }

    pub(crate) fn poller<'a>(&'a self, thread: &'a Thread, cluster: &'a Cluster) -> Poller<'a> {
        Poller {
            descriptions: &self.descriptions,
            network: cluster.network.as_ref(),
            clock: &cluster.machines[self.machine].time,
            thread: thread.pid,
            signals: &thread.pending_signals,
        }
    }

    /// Lets a thread run until its next stop. If that ends its process, all of it is gone
    /// afterwards.
    pub(crate) fn resume(
        &mut self,
        number: Number,
        how: Resume,
        cluster: &mut Cluster,
    ) -> Result<Stop, Error> {
        let Thread { pid, process, last_call, .. } = *self.thread(number);

        cluster.watchdog.arm(self.processes[&process].pid, pid, matches!(how, Resume::With(_)));
        sys::resume(pid, how);
        let stop = self.wait_for(number, cluster);

        // An interrupt that comes too late would disturb the call, so the thread takes it first.
        // After any other stop it does no harm, and is the next stop.
        if cluster.watchdog.disarm()? && matches!(stop, Ok(Stop::Entry)) {
            let _ = ptrace::getregs(pid).and_then(|registers| sys::rewind(pid, registers));
            return self.resume(number, Resume::With(0), cluster);
        }
        if matches!(stop, Ok(Stop::Signal(libc::SIGSTOP))) && sys::is_interrupted(pid) {
            return Ok(Stop::Computing);
        }

        // Only `exit` ends a single thread. Any other end takes the whole process along.
        if matches!(stop, Ok(Stop::Ended(_))) && last_call != libc::SYS_exit {
            self.wait_for_end(process, cluster)?;
        }
        stop
    }

    /// Whether a thread lives, and its process has other threads.
    fn has_siblings(&self, number: Number) -> bool {
        let Some(thread) = self.threads.get(&number) else { return false };
        self.threads
            .values()
            .any(|other| other.process == thread.process && other.pid != thread.pid)
    }

    /// Waits until a thread stops or ends. Threads that have been killed may end before.
    fn wait_for(&mut self, number: Number, cluster: &mut Cluster) -> Result<Stop, Error> {
        let Thread { pid, process, last_call, .. } = *self.thread(number);

        // The first thread of a process ends after the others, and an `exec` changes the id.
        let is_tied = matches!(last_call, libc::SYS_execve | libc::SYS_execveat)
            || (self.processes[&process].pid == pid && self.has_siblings(number));

        loop {
            let is_ours = |changed| self.threads.values().any(|thread| thread.pid == changed);
            let (changed, stop) = sys::wait((!is_tied).then_some(pid), is_ours)?;
            if let Stop::Ended(status) = stop {
                self.on_end(changed, status, cluster);
            }
            if changed == pid || stop == Stop::Exec {
                return Ok(stop);
            }
        }
    }

    /// Waits until all threads of a dying process have ended.
    fn wait_for_end(&mut self, process: Number, cluster: &mut Cluster) -> Result<(), Error> {
        // The newest comes first, so that no wait needs to take the threads of another process.
        while let Some((&number, _)) =
            self.threads.iter().rfind(|(_, thread)| thread.process == process)
        {
            self.wait_for(number, cluster)?;
        }
        Ok(())
    }

    /// Forgets a thread that has ended, and its process if it was the first thread.
    fn on_end(&mut self, pid: Pid, status: ExitStatus, cluster: &mut Cluster) {
        let ended = self.threads.extract_if(.., |_, thread| thread.pid == pid).next();
        let (_, Thread { process: number, .. }) = ended.expect("the thread was ours");
        self.wake_changed_futexes();
        self.wake_all(|event| matches!(event, Event::Sibling));
        self.release_held_sockets(cluster);
        if self.processes[&number].pid != pid {
            return;
        }

        let process = self.processes.remove(&number).expect("the process lives");
        self.note_end(&process, status, cluster);
        cluster.copies.close_all(pid);
        self.note_closing(pid, None, cluster);
        for description in process.descriptors.into_values() {
            self.descriptions.release(description, cluster.network.as_mut());
        }
        self.aio.forget(pid);
        if number == MAIN {
            self.status = Some(status);
        }
        if let Some(ends) = &mut self.ends_in_shutdown {
            ends.push(status);
        }

        cluster.notices.insert(Notice::ProcessEnded { machine: self.machine });
        self.release_parent(number);
        self.tell_parents();

        // The kernel continues the stopped members of a process group that is now an orphan.
        self.may_stop_or_continue |= self.threads.values().any(|thread| thread.is_stopped);
    }

    /// Notes that a process has ended, stopped or continued.
    fn tell_parents(&mut self) {
        self.alert_all();
        self.wake_all(|event| matches!(event, Event::Child));
    }

    /// Wakes the thread that has created a process with `vfork`.
    fn release_parent(&mut self, child: Number) {
        self.wake_all(|event| matches!(event, Event::Exec(awaited) if *awaited == child));
    }

    /// Adds the thread or the process that a thread has created.
    pub(crate) fn on_clone(
        &mut self,
        parent: Number,
        is_vfork: bool,
        cluster: &mut Cluster,
    ) -> Result<(), Error> {
        let Ok(pid) = ptrace::getevent(self.thread(parent).pid) else { return Ok(()) };
        let pid = Pid::from_raw(pid as i32);
        let status = Status::of(pid);
        cluster.machines[self.machine].last_pid = status.inner_id();
        self.last_thread += 1;
        let number = self.last_thread;

        let mut process = self.thread(parent).process;
        if status.is_main_thread() {
            let original = self.processes.get_mut(&process).expect("the process lives");
            original.may_have_children = true;
            let machine = &mut cluster.machines[self.machine];
            let user = machine.credentials.get(&original.inner_id).cloned();
            machine.note_start(status.inner_id(), user);

            let mut timers = original.timers.clone();
            timers.retain(|id, _| matches!(id, TimerId::CpuLimit(_)));
            let copy = Process {
                descriptors: original.descriptors.clone(),
                timers,
                vdso: original.vdso,
                lineage: original.lineage.child(process, original.pid, cluster.now),
                fault_action: original.fault_action.inherited(),
                ..Process::new(pid, status.inner_id())?
            };
            for description in copy.descriptors.values() {
                self.descriptions.retain(*description);
            }
            self.processes.insert(number, copy);
            process = number;
        }

        if is_vfork {
            self.thread(parent).wait = Some(Wait::uninterruptible(Event::Exec(number), None));
        }
        let mut thread = Thread::new(pid, status.inner_id(), process);
        thread.clock_reads = self.thread(parent).clock_reads.inherited();
        thread.affinity = self.thread(parent).affinity;
        self.threads.insert(number, thread);
        self.wait_for(number, cluster)?;

        if self.processes.len() > PROCESSES_MAX {
            return Err(Error::TooMany(PROCESSES_MAX, "processes"));
        }
        if self.threads.len() > THREADS_MAX {
            return Err(Error::TooMany(THREADS_MAX, "threads"));
        }
        Ok(())
    }

    /// Follows the `exec` of a thread.
    pub(crate) fn on_exec(&mut self, number: Number, cluster: &mut Cluster) {
        let Thread { process: owner, affinity, .. } = *self.thread(number);
        self.release_parent(owner);
        let takes_time = self.is_test && self.processes.len() > 1;
        let process = self.processes.get_mut(&owner).expect("the process lives");

        // The thread takes the id of its process, whose other threads are gone.
        self.threads.retain(|_, thread| thread.process != owner);
        let now = cluster.machines[self.machine].time.now();
        let wait = takes_time.then(|| Wait::work(now + EXEC_TIME));
        let mut thread =
            Thread { affinity, wait, ..Thread::new(process.pid, process.inner_id, owner) };
        thread.clock_reads.is_always_wide = self.is_test;
        self.threads.insert(number, thread);

        // The kernel knows which descriptors had `FD_CLOEXEC`.
        cluster.copies.close_all(process.pid);
        for (fd, description) in std::mem::take(&mut process.descriptors) {
            if process.copy(fd).is_ok() {
                process.descriptors.insert(fd, description);
            } else {
                self.descriptions.release(description, cluster.network.as_mut());
            }
        }

        // An `exec` deletes POSIX timers, and keeps the others.
        process.timers.retain(|id, _| !matches!(id, TimerId::Posix(_)));
        self.aio.forget(process.pid);
        process.runtime = Runtime::Unknown;
        process.lineage.on_exec(process.pid);
        process.fault_action.on_exec();
        if let Some(user) = cluster.machines[self.machine].credentials.get_mut(&process.inner_id) {
            user.on_exec();
        }

        let mut random = [0; 16];
        self.random.fill_bytes(&mut random);
        process.vdso = exec::prepare(process.pid, random).unwrap_or(None);
        cluster.machines[self.machine].time.end_loan();
    }

    /// Moves the deadlines on the wall clock, which has stepped by these nanoseconds.
    pub(crate) fn on_clock_step(&mut self, clock: &Clock, step: i64) {
        for wait in self.threads.values_mut().filter_map(|thread| thread.wait.as_mut()) {
            if wait.follows_wall_clock && !clock.has_passed(wait.deadline) {
                wait.deadline = wait.deadline.map(|time| time.saturating_add_signed(-step));
            }
        }

        let signals = self.processes.values_mut().flat_map(|process| process.timers.values_mut());
        for timer in signals.map(|signal| &mut signal.timer).chain(self.descriptions.timers_mut()) {
            timer.step(clock, step);
        }
    }

    /// Notes that a signal was sent. Returns whether the recipient may be in this program.
    pub(crate) fn on_signal(
        &mut self,
        recipient: Recipient,
        cluster: &mut Cluster,
    ) -> Result<bool, Error> {
        let mut concerned = Vec::new();
        for thread in self.threads.values_mut() {
            let is_recipient = match recipient {
                Recipient::Thread(id) => thread.inner_id == id,
                Recipient::Process(id) => self.processes[&thread.process].inner_id == id,
                Recipient::Any => true,
            };
            if is_recipient {
                thread.alert();
                concerned.push((thread.process, thread.pid));
            }
        }

        // `SIGKILL` ends the stop of a thread. Its process must be gone before another turn begins.
        for &(process, thread) in &concerned {
            if ptrace::getevent(thread).is_err() {
                self.wait_for_end(process, cluster)?;
            }
        }
        Ok(!concerned.is_empty())
    }

    /// Wakes the threads whose shared futex has changed, and returns whether there are any. Another
    /// process may see the futex at another address, and the kernel changes one when a thread ends.
    pub(crate) fn wake_changed_futexes(&mut self) -> bool {
        let mut has_woken = false;
        for thread in self.threads.values_mut() {
            if let Some(futex) = thread.futex().filter(|futex| futex.is_shared)
                && sys::read(thread.pid, futex.word) != Ok(futex.value)
            {
                thread.wake(WakeReason::Event);
                has_woken = true;
            }
        }
        has_woken
    }

    /// Sends a signal that asks it to stop.
    pub(crate) fn terminate(&mut self, signal: i32) {
        self.ends_in_shutdown.get_or_insert_default();
        for (&number, process) in &self.processes {
            if number == MAIN || !self.is_container {
                sys::kill(process.pid, signal);
            }
        }
        self.alert_all();
    }

    /// Whether it is a container whose first process has ended. The others must then end, too.
    pub(crate) fn is_over(&self) -> bool {
        self.is_container && self.status.is_some()
    }

    /// Kills all processes. They end one after the other, and so do their connections.
    pub(crate) fn kill(&mut self, cluster: &mut Cluster) {
        let by_themselves = self.bad_ends.len();
        while let Some((&number, process)) = self.processes.last_key_value() {
            sys::kill(process.pid, libc::SIGKILL);
            if self.wait_for_end(number, cluster).is_err() {
                break; // The end of `init` takes the rest.
            }
        }
        self.bad_ends.truncate(by_themselves);
    }
}
