//! What the user reads: the results of runs in the terminal, as pages, and as files.

pub mod link;
pub mod matrix;
pub mod report;
pub mod run_dir;
pub mod summary;
pub mod timeline;
