//! All that a [`Workload`] in Rust needs. `examples/workload/tickets.rs` is an example.

pub use checker::{EventKind, History, Value, Verdict};
pub use rand::rngs::StdRng;
pub use testbed::workload::protocol::{Key, Message};
pub use testbed::workload::{Completion, Function, HistoryCheck, Invocation, Workload};
