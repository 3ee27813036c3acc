//! Trace files: `cargo model check --trace` and the playground write them, and the playground opens
//! them.
//!
//! A file has the bounds and the steps of a trace. An action is identified by its text, which is
//! unique among the actions of a state. The `Display` text of [`Action`](crate::action::Action) is
//! therefore part of the file format.

use serde::Deserialize;
use serde_json::{Value, json};

use crate::bounds::Bounds;
use crate::error::Error;
use crate::trace::Trace;

/// A trace file whose steps have not been replayed yet.
#[derive(Clone, Debug, Deserialize)]
pub struct TraceFile {
    pub bounds: Bounds,
    pub steps: Vec<WrittenStep>,
}

/// A step of a trace file. Its other fields are informational, and ignored.
#[derive(Clone, Debug, Deserialize)]
pub struct WrittenStep {
    pub action: String,
}

impl TraceFile {
    pub fn new(bounds: Bounds, trace: &Trace) -> Self {
        let steps = trace.steps.iter().map(|step| WrittenStep { action: step.action.to_string() });
        Self { bounds, steps: steps.collect() }
    }

    /// Parses a trace file.
    ///
    /// # Errors
    /// If the text is not the JSON of a trace, or its bounds are invalid.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let file: Self = serde_json::from_str(text).map_err(Error::NoTrace)?;
        file.bounds.check()?;
        Ok(file)
    }
}

/// Renders a trace file.
pub fn text(bounds: &Bounds, steps: &Value) -> String {
    format!("{:#}\n", json!({ "bounds": bounds, "steps": steps }))
}

/// Whether a text begins as a trace file does.
pub fn is_trace(start: &str) -> bool {
    start.split_whitespace().take(2).eq(["{", "\"bounds\":"]) && start.contains("\"steps\":")
}
