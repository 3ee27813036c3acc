//! New programs, the end of threads, and waits for children.

use bytemuck::{Pod, Zeroable};
use nix::errno::Errno;
use nix::libc;
use syscalls::Sysno;

use super::time::Usage;
use crate::abi::{Fd, Ptr, SignalSet};
use crate::call::{Call, Handled, Outcome};
use crate::sys;
use crate::tracee::thread::{Event, Wait};

/// The beginning of the `siginfo_t` of `waitid`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub(super) struct ChildInfo {
    _header: [i32; 4],
    /// 0 if no child has ended.
    pid: i32,
    _user_and_status: [i32; 2],
}

pub(super) fn execve(call: &mut Call, path: Ptr<u8>) -> Handled {
    execveat(call, libc::AT_FDCWD, path)
}

pub(super) fn execveat(call: &mut Call, directory: Fd, path: Ptr<u8>) -> Handled {
    let path = call.read_path_at(directory, path)?;
    call.cluster.note_opened(path);
    Ok(Outcome::Pass)
}

pub(super) fn exit(call: &mut Call, _status: i32) -> Handled {
    let process = call.thread().process;
    let threads = call.tracee.threads.values().filter(|thread| thread.process == process);

    if call.process().pid != call.pid || threads.count() == 1 {
        return Ok(Outcome::Pass);
    }

    // The kernel would report the end of a main thread only after the others. So it waits for them
    // here, and only seems to have ended: it takes no signals, and can be joined.
    if call.attempt.woken.is_none() {
        sys::set_signal_mask(call.pid, SignalSet::MAX);
        let joined = call.with_scratch(0_u64, |call, address| {
            call.perform_as(Sysno::prctl, &[libc::PR_GET_TID_ADDRESS as u64, address.address])?;
            Ok(call.read(address)?)
        });
        if let Ok(word) = joined {
            let _ = call.write(Ptr::new(word), 0_u32);
            call.tracee.wake_changed_futexes();
        }
    }
    Ok(Outcome::Block(Wait::uninterruptible(Event::Sibling, None)))
}

pub(super) fn wait4(
    call: &mut Call,
    pid: i32,
    status: Ptr<i32>,
    options: i32,
    usage: Ptr<Usage>,
) -> Handled {
    // Servers ask at every tick of their timer, and the kernel's answer costs a second stop.
    if !call.process().may_have_children {
        return Err(Errno::ECHILD.into());
    }

    let at_once = (options | libc::WNOHANG) as u64;
    let child = call.perform_as(Sysno::wait4, &[pid as u64, status.address, at_once])?;
    if child == 0 {
        return wait_for_child(call, options);
    }

    call.write_unless_null(usage, Usage::zeroed())?;
    call.made_progress();
    Ok(Outcome::Return(child))
}

pub(super) fn waitid(
    call: &mut Call,
    kind: u32,
    id: u32,
    info: Ptr<ChildInfo>,
    options: i32,
    usage: Ptr<Usage>,
) -> Handled {
    // Only the info shows whether there was a child.
    let at_once = (options | libc::WNOHANG) as u64;
    let ask = |call: &mut Call, info: Ptr<ChildInfo>| {
        call.perform_as(Sysno::waitid, &[kind.into(), id.into(), info.address, at_once])?;
        Ok(call.read(info)?.pid)
    };
    let child =
        if info.is_null() { call.with_scratch(ChildInfo::zeroed(), ask) } else { ask(call, info) };
    if child? == 0 {
        return wait_for_child(call, options);
    }

    call.write_unless_null(usage, Usage::zeroed())?;
    call.made_progress();
    Ok(Outcome::Return(0))
}

/// Continues a call that has found no child that has ended.
fn wait_for_child(call: &mut Call, options: i32) -> Handled {
    let timeout = (options & libc::WNOHANG != 0).then_some(0);
    Ok(call.wait(Event::Child, timeout).map_or(Outcome::Return(0), Outcome::Block))
}
