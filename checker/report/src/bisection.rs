//! The result of `replay --bisect`: how the probability of a failure rises during a run.
//!
//! It is saved beside the history, printed by `Display`, and shown by `page/bisection.rs`. Times
//! are nanoseconds since the workload began.

use std::{collections::BTreeMap, fmt, ops::RangeInclusive};

use serde::{Deserialize, Serialize};

use checker::text::{counted, seconds, shortened};

/// Name of its file in the directory of a run.
pub const FILE: &str = "bisection.json";

pub(crate) const METHOD: &str =
    "A fork replays the run up to some time, and draws other random numbers from then on.";

/// The quantile of the normal distribution for an interval with 90% confidence.
const Z: f64 = 1.645;

/// Length from which the interval of a rise is too long to read all its events.
const VAGUE_NS: u64 = 1_000_000_000;

/// Nanoseconds before and after a rise whose events are shown. A delay is drawn when its
/// message is sent, so the step that it decides comes a little later.
const MARGIN_NS: u64 = 50_000_000;

/// Number of letters that tell two kinds of events apart.
const KIND_LETTERS: usize = 24;

/// Sizes in the terminal: the events of all rises, and the characters of an event and of a bar.
const PRINTED_EVENTS_MAX: usize = 24;
const PRINTED_TEXT_MAX: usize = 120;
const BAR_LENGTH: usize = 20;

/// The forks of a run, and what they show.
#[derive(Debug, Serialize, Deserialize)]
pub struct Bisection {
    /// Name of the failure.
    pub symptom: String,
    /// Sentences on what the forks leave out, and why.
    pub notes: Vec<String>,
    /// The forks, with some at both ends of the run and of each rise.
    pub forks: Vec<ForkOutcome>,
    /// The rises, in order.
    pub rises: Vec<Rise>,
}

/// The outcome of one fork.
#[derive(Debug, Serialize, Deserialize)]
pub struct ForkOutcome {
    /// The time up to which it is the same as the run.
    pub at: u64,
    /// Whether it has the run's symptom.
    pub failed: bool,
}

/// An interval in which the failure has become more likely.
#[derive(Debug, Serialize, Deserialize)]
pub struct Rise {
    /// Its start.
    pub from: u64,
    /// Its end.
    pub to: u64,
    /// What happened in it and next to it, in order.
    pub events: Vec<RiseEvent>,
}

/// A fault, an operation, a message, a line of a log, or a change of a file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RiseEvent {
    /// Its time.
    pub time: u64,
    /// The node, client or link.
    pub actor: String,
    /// What happened.
    pub text: String,
}

/// The forks between two rises.
#[derive(Serialize)]
pub(crate) struct Plateau {
    pub(crate) from: u64,
    pub(crate) to: u64,
    failed: usize,
    forks: usize,
    /// The share of those that fail, and its Wilson score interval.
    share: f64,
    low: f64,
    high: f64,
}

impl Bisection {
    /// The periods before, between and after the rises.
    pub(crate) fn plateaus(&self) -> Vec<Plateau> {
        let end = self.forks.iter().map(|fork| fork.at).max().unwrap_or(0);
        let starts = [0].into_iter().chain(self.rises.iter().map(|rise| rise.to));
        let ends = self.rises.iter().map(|rise| rise.from).chain([end]);
        starts.zip(ends).map(|(from, to)| self.plateau(from, to)).collect()
    }

    fn plateau(&self, from: u64, to: u64) -> Plateau {
        let within = || self.forks.iter().filter(|fork| (from..=to).contains(&fork.at));
        let forks = within().count();
        let failed = within().filter(|fork| fork.failed).count();

        if forks == 0 {
            return Plateau { from, to, failed, forks, share: 0.0, low: 0.0, high: 1.0 };
        }

        let count = forks as f64;
        let share = failed as f64 / count;
        let middle = (failed as f64 + Z * Z / 2.0) / (count + Z * Z);
        let radius = Z * (count * share * (1.0 - share) + Z * Z / 4.0).sqrt() / (count + Z * Z);
        let low = (middle - radius).max(0.0);
        Plateau { from, to, failed, forks, share, low, high: middle + radius }
    }

    /// Each rise, with a sentence about it.
    pub(crate) fn described_rises(&self) -> impl Iterator<Item = (&Rise, String)> {
        let plateaus = self.plateaus();
        self.rises.iter().enumerate().map(move |(index, rise)| {
            let Plateau { failed, forks, .. } = plateaus[index + 1];
            let is_certain = failed == forks && index + 1 == self.rises.len();
            let what = if is_certain { "inevitable" } else { "more likely" };
            let period = format!("between {} and {}", seconds(rise.from), seconds(rise.to));
            (rise, format!("The failure became {what} {period}"))
        })
    }

    /// What to make of a result without a sharp rise.
    pub(crate) fn advice(&self) -> Option<&'static str> {
        let has_start = self.forks.iter().any(|fork| fork.at == 0);
        if has_start && self.forks.iter().all(|fork| fork.failed) {
            Some(
                "There is no rise: the forks fail from the start of the workload. The cause is in \
                 the start-up, or in what every fork does.",
            )
        } else if self.rises.is_empty() {
            Some("These forks show no clear rise. Try more with --forks.")
        } else if self.rises.iter().any(|rise| rise.to.saturating_sub(rise.from) > VAGUE_NS) {
            Some("To narrow this down, allow more --forks, or shrink the run first.")
        } else {
            None
        }
    }
}

impl Rise {
    pub(crate) fn period(&self) -> RangeInclusive<u64> {
        self.from..=self.to
    }
}

/// The time whose events are shown for the period of a rise.
pub fn with_margin(period: &RangeInclusive<u64>) -> RangeInclusive<u64> {
    period.start().saturating_sub(MARGIN_NS)..=period.end().saturating_add(MARGIN_NS)
}

/// Selects at most `count` events, in their order. Heartbeats would bury the rest, so each kind of
/// event gets its turn, with those first that are nearest to the period.
pub fn most_telling(
    events: &[RiseEvent],
    period: RangeInclusive<u64>,
    count: usize,
) -> Vec<&RiseEvent> {
    let middle = period.start().midpoint(*period.end());
    let mut nearest: Vec<usize> = (0..events.len()).collect();
    nearest.sort_by_key(|index| events[*index].time.abs_diff(middle));

    // Events are of one kind if they begin with the same words.
    let mut seen = BTreeMap::<String, usize>::new();
    let mut turns = vec![0; events.len()];
    for &index in &nearest {
        let kind = events[index].text.chars().filter(|c| c.is_alphabetic()).take(KIND_LETTERS);
        let earlier = seen.entry(kind.collect()).or_default();
        turns[index] = *earlier;
        *earlier += 1;
    }

    nearest.sort_by_key(|index| turns[*index]);
    nearest.truncate(count);
    nearest.sort_unstable();
    nearest.into_iter().map(|index| &events[index]).collect()
}

impl fmt::Display for Plateau {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let forks = counted(self.forks, "fork");
        write!(
            f,
            "{} of {forks} failed ({:.0}% to {:.0}%)",
            self.failed,
            100.0 * self.low,
            100.0 * self.high
        )
    }
}

impl fmt::Display for Bisection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{METHOD}\n{}\n", self.notes.join("\n"))?;
        for plateau in self.plateaus() {
            let bar = "#".repeat((plateau.share * BAR_LENGTH as f64).round() as usize);
            let period = format!("{:>9} to {:>9}", seconds(plateau.from), seconds(plateau.to));
            writeln!(f, "{period}  {bar:.<BAR_LENGTH$}  {plateau}")?;
        }

        for (rise, sentence) in self.described_rises() {
            writeln!(f, "\n{sentence} (marked with >).")?;
            let shown =
                most_telling(&rise.events, rise.period(), PRINTED_EVENTS_MAX / self.rises.len());
            for RiseEvent { time, actor, text } in &shown {
                let mark = if rise.period().contains(time) { '>' } else { ' ' };
                let text = shortened(text, PRINTED_TEXT_MAX);
                writeln!(f, "{mark} {:>8.4}s  {actor:<16} {text}", *time as f64 / 1e9)?;
            }

            if shown.is_empty() {
                writeln!(f, "  The run has recorded nothing at that time.")?;
            } else if shown.len() < rise.events.len() {
                writeln!(f, "  The page has more events of that time.")?;
            }
        }
        self.advice().map_or(Ok(()), |advice| writeln!(f, "\n{advice}"))
    }
}
