//! The hosts of a cluster, and the one way to start a program on them: [`Hosts::spawn`].
//!
//! | file | content |
//! |---|---|
//! | `sandbox.rs`, `layout.rs` | a cluster's directory, addresses, files and placeholders |
//! | `clock.rs` | the order of all events of a run |
//! | `confined.rs` | changes of files that cannot leave that directory |
//! | `launch.rs` | a command that runs on a host, in real or virtual time |
//! | `process.rs`, `strays.rs`, `log_pipe.rs` | a process, its descendants and its log |
//! | `descendant.rs` | how one of these ends in real time, if its parent does not tell |
//! | `relay.rs`, `pipes.rs` | the streams of nodes that have no network; those in real time |
//! | `files.rs`, `outputs.rs` | the root of a machine; the files that are copied out of it |
//! | `volumes.rs` | where the mounts of images are |
//! | `named.rs` | the paths and the variables of the user that a system needs |
//! | `excerpt.rs`, `printed.rs` | the lines of a log that a message shows; those of a page |
//! | `denied.rs`, `listener.rs` | the denied calls and the addresses that a message shows |
//! | `progress.rs`, `traffic.rs` | the lines about a slow run; who sends to whom |
//! | `data.rs`, `disks.rs` | the data of a node; its disk in virtual time, and the faults of that |
//! | `small_disk.rs` | a disk that can be filled in real time |
//! | `shortage.rs` | whether the user's own machine has run out of disk space or memory |
//! | `points.rs` | the system calls of nodes in virtual time, and faults at one of them |
//! | `assertions.rs` | what programs assert themselves |
//! | `user.rs` | the user of servers that refuse root, on `plain` |

pub(crate) mod assertions;
pub(crate) mod clock;
pub(crate) mod confined;
pub(crate) mod data;
pub(crate) mod denied;
#[cfg(target_os = "linux")]
mod descendant;
#[cfg_attr(not(all(target_os = "linux", target_arch = "x86_64")), path = "host/disks/absent.rs")]
pub(crate) mod disks;
pub(crate) mod excerpt;
pub(crate) mod files;
pub(crate) mod launch;
pub mod layout;
pub(crate) mod listener;
mod log_pipe;
pub(crate) mod named;
pub(crate) mod outputs;
pub(crate) mod pipes;
pub(crate) mod points;
pub(crate) mod printed;
pub(crate) mod process;
pub(crate) mod progress;
pub(crate) mod relay;
pub mod sandbox;
pub(crate) mod shortage;
pub(crate) mod small_disk;
pub(crate) mod strays;
pub(crate) mod traffic;
pub(crate) mod user;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddrV4;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use testbed::cluster::{
    Connection, Endpoint, Reached, ResolvedFault, ResolvedPoint, Traffic, Unsupported, Writes,
};
use testbed::run::Aside;
use testbed::run::result::{self, Failure, Kind, RunResult};
use testbed::spec::scenario::LinkConditions;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpSocket;
use tokio::sync::oneshot;

use self::clock::RunClock;
use self::disks::Disks;
use self::launch::{Launch, NativeProcess, Process};
use self::layout::{Exit, Layout};
use self::listener::Listener;
use self::process::Signal;
use self::relay::Relay;
use crate::error::Error;

/// The hosts of a cluster. In real time, all calls may block. Dropping the value removes the hosts.
pub(crate) trait Hosts: Send + Sync {
    /// Their addresses and directories.
    fn layout(&self) -> &Arc<Layout>;

    /// Starts a host that is down: at first, or after [`kill`](Self::kill).
    fn start(&self, host: Endpoint) -> Result<(), Error>;

    /// Kills all processes of a host, and waits for their end.
    fn kill(&self, host: Endpoint) -> Result<(), Error>;

    /// Empties the temporary directories of a host that is down, if it has its own.
    fn reboot(&self, _host: Endpoint) -> Result<(), Error> {
        Ok(())
    }

    /// The path at which this thread finds the root of a host, if that has its own.
    fn root_of(&self, _host: Endpoint) -> Option<PathBuf> {
        None
    }

    /// The files that a host has changed where no fault of its disk reaches them, as it sees them.
    fn changed_outside(&self, host: Endpoint) -> Vec<PathBuf> {
        self.hardware().map(|hardware| hardware.disks().changed_outside(host)).unwrap_or_default()
    }

    /// What the roots may have refused to a program that the host would allow, with the remedy.
    fn interference(&self) -> Option<String> {
        None
    }

    /// Number of packets that the machine of the clients has sent, if the backend counts them.
    fn packets_of_clients(&self) -> Option<u64> {
        None
    }

    /// Sends `SIGTERM`, `SIGSTOP` or `SIGCONT` to all processes of a host.
    fn signal(&self, host: Endpoint, signal: Signal) -> Result<(), Error>;

    /// Sends signals to several hosts at the same moment, `SIGKILL` included. Returns those that
    /// were sent.
    fn signal_together(&self, signals: Vec<(Endpoint, Signal)>) -> Vec<(Endpoint, Signal)> {
        std::thread::scope(|scope| {
            let send = |(host, signal)| {
                scope.spawn(move || self.signal(host, signal).is_ok().then_some((host, signal)))
            };

            // All threads must have started before the first one is joined.
            let threads: Vec<_> = signals.into_iter().map(send).collect();
            threads.into_iter().filter_map(|thread| thread.join().ok()?).collect()
        })
    }

    /// The state of each host that was started and not killed.
    fn states(&self) -> BTreeMap<Endpoint, State>;

    /// Changes one direction of a link.
    fn change_link(&self, from: Endpoint, to: Endpoint, change: LinkChange) -> Result<(), Error>;

    /// Starts a command as close to a host as possible, so that no cut lies between them.
    /// Client programs, observers, probes, roles and actions all start here.
    fn spawn(&self, host: Endpoint, launch: Launch) -> io::Result<Box<dyn Process>> {
        NativeProcess::start(self.layout(), host, launch, |_| Ok(()))?.attach()
    }

    /// Opens a TCP connection from where [`spawn`](Self::spawn) would start a command.
    fn connect(&self, _from: Endpoint, to: SocketAddrV4) -> Connecting {
        connect_natively(TcpSocket::new_v4(), to)
    }

    /// Opens a TCP connection of a session's client.
    fn connect_client(&self, _session: u64, to: SocketAddrV4) -> Connecting {
        self.connect(Endpoint::Clients, to)
    }

    /// Connects the nodes on pipes to a relay from now on. Containers have no such nodes.
    fn relay_to(self: Arc<Self>, _relay: Weak<dyn Relay>, _clock: Arc<dyn RunClock>) {}

    /// Bytes from the relay that a node has not read.
    fn unread_input(&self, _node: Endpoint) -> u64 {
        0
    }

    /// The addresses on which a host listens, if the backend can tell.
    fn listeners(&self, _host: Endpoint) -> Option<BTreeSet<Listener>> {
        None
    }

    /// Completes the logs in the directories of the hosts.
    fn write_logs(&self) {}

    /// The simulated hardware of hosts in virtual time.
    fn hardware(&self) -> Option<&dyn Hardware> {
        None
    }
}

impl dyn Hosts {
    /// Copies the files of `--output` out of all hosts. Those of the clients come last, and so win.
    pub(crate) fn export_outputs(&self, result: &mut RunResult) {
        let layout = self.layout();
        let machines = Vec::from_iter(
            layout.hosts().chain([Endpoint::Clients]).filter_map(|host| self.root_of(host)),
        );

        for output in layout.scenario().sut.outputs.iter().filter(|_| !machines.is_empty()) {
            let export = |machine: &PathBuf| outputs::export(output, layout.root(), machine);
            match machines.iter().map(export).sum::<Result<usize, Error>>() {
                Ok(0) => result.notes.push(format!("no program has written the output {output}")),
                Ok(_) => {}
                Err(error) => result.failures.push(Failure::new(Kind::Broken, error.to_string())),
            }
        }
    }

    /// Whether the hosts are in virtual time. Then only the thread that has created them may call
    /// them, and only their own programs can reach their network.
    pub(crate) fn is_virtual(&self) -> bool {
        self.hardware().is_some()
    }
}

/// A TCP connection of the runner, in real or in virtual time.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A connection whose handshake has not ended.
pub(crate) type Connecting = BoxFuture<'static, io::Result<Box<dyn Stream>>>;

/// Connects a real socket, in the network in which it was created.
pub(crate) fn connect_natively(socket: io::Result<TcpSocket>, to: SocketAddrV4) -> Connecting {
    Box::pin(async move { Ok(Box::new(socket?.connect(to.into()).await?) as Box<dyn Stream>) })
}

/// The power, the clocks and the disks of hosts.
pub(crate) trait Hardware: Sync {
    /// Injects or heals a fault of the hardware. After a power loss the host is down, until
    /// [`Hosts::start`].
    fn change(&self, fault: &ResolvedFault, is_active: bool) -> Result<(), Unsupported>;

    /// Whether a host may be waiting for a slow disk, or for threads that are held back.
    fn is_slowed_down(&self, host: Endpoint) -> bool;

    /// The system calls that the servers of a host were denied since their last start.
    fn denied_calls(&self, host: Endpoint) -> BTreeSet<String>;

    /// The disks of the hosts.
    fn disks(&self) -> &Disks;

    /// Notes that a host has started, so that no later call is a point of its start-up.
    fn end_start_up(&self, host: Endpoint);

    /// Watches for a point. The receiver gets the host that reaches it.
    fn reach(&self, point: ResolvedPoint) -> oneshot::Receiver<Reached>;

    /// The open TCP connections of a machine with others.
    fn connections(&self, host: Endpoint) -> Vec<Connection>;

    /// How the machines have used each other so far.
    fn traffic(&self) -> Traffic;

    /// How the hosts have changed their files in a period since the workload began.
    fn writes(&self, period: Range<Duration>) -> Writes;

    /// Takes the bad ends of the processes of servers that have gone on. Their times count from the
    /// start of the cluster.
    fn take_worker_exits(&self) -> Vec<result::Exit>;

    /// How to run another plan on other hardware of this kind.
    fn aside(&self) -> Aside;
}

/// State of a host.
#[derive(Debug, Default)]
pub(crate) struct State {
    /// Whether some of its processes still run.
    pub(crate) is_alive: bool,
    /// How the first of them has ended, if one has, with the end of its log.
    pub(crate) ended: Option<String>,
    /// The same for the first that has crashed with a signal such as `SIGSEGV`.
    pub(crate) crashed: Option<String>,
    /// In real time: the crashes of other processes since its start, which it has outlived.
    pub(crate) crashes_of_workers: Vec<String>,
    /// Whether one may have crashed in its shutdown, but its exit status is lost.
    pub(crate) hides_an_end: bool,
    /// Whether it is started again after that.
    pub(crate) restarts: bool,
    /// Whether it has ended with success, as a server does that goes to the background.
    pub(crate) has_detached: bool,
    /// Whether its shell has not found a program, or could not run it.
    pub(crate) lacks_program: bool,
}

impl State {
    /// The state of a host with these programs, which come from [`Launch::start_servers`].
    pub(crate) fn of(layout: &Layout, host: Endpoint, programs: &mut [impl Process]) -> Self {
        let mut servers = layout.servers(host).into_iter();
        let mut restarts = false;
        let mut has_detached = false;
        let mut lacks_program = false;
        let ended = programs.iter_mut().find_map(|program| {
            let name = servers.next().and_then(|server| server.name);
            match layout.meaning_of_exit(host, program.ended()?) {
                Exit::Done => return None,
                Exit::Restarts => restarts = true,
                Exit::Crash => has_detached = program.ended()?.success(),
            }
            lacks_program = matches!(program.ended()?.code(), Some(126 | 127));
            let hint = if has_detached { "it must stay in the foreground; " } else { "" };
            let name = name.map_or(String::new(), |name| format!("{name}: "));
            Some(format!("{name}{hint}{}", program.exit_summary()?))
        });

        Self {
            ended,
            crashed: programs.iter_mut().find_map(Process::crash_summary),
            crashes_of_workers: programs.iter_mut().flat_map(Process::crashes_of_workers).collect(),
            hides_an_end: programs.iter_mut().any(Process::hides_an_end),
            restarts,
            has_detached,
            lacks_program,
            is_alive: programs.iter_mut().any(Process::is_alive),
        }
    }
}

/// Change of one direction of a link.
#[derive(Clone, Copy, Debug)]
pub enum LinkChange {
    /// No packet passes.
    Cut,
    /// The cut ends.
    Heal,
    /// Packets pass under these conditions.
    Conditions(LinkConditions),
}

impl LinkChange {
    /// Applies the change to a simulated link.
    pub(crate) fn apply_to(self, link: &mut world::Link) {
        match self {
            Self::Cut => link.is_cut = true,
            Self::Heal => link.is_cut = false,
            Self::Conditions(conditions) => {
                let LinkConditions {
                    loss,
                    duplicate,
                    reorder,
                    reorder_delay,
                    delay,
                    bandwidth,
                    queue,
                    late_copy: _, // Only the router of stdio nodes keeps messages.
                } = conditions;
                let capacity = bandwidth.map(|bandwidth| world::Capacity {
                    bits_per_second: bandwidth.0,
                    queue: queue.unwrap_or(LinkConditions::QUEUE),
                });
                link.conditions =
                    world::Conditions { loss, duplicate, reorder, reorder_delay, delay, capacity };
            }
        }
    }
}
