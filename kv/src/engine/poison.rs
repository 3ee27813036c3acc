//! Rejects calls to an engine after an error: its memory and its disk may differ.

use std::sync::OnceLock;

use super::EngineError;

/// The first error of an engine, if there was one.
#[derive(Debug, Default)]
pub(super) struct Poison {
    first: OnceLock<String>,
}

impl Poison {
    /// Whether an earlier call failed.
    #[cfg(feature = "sled")]
    pub(super) fn is_poisoned(&self) -> bool {
        self.first.get().is_some()
    }

    /// Runs `work`, unless an earlier call failed. If `work` fails, all later calls fail.
    pub(super) fn guard<T>(
        &self,
        work: impl FnOnce() -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        if let Some(first) = self.first.get() {
            return Err(EngineError::Poisoned { first: first.clone() });
        }

        work().inspect_err(|error| {
            let _ = self.first.set(error.to_string());
        })
    }
}
