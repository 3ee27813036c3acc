//! The slots of the shards at the end of a run with resharding, for every backend with a session of
//! an operator.

use std::collections::BTreeMap;
use std::time::Duration;

use kv::coordination::Session;
use kv::operator::placement::Placement;
use kv_core::{OwnedSlots, SlotRange};
use tokio::time::sleep;

/// Poll interval for the placement.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Number of polls after which the run fails.
const POLLS_MAX: u32 = 300;

/// Waits until no slot moves, and returns the slots of each shard.
pub(super) async fn settled(
    session: &dyn Session,
) -> Result<BTreeMap<u32, Vec<SlotRange>>, String> {
    let mut last = String::new();
    for _ in 0..POLLS_MAX {
        match Placement::read(session).await {
            Ok(placement) if placement.is_settled() => {
                let shards = placement.shards.iter().map(|(shard, (_, record))| {
                    let shard = u32::try_from(shard.0).unwrap_or(u32::MAX);
                    (shard, OwnedSlots::ranges(&record.slots))
                });
                return Ok(shards.collect());
            }
            Ok(placement) => last = format!("{placement:?}"),
            Err(error) => last = error.to_string(),
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(format!("slots still move after a minute: {last}"))
}
