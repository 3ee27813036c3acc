//! Calls on regular files and paths.
//!
//! The kernel performs them on real files. A handler tells the [disk](crate::disk) what is about to
//! change, and replaces the results that would differ between runs. No sync reaches the real disk.
//!
//! | file | content |
//! |---|---|
//! | `target.rs` | the file that a descriptor or a path names |
//! | `open.rs`, `name.rs` | opening; creating, renaming and removing |
//! | `read.rs` | the source of `sendfile` |
//! | `write.rs`, `sync.rs` | changes of the content, and their durability |
//! | `aio.rs` | the same through Linux AIO |
//! | `status.rs`, `list.rs` | `stat`, `statfs` and times; the entries of directories |
//! | `attribute.rs` | `chmod`, `chown` and the like |
//! | `lock.rs` | locks, of which each machine has its own |
//! | `outside.rs` | changes that no disk follows |
//! | `overlay.rs` | what an overlay refuses |
//! | `hermetic.rs` | the paths that a hermetic machine may use |

mod aio;
mod attribute;
mod hermetic;
mod list;
mod lock;
mod name;
mod open;
mod outside;
mod overlay;
mod read;
mod status;
mod sync;
mod target;
mod write;

pub(super) use self::aio::*;
pub(super) use self::attribute::*;
pub(super) use self::list::*;
pub(super) use self::lock::*;
pub(super) use self::name::*;
pub(super) use self::open::*;
pub(super) use self::read::*;
pub(super) use self::status::*;
pub(super) use self::sync::*;
pub(super) use self::write::*;
