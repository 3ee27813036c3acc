//! The outcome of a run: whether the data that was acknowledged is still there after healing, and
//! whether the nodes agreed on their leaders.
//!
//! After the faults have healed, the runner reads all data at every node, and marks these reads as
//! *final*. It may do so in several rounds: for each node and key, only the last `ok` final read
//! counts. A write counts for a read if it was acknowledged before the read began.
//!
//! [`no_lost_write`] states what every correct store satisfies, also one with weak isolation:
//!
//! | Data | The final read at each node |
//! |---|---|
//! | sets, lists, logs | has every acknowledged element |
//! | registers | has neither nothing nor a value that an acknowledged write has replaced |
//! | counters | is the sum of the acknowledged adds and of some with an unknown outcome |
//!
//! A write that no final read covers makes the verdict `unknown`. A write that began after the
//! first final read is a probe, and needs no such read.

mod counter;
mod elements;
mod faults;
mod leaders;
mod logs;
mod losses;
pub(crate) mod registers;
mod transactions;

pub use self::leaders::one_leader_per_term;
use self::losses::Scope;
use crate::{
    accepted_loss, check::certainty::SecondOpinion, error::Invalid, history::History,
    node_events::NodeEvent, verdict::Verdict,
};

/// The kind of data that a workload stores.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Data {
    /// Keys with `read`, `write`, `delete`, `cas` and `scan`.
    Registers,
    /// A set with `add` or `broadcast`, and `read`.
    Set,
    /// A counter with `add` and `read`.
    Counter,
    /// Lists that transactions append to.
    Lists,
    /// Registers that transactions write.
    TxnRegisters,
    /// Logs with `send` and `poll`.
    Logs,
    /// No data, as in `echo` and `unique-ids`.
    Nothing,
}

/// Checks that the final reads at each node have all acknowledged data. The faults among `events`
/// only help to describe a loss; `accepted_loss` excuses one of registers.
///
/// # Errors
/// At the first operation that does not fit the kind of data.
pub fn no_lost_write(
    data: Data,
    history: &History,
    events: &[NodeEvent],
) -> Result<Verdict, Invalid> {
    let again = |other: &History| {
        let verdict = find_loss(data, other, events);
        vec![verdict.unwrap_or_else(|invalid| Verdict::unknown(invalid.to_string())).into()]
    };
    let verdict = find_loss(data, history, events)?;
    Ok(SecondOpinion::new(history, &again).confirm(0, verdict.into()).verdict)
}

fn find_loss(data: Data, history: &History, events: &[NodeEvent]) -> Result<Verdict, Invalid> {
    let verdict = match data {
        Data::Registers => of_registers(history, events)?,
        Data::Set => elements::of_set(history)?.verdict(events),
        Data::Counter => counter::check(history)?,
        Data::Lists => transactions::of_lists(history, Scope::EveryNode)?.verdict(events),
        Data::TxnRegisters => {
            transactions::of_registers(history, Scope::EveryNode)?.verdict(events)
        }
        Data::Logs => logs::check(history)?.verdict(events),
        Data::Nothing => return Ok(Verdict::Holds),
    };
    Ok(history.overrule(&verdict).unwrap_or(verdict))
}

/// Checks that each node still has the writes of the transactions that it acknowledged itself.
pub(crate) fn keeps_writes(history: &History) -> Result<Verdict, Invalid> {
    let losses = if transactions::has_appends(history) {
        transactions::of_lists(history, Scope::OwnNode)?
    } else {
        transactions::of_registers(history, Scope::OwnNode)?
    };
    Ok(losses.verdict(&[]))
}

fn of_registers(history: &History, events: &[NodeEvent]) -> Result<Verdict, Invalid> {
    history.validate_registers()?;
    let registers = history.registers();
    let remains = accepted_loss::remains(&registers, events);
    let history = remains.as_ref().map_or(&*registers, |remains| &remains.history);

    let mut losses = registers::losses(history);
    for key in history.key_ids() {
        registers::check_key(history, key, &registers::final_reads(history, key), &mut losses);
    }
    Ok(losses.verdict(events))
}
