//! An entry of `known_failures`, in a system file or in a scenario.

use serde::{Deserialize, Serialize};

/// The name of a failure as a soak prints it, or a part of the message of a crash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(try_from = "String")]
pub struct KnownFailure(pub(crate) String);

impl TryFrom<String> for KnownFailure {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        if !text.contains(char::is_alphabetic) {
            return Err("this would hide every crash; write the name that a soak prints");
        }
        Ok(Self(text))
    }
}
