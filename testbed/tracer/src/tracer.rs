//! Machines and their programs: which program runs next, and when.

mod dumps;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;

use root::{Owners, Root};
use world::{Flow, Network};

use crate::budget::Meter;
use crate::capture::Capture;
use crate::cluster::{Cluster, Copies, Crashes, Notice, PassedSockets};
use crate::command::Command;
use crate::config::{Config, Machine};
use crate::error::{Error, Liberty};
use crate::files::Files;
use crate::footprint::{Footprint, Paths, is_of_kernel};
use crate::init::Filters;
use crate::launch::Launcher;
use crate::log::Log;
use crate::scheduler::{RunState, Scheduler};
use crate::tracee::backoff::Backoff;
use crate::tracee::denial::is_own_failure;
use crate::tracee::thread::Thread;
use crate::tracee::{Streams, Tracee};
use crate::watchdog::Watchdog;
use crate::{sys, syscall};

/// Names a program of a [`Tracer`]: a process with all its descendants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TraceeId(u64);

impl TraceeId {
    /// The number that stands for the program in the journal of the network.
    pub fn author(self) -> u64 {
        self.0
    }
}

/// A program that cannot continue. The tracer must then take no further step.
#[derive(Debug, thiserror::Error)]
#[error("a program {error}")]
pub struct TraceeError {
    /// The program.
    pub tracee: TraceeId,
    /// The index of its machine.
    pub machine: usize,
    /// What it has done.
    pub error: Error,
}

/// Machines that run programs in virtual time. Dropping it kills all their processes.
///
/// Only the thread that started it may use it. That thread is pinned to a processor, and must not
/// have other children that exit meanwhile. If other threads start processes, it should be
/// [dedicated](crate::dedicate_thread). A method panics if its program was removed.
pub struct Tracer {
    jobs: BTreeMap<TraceeId, Job>,
    spawned: u64,
    /// What [`reseed`](Self::reseed) mixes into the seeds of new programs.
    salt: u64,
    /// The programs that have run in the last step.
    active: Vec<TraceeId>,
    cluster: Cluster,
    launcher: Launcher,
    capture: Option<Capture>,
}

/// A program, and when it runs next.
struct Job {
    tracee: Tracee,
    is_paused: bool,
    /// Whether something has happened that a thread may be waiting for.
    has_events: bool,
    /// The time on the clock of its machine at which it runs in any case.
    deadline: Option<u64>,
    /// Number of stops in the present step.
    stops: u32,
    /// Number of its emulated calls in all steps.
    calls: u64,
    /// Its pauses, while it is busy. Meanwhile it runs only at its deadline.
    busy: Option<Backoff>,
}

impl Job {
    fn may_run(&self) -> bool {
        !self.is_paused && !self.tracee.is_halted()
    }

    fn is_listening(&self) -> bool {
        self.may_run() && self.busy.is_none()
    }

    fn is_due(&self, cluster: &Cluster) -> bool {
        let now = cluster.machines[self.tracee.machine].time.now();
        let is_late = self.deadline.is_some_and(|deadline| deadline <= now);
        (self.is_listening() && self.has_events) || (self.may_run() && is_late)
    }

    fn run(&mut self, cluster: &mut Cluster) -> Result<(), Error> {
        let input_before = if self.busy.is_some() { self.input() } else { 0 };
        self.has_events = false;

        let scheduler = Scheduler { tracee: &mut self.tracee, cluster, stops: &mut self.stops };
        let state = scheduler.run()?;
        if self.tracee.is_over() {
            self.tracee.kill(cluster);
        }

        match state {
            RunState::Idle(deadline) => self.deadline = deadline,
            RunState::Halted => self.has_events = true,
            RunState::Busy => return self.back_off(input_before, cluster),
        }
        self.busy = None;
        Ok(())
    }

    /// Bytes of input that the program has not read.
    fn input(&self) -> u64 {
        self.tracee.stdio.unread() + self.tracee.stdio.streams.stdin.len() as u64
    }

    /// Lets time pass for a program that is busy.
    fn back_off(&mut self, input_before: u64, cluster: &Cluster) -> Result<(), Error> {
        // A program that works through its input is not in a loop.
        if self.input() < input_before {
            self.busy = None;
        }

        let pause = self.busy.get_or_insert_default().next_pause(&self.tracee)?;
        let now = cluster.machines[self.tracee.machine].time.now();
        self.deadline = Some(now + pause);
        Ok(())
    }
}

impl Tracer {
    pub(crate) fn start_unprobed(mut config: Config) -> Result<Self, Error> {
        let restrictions = if config.is_hermetic { &syscall::HERMETIC_FILTERS[..] } else { &[] };
        let filters = [false, true].map(|has_image| Filters {
            stops: syscall::filter(config.records_footprint, has_image),
            restrictions,
        });
        let launcher = Launcher::new(&config, filters);
        for machine in &mut config.machines {
            machine.time.step_wall(config.date.as_nanos() as i64);
        }

        // One machine shows whether the namespaces are allowed. The others boot when they are used.
        if let Some(first) = config.machines.first_mut() {
            launcher.boot(first)?;
        }
        if let Some(network) = &mut config.network {
            for machine in &config.machines {
                network.add_host(machine.address);
            }
        }

        let cluster = Cluster {
            now: Duration::ZERO,
            files: Files::new(&config),
            is_hermetic: config.is_hermetic,
            meter: config.budget.map(Meter::new),
            date: config.date,
            machines: config.machines,
            network: config.network,
            passed_sockets: PassedSockets::default(),
            copies: Copies::default(),
            opened: BTreeSet::new(),
            dispensable: BTreeSet::new(),
            denied: BTreeSet::new(),
            liberties: BTreeSet::new(),
            unmodelled: None,
            refusal: None,
            has_met_full_host: false,
            crash_places: BTreeMap::new(),
            footprint: config.records_footprint.then(Paths::default),
            notices: BTreeSet::new(),
            has_used_kernel: false,
            crashes: Crashes::default(),
            log: Log::new(config.call_log),
            watchdog: Watchdog::new(),
            is_interrupted: config.is_interrupted,
        };
        Ok(Self {
            jobs: BTreeMap::new(),
            spawned: 0,
            salt: 0,
            active: Vec::new(),
            cluster,
            launcher,
            capture: None,
        })
    }

    /// Loads a program on a machine. It starts executing in the next [`run`](Self::run).
    ///
    /// # Errors
    /// If its `exec` fails, or the real machine has no room for it.
    pub fn spawn(&mut self, machine: usize, command: &Command) -> Result<TraceeId, Error> {
        let pid = self.next_pid(machine);
        self.cluster.files.running = machine;
        let child = self.launcher.boot(&mut self.cluster.machines[machine])?.spawn(command, pid)?;
        let seed = command.seed ^ self.salt;
        let tracee = Tracee::new(child, command, seed, machine, &mut self.cluster)?;
        self.cluster.note_opened(command.program.clone());

        self.spawned += 1;
        let job = Job {
            tracee,
            is_paused: false,
            has_events: true,
            deadline: None,
            stops: 0,
            calls: 0,
            busy: None,
        };
        self.jobs.insert(TraceeId(self.spawned), job);
        Ok(TraceeId(self.spawned))
    }

    /// Mixes random bits into all further draws: the order of threads, the random bytes of present
    /// and future programs, the network and the disks.
    pub fn reseed(&mut self, salt: u64) {
        self.salt ^= salt;
        for job in self.jobs.values_mut() {
            job.tracee.reseed(salt);
        }
        for disk in self.cluster.machines.iter().flat_map(|machine| &machine.disk) {
            disk.reseed(salt);
        }
        if let Some(network) = &mut self.cluster.network {
            network.reseed(salt);
        }
    }

    /// The id for the next program of a machine. Nodes make unique ids of it, so it grows also
    /// across a power loss, and its remainder is the index of the machine.
    fn next_pid(&self, machine: usize) -> i32 {
        let lowest = self.cluster.machines[machine].last_pid + 2;
        lowest + (machine as i32 - lowest).rem_euclid(self.cluster.machines.len() as i32)
    }

    /// Takes one step: sets the time of the run, which must not go back, and runs the programs
    /// until all wait. Returns the time of the next event. Call it again at that time, and after
    /// any change.
    ///
    /// # Errors
    /// If a program cannot continue.
    pub fn run(&mut self, now: Duration) -> Result<Option<Duration>, TraceeError> {
        self.set_time(now);
        self.active.clear();
        for job in self.jobs.values_mut() {
            job.stops = 0;
            job.has_events |= job.tracee.stdio.feed();
        }

        // Each program may wake others, so the search for a due one starts anew after each.
        loop {
            self.deliver_events()?;
            let due = self.jobs.iter_mut().find(|(_, job)| job.is_due(&self.cluster));
            let Some((&tracee, job)) = due else { return Ok(self.next_event()) };

            if !self.active.contains(&tracee) {
                self.active.push(tracee);
            }
            let machine = job.tracee.machine;
            self.cluster.files.running = machine;
            let calls_before = self.cluster.log.calls;
            self.cluster.set_author(Some(tracee.author()));
            job.run(&mut self.cluster).map_err(|error| TraceeError { tracee, machine, error })?;
            self.cluster.set_author(None);
            job.calls += self.cluster.log.calls - calls_before;
            if std::mem::take(&mut self.cluster.has_used_kernel) {
                self.poll_other_programs(tracee, machine);
            }
        }
    }

    /// The programs that have run in the last step, in the order of their first turns.
    pub fn active(&self) -> &[TraceeId] {
        &self.active
    }

    /// Sets the time of the run, at most to the next event, for a change between two steps.
    pub fn set_time(&mut self, now: Duration) {
        self.cluster.now = now;
        self.cluster.files.advance(now);
        for machine in &mut self.cluster.machines {
            machine.time.set(machine.clock.at(now).as_nanos() as u64);
        }
        if let Some(network) = &mut self.cluster.network {
            network.advance(now);
        }
    }

    /// Sets the wall clock of a machine forward by some nanoseconds, or back if they are negative,
    /// as `clock_settime` does. Its monotonic clock does not change.
    pub fn step_wall_clock(&mut self, machine: usize, step: i64) {
        let clock = &mut self.cluster.machines[machine].time;
        clock.step_wall(step);
        for job in self.jobs.values_mut().filter(|job| job.tracee.machine == machine) {
            job.tracee.on_clock_step(clock, step);
            job.has_events = true;
        }
    }

    /// Tells the programs what the network and the other programs have done.
    fn deliver_events(&mut self) -> Result<(), TraceeError> {
        while let Some(notice) = self.cluster.notices.pop_first() {
            if let Notice::ProcessEnded { machine } = notice
                && let Some(init) = &mut self.cluster.machines[machine].init
            {
                init.reap();
            }

            for (&id, Job { tracee, has_events, .. }) in &mut self.jobs {
                *has_events |= match notice {
                    Notice::Signal { machine, .. } if machine != tracee.machine => false,
                    Notice::Signal { recipient, .. } => {
                        tracee.on_signal(recipient, &mut self.cluster).map_err(|error| {
                            TraceeError { tracee: id, machine: tracee.machine, error }
                        })?
                    }
                    Notice::JobControl => {
                        tracee.may_stop_or_continue = true;
                        true
                    }
                    Notice::SharedFutex => tracee.wake_changed_futexes(),
                    Notice::ProcessEnded { .. } => true,
                };
            }
        }

        let Some(network) = &mut self.cluster.network else { return Ok(()) };
        self.cluster.passed_sockets.close_lost(network);
        if let Some(capture) = &mut self.capture {
            capture.write(network.take_captured());
        }

        let woken = network.take_woken();
        for job in self.jobs.values_mut() {
            job.has_events |= woken.contains(&self.cluster.machines[job.tracee.machine].address);
        }
        Ok(())
    }

    /// Finds the programs that one has reached through the kernel, as with a Unix socket.
    fn poll_other_programs(&mut self, sender: TraceeId, machine: usize) {
        // Without a network there are no sockets, and a cluster may have hundreds of machines.
        let is_in_reach =
            |job: &Job| self.cluster.network.is_some() || job.tracee.machine == machine;

        let mut files = Vec::new();
        let mut owners = Vec::new();
        for (&id, job) in &self.jobs {
            if id != sender
                && is_in_reach(job)
                && !job.is_paused
                && job.busy.is_none()
                && !job.has_events
            {
                let watches = job.tracee.threads.values().flat_map(Thread::watches);
                let watches = watches.chain(job.tracee.aio.watches());
                files.extend(watches.filter_map(|watch| job.tracee.descriptions.in_kernel(watch)));
                owners.resize(files.len(), id);
            }
        }

        sys::poll(&mut files);
        let ready: Vec<TraceeId> = owners
            .into_iter()
            .zip(files)
            .filter(|(_, file)| !file.revents().is_empty())
            .map(|(owner, _)| owner)
            .collect();
        for owner in ready {
            self.job(owner).has_events = true;
        }
    }

    fn next_event(&self) -> Option<Duration> {
        let deadlines = self.jobs.values().filter(|job| job.may_run()).filter_map(|job| {
            let clock = self.cluster.machines[job.tracee.machine].clock;
            clock.when(Duration::from_nanos(job.deadline?))
        });
        deadlines.chain(self.cluster.network.as_ref().and_then(Network::next_event)).min()
    }

    fn job(&mut self, tracee: TraceeId) -> &mut Job {
        self.jobs.get_mut(&tracee).expect("the program is not removed")
    }

    /// The standard streams of a program. The caller must take the output: with 16 MiB of it, the
    /// program does not continue.
    pub fn streams(&mut self, tracee: TraceeId) -> &mut Streams {
        &mut self.job(tracee).tracee.stdio.streams
    }

    /// Bytes of input that a program has not read.
    pub fn unread(&self, tracee: TraceeId) -> u64 {
        self.jobs[&tracee].input()
    }

    /// How the first process of a program has ended, if it has.
    pub fn status(&self, tracee: TraceeId) -> Option<ExitStatus> {
        self.jobs[&tracee].tracee.status
    }

    /// How the processes of a program have ended since [`terminate`](Self::terminate).
    pub fn ends_in_shutdown(&self, tracee: TraceeId) -> &[ExitStatus] {
        self.jobs[&tracee].tracee.ends_in_shutdown.as_deref().unwrap_or_default()
    }

    /// [`Error::Denied`], if a program has failed right after a system call was denied, and no
    /// program of its name has done without that call.
    pub fn fatal_denial(&self, tracee: TraceeId) -> Option<Error> {
        let tracee = &self.jobs[&tracee].tracee;
        let status = tracee.status.filter(|status| is_own_failure(*status))?;
        let call = tracee.denial.as_ref()?.call;

        let is_needed = !self.cluster.dispensable.contains(&(tracee.name.clone(), call));
        is_needed.then(|| Error::Denied { call: call.name(), status })
    }

    /// The calls of a program that have failed because virtual time lacks them.
    pub fn denied(&self, tracee: TraceeId) -> &BTreeSet<String> {
        &self.jobs[&tracee].tracee.denied
    }

    /// The names whose addresses a program has asked of DNS. No machine has such a name.
    pub fn looked_up(&self, tracee: TraceeId) -> &BTreeSet<String> {
        &self.jobs[&tracee].tracee.looked_up
    }

    /// The TCP addresses on which a program has ever listened.
    pub fn listened(&self, tracee: TraceeId) -> &BTreeSet<SocketAddr> {
        &self.jobs[&tracee].tracee.listened
    }

    /// The recent traffic of the network, between the names of machines.
    pub fn flows(&self) -> Vec<Flow> {
        let Cluster { network: Some(network), machines, now, .. } = &self.cluster else {
            return Vec::new();
        };
        network.flows().recent(*now, |address| {
            let machine = machines.iter().find(|machine| machine.address == address);
            machine.map_or_else(|| address.to_string(), |machine| machine.name.clone())
        })
    }

    /// Whether a program has any process left.
    pub fn is_alive(&self, tracee: TraceeId) -> bool {
        !self.jobs[&tracee].tracee.processes.is_empty()
    }

    /// Whether all threads of a program are blocked, and none waits for a file or a time.
    pub fn is_deadlocked(&self, tracee: TraceeId) -> bool {
        let job = &self.jobs[&tracee];
        let is_stuck = |thread: &Thread| thread.wait.is_some() && thread.watches().is_empty();
        self.is_alive(tracee)
            && job.may_run()
            && job.deadline.is_none()
            && job.tracee.aio.in_flight.is_empty()
            && job.tracee.threads.values().all(is_stuck)
    }

    /// Sends a signal to stop, such as `SIGTERM`, to the processes of a program. They receive it in
    /// the next run.
    pub fn terminate(&mut self, tracee: TraceeId, signal: i32) {
        let job = self.job(tracee);
        job.tracee.terminate(signal);
        job.has_events = true;
    }

    /// Pauses or resumes a program. Its clock and its connections go on, as after `SIGSTOP`.
    pub fn set_paused(&mut self, tracee: TraceeId, is_paused: bool) {
        let job = self.job(tracee);
        job.is_paused = is_paused;
        job.has_events = true;
    }

    /// Kills the processes of a program. Its status and its streams stay.
    pub fn kill(&mut self, tracee: TraceeId) {
        let job = self.jobs.get_mut(&tracee).expect("the program is not removed");
        job.tracee.kill(&mut self.cluster);
        job.deadline = None;
    }

    /// Kills all programs of a machine, and ends what it has in memory, such as its `/tmp`. It
    /// boots again for its next program, with the same private layer. Its disk and the network have
    /// their own power losses.
    pub fn power_off(&mut self, machine: usize) {
        for job in self.jobs.values_mut().filter(|job| job.tracee.machine == machine) {
            job.tracee.kill(&mut self.cluster);
            job.deadline = None;
        }

        if self.cluster.is_hermetic {
            self.cluster.files.use_table_of(machine);
            self.cluster.files.clear_table();
        }

        let machine = &mut self.cluster.machines[machine];
        machine.power_losses += 1;
        if let Some(device) = machine.init.as_mut().and_then(|init| init.temporary_device.take()) {
            self.cluster.files.forget_device(device);
        }
    }

    /// Powers a machine off, and gives it another root with a new private layer.
    pub fn replace_root(&mut self, machine: usize, root: Root) {
        self.power_off(machine);
        self.cluster.files.set_root(machine, &root);

        let machine = &mut self.cluster.machines[machine];
        machine.former_inits.extend(machine.init.take());
        machine.root = root;
    }

    /// The owners that the programs of images have given to files in the directory of the run.
    pub fn owners(&self) -> &Owners {
        &self.cluster.files.owners
    }

    /// The path at which the caller finds the root of a machine, once that has booted.
    pub fn root_of(&self, machine: usize) -> Option<PathBuf> {
        let init = self.cluster.machines[machine].init.as_ref()?;
        Some(format!("/proc/{}/root", init.pid).into())
    }

    /// Kills a program, and forgets it.
    pub fn remove(&mut self, tracee: TraceeId) {
        self.kill(tracee);
        if let Some(mut job) = self.jobs.remove(&tracee) {
            self.cluster.denied.append(&mut job.tracee.denied);
        }
    }

    /// Says what has happened to a program that would not on Linux, with the remedy: an overlay has
    /// refused a change, or a feature is not modelled. After that, a failure shows nothing.
    pub fn interference(&self) -> Option<String> {
        let unmodelled = self.cluster.unmodelled.map(|feature| {
            format!(
                "a program has used {feature}, which virtual time does not model; test it with \
                 --backend real"
            )
        });
        self.cluster.refusal.map(|refusal| refusal.to_string()).or(unmodelled)
    }

    /// Whether a program has found no space on the disk of the host.
    pub fn has_met_full_host(&self) -> bool {
        self.cluster.has_met_full_host
    }

    /// The ways in which the run has departed from Linux so far, besides denied calls.
    pub fn liberties(&self) -> &BTreeSet<Liberty> {
        &self.cluster.liberties
    }

    /// The system calls that were denied to any program so far.
    pub fn all_denied(&self) -> BTreeSet<String> {
        let of_present = self.jobs.values().flat_map(|job| &job.tracee.denied);
        of_present.chain(&self.cluster.denied).cloned().collect()
    }

    /// The name of each machine on which an instruction has crashed a process, with the file and
    /// the offset of the last such instruction.
    pub fn crash_places(&self) -> impl Iterator<Item = (&str, &str)> {
        let places = self.cluster.crash_places.iter();
        places.map(|(machine, place)| (&*self.cluster.machines[*machine].name, &**place))
    }

    /// The machine with this index in [`Config::machines`].
    pub fn machine(&mut self, index: usize) -> &mut Machine {
        &mut self.cluster.machines[index]
    }

    /// The network.
    ///
    /// # Panics
    /// If the config had none.
    pub fn network(&mut self) -> &mut Network {
        self.cluster.network.as_mut().expect("the tracer has a network")
    }

    /// Writes all further packets of the [network](Self::network) in the pcap format.
    ///
    /// # Errors
    /// If the header cannot be written. [`finish_capture`](Self::finish_capture) has later errors.
    pub fn capture(&mut self, output: Box<dyn Write + Send>) -> io::Result<()> {
        self.capture = Some(Capture::new(output, self.cluster.date)?);
        self.network().set_capturing(true);
        Ok(())
    }

    /// Ends the capture, if there is one.
    ///
    /// # Errors
    /// If any part of it could not be written.
    pub fn finish_capture(&mut self) -> io::Result<()> {
        let Some(mut capture) = self.capture.take() else { return Ok(()) };
        capture.write(self.network().take_captured());
        self.network().set_capturing(false);
        capture.finish()
    }

    /// Writes the rest of the log of calls.
    ///
    /// # Errors
    /// If the log takes no more bytes.
    pub fn flush_log(&mut self) -> io::Result<()> {
        self.cluster.log.flush()
    }

    /// The paths of the host and of the kernel that programs have tried to execute or to read.
    pub fn opened(&self) -> BTreeSet<PathBuf> {
        let real = |seen: &PathBuf| {
            if is_of_kernel(seen) { Some(seen.clone()) } else { self.cluster.files.host_path(seen) }
        };
        self.cluster.opened.iter().filter_map(real).collect()
    }

    /// How the programs have used the files of the machine so far.
    ///
    /// # Panics
    /// Without [`Config::records_footprint`].
    pub fn footprint(&self) -> Footprint {
        let all = self.cluster.footprint.as_ref().expect("the footprint is recorded");
        let of_host = self.cluster.machines.iter().filter(|machine| !machine.has_image());
        let inits: Vec<_> = of_host.flat_map(|machine| &machine.init).collect();
        all.footprint(&self.cluster.files, &inits)
    }

    /// A hash of all emulated calls so far, with their times, their results and the bytes sent.
    pub fn digest(&self) -> u64 {
        self.cluster.log.digest()
    }

    /// The number of those calls.
    pub fn calls(&self) -> u64 {
        self.cluster.log.calls
    }

    /// The number of those that one program has made.
    pub fn calls_of(&self, tracee: TraceeId) -> u64 {
        self.jobs[&tracee].calls
    }
}

impl Drop for Tracer {
    fn drop(&mut self) {
        for job in self.jobs.values_mut() {
            job.tracee.kill(&mut self.cluster);
        }
    }
}
