//! Trace files: `cargo model check --trace` and the playground write them, and the playground opens
//! them.
//!
//! A file has the bounds and the steps of a trace. An action is identified by its text, which is
//! unique among the possible actions of a state. So the file needs no second form of an action, and
//! people can read it.

use serde::Deserialize;
use serde_json::{Value, json};

use crate::bounds::Bounds;
use crate::error::Error;
use crate::trace::Trace;

/// A trace as it was written, before anything of it was checked.
#[derive(Clone, Debug, Deserialize)]
pub struct TraceFile {
    pub bounds: Bounds,
    pub steps: Vec<WrittenStep>,
}

/// A step of a file. Its other fields only inform the reader.
#[derive(Clone, Debug, Deserialize)]
pub struct WrittenStep {
    pub action: String,
}

impl TraceFile {
    pub fn new(bounds: Bounds, trace: &Trace) -> Self {
        let steps = trace.steps.iter().map(|step| WrittenStep { action: step.action.to_string() });
        Self { bounds, steps: steps.collect() }
    }

    pub fn parse(text: &str) -> Result<Self, Error> {
        let file: Self = serde_json::from_str(text).map_err(Error::NoTrace)?;
        file.bounds.check()?;
        Ok(file)
    }
}

/// Writes a file.
pub fn text(bounds: &Bounds, steps: &Value) -> String {
    format!("{:#}\n", json!({ "bounds": bounds, "steps": steps }))
}
