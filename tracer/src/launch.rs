//! Starts a program under the filter.
//!
//! ```text
//! this thread ── clone ──► init: namespaces, mounts, filter ── fork ──► exec of the program
//! ```
//!
//! Each program has a PID namespace, so that its process ids are the same in every run, and a mount
//! namespace, in which its directory has a fixed path. The first process of a PID namespace ignores
//! signals and must collect orphans, so that is a small `init`, not the program.

use std::collections::BTreeMap;
use std::ffi::{CStr, CString, OsStr, OsString};
use std::io::{self, PipeWriter, Read as _, Write as _};
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::ptr::null;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use nix::libc;
use nix::sys::ptrace::{self, Options};
use nix::unistd::{Pid, getegid, geteuid};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter, TargetArch};

use crate::{Command, Error, State, Streams, Tracee, calls, failed, sys};

/// Where a program sees its directory. On the machine itself, this directory stays empty.
const MOUNT_POINT: &str = "/tmp/splitbrain-nodes";

/// Maximum number of open files that is asked for. The tracer holds a few for each thread.
const FILES_MAX: u64 = 65_536;

/// The namespaces that programs get on this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// PID and mount namespaces, which root may create.
    Privileged,
    /// The same, inside a user namespace.
    User,
    /// None. Process ids and the path of the directory then differ from run to run.
    None,
}

static ISOLATION: OnceLock<Isolation> = OnceLock::new();

/// Checks whether this machine can run programs in virtual time, and returns the isolation that
/// they get.
///
/// # Errors
/// If a required system call is missing or forbidden.
pub fn probe() -> Result<Isolation, Error> {
    if let Some(isolation) = ISOLATION.get() {
        return Ok(*isolation);
    }
    let limit = getrlimit(Resource::Nofile);
    let current = Some(limit.maximum.unwrap_or(FILES_MAX).min(FILES_MAX));
    let _ = setrlimit(Resource::Nofile, Rlimit { current, ..limit });
    let _ = std::fs::create_dir(MOUNT_POINT); // If it is missing, the mount fails.
    let command = Command {
        program: "/bin/sh".into(),
        arguments: vec!["-c".into(), "echo".into()],
        directory: "/dev".into(),
        name: "probe".into(),
        ..Command::default()
    };
    let attempt = |isolation| {
        let mut tracee = Tracee::start_with(&command, isolation)?;
        while let State::Idle(_) = tracee.run(Duration::ZERO, &mut Streams::default())? {}
        Ok(*ISOLATION.get_or_init(|| isolation))
    };
    // Tracing pins its thread to a processor, which the caller's other threads would inherit.
    let all = || {
        attempt(Isolation::Privileged)
            .or_else(|_: Error| attempt(Isolation::User))
            .or_else(|_| attempt(Isolation::None))
    };
    std::thread::scope(|scope| scope.spawn(all).join().expect("the probe does not panic"))
}

/// The number of tracing threads on each processor.
static PINNED: Mutex<BTreeMap<usize, usize>> = Mutex::new(BTreeMap::new());

/// Keeps a thread and its tracees on one processor. They take turns, and waking another processor
/// for each turn would cost more than the turn.
struct Pin(usize);

impl Pin {
    fn new() -> Self {
        let mut pinned = PINNED.lock().unwrap_or_else(PoisonError::into_inner);
        let (allowed, current) = (sched_getaffinity(None).unwrap_or_default(), sched_getcpu());
        let cpus = (0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu));
        let load = |cpu: &usize| (pinned.get(cpu).copied().unwrap_or(0), *cpu != current);
        let (cpu, mut only) = (cpus.min_by_key(load).unwrap_or(current), CpuSet::new());
        only.set(cpu);
        let _ = sched_setaffinity(None, &only); // Without it, runs are only slower.
        *pinned.entry(cpu).or_default() += 1;
        Self(cpu)
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        let mut pinned = PINNED.lock().unwrap_or_else(PoisonError::into_inner);
        pinned.entry(self.0).and_modify(|count| *count -= 1);
    }
}

thread_local! {
    static PIN: Pin = Pin::new();
}

/// All that the new processes need. They must not allocate: another thread may have held the lock
/// of the allocator when they were cloned.
struct Plan<'a> {
    isolation: Isolation,
    /// Stdin, stdout, stderr; the pipes on which `init` reports, and on which it waits.
    files: [RawFd; 5],
    /// Paths and contents of the files that map the user and the group to themselves.
    maps: [(&'a CStr, String); 3],
    last_pid: String,
    mount_point: CString,
    directory: CString,
    seen_directory: CString,
    has_private_tmp: bool,
    filter: &'a BpfProgram,
    arguments: Vec<*const libc::c_char>,
    environment: Vec<*const libc::c_char>,
}

fn c_string(text: impl AsRef<OsStr>) -> Result<CString, Error> {
    CString::new(text.as_ref().as_bytes()).map_err(|error| Error::Exec(error.into()))
}

fn filter() -> &'static BpfProgram {
    static FILTER: OnceLock<BpfProgram> = OnceLock::new();
    FILTER.get_or_init(|| {
        let rules = calls::numbers().map(|number| (number, Vec::new())).collect();
        let (others, these) = (SeccompAction::Allow, SeccompAction::Trace(0));
        let filter = SeccompFilter::new(rules, others, these, TargetArch::x86_64);
        filter.and_then(BpfProgram::try_from).expect("the filter is valid")
    })
}

/// The path at which a program sees its directory.
pub fn seen_directory(command: &Command, isolation: Isolation) -> PathBuf {
    match isolation {
        Isolation::None => command.directory.clone(),
        _ => Path::new(MOUNT_POINT).join(&command.name),
    }
}

/// Starts `init` with these stdin, stdout and stderr. Returns it, stopped before its `fork`.
#[expect(unsafe_code)]
pub(crate) fn launch(
    command: &Command,
    isolation: Isolation,
    stdio: [RawFd; 3],
) -> Result<Pid, Error> {
    PIN.with(|_| ());
    let arguments =
        [command.program.as_os_str()].into_iter().chain(command.arguments.iter().map(|it| &**it));
    let arguments = arguments.map(c_string).collect::<Result<Vec<_>, _>>()?;
    let variable =
        |(name, value): &(OsString, OsString)| c_string([&**name, value].join(OsStr::new("=")));
    let environment = command.environment.iter().map(variable).collect::<Result<Vec<_>, _>>()?;
    let pointers = |all: &[CString]| all.iter().map(|it| it.as_ptr()).chain([null()]).collect();
    let (mut reports, report) = io::pipe().map_err(failed("pipe"))?;
    let (waits, go) = io::pipe().map_err(failed("pipe"))?;
    let plan = Plan {
        isolation,
        files: [stdio[0], stdio[1], stdio[2], report.as_raw_fd(), waits.as_raw_fd()],
        maps: [
            (c"/proc/self/setgroups", "deny".to_owned()),
            (c"/proc/self/uid_map", format!("{0} {0} 1", geteuid())),
            (c"/proc/self/gid_map", format!("{0} {0} 1", getegid())),
        ],
        last_pid: (1000 + command.number % 300 * 100).to_string(),
        mount_point: c_string(MOUNT_POINT)?,
        directory: c_string(&command.directory)?,
        seen_directory: c_string(seen_directory(command, isolation))?,
        has_private_tmp: command.has_private_tmp,
        filter: filter(),
        arguments: pointers(&arguments),
        environment: pointers(&environment),
    };
    let namespaces = match isolation {
        Isolation::Privileged => libc::CLONE_NEWPID | libc::CLONE_NEWNS,
        Isolation::User => libc::CLONE_NEWPID | libc::CLONE_NEWNS | libc::CLONE_NEWUSER,
        Isolation::None => 0,
    };
    let ipc = if command.has_private_tmp { libc::CLONE_NEWIPC } else { 0 };
    let flags = libc::c_long::from(namespaces | ipc | libc::SIGCHLD);
    // SAFETY: Without a stack and CLONE_VM, this is a fork. The child runs only `init`.
    let init = match unsafe {
        libc::syscall(libc::SYS_clone, flags, 0_usize, 0_usize, 0_usize, 0_usize)
    } {
        -1 => return Err(failed("clone")(io::Error::last_os_error())),
        // SAFETY: This is the new process, and the strings of the plan live until the end of
        // `launch`.
        0 => unsafe { init(&plan) },
        id => Pid::from_raw(id as i32),
    };
    drop((report, waits));
    let attached = attach(init, &mut reports, go);
    if attached.is_err() {
        sys::kill(init, libc::SIGKILL);
    }
    let (_, status) = sys::wait(Some(init), |it| it == init)?;
    attached?;
    if libc::WIFSTOPPED(status) {
        return Ok(init);
    }
    Err(failed("seccomp")(io::Error::from_raw_os_error(libc::WEXITSTATUS(status))))
}

fn attach(init: Pid, reports: &mut impl io::Read, mut go: PipeWriter) -> Result<(), Error> {
    reports.take(1).read_exact(&mut [0]).map_err(failed("setting up namespaces"))?;
    let options = Options::PTRACE_O_EXITKILL
        | Options::PTRACE_O_TRACESECCOMP
        | Options::PTRACE_O_TRACESYSGOOD
        | Options::PTRACE_O_TRACECLONE
        | Options::PTRACE_O_TRACEFORK
        | Options::PTRACE_O_TRACEVFORK
        | Options::PTRACE_O_TRACEEXEC;
    ptrace::seize(init, options).map_err(failed("ptrace"))?;
    go.write_all(&[0]).map_err(failed("write"))
}

/// The first process. It exits with the number of an error, and so does its child if `exec` fails.
///
/// # Safety
/// Only a new process may call it, and the pointers of the plan must be valid.
#[expect(unsafe_code)]
unsafe fn init(plan: &Plan<'_>) -> ! {
    // SAFETY: These are system calls without locks or allocations. Each pointer is null where that
    // is allowed, or points to a string or a buffer of the stated length that outlives the call.
    unsafe {
        let check = |is_ok: bool| {
            if !is_ok {
                libc::_exit(*libc::__errno_location());
            }
        };
        let write = |path: &CStr, text: &str| {
            let file = libc::open(path.as_ptr(), libc::O_WRONLY | libc::O_CLOEXEC);
            libc::write(file, text.as_ptr().cast(), text.len()) > 0 && libc::close(file) == 0
        };
        let mount = |source: &CStr, target: &CStr, flags| {
            libc::mount(source.as_ptr(), target.as_ptr(), source.as_ptr(), flags, null()) == 0
        };
        let fork = || libc::syscall(libc::SYS_fork);
        let collect = || libc::syscall(libc::SYS_wait4, -1_isize, 0_usize, 0_usize, 0_usize) > 0;

        libc::setsid(); // Ctrl-C in the terminal must not reach it.
        libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1_usize);
        let copies = plan.files.map(|file| libc::fcntl(file, libc::F_DUPFD, 5));
        (0..).zip(copies).for_each(|(number, copy)| check(libc::dup2(copy, number) == number));
        check(libc::syscall(libc::SYS_close_range, 5_usize, u32::MAX as usize, 0_usize) == 0);
        for signal in 1..=64 {
            libc::signal(signal, libc::SIG_DFL);
        }
        libc::sigprocmask(libc::SIG_SETMASK, &std::mem::zeroed(), std::ptr::null_mut());
        libc::setrlimit(libc::RLIMIT_CORE, &libc::rlimit { rlim_cur: 0, rlim_max: 0 });

        if plan.isolation == Isolation::User {
            plan.maps.iter().for_each(|(path, text)| check(write(path, text)));
        }
        check(plan.isolation != Isolation::None || !plan.has_private_tmp);
        if plan.isolation != Isolation::None {
            check(mount(c"none", c"/", libc::MS_REC | libc::MS_SLAVE));
            // The directory may be below /tmp, so it is entered before that is covered.
            let working = libc::open(c".".as_ptr(), libc::O_PATH | libc::O_CLOEXEC);
            check(working >= 0 && libc::chdir(plan.directory.as_ptr()) == 0);
            if plan.has_private_tmp {
                let (tmpfs, size) = (c"tmpfs".as_ptr(), c"size=32m".as_ptr().cast());
                check(libc::mount(tmpfs, c"/tmp".as_ptr(), tmpfs, 0, size) == 0);
                check(libc::mkdir(plan.mount_point.as_ptr(), 0o700) == 0);
            } else {
                check(mount(c"tmpfs", &plan.mount_point, 0));
            }
            check(libc::mkdir(plan.seen_directory.as_ptr(), 0o700) == 0);
            check(mount(c".", &plan.seen_directory, libc::MS_BIND | libc::MS_REC));
            check(libc::fchdir(working) == 0 && libc::close(working) == 0);
            mount(c"proc", c"/proc", 0); // A container may forbid it.
            if !write(c"/proc/sys/kernel/ns_last_pid", &plan.last_pid) {
                // Use up some ids instead.
                for _ in 0..plan.last_pid.parse().unwrap_or(0) / 100 {
                    check(fork() != 0 && collect());
                }
            }
        }

        // If the tracer dies before it has attached, the read fails. Afterwards, the kernel kills.
        let mut byte = [0_u8];
        check(libc::write(3, byte.as_ptr().cast(), 1) == 1 && libc::close(3) == 0);
        check(libc::read(4, byte.as_mut_ptr().cast(), 1) == 1 && libc::close(4) == 0);
        // A sticky timeout is not overwritten with the real time that is left.
        libc::personality((libc::ADDR_NO_RANDOMIZE | libc::STICKY_TIMEOUTS) as libc::c_ulong);
        libc::prctl(libc::PR_SET_TSC, libc::PR_TSC_SIGSEGV as usize);
        check(seccompiler::apply_filter(plan.filter).is_ok());
        libc::sched_yield(); // The first stop.

        if fork() == 0 {
            libc::execve(plan.arguments[0], plan.arguments.as_ptr(), plan.environment.as_ptr());
            check(false);
        }
        libc::syscall(libc::SYS_close_range, 0_usize, 2_usize, 0_usize);
        while collect() {}
        libc::_exit(0)
    }
}
