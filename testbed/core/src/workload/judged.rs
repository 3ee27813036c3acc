//! The setting `judge` of a command.

/// When a command must pass, if its system has faults.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    serde::Serialize,
    serde::Deserialize,
    clap::ValueEnum,
    strum::Display,
)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum Judged {
    /// For ordinary tests: they are the load during the faults, and must pass afterwards
    #[default]
    AfterRecovery,
    /// For tests that were written for faults: any failure counts
    Throughout,
}

impl Judged {
    /// Says what was done.
    #[must_use]
    pub fn sentence(self) -> &'static str {
        match self {
            Self::AfterRecovery => {
                "the command is the load during the faults, and is judged after the recovery"
            }
            Self::Throughout => "the command is judged throughout the faults",
        }
    }
}
