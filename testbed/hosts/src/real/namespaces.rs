//! The namespaces of the backend `local`, which an ordinary user may create.
//!
//! ```text
//! launcher   enters new user, mount and PID namespaces, and starts the program again as
//! └ init     process 1 of them. It dies with the launcher, and the kernel then kills all others.
//!   └ runner does the work. Its threads create those of the hosts (`router.rs`, `isolation.rs`).
//! ```
//!
//! The user keeps their id. The capabilities of the new namespaces pass to the runner as ambient
//! ones, but not to the programs of the hosts.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::sync::OnceLock;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getgid, getuid};
use rustix::thread::{capabilities, configure_capability_in_ambient_set, set_capabilities};
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::error::Error;
use crate::host::layout::STAGE;

const TUN: &str = "/dev/net/tun";
/// Exit code of a program that a signal has ended, minus the number of the signal.
const KILLED: i32 = 128;

/// Id of the runner outside of its PID namespace.
static OUTER_ID: OnceLock<u32> = OnceLock::new();

/// Re-executes the program inside new namespaces. Call this before starting any thread.
///
/// Returns `None` in the process inside the namespaces. The outer process waits for it, and returns
/// its exit code.
///
/// # Errors
/// If this machine does not allow user namespaces or TUN devices.
pub fn enter() -> Result<Option<ExitCode>, Error> {
    // As the only process of a container, this one ends its mount namespace by leaving it, and the
    // kernel then no longer knows the path of the program.
    let program = std::env::current_exe().map_err(Error::ReExecute)?;

    let next = match std::env::var(STAGE).as_deref() {
        Ok("runner") => {
            // Until the mount below, /proc is that of the outer PID namespace.
            let id = fs::read_link("/proc/self").ok().and_then(|link| link.to_str()?.parse().ok());
            OUTER_ID.get_or_init(|| id.unwrap_or_default());

            // Inside a container this may be forbidden. Few programs notice the old one.
            let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
            let _ = mount(Some("proc"), "/proc", Some("proc"), flags, None::<&str>);
            return Ok(None);
        }
        Ok("init") => {
            nix::sys::prctl::set_pdeathsig(Signal::SIGKILL).map_err(Error::ParentDeathSignal)?;
            "runner"
        }
        _ => {
            let missing = |feature| move |error| Error::MissingFeature { feature, error };
            File::options().read(true).write(true).open(TUN).map_err(missing(TUN))?;
            create().map_err(missing("user namespaces"))?;
            "init"
        }
    };

    supervise(&program, next).map(Some).map_err(Error::ReExecute)
}

/// Id of this process as programs outside of its namespaces know it.
pub fn outer_id() -> u32 {
    OUTER_ID.get().copied().unwrap_or_else(std::process::id)
}

/// Enters new namespaces. The next child becomes process 1 of the PID namespace.
fn create() -> io::Result<()> {
    let others = CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWPID | CloneFlags::CLONE_NEWNET;
    let user = getuid();
    let group = getgid();

    // Root needs no user namespace, and would lose its access to the files of other users in one.
    if !user.is_root() || unshare(others).is_err() {
        unshare(CloneFlags::CLONE_NEWUSER | others)?;
        fs::write("/proc/self/setgroups", "deny")?;
        fs::write("/proc/self/uid_map", format!("{user} {user} 1"))?;
        fs::write("/proc/self/gid_map", format!("{group} {group} 1"))?;
        keep_capabilities()?;
    }

    // The mounts of a run must not propagate to the rest of the machine.
    let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
    Ok(mount(None::<&str>, "/", None::<&str>, private, None::<&str>)?)
}

/// Makes the capabilities ambient, so that they survive `execve`. An overlay works with those of
/// the thread that has mounted it.
fn keep_capabilities() -> io::Result<()> {
    // Only an inheritable capability can become ambient.
    let mut sets = capabilities(None)?;
    sets.inheritable = sets.permitted;
    set_capabilities(None, sets)?;

    for capability in sets.permitted.iter_names().map(|(_, capability)| capability) {
        configure_capability_in_ambient_set(capability, true)?;
    }
    Ok(())
}

/// Starts the program as the next stage, passes signals on, and collects all children that end.
fn supervise(program: &Path, stage: &str) -> io::Result<ExitCode> {
    let mut signals = Signals::new([SIGINT, SIGTERM, SIGHUP, SIGCHLD])?;
    let mut command = Command::new(program);
    let child = command.args(std::env::args_os().skip(1)).env(STAGE, stage).spawn()?.id();
    let child = Pid::from_raw(child.cast_signed());

    loop {
        let code = match waitpid(None, Some(WaitPidFlag::WNOHANG))? {
            WaitStatus::Exited(pid, code) if pid == child => code,
            WaitStatus::Signaled(pid, signal, _) if pid == child => KILLED + signal as i32,
            WaitStatus::StillAlive => {
                if signals.wait().any(|signal| signal != SIGCHLD) {
                    let _ = kill(child, Signal::SIGTERM);
                }
                continue;
            }
            _ => continue, // An orphan, which process 1 has inherited.
        };
        return Ok(ExitCode::from(u8::try_from(code).unwrap_or(u8::MAX)));
    }
}

/// Enters the network of another process of this user. Must be called before any thread is started.
///
/// # Errors
/// If the process has ended, or its namespaces may not be entered.
pub fn join(process: u32) -> io::Result<()> {
    let open = |kind| File::open(format!("/proc/{process}/ns/{kind}"));
    let user = open("user")?;
    let network = open("net")?;

    // A cluster of root may be in our own user namespace, which `setns` refuses to enter again.
    if user.metadata()?.ino() != fs::metadata("/proc/self/ns/user")?.ino() {
        setns(user, CloneFlags::CLONE_NEWUSER)?;
    }
    Ok(setns(network, CloneFlags::CLONE_NEWNET)?)
}
