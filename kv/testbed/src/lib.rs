//! The store's adapter to the test bed. The simulator calls this code directly, and the system file
//! `kv.toml` calls it through `kv testbed`, so both run the same checks.
//!
//! ```
//! use kv_testbed::order::{Order, Resharding};
//!
//! // `reshard = "remove 1"` in a scenario:
//! let order = Order::parse("reshard", "remove 1")?;
//! assert!(matches!(order, Order::Reshard(Resharding::Remove(1))));
//! # Ok::<(), String>(())
//! ```
//!
//! | file | content |
//! |---|---|
//! | `session.rs` | the client of one session |
//! | `order.rs`, `operator.rs` | what a scenario tells an operator to do; the operator |
//! | `ending.rs` | the checks and the state of the cluster after the last fault |
//!
//! Events are JSON objects as `checker/FORMAT.md` describes them.

pub mod data;
pub mod ending;
pub mod operator;
pub mod order;
pub mod session;

/// Number of a shard in a history.
fn number(shard: kv_core::ShardId) -> u32 {
    u32::try_from(shard.0).unwrap_or(u32::MAX)
}
