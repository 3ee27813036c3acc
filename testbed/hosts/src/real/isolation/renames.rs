//! Lets programs rename directories of the host. An overlay without privileges refuses that with
//! `EXDEV`, unless the directory is wholly in the private layer.
//!
//! A seccomp filter holds up each rename while a thread of ours looks at it (`seccomp_unotify(2)`).
//! The kernel then performs the call as usual, so no protection depends on this file.

use std::ffi::{CStr, OsStr};
use std::fs::{self, File};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use nix::errno::Errno;
use nix::libc::{self, seccomp_notif, seccomp_notif_resp, sock_filter, sock_fprog};
use procfs_core::FromRead as _;
use procfs_core::process::Status;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};

/// The calls whose first argument is a directory, and the older ones without that.
const CALLS_AT: [libc::c_long; 2] = [libc::SYS_renameat, libc::SYS_renameat2];
const OLD_CALLS: &[libc::c_long] = &[
    #[cfg(target_arch = "x86_64")]
    libc::SYS_rename,
];

const RECEIVE: libc::Ioctl = libc::_IOWR::<seccomp_notif>(b'!' as u32, 0);
const RESPOND: libc::Ioctl = libc::_IOWR::<seccomp_notif_resp>(b'!' as u32, 1);

/// Calls `prepare` before each rename of a command or its descendants, with the old path as they
/// see it. The command must already have given up new privileges.
#[expect(unsafe_code)]
pub(super) fn watch(
    command: &mut Command,
    prepare: impl Fn(&Path) + Send + 'static,
) -> io::Result<()> {
    let (parent, child) = UnixStream::pair()?;
    let filter = filter();

    // A process can have only one listener, which some containers have taken.
    let install = move || match listen(&filter) {
        Ok(listener) => send(&child, &listener),
        Err(_) => Ok(()),
    };
    // SAFETY: The closure only makes system calls, and allocates nothing.
    unsafe { command.pre_exec(install) };

    let serve = move || receive(&parent).map(|listener| serve(&listener, prepare));
    thread::Builder::new().spawn(serve).map(drop)
}

/// Whether [`watch`] has any effect. The calling thread cannot rename files afterwards.
pub(super) fn can_watch() -> bool {
    rustix::thread::set_no_new_privs(true).is_ok() && listen(&filter()).is_ok()
}

/// The filter, in classic BPF. The crate `seccompiler` has no action for a listener.
fn filter() -> Vec<sock_filter> {
    let instruction = |code: u32, k| sock_filter { code: code as u16, jt: 0, jf: 0, k };

    let mut filter = vec![instruction(libc::BPF_LD | libc::BPF_ABS, 0)];
    for &call in CALLS_AT.iter().chain(OLD_CALLS) {
        let compare = instruction(libc::BPF_JMP | libc::BPF_JEQ, call as u32);
        filter.push(sock_filter { jf: 1, ..compare });
        filter.push(instruction(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF));
    }
    filter.push(instruction(libc::BPF_RET, libc::SECCOMP_RET_ALLOW));
    filter
}

#[expect(unsafe_code)]
fn listen(filter: &[sock_filter]) -> nix::Result<OwnedFd> {
    let program = sock_fprog { len: filter.len() as u16, filter: filter.as_ptr().cast_mut() };
    let install = |flags: libc::c_ulong| {
        let flags = flags | libc::SECCOMP_FILTER_FLAG_NEW_LISTENER;
        let mode = libc::SECCOMP_SET_MODE_FILTER as usize;
        // SAFETY: The kernel only reads the program, and returns a new descriptor.
        unsafe {
            let fd = libc::syscall(libc::SYS_seccomp, mode, flags, &raw const program);
            Ok(OwnedFd::from_raw_fd(Errno::result(fd)? as RawFd))
        }
    };

    // From Linux 5.19 on, a signal need not interrupt the call while we look at it.
    install(libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV).or_else(|_: Errno| install(0))
}

fn send(socket: &UnixStream, listener: &OwnedFd) -> io::Result<()> {
    let descriptors = [listener.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));

    sendmsg(socket, &[IoSlice::new(&[0])], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

fn receive(socket: &UnixStream) -> Option<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let flags = RecvFlags::CMSG_CLOEXEC;
    retry_on_intr(|| recvmsg(socket, &mut [IoSliceMut::new(&mut [0])], &mut control, flags))
        .ok()?;

    match control.drain().next()? {
        RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
        _ => None,
    }
}

/// Answers the calls until the last process has ended.
#[expect(unsafe_code)]
fn serve(listener: &OwnedFd, prepare: impl Fn(&Path)) {
    let mut polled = [PollFd::new(listener, PollFlags::IN)];
    while retry_on_intr(|| poll(&mut polled, None)).is_ok()
        && !polled[0].revents().contains(PollFlags::HUP)
    {
        // SAFETY: The structure has only integers, and is the one that this request fills.
        let call = unsafe {
            let mut call: seccomp_notif = std::mem::zeroed();
            (libc::ioctl(listener.as_raw_fd(), RECEIVE, &raw mut call) == 0).then_some(call)
        };
        let Some(call) = call else { continue }; // The caller was killed meanwhile.

        if let Some(path) = old_path(&call) {
            prepare(&path);
        }

        let flags = libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32;
        let response = seccomp_notif_resp { id: call.id, val: 0, error: 0, flags };
        // SAFETY: This request only reads that structure.
        unsafe { libc::ioctl(listener.as_raw_fd(), RESPOND, &raw const response) };
    }
}

/// The absolute path that a call is about to rename.
fn old_path(call: &seccomp_notif) -> Option<PathBuf> {
    let process = thread_in_proc(call.pid)?;
    let (base, address) = match call.data.args {
        [address, ..] if OLD_CALLS.contains(&call.data.nr.into()) => ("cwd".to_owned(), address),
        [dir, address, ..] if dir as RawFd == libc::AT_FDCWD => ("cwd".to_owned(), address),
        [dir, address, ..] => (format!("fd/{}", dir as RawFd), address),
    };

    let mut bytes = [0; libc::PATH_MAX as usize];
    let length = File::open(process.join("mem")).ok()?.read_at(&mut bytes, address).ok()?;
    let name = CStr::from_bytes_until_nul(&bytes[..length]).ok().filter(|name| !name.is_empty())?;

    let path = fs::read_link(process.join(base)).ok()?.join(OsStr::from_bytes(name.to_bytes()));
    Some(path.components().collect())
}

/// The directory of a thread in `/proc`. In a container, that may have the ids of an outer
/// namespace.
fn thread_in_proc(id: u32) -> Option<PathBuf> {
    if fs::read_link("/proc/self").ok()? == Path::new(&std::process::id().to_string()) {
        return Some(format!("/proc/{id}").into());
    }

    let entries = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten();
    let namespace = |process: &Path| fs::read_link(process.join("ns/pid")).ok();
    let inner_id = |thread: &Path| Status::from_file(thread.join("status")).ok()?.nspid?.pop();

    let own = namespace("/proc/self".as_ref());
    let processes = entries("/proc".as_ref()).filter(|process| namespace(&process.path()) == own);
    let threads = processes.flat_map(|process| entries(&process.path().join("task")));
    threads.map(|thread| thread.path()).find(|thread| inner_id(thread) == Some(id.cast_signed()))
}
