//! One or more tests for each rule of `docs/store/protocol.md`, named after the rule. Each runs a
//! short scenario that would break it.
//!
//! The cluster is n1 to n3 with a write quorum of two, unless a test sets another one. n1 is the
//! writer of epoch 1, whose `EpochStart` is the entry 1.1.

mod catch_up;
mod commit;
mod elections;
mod hand_over;
mod liveness;
mod log;
mod members;
mod promises;
mod reads;
mod rollback;
mod slots;
