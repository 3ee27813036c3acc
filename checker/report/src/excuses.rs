//! The symptoms of a run that do not count, each with its excuse.

use maud::{Html, html};
use serde::Deserialize;

/// An excuse, as `verdict.json` has it.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Excused {
    /// What it covers, and why.
    text: String,
    /// Each symptom that it covers.
    evidence: Vec<String>,
}

/// The section of the page. It is empty if nothing is excused.
pub(crate) fn section(all: &[Excused]) -> Html {
    html! {
        @if !all.is_empty() {
            section #excused {
                h2 { "Excused" }
                @for Excused { text, evidence } in all {
                    details {
                        summary { (text) }
                        @for symptom in evidence { pre { (symptom) } }
                    }
                }
            }
        }
    }
}
