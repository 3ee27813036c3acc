//! Protocol limits that are not configurable.

/// The largest key, in bytes.
pub const KEY_BYTES_MAX: usize = 4 * 1024;
/// The largest value, in bytes.
pub const VALUE_BYTES_MAX: usize = 1024 * 1024;
/// The most bytes of copied rows in an entry. One row with the largest key and value fits.
pub const ROWS_BYTES_MAX: usize = KEY_BYTES_MAX + VALUE_BYTES_MAX + 1024;
/// The most entries that one `Prepare` carries.
pub const BATCH_ENTRIES_MAX: u64 = 256;
/// The most bytes of entries that one `Prepare` carries, unless a single entry is larger.
pub const BATCH_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The most entries in flight to a follower. Beyond them the writer starts again after the
/// follower's last matching entry.
pub const IN_FLIGHT_ENTRIES_MAX: u64 = 64 * BATCH_ENTRIES_MAX;
/// The most epochs by which a message may be ahead of the shard record that a member knows. Each
/// election and each rollback raises the record's epoch by one, so a correct member stays far below
/// this.
pub const EPOCHS_AHEAD_MAX: u64 = 1 << 20;
/// The most members of a shard.
pub const REPLICATION_FACTOR_MAX: usize = 15;

const _: () = assert!(ROWS_BYTES_MAX < BATCH_BYTES_MAX);
