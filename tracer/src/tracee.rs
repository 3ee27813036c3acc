//! A program with all its processes and threads, of which one runs at a time.
//!
//! A thread keeps its turn until it waits, or has made many calls. The next one is that with the
//! highest priority, as in Burckhardt et al., "A randomized scheduler with probabilistic guarantees
//! of finding bugs" (ASPLOS 2010). Priorities are a hash of the seed, the time and the thread, not
//! draws from a stream. So a further call, such as a debug print, changes no later choice.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher as _};
use std::io::{self, PipeReader, PipeWriter, Write as _};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use nix::libc;
use nix::sys::ptrace;
use nix::unistd::Pid;
use rand::{RngCore as _, SeedableRng as _};
use rand_chacha::ChaCha12Rng;
use rustix::process::{PidfdFlags, pidfd_open};
use siphasher::sip::SipHasher13;

use crate::calls::{Clock, MILLISECOND, Timer};
use crate::launch::{self, Isolation, probe};
use crate::thread::{Thread, Wait};
use crate::watchdog::Watch;
use crate::{Command, Error, State, Streams, failed, sys, vdso};

const PROCESSES_MAX: usize = 200;
const THREADS_MAX: usize = 5000;

/// Number of stops after which a thread loses its turn.
const TURN_MAX: u32 = 1000;

/// Number of stops, and bytes of output, after which a run ends although threads are ready. The
/// program continues a millisecond later, and twice as late after each further such run.
const STOPS_MAX: u32 = 20_000;
const OUTPUT_MAX: usize = 16 << 20;

/// Number of such runs in a row, without reading any input, that show a loop.
const BUSY_RUNS_MAX: u32 = 10;

/// A new thread or process takes as long as this many stops.
const STOPS_OF_CLONE: u32 = 40;

/// A program that runs in virtual time. Dropping it kills all its processes.
///
/// Only the thread that started it may use it. That thread is pinned to one CPU, and must not have
/// other children that exit meanwhile.
pub struct Tracee {
    /// In the order of their creation.
    pub(crate) threads: Vec<Thread>,
    /// The pidfd of each process.
    pub(crate) processes: BTreeMap<Pid, OwnedFd>,
    pub(crate) clock: Clock,
    pub(crate) timers: Vec<Timer>,
    /// Whether a waiting thread may have a signal.
    pub(crate) may_have_signals: bool,
    /// Inodes of the pipes of stdout and stderr.
    pub(crate) outputs: [u64; 2],
    /// Numbers of writes to stdout, and of waits for a futex.
    pub(crate) writes: u64,
    pub(crate) futex_waits: u64,
    pub(crate) opened: BTreeSet<PathBuf>,
    /// The first process of the program, once `init` has forked.
    main: Option<Pid>,
    has_started: bool,
    ended: Option<ExitStatus>,
    seed: u64,
    random: ChaCha12Rng,
    created: u64,
    stops: u32,
    busy_runs: u32,
    directory: PathBuf,
    stdin: (PipeReader, PipeWriter),
    /// Nothing arrives in these, but a program may ask whether they are open.
    _outputs: [PipeReader; 2],
    watch: Arc<Watch>,
}

fn pidfd(process: Pid) -> rustix::io::Result<OwnedFd> {
    let process = rustix::process::Pid::from_raw(process.as_raw());
    pidfd_open(process.expect("an id is positive"), PidfdFlags::empty())
}

impl Tracee {
    /// Prepares a program. It starts executing in the first [`run`](Self::run).
    ///
    /// # Errors
    /// The same as [`probe`].
    pub fn start(command: &Command) -> Result<Self, Error> {
        Self::start_with(command, probe()?)
    }

    pub(crate) fn start_with(command: &Command, isolation: Isolation) -> Result<Self, Error> {
        let pipe = || io::pipe().map_err(failed("pipe"));
        let (stdin, stdout, stderr) = (pipe()?, pipe()?, pipe()?);
        rustix::io::ioctl_fionbio(&stdin.1, true).map_err(failed("ioctl"))?;
        let inode = |pipe| rustix::fs::fstat(pipe).map(|it| it.st_ino).map_err(failed("fstat"));
        let outputs = [inode(&stdout.0)?, inode(&stderr.0)?];
        let stdio = [stdin.0.as_raw_fd(), stdout.1.as_raw_fd(), stderr.1.as_raw_fd()];
        let init = launch::launch(command, isolation, stdio)?;
        let mut tracee = Self {
            threads: vec![Thread::new(init, init, 0, 0)],
            processes: BTreeMap::new(),
            clock: Clock::default(),
            timers: Vec::new(),
            may_have_signals: false,
            outputs,
            writes: 0,
            futex_waits: 0,
            opened: BTreeSet::new(),
            main: None,
            has_started: false,
            ended: None,
            seed: command.seed,
            random: ChaCha12Rng::seed_from_u64(command.seed),
            created: 0,
            stops: 0,
            busy_runs: 0,
            directory: launch::seen_directory(command, isolation),
            stdin,
            _outputs: [stdout.0, stderr.0],
            watch: Watch::new(),
        };
        tracee.processes.insert(init, pidfd(init).map_err(failed("pidfd_open"))?);
        Ok(tracee)
    }

    /// The path at which the program sees its directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The paths that the program tried to execute, or to open for reading.
    pub fn opened(&self) -> &BTreeSet<PathBuf> {
        &self.opened
    }

    /// Number of unread bytes in the program's stdin.
    pub fn unread(&self) -> u64 {
        rustix::io::ioctl_fionread(&self.stdin.0).unwrap_or(0)
    }

    /// Sends `SIGTERM` to the program's processes. They receive it in the next [`run`](Self::run).
    pub fn terminate(&mut self) {
        for process in self.processes.keys().filter(|it| **it != self.threads[0].id) {
            sys::kill(*process, libc::SIGTERM);
        }
        self.may_have_signals = true;
    }

    /// Sets the program's clock, and runs it until all its threads are blocked. The clock must not
    /// go backwards.
    ///
    /// # Errors
    /// If the program cannot continue. The tracee must then be dropped.
    pub fn run(&mut self, now: Duration, streams: &mut Streams) -> Result<State, Error> {
        self.clock.set(now.as_nanos() as u64);
        self.stops = 0;
        self.feed(streams);
        self.expire();
        let unread =
            if self.busy_runs > 0 { self.unread() + streams.stdin.len() as u64 } else { 0 };
        loop {
            match self.ended {
                Some(status) if self.has_started => return Ok(State::Ended(status)),
                Some(it) => {
                    return Err(Error::Exec(io::Error::from_raw_os_error(it.code().unwrap_or(0))));
                }
                None => {}
            }
            if self.stops >= STOPS_MAX || streams.stdout.len() + streams.stderr.len() >= OUTPUT_MAX
            {
                let has_read = self.unread() + (streams.stdin.len() as u64) < unread;
                self.busy_runs = if has_read { 1 } else { self.busy_runs + 1 };
                let soon =
                    Duration::from_nanos(self.clock.now() + (MILLISECOND << (self.busy_runs - 1)));
                return if self.busy_runs > BUSY_RUNS_MAX {
                    Err(Error::Loop)
                } else {
                    Ok(State::Idle(Some(soon)))
                };
            }
            match self.next(streams)? {
                Some(index) => self.give_turn(index, streams)?,
                None if self.feed(streams) => {}
                None => break,
            }
        }
        self.busy_runs = 0;
        let timers = self.timers.iter().filter_map(|timer| timer.deadline);
        let deadline = self.threads.iter().filter_map(|it| it.deadline).chain(timers).min();
        let may_read =
            |it: &Thread| matches!(&it.wait, Some(Wait::Files(files)) if !files.is_empty());
        if deadline.is_none() && !self.threads.iter().any(may_read) {
            return Err(Error::Deadlock);
        }
        Ok(State::Idle(deadline.map(|it| Duration::from_nanos(Clock::due(it)))))
    }

    /// Moves input into the pipe. Returns whether any has fit.
    fn feed(&mut self, streams: &mut Streams) -> bool {
        let bytes = streams.stdin.make_contiguous();
        let written = if bytes.is_empty() { 0 } else { self.stdin.1.write(bytes).unwrap_or(0) };
        streams.stdin.drain(..written);
        written > 0
    }

    /// A number that depends only on the seed and on a key.
    pub(crate) fn draw(&self, key: impl Hash) -> u64 {
        let mut hasher = SipHasher13::new();
        (self.seed, key).hash(&mut hasher);
        hasher.finish()
    }

    /// Writes random bytes into the memory of a thread. Returns their number.
    pub(crate) fn randomize(&mut self, thread: Pid, address: u64, length: u64) -> i64 {
        let mut bytes = vec![0; length.min(32 << 20) as usize];
        self.random.fill_bytes(&mut bytes);
        sys::write(thread, address, &bytes);
        bytes.len() as i64
    }

    /// The thread with the highest priority among some.
    pub(crate) fn first(&self, indexes: impl Iterator<Item = usize>) -> Option<usize> {
        indexes.max_by_key(|index| self.draw((self.clock.now(), self.threads[*index].number)))
    }

    /// Finds a thread that can run. One that is woken for a file or a signal runs at once, so that
    /// no other can take what its call is about to return.
    fn next(&mut self, streams: &mut Streams) -> Result<Option<usize>, Error> {
        // Busy threads must not keep the others waiting for ever.
        if self.stops >= TURN_MAX
            && let Some(index) = self.wake_for_file(streams)?
        {
            return Ok(Some(index));
        }
        loop {
            let all = || 0..self.threads.len();
            let ready = self.first(all().filter(|it| self.threads[*it].wait.is_none()));
            if ready.is_some() {
                return Ok(ready);
            }
            if self.wake_for_file(streams)?.is_some() || self.wake_for_signal() {
                continue;
            }
            let mut yielded = self
                .threads
                .iter_mut()
                .filter(|it| matches!(it.wait, Some(Wait::Yield)))
                .peekable();
            if yielded.peek().is_none() {
                return Ok(None);
            }
            yielded.for_each(Thread::wake);
        }
    }

    /// Runs a thread until it waits or ends.
    fn give_turn(&mut self, mut index: usize, streams: &mut Streams) -> Result<(), Error> {
        let mut id = self.threads[index].id;
        let last = self.stops + TURN_MAX;
        if std::mem::take(&mut self.threads[index].is_preempted) {
            self.on_call(index, streams)?;
        }
        while self.threads[index].wait.is_none() && self.ended.is_none() {
            let thread = &mut self.threads[index];
            let (process, ends_alone) = (thread.process, thread.call().0 == libc::SYS_exit);
            self.clock.lend(thread);
            sys::resume(id, std::mem::take(&mut thread.signal), thread.after.is_some());
            self.stops += 1;
            let status = self.watch.clone().during(id, || self.wait_for(id))??;
            if !libc::WIFSTOPPED(status) {
                return if ends_alone { Ok(()) } else { self.wait_for_end(process) };
            }
            if status >> 16 == libc::PTRACE_EVENT_EXEC {
                // The thread takes the id of its process, whose other threads are gone.
                self.threads.retain(|it| it.id == id || it.id != process);
                self.threads.iter_mut().filter(|it| it.id == id).for_each(|it| it.id = process);
                id = process;
            }
            let find = |threads: &[Thread]| threads.iter().position(|it| it.id == id);
            let Some(stopped) = find(&self.threads) else { break };
            let is_over =
                self.stops >= last || streams.stdout.len() + streams.stderr.len() >= OUTPUT_MAX;
            self.on_stop(stopped, (status, is_over), streams)?;
            let Some(still) = find(&self.threads) else { break };
            index = still;
        }
        Ok(())
    }

    /// Waits until a thread stops or ends, and returns its status. Threads that have been killed
    /// may end before.
    fn wait_for(&mut self, id: Pid) -> Result<i32, Error> {
        // The first thread of a process ends after the others, and an `exec` changes the id.
        let is_tied = |it: &Thread| match it.id == id {
            true => it.call().0 == libc::SYS_execve || it.number == 0,
            false => it.process == id,
        };
        let only = Some(id).filter(|_| !self.threads.iter().any(is_tied));
        loop {
            let (changed, status) =
                sys::wait(only, |it| self.threads.iter().any(|thread| thread.id == it))?;
            if !libc::WIFSTOPPED(status) {
                self.on_end(changed, status);
            }
            if changed == id || status >> 16 == libc::PTRACE_EVENT_EXEC {
                return Ok(status);
            }
        }
    }

    /// Waits until all threads of a dying process have ended.
    pub(crate) fn wait_for_end(&mut self, process: Pid) -> Result<(), Error> {
        while let Some(thread) = self.threads.iter().find(|it| it.process == process) {
            self.wait_for(thread.id)?;
        }
        Ok(())
    }

    fn on_end(&mut self, id: Pid, status: i32) {
        self.threads.retain(|it| it.id != id);
        self.wake_changed_futexes();
        if self.processes.remove(&id).is_none() {
            return;
        }
        self.timers.retain(|timer| timer.process != id);
        self.may_have_signals = true;
        self.release_parent(id);
        for index in 0..self.threads.len() {
            if matches!(self.threads[index].wait, Some(Wait::Child)) {
                self.threads[index].wake();
                self.wait_for_child(index);
            }
        }
        if self.main == Some(id) || self.threads.is_empty() {
            self.ended.get_or_insert(ExitStatus::from_raw(status));
        }
    }

    fn release_parent(&mut self, child: Pid) {
        let is_parent = |it: &&mut Thread| matches!(it.wait, Some(Wait::Exec(of)) if of == child);
        self.threads.iter_mut().filter(is_parent).for_each(Thread::wake);
    }

    /// If the turn of the thread is over, a call is left for its next one.
    fn on_stop(
        &mut self,
        index: usize,
        (status, is_over): (i32, bool),
        streams: &mut Streams,
    ) -> Result<(), Error> {
        let thread = &mut self.threads[index];
        match (status >> 16, libc::WSTOPSIG(status)) {
            (libc::PTRACE_EVENT_SECCOMP, _) => {
                thread.registers = ptrace::getregs(thread.id).ok();
                if !is_over {
                    return self.on_call(index, streams);
                }
                thread.is_preempted = true;
                thread.park(Wait::Yield, None);
            }
            (libc::PTRACE_EVENT_EXEC, _) => self.on_exec(index),
            (libc::PTRACE_EVENT_STOP, _) => {}
            (event @ 1.., _) => return self.on_clone(index, event == libc::PTRACE_EVENT_VFORK),
            (_, signal) if signal == libc::SIGTRAP | 0x80 => return self.after_call(index),
            (_, libc::SIGSEGV) if self.clock.emulate_rdtsc(thread) => {
                self.slow_down_clock_reads(index)
            }
            (_, libc::SIGSTOP) => {
                return Err(Error::Unsupported("stops a process with SIGSTOP".to_owned()));
            }
            (_, signal) if sys::STOPS.contains(&signal) => {}
            (_, signal) => (thread.signal, thread.has_no_child) = (signal, false),
        }
        Ok(())
    }

    fn on_clone(&mut self, index: usize, is_vfork: bool) -> Result<(), Error> {
        let parent = &mut self.threads[index];
        let Ok(child) = ptrace::getevent(parent.id) else { return Ok(()) };
        let (child, mut process, clock_word) =
            (Pid::from_raw(child as i32), parent.process, parent.clock_word);
        if is_vfork {
            parent.park(Wait::Exec(child), None);
        }
        // Only the first thread of a process has a pidfd.
        if let Ok(pidfd) = pidfd(child) {
            self.processes.insert(child, pidfd);
            self.main.get_or_insert(child);
            process = child;
        }
        (self.created, self.stops) = (self.created + 1, self.stops + STOPS_OF_CLONE);
        self.threads.push(Thread::new(child, process, self.created, clock_word));
        self.wait_for(child)?;
        match (self.processes.len(), self.threads.len()) {
            (processes, _) if processes > PROCESSES_MAX => {
                Err(Error::TooMany(PROCESSES_MAX, "processes"))
            }
            (_, threads) if threads > THREADS_MAX => Err(Error::TooMany(THREADS_MAX, "threads")),
            _ => Ok(()),
        }
    }

    /// Replaces the random bytes and the vDSO that a new program finds in its auxiliary vector.
    fn on_exec(&mut self, index: usize) {
        let id = self.threads[index].id;
        self.has_started = true;
        self.release_parent(id);
        let Ok(registers) = ptrace::getregs(id) else { return };
        // The stack has the number of arguments, the arguments, null, the environment, and null.
        let mut address = registers.rsp + 8 * (sys::words::<1>(id, registers.rsp)[0] + 2);
        while sys::words(id, address) != [0] {
            address += 8;
        }
        let (mut entry_of_vdso, mut word) = (0, 0);
        for address in (address + 8..).step_by(16) {
            match sys::words(id, address) {
                [libc::AT_NULL, _] => break,
                [libc::AT_SYSINFO_EHDR, _] => entry_of_vdso = address,
                // No program needs this entry, so its value is memory that is free for the clock.
                [libc::AT_FLAGS, _] => {
                    sys::write_words(id, address, [libc::AT_IGNORE]);
                    word = address + 8;
                }
                [libc::AT_RANDOM, bytes] => drop(self.randomize(id, bytes, 16)),
                _ => {}
            }
        }
        if word == 0 || !vdso::install(id, sys::words::<2>(id, entry_of_vdso)[1], word) {
            sys::write_words(id, entry_of_vdso, [libc::AT_IGNORE]); // Then it asks the kernel.
        }
        (self.threads[index].clock_word, self.clock.borrower) = (word, None);
    }
}

impl Drop for Tracee {
    fn drop(&mut self) {
        self.threads.iter().for_each(|thread| sys::kill(thread.process, libc::SIGKILL));
        let mut left: BTreeSet<Pid> = self.threads.iter().map(|thread| thread.id).collect();
        while !left.is_empty()
            && let Ok((thread, status)) = sys::wait(None, |it| left.contains(&it))
        {
            if !libc::WIFSTOPPED(status) {
                left.remove(&thread);
            }
        }
    }
}
