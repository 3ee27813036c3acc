//! The store's side of the test bed. The simulator calls this code directly, and a system file
//! reaches it through `kv testbed`. So both test the same things.
//!
//! | file | content |
//! |---|---|
//! | `session.rs` | the client of one session |
//! | `order.rs`, `operator.rs` | what a scenario tells an operator to do; the operator |
//! | `ending.rs` | the checks and the state of the cluster after the last fault |
//!
//! Events are JSON objects as `checker/FORMAT.md` describes them.

pub mod ending;
pub mod operator;
pub mod order;
pub mod session;

/// Number of a shard in a history.
fn number(shard: kv_core::ShardId) -> u32 {
    u32::try_from(shard.0).unwrap_or(u32::MAX)
}
