//! Recovery by an operator, through the coordination service. `kv::operator` has the other changes.
//!
//! - `accept_loss.rs`: a shard has too few members with intact disks for an election, and the
//!   missing data is lost for good.

mod accept_loss;

pub use accept_loss::{AcceptLossError, AcceptedLoss, accept_loss};
