//! Reads, writes and polls. To learn whether a call would block, the tracer copies its descriptors
//! (`pidfd_getfd`) and polls the copies.

use std::ffi::OsString;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;

use nix::libc;
use nix::unistd::Pid;
use rustix::event::PollFlags;
use rustix::fs::{FileType, OFlags, fcntl_getfl, fstat, makedev};
use rustix::io::Errno;
use rustix::process::{PidfdGetfdFlags, pidfd_getfd};

use super::time::{self, MILLISECOND};
use super::unsupported;
use crate::thread::{Thread, Wait};
use crate::{Error, Streams, Tracee, failed, sys};

pub(super) const CALLS: &[i64] = &[
    libc::SYS_read,
    libc::SYS_write,
    libc::SYS_readv,
    libc::SYS_writev,
    libc::SYS_recvfrom,
    libc::SYS_recvmsg,
    libc::SYS_epoll_wait,
    libc::SYS_epoll_pwait,
    libc::SYS_epoll_pwait2,
    libc::SYS_poll,
    libc::SYS_ppoll,
    libc::SYS_select,
    libc::SYS_pselect6,
    libc::SYS_open,
    libc::SYS_openat,
    libc::SYS_execve,
    libc::SYS_connect,
    libc::SYS_bind,
    libc::SYS_sendto,
];

/// Number of bytes that a writable pipe takes without blocking.
const PIPE_BUF: usize = 4096;

/// Maximum number of bytes of one write, of descriptors in one poll, and of recorded paths.
const WRITE_MAX: u64 = 64 << 20;
const POLLED_MAX: u64 = 65_536;
const OPENED_MAX: usize = 10_000;

/// After one in this many writes to stdout, a thread is delayed, so that others overtake it.
const DELAYED_ONE_IN: u64 = 4;
const DELAY_MAX: u64 = MILLISECOND / 4;

fn is_blocking(file: &OwnedFd) -> bool {
    fcntl_getfl(file).is_ok_and(|flags| !flags.contains(OFlags::NONBLOCK))
}

/// The addresses and lengths of the buffers of a read or a write.
fn buffers(thread: &Thread) -> Vec<[u64; 2]> {
    match thread.call() {
        (libc::SYS_readv | libc::SYS_writev, [_, list, count, ..]) => {
            (0..count.min(1024)).map(|index| sys::words(thread.id, list + 16 * index)).collect()
        }
        (_, [_, address, length, ..]) => vec![[address, length]],
    }
}

/// Appends the bytes of a write. Returns their number.
fn gather(thread: &Thread, bytes: &mut Vec<u8>) -> usize {
    let first = bytes.len();
    for [address, length] in buffers(thread) {
        let start = bytes.len();
        bytes.resize(start + length.min(WRITE_MAX - (start - first) as u64) as usize, 0);
        let read = sys::read(thread.id, address, &mut bytes[start..]);
        bytes.truncate(start + read);
    }
    bytes.len() - first
}

fn bytes(thread: Pid, address: u64, length: u64) -> Vec<u8> {
    let mut bytes = vec![0; if address == 0 { 0 } else { length as usize }];
    sys::read(thread, address, &mut bytes);
    bytes
}

/// Ends a poll that has found nothing.
fn time_out(thread: &mut Thread) {
    match thread.call() {
        (number @ (libc::SYS_select | libc::SYS_pselect6), [count, a, b, c, timeout, _]) => {
            let none = vec![0; u64::from(count as u32).min(POLLED_MAX).div_ceil(64) as usize * 8];
            [a, b, c].into_iter().for_each(|set| sys::write(thread.id, set, &none));
            sys::write_words(
                thread.id,
                if number == libc::SYS_select { timeout } else { 0 },
                [0; 2],
            );
        }
        (libc::SYS_poll | libc::SYS_ppoll, [list, count, ..]) => {
            let mut entries = bytes(thread.id, list, 8 * count.min(POLLED_MAX));
            entries.chunks_mut(8).for_each(|entry| entry[6..].fill(0));
            sys::write(thread.id, list, &entries);
        }
        (libc::SYS_epoll_wait | libc::SYS_epoll_pwait | libc::SYS_epoll_pwait2, _) => {}
        _ => return thread.fail(libc::EAGAIN),
    }
    thread.finish(0);
}

impl Tracee {
    /// Copies a descriptor of a process. `None` if it has none of this number.
    pub(super) fn copy(&self, process: Pid, file: i32) -> Result<Option<OwnedFd>, Error> {
        let Some(pidfd) = self.processes.get(&process) else {
            return unsupported("has too many open files");
        };
        match pidfd_getfd(pidfd, file, PidfdGetfdFlags::empty()) {
            Err(Errno::BADF | Errno::SRCH) => Ok(None),
            copied => copied.map(Some).map_err(failed("pidfd_getfd")),
        }
    }

    /// Sets the count of an eventfd to zero.
    pub(super) fn reset_count(&self, process: Pid, file: i32) {
        if let Ok(Some(file)) = self.copy(process, file)
            && sys::poll(&[(&file, PollFlags::IN)])[0].contains(PollFlags::IN)
        {
            let _ = rustix::io::read(file, &mut [0; 8]);
        }
    }

    pub(super) fn on_file_call(
        &mut self,
        index: usize,
        streams: &mut Streams,
    ) -> Result<(), Error> {
        let thread = &mut self.threads[index];
        let (id, (number, [a, b, c, d, e, f])) = (thread.id, thread.call());
        let milliseconds = |it: u64| u64::try_from(it as i32).ok().map(|it| it * MILLISECOND);
        let (files, timeout, mask) = match number {
            libc::SYS_write | libc::SYS_writev => return self.write(index, streams),
            libc::SYS_read | libc::SYS_readv => return self.read(index, 0),
            libc::SYS_recvfrom => return self.read(index, d),
            libc::SYS_recvmsg => return self.read(index, c),
            libc::SYS_connect | libc::SYS_bind => return use_socket(thread, b),
            libc::SYS_sendto => return if e == 0 { Ok(()) } else { use_socket(thread, e) },
            libc::SYS_open | libc::SYS_openat | libc::SYS_execve => {
                self.note_opened(index);
                return Ok(());
            }
            libc::SYS_epoll_wait => (vec![(a as i32, PollFlags::IN)], milliseconds(d), 0),
            libc::SYS_epoll_pwait => (vec![(a as i32, PollFlags::IN)], milliseconds(d), e),
            libc::SYS_epoll_pwait2 => (vec![(a as i32, PollFlags::IN)], time::length(id, d, 1), e),
            libc::SYS_poll => (polled(id, a, b), milliseconds(c), 0),
            libc::SYS_ppoll => (polled(id, a, b), time::length(id, c, 1), d),
            libc::SYS_select => (selected(id, a, [b, c, d]), time::length(id, e, 1000), 0),
            _ => {
                let mask = if f == 0 { 0 } else { sys::words::<1>(id, f)[0] };
                (selected(id, a, [b, c, d]), time::length(id, e, 1), mask)
            }
        };
        let mut copies = Vec::new();
        for (file, events) in files {
            // The kernel reports a wrong descriptor at once.
            let Some(copy) = self.copy(self.threads[index].process, file)? else { return Ok(()) };
            copies.push((copy, events));
        }
        if !self.is_ready(index, &copies) {
            self.wait_for_files(index, copies, timeout);
            self.block_meanwhile(index, mask);
        }
        Ok(())
    }

    fn is_ready(&mut self, index: usize, files: &[(OwnedFd, PollFlags)]) -> bool {
        // A file at its end is ready forever, which is no progress.
        let events = sys::poll(files).into_iter().collect::<PollFlags>();
        if events.contains(PollFlags::IN) {
            self.threads[index].spin.rest();
        }
        !events.is_empty()
    }

    fn wait_for_files(
        &mut self,
        index: usize,
        files: Vec<(OwnedFd, PollFlags)>,
        timeout: Option<u64>,
    ) {
        let thread = &mut self.threads[index];
        if timeout != Some(0) {
            thread.spin.rest();
            thread.park(Wait::Files(files), timeout.and_then(|it| self.clock.after(it)));
        } else if let Some(deadline) = thread.spin.poll(self.clock.now()) {
            thread.park(Wait::Files(files), Some(deadline));
        }
    }

    /// Wakes one thread that has a ready file, or whose poll is over. Returns its index.
    pub(crate) fn wake_for_file(&mut self, streams: &mut Streams) -> Result<Option<usize>, Error> {
        let waiting = || {
            self.threads.iter().enumerate().filter_map(|(index, thread)| match &thread.wait {
                Some(Wait::Files(files)) => Some((index, files)),
                _ => None,
            })
        };
        let events = sys::poll(waiting().flat_map(|(_, files)| files));
        let owners = waiting().flat_map(|(index, files)| files.iter().map(move |_| index));
        let ready = self.first(owners.zip(events).filter(|(_, it)| !it.is_empty()).map(|it| it.0));
        let late =
            waiting().map(|it| it.0).filter(|it| self.clock.has_passed(self.threads[*it].deadline));
        let late = self.first(late);
        match (ready, late) {
            (Some(index), _) => {
                self.threads[index].wake();
                if matches!(self.threads[index].call().0, libc::SYS_write | libc::SYS_writev) {
                    self.write(index, streams)?;
                }
            }
            (None, Some(index)) => time_out(&mut self.threads[index]),
            (None, None) => {}
        }
        Ok(ready.or(late))
    }

    /// `flags` are those of `recv`.
    fn read(&mut self, index: usize, flags: u64) -> Result<(), Error> {
        let thread = &self.threads[index];
        let Some(file) = self.copy(thread.process, thread.call().1[0] as i32)? else {
            return Ok(());
        };
        let status = fstat(&file).map_err(failed("fstat"))?;
        match FileType::from_raw_mode(status.st_mode) {
            FileType::RegularFile => {}
            FileType::CharacterDevice
                if [makedev(1, 8), makedev(1, 9)].contains(&status.st_rdev) =>
            {
                let (id, buffers) = (thread.id, buffers(thread));
                let length =
                    buffers.iter().map(|[at, length]| self.randomize(id, *at, *length)).sum();
                self.threads[index].finish(length);
            }
            _ => {
                let files = vec![(file, PollFlags::IN)];
                if !self.is_ready(index, &files) {
                    let waits = flags as i32 & libc::MSG_DONTWAIT == 0 && is_blocking(&files[0].0);
                    self.wait_for_files(index, files, (!waits).then_some(0));
                }
            }
        }
        Ok(())
    }

    fn write(&mut self, index: usize, streams: &mut Streams) -> Result<(), Error> {
        let thread = &self.threads[index];
        let Some(file) = self.copy(thread.process, thread.call().1[0] as i32)? else {
            return Ok(());
        };
        let status = fstat(&file).map_err(failed("fstat"))?;
        match FileType::from_raw_mode(status.st_mode) {
            FileType::Fifo if status.st_ino == self.outputs[1] => {
                let length = gather(thread, &mut streams.stderr);
                self.threads[index].finish(length as i64);
            }
            FileType::Fifo if status.st_ino == self.outputs[0] => {
                let length = gather(thread, &mut streams.stdout);
                self.writes += 1;
                let (draw, has_others) =
                    (self.draw(self.writes), self.threads.len() > self.processes.len());
                let thread = &mut self.threads[index];
                thread.finish(length as i64);
                thread.spin.rest();
                if has_others && draw.is_multiple_of(DELAYED_ONE_IN) {
                    thread.park(Wait::Delay, Some(self.clock.now() + (draw >> 32) % DELAY_MAX));
                }
            }
            FileType::Fifo | FileType::Socket if is_blocking(&file) => {
                write_in_parts(&mut self.threads[index], file)
            }
            _ => {}
        }
        Ok(())
    }

    fn note_opened(&mut self, index: usize) {
        let thread = &self.threads[index];
        let (directory, address, flags) = match thread.call() {
            (libc::SYS_openat, [directory, path, flags, ..]) => (directory as i32, path, flags),
            (libc::SYS_open, [path, flags, ..]) => (libc::AT_FDCWD, path, flags),
            (_, [path, ..]) => (libc::AT_FDCWD, path, 0),
        };
        if flags as i32 & (libc::O_ACCMODE | libc::O_DIRECTORY) != 0
            || self.opened.len() >= OPENED_MAX
        {
            return;
        }
        let path = PathBuf::from(OsString::from_vec(sys::path(thread.id, address)));
        let base = match directory {
            _ if path.is_absolute() => Ok(PathBuf::new()),
            libc::AT_FDCWD => std::fs::read_link(format!("/proc/{}/cwd", thread.id)),
            _ => std::fs::read_link(format!("/proc/{}/fd/{directory}", thread.id)),
        };
        self.opened.extend(base.map(|base| base.join(path)));
    }
}

/// Writes to a blocking pipe as far as it has room, and lets the thread wait for more.
fn write_in_parts(thread: &mut Thread, file: OwnedFd) {
    let mut bytes = Vec::new();
    gather(thread, &mut bytes);
    while thread.written < bytes.len() {
        if sys::poll(&[(&file, PollFlags::OUT)])[0].is_empty() {
            return thread.park(Wait::Files(vec![(file, PollFlags::OUT)]), None);
        }
        let part = &bytes[thread.written..bytes.len().min(thread.written + PIPE_BUF)];
        match rustix::io::write(&file, part) {
            Ok(length) => thread.written += length,
            Err(_) if thread.written == 0 => return, // The kernel reports the error.
            Err(_) => break,
        }
    }
    let written = std::mem::take(&mut thread.written);
    thread.finish(written as i64);
}

/// Runtimes create sockets to see which kinds exist. Only the use of an address leaves the program.
fn use_socket(thread: &mut Thread, address: u64) -> Result<(), Error> {
    match i32::from(sys::words::<1>(thread.id, address)[0] as u16) {
        libc::AF_NETLINK => Ok(()),
        // The C library probes for the name service cache, and works without it.
        libc::AF_UNIX
            if [&b"/var/run/nscd/"[..], b"/run/systemd/"]
                .iter()
                .any(|it| sys::path(thread.id, address + 2).starts_with(it)) =>
        {
            thread.fail(libc::ENOENT);
            Ok(())
        }
        _ => unsupported("opens a socket"),
    }
}

/// The descriptors and events of a `poll`.
fn polled(thread: Pid, list: u64, count: u64) -> Vec<(i32, PollFlags)> {
    let entries = bytes(thread, list, 8 * count.min(POLLED_MAX));
    let entries = entries.as_chunks().0.iter().map(|&[a, b, c, d, e, f, _, _]| {
        (i32::from_ne_bytes([a, b, c, d]), PollFlags::from_bits_retain(u16::from_ne_bytes([e, f])))
    });
    entries.filter(|(file, _)| *file >= 0).collect()
}

/// The same of a `select`.
fn selected(thread: Pid, count: u64, sets: [u64; 3]) -> Vec<(i32, PollFlags)> {
    let (count, mut files) = (u64::from(count as u32).min(POLLED_MAX), Vec::new());
    for (set, events) in sets.into_iter().zip([PollFlags::IN, PollFlags::OUT, PollFlags::PRI]) {
        let bits = bytes(thread, set, count.div_ceil(8));
        let is_set =
            |file: &u64| bits.get(*file as usize / 8).is_some_and(|it| it >> (file % 8) & 1 == 1);
        files.extend((0..count).filter(is_set).map(|file| (file as i32, events)));
    }
    files
}
