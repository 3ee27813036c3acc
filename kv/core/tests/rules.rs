//! One or more tests for each rule of `docs/protocol.md`, named after the rule. Each runs a short
//! scenario that would break it.
//!
//! The cluster is n1 to n3 with a write quorum of two, unless a test sets another one. n1 is the
//! writer of epoch 1, whose `EpochStart` is the entry 1.1. R20 is tested elsewhere.

#![allow(clippy::unwrap_used, reason = "a harness is a test; what it unwraps must be there")]

#[path = "rules/catch_up.rs"]
mod catch_up;
#[path = "rules/commit.rs"]
mod commit;
#[path = "rules/elections.rs"]
mod elections;
#[path = "rules/hand_over.rs"]
mod hand_over;
#[allow(dead_code, reason = "each test binary uses a part of the harness")]
#[path = "harness/cluster.rs"]
mod harness;
#[path = "rules/liveness.rs"]
mod liveness;
#[path = "rules/log.rs"]
mod log;
#[path = "rules/members.rs"]
mod members;
#[path = "rules/promises.rs"]
mod promises;
#[path = "rules/reads.rs"]
mod reads;
#[path = "rules/rollback.rs"]
mod rollback;
#[path = "rules/slots.rs"]
mod slots;
