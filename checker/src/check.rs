//! The interface of a check.

pub(crate) mod certainty;

use serde::Serialize;

use self::certainty::SecondOpinion;
use crate::{
    error::Invalid,
    history::History,
    limits::Limits,
    registry,
    verdict::{Evidence, Verdict},
};

/// A function from a history to a verdict with evidence.
///
/// ```
/// use splitbrain_checker::{Check, CheckResult, History, Invalid, Limits, Recorder, Verdict};
///
/// /// No two `generate` operations return the same id.
/// struct UniqueIds;
///
/// impl Check for UniqueIds {
///     fn name(&self) -> &str {
///         "unique_ids"
///     }
///
///     fn examine(&self, history: &History, _: &Limits) -> Result<CheckResult, Invalid> {
///         let mut seen = std::collections::BTreeMap::new();
///         for operation in history.operations() {
///             let Some(id) = operation.output() else { continue };
///             if let Some(first) = seen.insert(id, operation) {
///                 let why = format!("the id {id} was returned twice");
///                 return Ok(Verdict::Violated(history.evidence(why, [first, operation])).into());
///             }
///         }
///         Ok(Verdict::Holds.into())
///     }
/// }
///
/// let recorder = Recorder::new();
/// recorder.invoke(0, "generate", ()).ok(7);
/// recorder.invoke(1, "generate", ()).ok(7);
/// assert!(UniqueIds.check(&recorder.finish()?)?.is_violated());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub trait Check {
    /// Name of the guarantee that is checked.
    fn name(&self) -> &str;

    /// Explains the check to a user. By default this is the text of the [`registry`], or only the
    /// name if the registry does not know it.
    fn explanation(&self) -> String {
        registry::explain(self.name()).unwrap_or_else(|| self.name().to_owned())
    }

    /// Performs the check. Implement this, but call [`Self::check`] or [`Self::check_within`].
    ///
    /// # Errors
    /// At the first operation that the check cannot interpret.
    fn examine(&self, history: &History, limits: &Limits) -> Result<CheckResult, Invalid>;

    /// Checks a history within the default limits.
    ///
    /// # Errors
    /// As [`Self::examine`].
    fn check(&self, history: &History) -> Result<Verdict, Invalid> {
        Ok(self.check_within(history, &Limits::default())?.verdict)
    }

    /// Checks a history, and returns all findings. Without a completed operation nothing holds: the
    /// verdict is `unknown`. So it is if it depends on what was only assumed in reading a file.
    ///
    /// # Errors
    /// As [`Self::examine`].
    fn check_within(&self, history: &History, limits: &Limits) -> Result<CheckResult, Invalid> {
        let checked = self.examine(history, limits)?;
        let checked = history.overrule(&checked.verdict).map_or(checked, CheckResult::from);

        let again = |other: &History| {
            let checked = self.examine(other, limits);
            vec![checked.unwrap_or_else(|invalid| Verdict::unknown(invalid.to_string()).into())]
        };
        Ok(SecondOpinion::new(history, &again).confirm(0, checked))
    }
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct CheckResult {
    /// The verdict. If there are anomalies, its evidence is that of the first forbidden one.
    #[serde(flatten)]
    pub verdict: Verdict,
    /// One example of each kind of anomaly that was found, if the check knows several kinds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub anomalies: Vec<Anomaly>,
    /// The consistency levels that the anomalies rule out. The history may violate others, too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ruled_out: Vec<String>,
    /// What a reader must know to understand the verdict.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// An example of a kind of anomaly.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Anomaly {
    /// Name of the kind, such as `G-single` or `lost`.
    pub name: String,
    /// Whether it violates the promise that was checked.
    pub forbidden: bool,
    /// The proof.
    #[serde(flatten)]
    pub evidence: Evidence,
}

impl Anomaly {
    /// Creates an anomaly, and prefixes the explanation in its evidence with the name.
    pub fn new(name: &str, forbidden: bool, mut evidence: Evidence) -> Self {
        evidence.why = format!("{name}: {}", evidence.why);
        Self { name: name.to_owned(), forbidden, evidence }
    }
}

impl From<Verdict> for CheckResult {
    fn from(verdict: Verdict) -> Self {
        Self { verdict, anomalies: Vec::new(), ruled_out: Vec::new(), notes: Vec::new() }
    }
}

/// The promise holds unless an anomaly is forbidden. Forbidden anomalies come first, and among
/// them the smallest cycle. Otherwise they keep their order.
impl From<Vec<Anomaly>> for CheckResult {
    fn from(mut anomalies: Vec<Anomaly>) -> Self {
        anomalies.sort_by_key(|anomaly| (!anomaly.forbidden, anomaly.evidence.cycle.len()));

        let verdict = match anomalies.first() {
            Some(first) if first.forbidden => Verdict::Violated(first.evidence.clone()),
            _ => Verdict::Holds,
        };
        Self { anomalies, ..verdict.into() }
    }
}

impl CheckResult {
    /// The anomalies besides the one that the verdict shows.
    pub fn other_anomalies(&self) -> &[Anomaly] {
        let shown = usize::from(self.verdict.is_violated());
        self.anomalies.get(shown..).unwrap_or_default()
    }
}
