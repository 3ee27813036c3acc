//! The namespaces of the backend `local`, which an ordinary user may create.
//!
//! ```text
//! launcher   enters new user, mount and PID namespaces, and starts the program again as
//! └ init     process 1 of them. It dies with the launcher, and the kernel then kills all others.
//!   └ runner does the work. Its threads create the network namespaces (`router.rs`).
//! ```
//!
//! The user keeps their id, since some servers refuse to run as root. The capabilities of the new
//! namespaces pass to the runner as ambient ones.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::process::{Command, ExitCode};
use std::sync::OnceLock;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getgid, getuid};
use rustix::thread::{
    CapabilitySet, capabilities, configure_capability_in_ambient_set, set_capabilities,
};
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use super::layout::STAGE;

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
/// A message with a remedy, if this machine does not allow user namespaces or TUN devices.
pub fn enter() -> Result<Option<ExitCode>, String> {
    let next = match std::env::var(STAGE).as_deref() {
        Ok("runner") => {
            let id = fs::read_link("/proc/self").ok().and_then(|it| it.to_str()?.parse().ok());
            OUTER_ID.get_or_init(|| id.unwrap_or_default());
            // Inside a container this may be forbidden. Few programs notice the old one.
            let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
            let _ = mount(Some("proc"), "/proc", Some("proc"), flags, None::<&str>);
            return Ok(None);
        }
        Ok("init") => {
            let set = nix::sys::prctl::set_pdeathsig(Signal::SIGKILL);
            set.map_err(|error| format!("cannot tie the run to this program: {error}"))?;
            "runner"
        }
        _ => {
            check_tun()?;
            create().map_err(|error| no_namespaces(&error))?;
            "init"
        }
    };
    supervise(next).map(Some).map_err(|error| format!("cannot re-execute this program: {error}"))
}

/// Id of this process as programs outside of its namespaces know it.
pub fn outer_id() -> u32 {
    OUTER_ID.get().copied().unwrap_or_else(std::process::id)
}

fn check_tun() -> Result<(), String> {
    let Err(error) = File::options().read(true).write(true).open(TUN) else { return Ok(()) };
    let remedy = match error.kind() {
        io::ErrorKind::PermissionDenied => "run `sudo chmod 666 /dev/net/tun`",
        _ => "run `sudo modprobe tun`, or start the container with `--device /dev/net/tun`",
    };
    Err(format!(
        "the backend local needs {TUN}: {error}; {remedy}, or use `--backend plain`, which has no network faults"
    ))
}

fn no_namespaces(error: &io::Error) -> String {
    let is = |setting: &str, value: &str| {
        let path = format!("/proc/sys/{}", setting.replace('.', "/"));
        fs::read_to_string(path).is_ok_and(|it| it.trim() == value)
    };
    let settings = [
        ("kernel.apparmor_restrict_unprivileged_userns", "1", "0"),
        ("kernel.unprivileged_userns_clone", "0", "1"),
        ("user.max_user_namespaces", "0", "15000"),
    ];
    let remedy = match settings.iter().find(|(setting, bad, _)| is(setting, bad)) {
        Some((setting, _, good)) => format!("run `sudo sysctl {setting}={good}`"),
        None => "in a container, allow them with `--privileged`".to_owned(),
    };
    format!(
        "the backend local needs user namespaces: {error}; {remedy}, or use `--backend plain`, which has no network faults"
    )
}

fn create() -> io::Result<()> {
    let others = CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWPID | CloneFlags::CLONE_NEWNET;
    let (user, group) = (getuid(), getgid());
    // Root needs no user namespace, and would lose its access to the files of other users in one.
    if !user.is_root() || unshare(others).is_err() {
        unshare(CloneFlags::CLONE_NEWUSER | others)?;
        fs::write("/proc/self/setgroups", "deny")?;
        fs::write("/proc/self/uid_map", format!("{user} {user} 1"))?;
        fs::write("/proc/self/gid_map", format!("{group} {group} 1"))?;
        let needed =
            [CapabilitySet::SYS_ADMIN, CapabilitySet::NET_ADMIN, CapabilitySet::NET_BIND_SERVICE];
        let mut sets = capabilities(None)?;
        sets.inheritable = needed.into_iter().collect();
        set_capabilities(None, sets)?;
        needed.into_iter().try_for_each(|it| configure_capability_in_ambient_set(it, true))?;
    }
    let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
    Ok(mount(None::<&str>, "/", None::<&str>, private, None::<&str>)?)
}

/// Starts the program as the next stage, passes signals on, and collects all children that end.
fn supervise(stage: &str) -> io::Result<ExitCode> {
    let mut signals = Signals::new([SIGINT, SIGTERM, SIGHUP, SIGCHLD])?;
    let mut command = Command::new(std::env::current_exe()?);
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
            _ => continue,
        };
        return Ok(ExitCode::from(u8::try_from(code).unwrap_or(u8::MAX)));
    }
}

/// Enters the network of another process of this user. Must be called before any thread is started.
pub fn join(process: u32) -> io::Result<()> {
    let open = |kind| File::open(format!("/proc/{process}/ns/{kind}"));
    let (user, network) = (open("user")?, open("net")?);
    if user.metadata()?.ino() != fs::metadata("/proc/self/ns/user")?.ino() {
        setns(user, CloneFlags::CLONE_NEWUSER)?;
    }
    Ok(setns(network, CloneFlags::CLONE_NEWNET)?)
}
