//! Signals. The kernel keeps and delivers them. The tracer only decides when a call that waits may
//! see one.

use nix::errno::Errno;
use nix::libc;

use crate::abi::{Fd, Ptr, SignalSet, TimeSpec};
use crate::call::{Call, Handled, Outcome};
use crate::cluster::{Notice, Recipient};
use crate::sys::Status;
use crate::tracee::descriptor::Description;
use crate::tracee::thread::{Event, OnSignal, Wait};

pub(super) fn kill(call: &mut Call, process: i32, signal: i32) -> Handled {
    let recipient = if process > 0 { Recipient::Process(process) } else { Recipient::Any };
    send(call, recipient, signal)
}

pub(super) fn tkill(call: &mut Call, thread: i32, signal: i32) -> Handled {
    send(call, Recipient::Thread(thread), signal)
}

pub(super) fn tgkill(call: &mut Call, _process: i32, thread: i32, signal: i32) -> Handled {
    send(call, Recipient::Thread(thread), signal)
}

pub(super) fn pidfd_send_signal(call: &mut Call, _pidfd: Fd, signal: i32) -> Handled {
    send(call, Recipient::Any, signal)
}

fn send(call: &mut Call, recipient: Recipient, signal: i32) -> Handled {
    let sender = call.thread().process;
    call.tracee.note_signal(sender, recipient, signal, call.cluster.now);
    let sent = call.perform();

    // Signal 0 only asks whether the recipient exists.
    if signal == 0 {
        return call.answer(sent?);
    }

    // The sender may have killed itself, along with others.
    call.tracee.on_signal(recipient, call.cluster)?;
    call.cluster.notices.insert(Notice::Signal { machine: call.tracee.machine, recipient });
    if matches!(signal, libc::SIGSTOP | libc::SIGCONT) {
        call.tracee.may_stop_or_continue = true;
        call.cluster.notices.insert(Notice::JobControl);
    }
    sent.map(Outcome::Return)
}

pub(super) fn pause(call: &mut Call) -> Handled {
    rt_sigsuspend(call, Ptr::NULL)
}

pub(super) fn rt_sigsuspend(_call: &mut Call, mask: Ptr<SignalSet>) -> Handled {
    Ok(Outcome::Block(Wait { on_signal: OnSignal::Fail, mask, ..Wait::new(Event::None, None) }))
}

pub(super) fn rt_sigtimedwait(
    call: &mut Call,
    set: Ptr<SignalSet>,
    _info: Ptr<u8>,
    timeout: Ptr<TimeSpec>,
) -> Handled {
    let set = call.read(set)?;
    if Status::of(call.pid).pending_signals() & set != 0 {
        return Ok(Outcome::Pass);
    }

    let wait = call.wait(Event::Signal(set), call.read_timeout(timeout)?).ok_or(Errno::EAGAIN)?;
    Ok(Outcome::Block(Wait { on_signal: OnSignal::Fail, ..wait }))
}

pub(super) fn signalfd(call: &mut Call, _fd: Fd, set: Ptr<SignalSet>) -> Handled {
    let signals = Description::Signals(call.read(set)?);
    let fd = call.perform()? as Fd;
    match call.description(fd) {
        Some(existing) => *existing = signals,
        None => call.install(fd, signals),
    }
    Ok(Outcome::Return(fd.into()))
}
