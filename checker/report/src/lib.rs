//! Report of a recorded run: a page for the browser, or a trace for Perfetto.
//!
//! **This crate is internal**, and any release may change its API. The public crates are
//! `splitbrain` and `splitbrain-checker`.
//!
//! [`Run::read`] reads the history and the files next to it. It accepts histories that cannot be
//! checked: they get their timeline, with the error. [`page`] writes one HTML file that needs
//! nothing else: it makes no request, and works offline.

pub mod bisection;
mod claims;
mod clients;
mod clock;
mod cycle;
mod data;
mod diagram;
pub mod drawing;
mod excuses;
mod faults;
mod findings;
mod leaders;
mod logs;
mod nodes;
mod page;
mod questions;
mod run;
mod serving;
mod stacks;
mod trace;
mod traffic;

pub use self::{
    claims::{CLAIMS_FILE, Claim, ClaimSource},
    drawing::COLOURS,
    page::{diagram_svg, document, is_document, is_output, page},
    run::Run,
    stacks::STACKS,
    trace::trace,
};

/// Maximum number of characters of a key, a value or an error in a report.
const TEXT_MAX: usize = 60;

/// Shortens a text that is too long for a report, and names its length.
fn shortened(text: &str) -> String {
    checker::text::shortened(text, TEXT_MAX)
}
