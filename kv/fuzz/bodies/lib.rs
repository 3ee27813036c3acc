//! The bodies of the fuzz targets. Property tests of the other crates call them, too.

#[path = "../../../checker/tests/it/garbage/body.rs"]
pub mod history;
pub mod scenario;
pub mod snapshot;
pub mod wal;
pub mod wire;
