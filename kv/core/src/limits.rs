//! Protocol limits that are not configurable.

/// Maximum key size, in bytes.
pub const KEY_BYTES_MAX: usize = 4 * 1024;
/// Maximum value size, in bytes.
pub const VALUE_BYTES_MAX: usize = 1024 * 1024;
/// Maximum size of the copied rows in one entry, in bytes. One row with the largest key and value
/// fits.
pub const ROWS_BYTES_MAX: usize = KEY_BYTES_MAX + VALUE_BYTES_MAX + 1024;
/// Maximum number of entries in one `Prepare`.
pub const BATCH_ENTRIES_MAX: u64 = 256;
/// Maximum size of the entries in one `Prepare`, in bytes, unless a single entry is larger.
pub const BATCH_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Maximum number of entries in flight to a follower. Further ones wait for its replies. The driver
/// limits their bytes (R45).
pub const IN_FLIGHT_ENTRIES_MAX: u64 = 64 * BATCH_ENTRIES_MAX;
/// Maximum number of epochs by which a message may be ahead of a member's shard record. Each
/// election or rollback increments the record's epoch by one, so a correct member stays far below
/// this.
pub const EPOCHS_AHEAD_MAX: u64 = 1 << 20;
/// Maximum number of members in a shard.
pub const REPLICATION_FACTOR_MAX: usize = 15;

const _: () = assert!(ROWS_BYTES_MAX < BATCH_BYTES_MAX);
