//! Shows the [`Breakpoint`](crate::Breakpoint) of a program what that writes to its logs.

use syscalls::Sysno;

use crate::abi::{Fd, IoVec, Ptr};
use crate::call::{Call, Handled, Outcome, TRANSFER_MAX};
use crate::error::Error;
use crate::files::seen_path;
use crate::tracee::stdio::Output;

/// Returns the error that ends the step, if a call has written the wanted line.
pub(super) fn check(call: &mut Call, handled: &mut Handled) -> Option<Error> {
    call.tracee.breakpoint.as_ref()?;
    let written = match *handled {
        Ok(Outcome::Return(length @ 1..) | Outcome::ReturnAfter(length @ 1.., _)) => {
            length as usize
        }
        Ok(Outcome::Pass) => TRANSFER_MAX,
        _ => return None,
    };

    let [fd, address, count, ..] = call.attempt.arguments();
    let buffers = match Sysno::new(call.attempt.registers.orig_rax as usize)? {
        Sysno::write | Sysno::pwrite64 => vec![IoVec::new(Ptr::new(address), count as usize)],
        Sysno::writev => call.read_buffers(Ptr::new(address), count as usize).ok()?,
        _ => return None,
    };
    if call.description_id(fd as Fd).is_some() {
        return None;
    }

    let target = call.examine(fd as Fd).ok()?;
    let is_stderr = call.tracee.stdio.output_of(&target.status) == Some(Output::Stderr);
    let file = (!is_stderr).then(|| seen_path(&target.copy));
    if let Some(file) = &file
        && !call.tracee.breakpoint.as_ref()?.watches(file)
    {
        return None;
    }

    let bytes = call.gather(&buffers, 0, written).ok()?;
    let line = call.tracee.breakpoint.as_mut()?.find(file, &bytes)?;
    let thread_id = call.thread().inner_id;

    // The thread gets no further turn, in which the kernel would write the line.
    if matches!(handled, Ok(Outcome::Pass)) {
        *handled = call.perform().map(Outcome::Return);
    }
    Some(Error::Breakpoint { line, thread_id })
}
