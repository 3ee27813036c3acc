//! The first process of a machine, as the tracer controls it. `init/child.rs` is its own code.

mod child;

use std::ffi::{CString, OsStr};
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use nix::errno::Errno;
use nix::libc;
use nix::sys::ptrace::{self, Options};
use nix::unistd::Pid;
use root::{Failure, Mounts, Root, SHARED_MEMORY};
use rustix::process::{PidfdGetfdFlags, pidfd_getfd};

pub(crate) use self::child::Filters;
use self::child::{Order, Plan};
use crate::abi::Ptr;
use crate::command::Command;
use crate::error::{Error, failed};
use crate::sys::{self, Registers, Resume, Stop};

/// The first process of a machine. Dropping it kills it, which ends its namespaces.
pub(crate) struct Init {
    pub(crate) pid: Pid,
    /// The device of the temporary directories. `None` while the machine has no power.
    pub(crate) temporary_device: Option<u64>,
    has_ended: bool,
}

/// A process that is stopped right after its `exec`.
pub(crate) struct Child {
    pub(crate) pid: Pid,
    pub(crate) stdin_reader: OwnedFd,
    pub(crate) stdin_writer: OwnedFd,
    pub(crate) stdout: OwnedFd,
    pub(crate) stderr: OwnedFd,
}

impl Init {
    /// Creates the process, in the namespaces of the `CLONE_NEW*` flags.
    pub(crate) fn start(flags: i32, root: &Root, filters: Filters) -> Result<Self, Error> {
        let (mut handshake, other_end) = UnixStream::pair().map_err(failed("socketpair"))?;
        let plan = Plan {
            handshake: other_end.as_raw_fd(),
            mounts: Mounts::of(root),
            ignores_permissions: root.ignores_permissions,
            filters,
        };

        let pid =
            Errno::result(child::create(flags, &plan)).map_err(failed("creating namespaces"))?;
        let mut init = Self { pid: Pid::from_raw(pid), temporary_device: None, has_ended: false };
        drop(other_end);

        // If it has ended instead of reporting, the wait below returns its error.
        if handshake.read_exact(&mut [0]).is_ok() {
            root::user::map_ids(pid.cast_unsigned()).map_err(failed("mapping the user"))?;
            let options = Options::PTRACE_O_EXITKILL
                | Options::PTRACE_O_TRACESECCOMP
                | Options::PTRACE_O_TRACESYSGOOD
                | Options::PTRACE_O_TRACECLONE
                | Options::PTRACE_O_TRACEFORK
                | Options::PTRACE_O_TRACEVFORK
                | Options::PTRACE_O_TRACEEXEC;
            ptrace::seize(init.pid, options).map_err(failed("ptrace"))?;
            handshake.write_all(&[0]).map_err(failed("write"))?;
        }

        if let Err(error) = init.follow() {
            let mut report = [0_i32; 2];
            let has_reported =
                init.has_ended && handshake.read_exact(bytemuck::bytes_of_mut(&mut report)).is_ok();
            let failure = Failure { step: report[0] as usize, errno: report[1] };
            return Err(if has_reported {
                Error::Root(plan.mounts.explain(failure))
            } else {
                error
            });
        }

        init.temporary_device = init.device_of(Path::new(SHARED_MEMORY));
        Ok(init)
    }

    /// The real device of a path of this machine, if the path exists.
    pub(crate) fn device_of(&self, path: &Path) -> Option<u64> {
        let file = sys::resolve(self.pid, path, libc::AT_SYMLINK_NOFOLLOW)?;
        Some(rustix::fs::fstat(file).ok()?.st_dev)
    }

    /// Starts a program. It gets the id `inner_id`, which must exceed the last id
    /// of the machine by two or more.
    pub(crate) fn spawn(&mut self, command: &Command, inner_id: i32) -> Result<Child, Error> {
        if self.temporary_device.is_none() {
            self.order(child::REBOOT)?;
            self.temporary_device = self.device_of(Path::new(SHARED_MEMORY));
        }

        // `init` waits in a call whose first argument is the address for the order.
        let address = registers(self.pid)?.rdi;
        let order = encode(command, &self.find_program(command)?, address)?;
        sys::write(self.pid, Ptr::new(address), &order).map_err(failed("process_vm_writev"))?;

        let pid = self.order(inner_id.into())?.ok_or_else(|| failed("clone")(Errno::EAGAIN))?;
        let child = follow_to_exec(pid);

        // The child has shared the memory of `init` until now. Even if it has failed, `init` must
        // return to its wait.
        sys::resume(self.pid, Resume::With(0));
        self.follow()?;
        child
    }

    /// The path of the program of a command on this machine.
    fn find_program(&self, command: &Command) -> Result<PathBuf, Error> {
        if command.program.as_os_str().as_bytes().contains(&b'/') {
            return Ok(command.program.clone());
        }

        let is_executable = |path: &PathBuf| {
            let file = sys::resolve(self.pid, path, 0).and_then(|file| file.metadata().ok());
            file.is_some_and(|file| file.is_file() && file.mode() & 0o111 != 0)
        };
        let lists = command.environment.iter().filter(|(name, _)| name == "PATH");
        let here = command.working_dir.clone().unwrap_or_default();
        let dirs = lists.flat_map(|(_, list)| std::env::split_paths(list));
        let mut paths = dirs.map(|dir| here.join(dir).join(&command.program));
        paths.find(is_executable).ok_or_else(|| Error::Exec(Errno::ENOENT.into()))
    }

    /// Collects the orphans that have ended. Their ids are free afterwards, and their processor
    /// time counts for the caller once `init` has ended.
    pub(crate) fn reap(&mut self) {
        // If `init` is gone, so are they.
        if !self.has_ended {
            let _ = self.order(child::REAP);
        }
    }

    /// Ends the wait of `init` with an order as its result. Returns the process that it creates.
    fn order(&mut self, order: i64) -> Result<Option<Pid>, Error> {
        let mut registers = registers(self.pid)?;
        registers.orig_rax = sys::NO_CALL;
        registers.rax = order.cast_unsigned();
        ptrace::setregs(self.pid, registers).map_err(failed("ptrace"))?;

        sys::resume(self.pid, Resume::With(0));
        self.follow()
    }

    /// Lets `init` run until it waits for an order, or has created the process that is returned.
    fn follow(&mut self) -> Result<Option<Pid>, Error> {
        loop {
            match next_stop(self.pid)? {
                Stop::Entry if is_at(self.pid, child::WAIT_FOR_ORDER) => return Ok(None),
                Stop::Clone { .. } => {
                    let child = ptrace::getevent(self.pid).map_err(failed("ptrace"))?;
                    return Ok(Some(Pid::from_raw(child as i32)));
                }
                Stop::Ended(status) => {
                    self.has_ended = true;
                    return Err(failed("setting up namespaces and seccomp")(error_of(status)));
                }
                _ => sys::resume(self.pid, Resume::With(0)),
            }
        }
    }
}

impl Drop for Init {
    fn drop(&mut self) {
        self.reap();
        if !self.has_ended {
            sys::kill(self.pid, libc::SIGKILL);
            // It ends only after all processes of its namespace, so the wait collects any of them.
            let wait = || sys::wait(None, |thread| thread == self.pid);
            while wait().is_ok_and(|(_, stop)| !matches!(stop, Stop::Ended(_))) {}
        }
    }
}

/// Lets a new process run until it is the program, and copies its pipes on the way.
fn follow_to_exec(pid: Pid) -> Result<Child, Error> {
    let mut child = None;
    loop {
        match next_stop(pid)? {
            Stop::Entry if is_at(pid, libc::SYS_execve) => {
                let pidfd = sys::pidfd(pid)?;
                let copy = |fd| {
                    pidfd_getfd(&pidfd, fd, PidfdGetfdFlags::empty()).map_err(failed("pidfd_getfd"))
                };
                child = Some(Child {
                    pid,
                    stdin_reader: copy(child::STDIN_READER)?,
                    stdin_writer: copy(child::STDIN_WRITER)?,
                    stdout: copy(child::STDOUT_READER)?,
                    stderr: copy(child::STDERR_READER)?,
                });
            }
            Stop::Exec => return Ok(child.expect("the filter stops at execve")),
            Stop::Ended(status) => return Err(Error::Exec(error_of(status))),
            // After a failure in the middle of an `exec`, the kernel ends the process.
            Stop::Signal(libc::SIGSEGV) => sys::kill(pid, libc::SIGKILL),
            _ => {}
        }
        sys::resume(pid, Resume::With(0));
    }
}

fn next_stop(pid: Pid) -> Result<Stop, Error> {
    sys::wait(Some(pid), |thread| thread == pid).map(|(_, stop)| stop)
}

fn registers(pid: Pid) -> Result<Registers, Error> {
    ptrace::getregs(pid).map_err(failed("ptrace"))
}

fn is_at(pid: Pid, call: i64) -> bool {
    registers(pid).is_ok_and(|registers| registers.orig_rax == call.cast_unsigned())
}

/// `init` and its children exit with the number of an error.
fn error_of(status: ExitStatus) -> io::Error {
    status.code().map_or_else(|| io::Error::other(status.to_string()), io::Error::from_raw_os_error)
}

pub(crate) fn c_string(text: impl AsRef<OsStr>) -> Result<CString, Error> {
    CString::new(text.as_ref().as_bytes()).map_err(|error| Error::Exec(error.into()))
}

/// The bytes of an [`Order`] and of its strings, for an address in `init`.
fn encode(command: &Command, program: &Path, address: u64) -> Result<Vec<u8>, Error> {
    let mut bytes = vec![0; size_of::<Order>()];
    let mut append = |part: &[u8]| {
        bytes.extend(part);
        address + (bytes.len() - part.len()) as u64
    };
    let mut append_text =
        |text: &OsStr| Ok::<_, Error>(append(c_string(text)?.as_bytes_with_nul()));

    let program = append_text(program.as_os_str())?;
    let working_dir = match &command.working_dir {
        Some(dir) => append_text(dir.as_ref())?,
        None => 0,
    };

    let mut arguments = vec![append_text(command.program.as_os_str())?];
    for argument in &command.arguments {
        arguments.push(append_text(argument)?);
    }
    arguments.push(0);

    let mut environment = Vec::new();
    for (name, value) in &command.environment {
        environment.push(append_text(&[&**name, value].join(OsStr::new("=")))?);
    }
    environment.push(0);

    let arguments = append(bytemuck::cast_slice(&arguments));
    let environment = append(bytemuck::cast_slice(&environment));
    if bytes.len() > child::ORDER_BYTES {
        return Err(Error::Exec(Errno::E2BIG.into()));
    }

    let order = Order { program, arguments, environment, working_dir };
    bytes[..size_of::<Order>()].copy_from_slice(bytemuck::bytes_of(&order));
    Ok(bytes)
}
