//! The files that a user names: how all our programs read them, with their [`units`], and when
//! they may replace one.
//!
//! **This crate is internal**, and any release may change its API. The public crates are
//! `splitbrain` and `splitbrain-checker`.
//!
//! A command calls [`check_replaceable`] and [`check_writable`] before it does any work, and
//! [`replace`] once it has a result.

#![warn(missing_docs)]

mod output;
mod text;
pub mod units;

pub use self::output::{Draft, check_replaceable, check_writable, is_stream, replace};
pub use self::text::{decode, decode_lossy, read_text};
