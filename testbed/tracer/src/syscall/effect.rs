//! Tells the [`Hook`] of a program about its calls, and does what the hook asks for.

use std::os::unix::ffi::OsStringExt as _;
use std::path::Path;

use nix::libc;
use rustix::fs::FileType;
use syscalls::Sysno;

use super::socket::Header;
use crate::abi::{Fd, IoVec, MILLISECOND, Ptr};
use crate::call::{Call, Handled, Outcome};
use crate::files::seen_path;
use crate::hook::{CallEffect, Effect, Hook};
use crate::sys;
use crate::tracee::descriptor::Description;
use crate::tracee::stdio::Output;
use crate::tracee::thread::{Announcement, Event, Thread, Wait};

/// Maximum length of a subject in bytes.
const SUBJECT_MAX: usize = 4096;

/// Rationed holds take this time from a thread, and then only one part in so many of its time.
const HOLD_CREDIT: u64 = 350 * MILLISECOND;
const HOLD_REPAYMENT: u64 = 5;

/// The debt at which the holds of a thread have half their length.
const HOLD_DEBT_STEP: u64 = 40 * MILLISECOND;

/// One in so many threads, or kinds of call, gets rationed holds.
const SLOW_ONE_IN: u64 = 3;

/// The most by which the end of a hold is rounded up.
const HOLD_ROUNDING: u64 = MILLISECOND / 10;

/// Announces a call, unless that has been done. Returns whether its handler may run now.
pub(super) fn before(call: &mut Call, hook: &dyn Hook) -> bool {
    match call.attempt.announcement {
        Announcement::Done => return true,
        Announcement::Due if call.attempt.woken.is_some() => return true, // It began unobserved.
        Announcement::Due => {
            if let Some(wait) = hold(call, hook) {
                call.thread().wait = Some(wait);
                call.attempt.announcement = Announcement::Held;
                return false;
            }
        }
        // The handler must not take that wait for one of its own.
        Announcement::Held => {
            call.attempt.woken = None;
            call.attempt.deadline = None;
        }
    }

    call.attempt.announcement = Announcement::Done;
    call.attempt.announced = classify(call);
    if let Some(announced) = &call.attempt.announced {
        hook.before(announced, call.cluster.now);
    }
    !hook.is_halted()
}

/// Reports a call if it has succeeded. Returns what becomes of its thread.
pub(super) fn after(call: &mut Call, hook: &dyn Hook, handled: Handled) -> Handled {
    if !matches!(handled, Ok(Outcome::Pass | Outcome::Return(0..) | Outcome::ReturnAfter(0.., _))) {
        return handled;
    }

    let has_woken = name(call) == Some(Sysno::futex) && matches!(handled, Ok(Outcome::Return(1..)));
    match &call.attempt.announced {
        Some(announced) => hook.after(announced, call.cluster.now),
        None if matches!(name(call), Some(Sysno::read | Sysno::recvfrom)) => {}
        None if has_woken && hook.rations_holds() => {}
        None => return handled,
    }

    // A call that is passed would take effect only at the next turn of its thread.
    let wait = hold(call, hook);
    let result = match handled? {
        Outcome::Pass if wait.is_some() || hook.is_halted() => call.perform()?,
        Outcome::Return(result) => result,
        other => return Ok(other),
    };
    Ok(match wait {
        Some(wait) => Outcome::ReturnAfter(result, wait),
        None => Outcome::Return(result),
    })
}

/// The wait with which the hook holds the thread back, if it does.
fn hold(call: &mut Call, hook: &dyn Hook) -> Option<Wait> {
    let length = if hook.rations_holds() {
        rationed_hold(call, hook)?
    } else {
        hook.hold()?.as_nanos() as u64
    };
    Some(Wait::delay(call.clock().now() + length))
}

/// The nanoseconds of a hold under [`Hook::rations_holds`].
fn rationed_hold(call: &mut Call, hook: &dyn Hook) -> Option<u64> {
    // A test runner searches and imports files before it starts a thread. Holds there would only
    // make the schedule of its tests depend on those files. So a thread that is alone races only
    // with its timers.
    let is_rival =
        |thread: &&Thread| !matches!(thread.awaited(), Some(Event::Child | Event::Exec(_)));
    let has_rival = call.tracee.threads.values().filter(is_rival).nth(1).is_some();
    let is_slow = if has_rival { is_slow(call) } else { is_timed_wait(call) };

    let now = call.clock().now();
    let repaid_at = call.thread().holds_repaid_at.max(now);
    let debt = (repaid_at - now) / HOLD_REPAYMENT;
    if debt > HOLD_CREDIT || !is_slow {
        return None;
    }

    // Holds get shorter as the debt grows, so that a thread's start does not use up its credit.
    let length = hook.hold()?.as_nanos() as u64 / (1 + debt / HOLD_DEBT_STEP);
    call.thread().holds_repaid_at = repaid_at + (length + HOLD_ROUNDING) * HOLD_REPAYMENT;
    Some(length)
}

/// Whether this side of a call gets rationed holds. If everything were equally slow, no thread
/// would overtake another by more than a few calls. So the seed chooses what is slow.
fn is_slow(call: &Call) -> bool {
    let tracee = &call.tracee;
    let is_after = matches!(call.attempt.announcement, Announcement::Done);
    let side = (call.attempt.registers.orig_rax, is_after);
    let has_woken = is_after && name(call) == Some(Sysno::futex);

    let class = match tracee.draw("slow class") % 5 {
        // On a busy Linux, a thread that is woken often takes the processor from its waker.
        4 => return has_woken,
        // Wakes are so frequent that they would leave no credit for the other calls.
        _ if has_woken => return false,
        0 => tracee.draw(("slow thread", call.number)),
        1 => tracee.draw(("slow call", side)),
        // Most races lie between a read and what depends on it, or a reply and what it promises.
        _ if is_after || name(call) == Some(Sysno::write) => {
            tracee.draw(("slow transfer", call.number, side))
        }
        _ => return false,
    };
    class.is_multiple_of(SLOW_ONE_IN)
}

/// Whether a call is one with which programs wait for their timers.
fn is_timed_wait(call: &Call) -> bool {
    use Sysno::*;

    let [_, _, third, fourth, fifth, _] = call.attempt.arguments();
    match name(call) {
        Some(nanosleep | clock_nanosleep) => true,
        Some(poll) => third as i32 != 0,
        Some(epoll_wait | epoll_pwait) => fourth as i32 != 0,
        Some(ppoll) => third != 0,
        Some(epoll_pwait2) => fourth != 0,
        Some(select | pselect6) => fifth != 0,
        _ => false,
    }
}

fn name(call: &Call) -> Option<Sysno> {
    Sysno::new(call.attempt.registers.orig_rax as usize)
}

/// The effect of a call with its subject. A call with bad arguments has none.
fn classify(call: &mut Call) -> Option<CallEffect> {
    use Sysno::*;

    let [first, second, third, fourth, ..] = call.attempt.arguments();
    let fd = first as Fd;

    match name(call)? {
        write | sendto => of_output(call, fd, &[IoVec::new(Ptr::new(second), third as usize)]),
        writev => of_output(call, fd, &call.read_buffers(Ptr::new(second), third as usize).ok()?),
        sendmsg | sendmmsg => {
            let header: Header = call.read(Ptr::new(second)).ok()?;
            of_output(call, fd, &header.buffers(call).ok()?)
        }
        sendfile => of_output(call, fd, &[]),

        pwrite64 | pwritev | pwritev2 => of_file(call, Effect::Write, fd),
        splice => of_output(call, third as Fd, &[]),
        copy_file_range => of_file(call, Effect::Write, third as Fd),

        ftruncate | fallocate => of_file(call, Effect::Resize, fd),
        truncate => of_name(call, Effect::Resize, libc::AT_FDCWD, first),
        creat => of_open(call, libc::AT_FDCWD, first, libc::O_TRUNC),
        open => of_open(call, libc::AT_FDCWD, first, second as i32),
        openat => of_open(call, fd, second, third as i32),

        fsync | fdatasync => of_file(call, Effect::Sync, fd),
        sync | syncfs | msync => Some(CallEffect::new(Effect::Sync, Vec::new())),

        rename => of_name(call, Effect::Rename, libc::AT_FDCWD, second),
        renameat | renameat2 => of_name(call, Effect::Rename, third as Fd, fourth),
        unlink | rmdir => of_name(call, Effect::Unlink, libc::AT_FDCWD, first),
        unlinkat => of_name(call, Effect::Unlink, fd, second),
        _ => None,
    }
}

/// The effect of a call that writes to any kind of descriptor.
fn of_output(call: &mut Call, fd: Fd, buffers: &[IoVec]) -> Option<CallEffect> {
    if let Some(Description::Socket(socket)) = call.description(fd) {
        let socket = *socket;
        let exchange = call.cluster.network.as_ref().and_then(|network| network.exchange(socket));
        return Some(CallEffect { exchange, ..of_bytes(call, Effect::Send, buffers) });
    }

    let file = call.examine(fd).ok()?;
    match call.tracee.stdio.output_of(&file.status) {
        Some(Output::Stdout) => Some(of_bytes(call, Effect::Send, buffers)),
        Some(Output::Stderr) => Some(of_bytes(call, Effect::Log, buffers)),
        None if file.file_type() == FileType::RegularFile => {
            of_path(call, Effect::Write, &seen_path(&file.copy))
        }
        None => None,
    }
}

/// Opening a file has an effect if it discards the content.
fn of_open(call: &mut Call, directory: Fd, path: u64, flags: i32) -> Option<CallEffect> {
    if flags & libc::O_TRUNC == 0 {
        return None;
    }

    let path = call.read_path_at(directory, Ptr::new(path)).ok()?;
    let effect = of_path(call, Effect::Resize, &path)?;
    let size = sys::resolve(call.pid, &path, 0)?.metadata().ok()?.len();
    (size > 0).then_some(effect)
}

fn of_file(call: &mut Call, effect: Effect, fd: Fd) -> Option<CallEffect> {
    let file = call.examine(fd).ok()?;
    of_path(call, effect, &seen_path(&file.copy))
}

fn of_name(call: &mut Call, effect: Effect, directory: Fd, path: u64) -> Option<CallEffect> {
    let path = call.read_path_at(directory, Ptr::new(path)).ok()?;
    of_path(call, effect, &path)
}

/// An effect on a path. Only those on a disk count.
fn of_path(call: &Call, effect: Effect, path: &Path) -> Option<CallEffect> {
    let place = call.cluster.files.place(path)?;
    Some(CallEffect::new(effect, place.path.into_os_string().into_vec()))
}

/// An effect whose subject is the start of some buffers.
fn of_bytes(call: &Call, effect: Effect, buffers: &[IoVec]) -> CallEffect {
    let mut bytes = Vec::new();
    for buffer in buffers {
        let start = bytes.len();
        bytes.resize(start + buffer.length.min(SUBJECT_MAX - start), 0);
        sys::read_bytes(call.pid, buffer.base, &mut bytes[start..]);
    }
    CallEffect::new(effect, bytes)
}
