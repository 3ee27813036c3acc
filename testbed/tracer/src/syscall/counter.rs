//! The call that sets the action of `SIGSEGV`, which a read of the processor's counter can destroy.

use nix::libc;

use crate::abi::{Ptr, SignalSet};
use crate::call::{Call, Handled, Outcome};
use crate::tracee::fault_action::SignalAction;

/// Only `SIGSEGV` has a stop.
pub(super) fn rt_sigaction(
    call: &mut Call,
    signal: i32,
    action: Ptr<SignalAction>,
    _old_action: Ptr<SignalAction>,
    set_size: usize,
) -> Handled {
    let is_valid = signal == libc::SIGSEGV && set_size == size_of::<SignalSet>();
    if is_valid && let Ok(action) = call.read(action) {
        call.process_mut().fault_action.set(action);
    }
    Ok(Outcome::Pass)
}
