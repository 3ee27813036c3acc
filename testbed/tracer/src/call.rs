//! A system call, as its handler sees it.
//!
//! A handler gives the call its result, or lets the kernel perform it once it is certain not to
//! block. Until then it returns [`Outcome::Block`]. The thread stays at the entry of the call, and
//! the handler runs again when the wait ends.

use std::ffi::OsString;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use bytemuck::Pod;
use nix::errno::Errno;
use nix::libc;
use nix::sys::ptrace;
use nix::unistd::Pid;
use rustix::event::PollFlags;
use rustix::fs::{OFlags, fcntl_getfl, fstat};
use syscalls::Sysno;

use crate::abi::{Fd, IoVec, Ptr, RED_ZONE, Time};
use crate::clock::Clock;
use crate::cluster::{Cluster, FileCopy};
use crate::config::Machine;
use crate::error::{Error, Liberty, failed};
use crate::identity::Credentials;
use crate::sys::{self, Registers, Resume, Stop};
use crate::tracee::backoff::hash_state;
use crate::tracee::descriptor::{Description, DescriptionId, Handle, Poller, Watch};
use crate::tracee::thread::{Attempt, Event, Number, Thread, Wait, WakeReason};
use crate::tracee::{Process, Tracee};

/// Maximum number of bytes that one call transfers. It may always transfer fewer than asked.
pub(crate) const TRANSFER_MAX: usize = 64 << 20;

/// The result of a handler.
pub(crate) type Handled = Result<Outcome, Failure>;

/// How a call goes on after its handler.
pub(crate) enum Outcome {
    /// The call returns this value.
    Return(i64),
    /// The same, but only after a wait.
    ReturnAfter(i64, Wait),
    /// The kernel performs the call, which must not block.
    Pass,
    /// The thread waits. Then the handler runs again.
    Block(Wait),
}

/// Reason why a handler ends early.
pub(crate) enum Failure {
    /// The call returns this error.
    Errno(Errno),
    /// The thread has been killed.
    Gone,
    /// The run cannot continue.
    Fatal(Error),
}

impl From<Errno> for Failure {
    fn from(errno: Errno) -> Self {
        Self::Errno(errno)
    }
}

impl From<rustix::io::Errno> for Failure {
    fn from(errno: rustix::io::Errno) -> Self {
        Self::Errno(Errno::from_raw(errno.raw_os_error()))
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::Errno(error.raw_os_error().map_or(Errno::EIO, Errno::from_raw))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Fatal(error)
    }
}

/// Stops the run. `what` continues a sentence that begins with the name of the program.
pub(crate) fn unsupported<T>(what: impl Into<String>) -> Result<T, Failure> {
    Err(Error::Unsupported(what.into()).into())
}

/// One run of a handler. What must outlast a wait is in its [`Attempt`].
pub(crate) struct Call<'a> {
    pub(crate) tracee: &'a mut Tracee,
    pub(crate) cluster: &'a mut Cluster,
    /// The thread, and its real id.
    pub(crate) number: Number,
    pub(crate) pid: Pid,
    pub(crate) attempt: Attempt,
    /// Whether the thread has moved on to the exit of the call.
    pub(crate) is_performed: bool,
    /// Whether the handler has [denied](Self::deny) it.
    pub(crate) is_denied: bool,
    /// Bytes that it has written to a pipe or a Unix socket. Each takes a nanosecond.
    pub(crate) copied: usize,
}

/// The caller.
impl Call<'_> {
    pub(crate) fn thread(&mut self) -> &mut Thread {
        self.tracee.thread(self.number)
    }

    pub(crate) fn process(&self) -> &Process {
        &self.tracee.processes[&self.tracee.threads[&self.number].process]
    }

    pub(crate) fn process_mut(&mut self) -> &mut Process {
        let number = self.thread().process;
        self.tracee.processes.get_mut(&number).expect("the process lives")
    }

    pub(crate) fn machine(&mut self) -> &mut Machine {
        &mut self.cluster.machines[self.tracee.machine]
    }

    /// Its user, if its machine has an image.
    pub(crate) fn credentials(&mut self) -> Option<&mut Credentials> {
        let process = self.process().inner_id;
        self.machine().credentials.get_mut(&process)
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.cluster.machines[self.tracee.machine].time
    }

    /// Fails a call for a feature that some kernels lack, too. Most programs only try it, so this
    /// counts like a call that the table denies.
    pub(crate) fn deny<T>(
        &mut self,
        feature: impl Into<String>,
        errno: Errno,
    ) -> Result<T, Failure> {
        self.tracee.denied.insert(feature.into());
        self.is_denied = true;
        Err(errno.into())
    }

    /// Notes that the caller uses a feature that every Linux has, and that is not modelled. No
    /// program is prepared for that, so the run can no longer accuse one.
    pub(crate) fn note_unmodelled(&mut self, feature: &'static str) {
        self.cluster.unmodelled.get_or_insert(feature);
    }

    /// Sends the thread a signal, which it receives after the call.
    pub(crate) fn raise(&mut self, signal: i32) {
        sys::queue_signal(self.process().pid, Some(self.pid), signal, libc::SI_QUEUE, 0);
        self.thread().alert();
    }
}

/// The kernel. It performs at most one call for each run of a handler.
impl Call<'_> {
    /// Lets the kernel perform the call, which must not block, and returns its result.
    pub(crate) fn perform(&mut self) -> Result<i64, Failure> {
        assert!(!self.is_performed, "a thread at the exit of a call cannot make another");
        self.is_performed = true;

        if self.tracee.resume(self.number, Resume::ToExit, self.cluster)? != Stop::Exit {
            return Err(Failure::Gone);
        }

        // The kernel returns an error as its negated number.
        match ptrace::getregs(self.pid).map_err(|_| Failure::Gone)?.rax.cast_signed() {
            error @ -4095..0 => Err(Errno::from_raw(-error as i32).into()),
            result => Ok(result),
        }
    }

    /// The same for another call, or other arguments.
    pub(crate) fn perform_as(&mut self, call: Sysno, arguments: &[u64]) -> Result<i64, Failure> {
        let mut all = [0; 6];
        all[..arguments.len()].copy_from_slice(arguments);
        let [rdi, rsi, rdx, r10, r8, r9] = all;

        let orig_rax = call.id() as u64;
        let registers =
            Registers { orig_rax, rdi, rsi, rdx, r10, r8, r9, ..self.attempt.registers };
        ptrace::setregs(self.pid, registers).map_err(|_| Failure::Gone)?;
        self.perform()
    }

    /// Lends a call memory on the stack of the thread, beyond its red zone.
    pub(crate) fn with_scratch<T: Pod, R>(
        &mut self,
        value: T,
        perform: impl FnOnce(&mut Self, Ptr<T>) -> Result<R, Failure>,
    ) -> Result<R, Failure> {
        let scratch = Ptr::new(self.attempt.registers.rsp - RED_ZONE - size_of::<T>() as u64);
        let before = self.read(scratch)?;
        self.write(scratch, value)?;

        let result = perform(self, scratch);
        let _ = self.write(scratch, before);
        result
    }
}

/// The memory of the caller. A bad address gives `EFAULT`.
impl Call<'_> {
    pub(crate) fn read<T: Pod>(&self, pointer: Ptr<T>) -> Result<T, Errno> {
        sys::read(self.pid, pointer)
    }

    pub(crate) fn read_array<T: Pod>(&self, first: Ptr<T>, count: usize) -> Result<Vec<T>, Errno> {
        if count > TRANSFER_MAX / size_of::<T>() {
            return Err(Errno::EINVAL);
        }

        let mut values = vec![T::zeroed(); count];
        let bytes = bytemuck::cast_slice_mut(&mut values);
        if count > 0 && sys::read_bytes(self.pid, first.address, bytes) < bytes.len() {
            return Err(Errno::EFAULT);
        }
        Ok(values)
    }

    /// Reads a timeout in nanoseconds. Null means none.
    pub(crate) fn read_timeout<const UNIT: u64>(
        &self,
        timeout: Ptr<Time<UNIT>>,
    ) -> Result<Option<u64>, Errno> {
        if timeout.is_null() { Ok(None) } else { self.read(timeout)?.nanos().map(Some) }
    }

    /// Reads a path, and adds it to the log.
    pub(crate) fn read_path(&mut self, path: Ptr<u8>) -> Result<PathBuf, Errno> {
        // Nearly all paths are short.
        for limit in [256, libc::PATH_MAX as usize] {
            let mut bytes = vec![0; limit];
            let readable = sys::read_bytes(self.pid, path.address, &mut bytes);
            if let Some(length) = bytes[..readable].iter().position(|byte| *byte == 0) {
                bytes.truncate(length);
                self.cluster.log.path(&bytes);
                self.thread().spin.note_path(&bytes);
                return Ok(OsString::from_vec(bytes).into());
            }
            if readable < limit {
                return Err(Errno::EFAULT);
            }
        }
        Err(Errno::ENAMETOOLONG)
    }

    /// Reads a path that may be relative to a directory, and makes it absolute.
    pub(crate) fn read_path_at(&mut self, directory: Fd, path: Ptr<u8>) -> Result<PathBuf, Errno> {
        let path = self.read_path(path)?;
        if path.is_absolute() {
            return Ok(path);
        }

        let link = match directory {
            libc::AT_FDCWD => format!("/proc/{}/cwd", self.pid),
            _ => format!("/proc/{}/fd/{directory}", self.pid),
        };
        let base = std::fs::read_link(link).map_err(|error| match error.raw_os_error() {
            Some(libc::ENAMETOOLONG) => Errno::ENAMETOOLONG,
            _ => Errno::EBADF,
        })?;

        // Another directory can have this name, and the tracer would then follow the wrong file.
        let is_removed = base.as_os_str().as_encoded_bytes().ends_with(b" (deleted)");
        if self.cluster.is_hermetic && is_removed && !path.as_os_str().is_empty() {
            return Err(Errno::ENOENT);
        }
        Ok(base.join(path))
    }

    pub(crate) fn read_buffers(&self, list: Ptr<IoVec>, count: usize) -> Result<Vec<IoVec>, Errno> {
        if count > libc::UIO_MAXIOV as usize {
            return Err(Errno::EINVAL);
        }
        self.read_array(list, count)
    }

    /// Reads at most `limit` bytes of some buffers after the first `skip`, and adds them to the
    /// log.
    pub(crate) fn gather(
        &mut self,
        buffers: &[IoVec],
        skip: usize,
        limit: usize,
    ) -> Result<Vec<u8>, Errno> {
        let mut bytes = Vec::new();
        for part in window(buffers, skip, limit.min(TRANSFER_MAX)) {
            let start = bytes.len();
            bytes.resize(start + part.length, 0);
            if sys::read_bytes(self.pid, part.base, &mut bytes[start..]) < part.length {
                return Err(Errno::EFAULT);
            }
        }

        self.cluster.log.bytes(&bytes);
        Ok(bytes)
    }

    /// Writes bytes into some buffers after their first `skip`. Returns how many have fit.
    pub(crate) fn scatter(
        &self,
        buffers: &[IoVec],
        skip: usize,
        bytes: &[u8],
    ) -> Result<usize, Errno> {
        let mut written = 0;
        for part in window(buffers, skip, bytes.len()) {
            self.write_array(Ptr::new(part.base), &bytes[written..][..part.length])?;
            written += part.length;
        }
        Ok(written)
    }

    pub(crate) fn write<T: Pod>(&self, pointer: Ptr<T>, value: T) -> Result<(), Errno> {
        self.write_array(pointer, &[value])
    }

    pub(crate) fn write_unless_null<T: Pod>(&self, pointer: Ptr<T>, value: T) -> Result<(), Errno> {
        if pointer.is_null() { Ok(()) } else { self.write(pointer, value) }
    }

    pub(crate) fn write_array<T: Pod>(&self, first: Ptr<T>, values: &[T]) -> Result<(), Errno> {
        sys::write(self.pid, first, values)
    }
}

/// The parts of some buffers that hold at most `limit` bytes after the first `skip`.
fn window(buffers: &[IoVec], mut skip: usize, mut limit: usize) -> impl Iterator<Item = IoVec> {
    buffers.iter().filter_map(move |buffer| {
        let skipped = skip.min(buffer.length);
        let length = limit.min(buffer.length - skipped);
        skip -= skipped;
        limit -= length;
        (length > 0).then_some(IoVec { base: buffer.base.wrapping_add(skipped as u64), length })
    })
}

/// The descriptors of the caller.
impl Call<'_> {
    /// The file of a descriptor that was closed during the call.
    pub(crate) fn held(&self, fd: Fd) -> Option<&Handle> {
        self.attempt.held.as_ref().filter(|(closed, _)| *closed == fd).map(|(_, file)| file)
    }

    /// Copies a descriptor. Of an emulated file, this is the placeholder.
    pub(crate) fn copy(&self, fd: Fd) -> Result<OwnedFd, Failure> {
        if let Some(Handle::Kernel(file)) = self.held(fd) {
            return Ok(file.try_clone()?);
        }

        self.process().copy(fd).map_err(|error| match error {
            rustix::io::Errno::BADF => error.into(),
            rustix::io::Errno::SRCH => Failure::Gone,
            _ => failed("pidfd_getfd")(error).into(),
        })
    }

    /// A copy of a descriptor with the type of its file. This is cheap from the second time on.
    pub(crate) fn examine(&mut self, fd: Fd) -> Result<Arc<FileCopy>, Failure> {
        let process = self.process().pid;
        let is_open = self.held(fd).is_none();
        if is_open && let Some(file) = self.cluster.copies.get(process, fd) {
            return Ok(file);
        }

        let copy = self.copy(fd)?;
        let file = Arc::new(FileCopy { status: fstat(&copy)?, copy });
        if is_open {
            self.cluster.copies.keep(process, fd, file.clone());
        }
        Ok(file)
    }

    pub(crate) fn description_id(&self, fd: Fd) -> Option<DescriptionId> {
        match self.held(fd) {
            Some(Handle::Emulated(id)) => Some(*id),
            Some(Handle::Kernel(_)) => None,
            None => self.process().descriptors.get(&fd).copied(),
        }
    }

    /// The emulated file of a descriptor, if it has one.
    pub(crate) fn description(&mut self, fd: Fd) -> Option<&mut Description> {
        self.tracee.descriptions.get_mut(self.description_id(fd)?)
    }

    /// Makes a new descriptor the placeholder of an emulated file.
    pub(crate) fn install(&mut self, fd: Fd, description: Description) {
        let id = self.tracee.descriptions.add(description);
        self.set_descriptor(fd, Some(id));
    }

    /// Changes an entry of the table, and releases what it held.
    pub(crate) fn set_descriptor(&mut self, fd: Fd, description: Option<DescriptionId>) {
        let process = self.thread().process;
        self.tracee.hold_file(process, fd);
        self.cluster.copies.close(self.process().pid, fd);

        let table = &mut self.process_mut().descriptors;
        let replaced = match description {
            Some(description) => table.insert(fd, description),
            None => table.remove(&fd),
        };
        if let Some(replaced) = replaced {
            self.tracee.descriptions.release(replaced, self.cluster.network.as_mut());
        }
    }

    pub(crate) fn is_blocking(&mut self, fd: Fd) -> Result<bool, Failure> {
        Ok(matches!(self.held(fd), Some(Handle::Emulated(_)))
            || !fcntl_getfl(&self.examine(fd)?.copy)?.contains(OFlags::NONBLOCK))
    }

    pub(crate) fn watch(&self, fd: Fd, events: PollFlags) -> Result<Watch, Failure> {
        let file = match self.description_id(fd) {
            Some(description) => Handle::Emulated(description),
            None => Handle::Kernel(self.copy(fd)?),
        };
        Ok(Watch { file, events })
    }

    pub(crate) fn poller(&self) -> Poller<'_> {
        self.tracee.poller(&self.tracee.threads[&self.number], self.cluster)
    }
}

/// Waiting. Timeouts are nanoseconds, and count from the first run of the handler.
impl Call<'_> {
    /// The time at which a timeout is over. After a wait, it is the deadline of that wait.
    pub(crate) fn deadline(&self, timeout: Option<u64>) -> Option<u64> {
        match self.attempt.woken {
            Some(_) => self.attempt.deadline,
            None => self.clock().after(timeout?),
        }
    }

    pub(crate) fn has_timed_out(&self) -> bool {
        self.attempt.woken == Some(WakeReason::Deadline)
    }

    /// Notes that the thread has had input or output, so that it does not count as spinning.
    pub(crate) fn made_progress(&mut self) {
        self.thread().spin.reset();
    }

    /// The wait of a call that has found nothing, or `None` if its timeout is over. A thread that
    /// keeps asking with a timeout of 0 has to wait a little, too.
    pub(crate) fn wait(&mut self, event: Event, timeout: Option<u64>) -> Option<Wait> {
        if self.has_timed_out() || (timeout == Some(0) && self.attempt.woken.is_some()) {
            return None;
        }

        let is_of_files = matches!(event, Event::Files(_));
        if timeout == Some(0) {
            let now = self.clock().now();
            let deadline = if is_of_files {
                self.count_turn(now)
            } else {
                self.thread().spin.count_poll(now)
            }?;
            return Some(Wait { event, ..Wait::work(deadline) });
        }

        self.made_progress();
        if is_of_files {
            self.thread().spin.rest();
        }
        Some(Wait::new(event, self.deadline(timeout)))
    }

    /// Counts a turn of an event loop. Returns a deadline if the thread must wait.
    fn count_turn(&mut self, now: u64) -> Option<u64> {
        if self.thread().spin.wants_state()
            && let Some(state) = hash_state(self.tracee, Some(&self.attempt))
        {
            self.thread().spin.note_state(state);
        }
        if self.thread().spin.is_slowed_down() {
            self.cluster.liberties.insert(Liberty::SlowedLoop);
        }
        self.thread().spin.count_turn(now)
    }

    /// Waits for a descriptor that is not ready. With `O_NONBLOCK`, the call returns its progress,
    /// or else `EAGAIN`.
    pub(crate) fn block_on(&mut self, fd: Fd, events: PollFlags) -> Handled {
        let timeout = if self.is_blocking(fd)? { None } else { Some(0) };
        match self.wait(Event::Files(vec![self.watch(fd, events)?]), timeout) {
            Some(wait) => Ok(Outcome::Block(wait)),
            None if self.attempt.progress > 0 => Ok(Outcome::Return(self.attempt.progress as i64)),
            None => Err(Errno::EAGAIN.into()),
        }
    }

    /// Returns the result of a call that only asks, after a delay if the thread does nothing else.
    pub(crate) fn answer(&mut self, result: i64) -> Handled {
        let now = self.clock().now();
        Ok(match self.thread().spin.count_query(now) {
            Some(deadline) => Outcome::ReturnAfter(result, Wait::work(deadline)),
            None => Outcome::Return(result),
        })
    }
}
