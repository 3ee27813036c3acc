//! Runs the handler of a system call, and gives the thread its outcome.
//!
//! `table.rs` says what happens at each call. A handler has the name and the arguments of its
//! manual page.

mod breakpoint;
mod counter;
mod descriptor;
mod effect;
mod epoll;
mod file;
mod futex;
mod hermetic;
mod io;
mod ipc;
mod machine;
mod paths;
mod pipe;
mod poll;
mod process;
mod random;
mod rule;
mod signal;
mod socket;
mod table;
mod terminal;
mod time;
mod timer;
mod user;

use std::fmt;
use std::sync::{LazyLock, OnceLock};

use nix::errno::Errno;
use nix::sys::ptrace;
use root::Refusal;
use seccompiler::BpfProgram;
use syscalls::Sysno;

use self::rule::Rule;
use crate::abi::{Fd, SignalSet};
use crate::call::{Call, Failure, Handled, Outcome};
use crate::cluster::Cluster;
use crate::disk::DiskFailure;
use crate::error::Error;
use crate::sys::{self, Registers, Resume, Status, Stop};
use crate::tracee::Tracee;
use crate::tracee::denial::Denial;
use crate::tracee::thread::{Attempt, Event, Number, OnSignal, Wait, WakeReason};

/// Results with which the kernel decides, when it delivers a signal, whether the call fails with
/// `EINTR` or is made again. Programs never see them.
const ERESTARTSYS: i64 = 512;
const ERESTARTNOHAND: i64 = 514;

/// The rule of each call, by its number.
static RULES: LazyLock<Vec<Rule>> = LazyLock::new(|| {
    let numbers = 0..=Sysno::last().id() as usize;
    numbers
        .map(|number| Sysno::new(number).map_or(Rule::Fail(Errno::ENOSYS), table::rule))
        .collect()
});

/// The seccomp filter. It stops a thread at every call that the table does not pass, and for a
/// footprint at every call with a path.
pub(crate) fn filter(records_footprint: bool, has_image: bool) -> &'static BpfProgram {
    static FILTERS: [OnceLock<BpfProgram>; 4] = [const { OnceLock::new() }; 4];

    let must_stop = |number: usize| {
        (records_footprint && Sysno::new(number).is_some_and(paths::is_recorded))
            || (has_image && matches!(RULES[number], Rule::EmulateInImage(_)))
    };
    let index = 2 * usize::from(records_footprint) + usize::from(has_image);
    FILTERS[index].get_or_init(|| rule::filter(&RULES, must_stop))
}

/// The further filters for the programs of a hermetic machine.
pub(crate) static HERMETIC_FILTERS: LazyLock<[BpfProgram; 2]> = LazyLock::new(hermetic::filters);

/// Handles the call at whose entry a thread stands.
pub(crate) fn handle(
    tracee: &mut Tracee,
    cluster: &mut Cluster,
    number: Number,
    attempt: Attempt,
) -> Result<(), Error> {
    let id = attempt.registers.orig_rax;
    let rule = RULES.get(id as usize).unwrap_or(&Rule::Fail(Errno::ENOSYS));
    let thread = tracee.thread(number);
    thread.last_call = id.cast_signed();
    let pid = thread.pid;
    if cluster.is_hermetic {
        cluster.files.use_table_of(tracee.machine);
    }

    let mut call = Call {
        pid,
        tracee,
        cluster,
        number,
        attempt,
        is_performed: false,
        is_denied: false,
        copied: 0,
    };
    let hook = call.tracee.hook.clone();
    if let Some(hook) = &hook
        && !effect::before(&mut call, &**hook)
    {
        // The hook has stopped the thread. Its next turn begins with this call again.
        call.tracee.thread(number).attempt = Some(call.attempt);
        return Ok(());
    }

    paths::record(&mut call, id);
    call.cluster.has_used_kernel |= may_use_kernel(&call);
    let mut handled = match rule {
        Rule::Emulate(emulation) | Rule::EmulateInImage(emulation) => emulation.run(&mut call),
        Rule::Pass => Ok(Outcome::Pass),
        Rule::Fail(errno) => Err((*errno).into()),
        Rule::Unmodelled(feature) => {
            call.note_unmodelled(feature);
            Err(Errno::ENOSYS.into())
        }
    };
    call.cluster.refusal = call.cluster.refusal.or_else(|| refusal_of_overlay(id, &handled));
    call.cluster.has_met_full_host |= meets_full_host(&call, &handled);
    record(&mut call, rule, &handled);
    follow_denial(&mut call, rule, &handled);
    if let Some(hook) = &hook {
        handled = effect::after(&mut call, &**hook, handled);
    }

    let mut handled = take_time(&mut call, handled);
    let reached = breakpoint::check(&mut call, &mut handled);
    match conclude(call, handled) {
        Err(Failure::Fatal(error)) => Err(error),
        _ => reached.map_or(Ok(()), Err),
    }
}

/// Lets the sender wait for a transfer within its machine. The receiver has the bytes at once.
fn take_time(call: &mut Call, handled: Handled) -> Handled {
    let length = call.tracee.settle_network(call.cluster) + call.copied as u64;
    let now = call.clock().now();
    let Some(thread) = call.tracee.threads.get_mut(&call.number) else { return handled };

    thread.spin.work += length;
    if let (1.., Ok(Outcome::Return(result))) = (length, &handled)
        && let Some(end) = thread.spin.pay_for_work(now)
    {
        return Ok(Outcome::ReturnAfter(*result, Wait::work(end)));
    }
    handled
}

/// Recognizes the errors that only an overlay gives. No fault of a disk gives them for these calls.
fn refusal_of_overlay(id: u64, handled: &Handled) -> Option<Refusal> {
    use Sysno::{mkdir, mkdirat, rename, renameat, renameat2, rmdir, unlinkat};

    let Err(Failure::Errno(errno)) = handled else { return None };
    match (errno, Sysno::new(id as usize)?) {
        (Errno::EOVERFLOW, call) if paths::is_recorded(call) => Some(Refusal::ForeignFile),
        (Errno::EIO, mkdir | mkdirat | rename | renameat | renameat2 | rmdir | unlinkat) => {
            Some(Refusal::OldKernel)
        }
        _ => None,
    }
}

/// Whether the real disk has had no space for a call, and not the simulated one.
fn meets_full_host(call: &Call, handled: &Handled) -> bool {
    let disk = call.cluster.machines[call.tracee.machine].disk.as_ref();
    matches!(handled, Err(Failure::Errno(Errno::ENOSPC | Errno::EDQUOT)))
        && !call.cluster.is_hermetic
        && disk.is_some_and(|disk| !disk.is_armed(DiskFailure::Full))
}

/// Notes that a call is denied, or that the program goes on after that.
fn follow_denial(call: &mut Call, rule: &Rule, handled: &Handled) {
    let Call { tracee, cluster, attempt, is_denied, .. } = call;
    let Some(id) = Sysno::new(attempt.registers.orig_rax as usize) else { return };

    let is_refused = matches!(rule, Rule::Fail(_)) || (id == Sysno::chroot && handled.is_err());
    match handled {
        _ if *is_denied => tracee.denial = Denial::new(id, cluster.now),
        _ if is_refused => {
            if let Some(denial) = Denial::new(id, cluster.now) {
                tracee.denial = Some(denial);
                tracee.denied.insert(id.name().to_owned());
            }
        }
        // Other threads may begin to wait for requests while one fails.
        Ok(Outcome::Block(_)) | Err(Failure::Errno(Errno::EAGAIN)) => {}
        _ => {
            let overcome = tracee
                .denial
                .take_if(|denial| denial.is_overcome(id, attempt.arguments(), cluster.now));
            cluster.dispensable.extend(overcome.map(|denial| (tracee.name.clone(), denial.call)));
        }
    }
}

/// Whether a call can make one of the kernel's files ready. The most frequent ones cannot.
fn may_use_kernel(call: &Call) -> bool {
    use Sysno::*;

    let [fd, ..] = call.attempt.arguments();
    match Sysno::new(call.attempt.registers.orig_rax as usize) {
        Some(futex | nanosleep | clock_nanosleep | clock_gettime | fsync | fdatasync) => false,
        Some(epoll_wait | epoll_pwait | epoll_ctl | read | recvfrom | write | writev | sendto) => {
            call.description_id(fd as Fd).is_none()
        }
        _ => true,
    }
}

fn name(id: u64) -> String {
    Sysno::new(id as usize).map_or_else(|| id.to_string(), |call| call.name().to_owned())
}

/// Applies the result of a handler to its thread.
fn conclude(mut call: Call, handled: Handled) -> Result<(), Failure> {
    match handled {
        Ok(Outcome::Pass) => assert!(!call.is_performed, "a performed call needs its result"),
        Ok(Outcome::Return(result)) => finish(&call, result),
        Ok(Outcome::ReturnAfter(result, wait)) => {
            finish(&call, result);
            call.thread().wait = Some(wait);
        }
        Ok(Outcome::Block(wait)) => block(call, wait)?,
        Err(Failure::Errno(errno)) => finish(&call, -(errno as i64)),
        Err(failure) => return Err(failure),
    }
    Ok(())
}

/// Gives a call its result. This also restores the registers that a handler has changed.
fn finish(call: &Call, result: i64) {
    let rax = result.cast_unsigned();
    let registers = Registers { orig_rax: sys::NO_CALL, rax, ..call.attempt.registers };
    let _ = ptrace::setregs(call.pid, registers);
}

/// Parks a thread at the entry of its call, unless it has a signal.
fn block(mut call: Call, wait: Wait) -> Result<(), Failure> {
    let has_signal = call.attempt.woken == Some(WakeReason::Signal)
        || (call.is_performed && Status::of(call.pid).has_signal(None));
    if has_signal {
        return interrupt(call, &wait);
    }

    if call.is_performed {
        return_to_entry(&mut call)?;
    }

    if matches!(wait.event, Event::Futex(_) | Event::Files(_)) {
        let number = call.number;
        call.process_mut().errors.on_idle(number);
    }

    let thread = call.tracee.thread(call.number);
    // These waits can end by a signal that was blocked until now.
    thread.may_have_signal |= !wait.mask.is_null() || matches!(wait.event, Event::Signal(_));
    thread.wait = Some(wait);
    thread.attempt = Some(call.attempt);
    Ok(())
}

/// Lets a thread that stands at the exit of its call make the call again.
fn return_to_entry(call: &mut Call) -> Result<(), Failure> {
    sys::rewind(call.pid, call.attempt.registers)?;
    loop {
        match call.tracee.resume(call.number, Resume::With(0), call.cluster)? {
            Stop::Entry => return Ok(()),
            Stop::Ended(_) => return Err(Failure::Gone),
            _ => {} // Only signals that it ignores are pending.
        }
    }
}

/// Ends a blocked call for a pending signal, as the kernel would.
fn interrupt(mut call: Call, wait: &Wait) -> Result<(), Failure> {
    let result = match wait.on_signal {
        // The thread cannot return to the entry without running the handler.
        OnSignal::Defer => return Ok(sys::rewind(call.pid, call.attempt.registers)?),
        _ if call.attempt.progress > 0 => call.attempt.progress as i64,
        OnSignal::Restart => -ERESTARTSYS,
        OnSignal::Fail => -ERESTARTNOHAND,
    };

    // The kernel restarts only calls that it has entered. These two return at once, and the first
    // keeps its mask until the handler has run.
    if !call.is_performed {
        let stand_in = if wait.mask.is_null() { Sysno::getpid } else { Sysno::rt_sigsuspend };
        match call.perform_as(stand_in, &[wait.mask.address, size_of::<SignalSet>() as u64]) {
            Ok(_) | Err(Failure::Errno(_)) => {}
            Err(failure) => return Err(failure),
        }
    }

    let registers = Registers { rax: result.cast_unsigned(), ..call.attempt.registers };
    Ok(ptrace::setregs(call.pid, registers)?)
}

/// An outcome, as the log has it.
#[derive(Hash)]
enum LoggedOutcome {
    Value(i64),
    Errno(i32),
    Other(&'static str),
}

impl fmt::Display for LoggedOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Value(value) => value.fmt(f),
            Self::Errno(errno) => write!(f, "{:?}", Errno::from_raw(*errno)),
            Self::Other(what) => f.write_str(what),
        }
    }
}

/// Adds a call to the log.
fn record(call: &mut Call, rule: &Rule, handled: &Handled) {
    let result = match handled {
        Ok(Outcome::Return(error @ -4095..0) | Outcome::ReturnAfter(error @ -4095..0, _)) => {
            LoggedOutcome::Errno(-error as i32)
        }
        Ok(Outcome::Return(value) | Outcome::ReturnAfter(value, _)) => LoggedOutcome::Value(*value),
        Ok(Outcome::Pass) => LoggedOutcome::Other("passed"),
        Ok(Outcome::Block(_)) => LoggedOutcome::Other("waits"),
        Err(Failure::Errno(errno)) => LoggedOutcome::Errno(*errno as i32),
        Err(Failure::Gone | Failure::Fatal(_)) => LoggedOutcome::Other("ends"),
    };

    let Call { tracee, cluster, number, attempt, .. } = call;
    let id = attempt.registers.orig_rax;
    let describe = || {
        format!(
            "{:.6} {} {} {number} {}({})",
            cluster.now.as_secs_f64(),
            cluster.machines[tracee.machine].name,
            tracee.name,
            name(id),
            rule.describe(attempt.arguments())
        )
    };
    cluster.log.call((cluster.now, tracee.machine, *number, id), result, describe);
}
