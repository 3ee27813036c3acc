//! The checks of a run: their names in files and on the command line, and how each reaches its
//! verdict.
//!
//! A name is valid if it has an explanation: in the checker's registry, in `check/entries.rs`, or
//! in a workload. So `explain` knows every check that a run can print.

pub(super) mod entries;

use std::cell::OnceCell;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use checker::maelstrom::Promise;
use checker::outcome::{self, Data};
use checker::registry::{self, Entry};
use checker::text::seconds;
use checker::{
    CheckResult, Consistency, Guarantee, History, Invalid, Limits, NodeEvent, Operation, Verdict,
};
use clap::ValueEnum as _;
use serde::{Deserialize, Serialize, Serializer};

use super::{Breakdown, Definition, Function, builtins};
use crate::name::Name;
use crate::problem::{listed, most_similar};

/// The name of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Check(pub(super) Name);

/// The checks that only show a loss of data, each in the terms of one workload.
const OF_LOSSES: [&str; 7] = [
    "set",
    "queue",
    "delivers_until_ack",
    "no_lost_element",
    "all_nodes_converge",
    "final_count",
    "keeps_writes",
];

/// The checks that reads return nothing that no client has written.
const OF_INVENTIONS: [&str; 4] =
    ["no_invented_balance", "no_invented_value", "no_invented_element", "possible_counts"];

/// The rule for the name of a user's check, for errors.
pub(super) const FREE_NAME: &str =
    "a word of letters, digits and _ that is not the name of a built-in check";

/// No check has this name.
#[derive(Debug, thiserror::Error)]
#[error("unknown check \"{name}\"; {}", self.advice())]
pub struct UnknownCheck {
    name: String,
    known: Vec<Check>,
}

impl UnknownCheck {
    /// Lists the user's checks among `of_workload`, and then all built-in ones.
    pub(super) fn new(name: &str, of_workload: &[Check]) -> Self {
        let custom = of_workload.iter().copied().filter(|check| check.is_custom());
        let known = custom.chain(explanations().map(Check::of)).collect();
        Self { name: name.to_owned(), known }
    }

    fn advice(&self) -> String {
        match most_similar(&self.name, self.known.iter().map(|check| check.name())) {
            Some(name) => format!("did you mean \"{name}\"?"),
            None => format!("the checks are {}", listed(&self.known)),
        }
    }
}

impl Check {
    /// The guarantees of registers that can be checked without node events.
    pub const WITHOUT_EVENTS: [Guarantee; 5] = [
        Guarantee::ReadYourWrites,
        Guarantee::MonotonicReads,
        Guarantee::NoLostWrite,
        Guarantee::NoPhantom,
        Guarantee::Linearizable,
    ];

    /// No two nodes report that they lead the same term.
    pub const ONE_LEADER_PER_TERM: Self = Self(Name::new("one_leader_per_term"));

    /// The programs' own assertions hold.
    pub const ASSERTIONS: Self = Self::of(&entries::ASSERTIONS);

    /// The command of the workload succeeds.
    pub const EXIT_CODE: Self = Self::of(&entries::EXIT_CODE);

    /// A connected majority takes writes during a fault.
    pub const MAJORITY_SERVES: Self = Self::of(&entries::MAJORITY_SERVES);

    /// No lock stays taken for ever.
    const LEASES_EXPIRE: Self = Self(Name::new("leases_expire"));

    /// The check that an entry explains.
    #[must_use]
    pub const fn of(entry: &Entry) -> Self {
        Self(Name::new(entry.name))
    }

    /// Whether the user may give this name to a check.
    pub(super) fn is_free_name(name: &str) -> bool {
        let is_letter = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
        !name.is_empty() && name.chars().all(is_letter) && find(name).is_none()
    }

    /// Name in files and verdicts.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0
    }

    /// The guarantee of registers, if it is one.
    #[must_use]
    pub fn guarantee(self) -> Option<Guarantee> {
        Guarantee::ALL.into_iter().find(|guarantee| guarantee.name() == self.name())
    }

    /// The level of isolation, if it is one.
    #[must_use]
    pub fn level(self) -> Option<Consistency> {
        Consistency::value_variants().iter().copied().find(|level| level.name() == self.name())
    }

    /// Whether it is a limit on the statistics of a run.
    #[must_use]
    pub fn is_limit(self) -> bool {
        entries::LIMITS.iter().any(|entry| entry.name == self.name())
    }

    /// Whether data that is missing at the end violates it.
    pub(crate) fn is_of_losses(self) -> bool {
        self == Guarantee::NoLostWrite || OF_LOSSES.contains(&self.name())
    }

    /// Whether a longer wait for the final reads could mend its violation.
    pub(crate) fn may_be_late(self) -> bool {
        self.is_of_losses() || self == Self::LEASES_EXPIRE
    }

    /// Whether a correct system can violate it by being slow.
    pub(crate) fn depends_on_speed(self) -> bool {
        let with_deadlines = [
            Guarantee::Availability.into(),
            Guarantee::Convergence.into(),
            Promise::AnswersAgain.into(),
            Promise::AllNodesConverge.into(),
            Self::MAJORITY_SERVES,
            Self::LEASES_EXPIRE,
        ];
        self.is_limit() || self.is_of_stalled_streams() || with_deadlines.contains(&self)
    }

    /// Whether a stream that stands still violates it.
    pub(crate) fn is_of_stalled_streams(self) -> bool {
        self.name() == "watch_keeps_up"
    }

    /// Whether it goes beyond Maelstrom's checks.
    #[must_use]
    pub fn is_strict(self) -> bool {
        self == Guarantee::NoLostWrite
            || Promise::ALL
                .iter()
                .any(|promise| promise.is_strict() && self.name() == promise.name())
    }

    /// Whether it can only be checked with the events of the nodes.
    pub(crate) fn needs_events(self) -> bool {
        self.guarantee().is_some_and(|guarantee| !Self::WITHOUT_EVENTS.contains(&guarantee))
    }

    /// Whether it must hold for every system, whatever that promises. Without it, a run would show
    /// nothing, or would ignore a limit of the scenario.
    #[must_use]
    pub fn is_required(self) -> bool {
        self.is_limit() || self == Self::ASSERTIONS || self.name() == Promise::AnswersAgain.name()
    }

    /// Whether it belongs to a workload of the user. No system file can promise such a check.
    pub(crate) fn is_custom(self) -> bool {
        explanations().all(|entry| entry.name != self.name())
    }

    /// Whether a system that promises this check promises the other one, too.
    pub(crate) fn implies(self, other: Self) -> bool {
        if other.needs_events() {
            return false;
        }

        match self.name() {
            "linearizable" | "strict-serializable" => true,
            "no_lost_write" => OF_LOSSES.contains(&other.name()),
            "set" | "counter" | "all_nodes_converge" | "final_count" => {
                other.name() == "no_lost_write"
            }
            "no_phantom" => OF_INVENTIONS.contains(&other.name()),
            "bank" => other.name() == "no_invented_balance",
            _ if matches!(other.name(), "bank" | "no_invented_balance") => {
                self.level().is_some_and(|level| {
                    level.implies(Consistency::SnapshotIsolation)
                        || level.implies(Consistency::RepeatableRead)
                })
            }
            _ => {
                self.level().is_some() && (other.name() == "reads_own_writes" || self.covers(other))
            }
        }
    }

    /// Whether a verdict on this check is one on the promise, too.
    pub(crate) fn covers(self, promise: Self) -> bool {
        if let (Some(checked), Some(promised)) = (self.level(), promise.level()) {
            return checked.implies(promised);
        }

        match promise.name() {
            "no_phantom" => {
                matches!(
                    self.name(),
                    "no_phantom"
                        | "no_invented_balance"
                        | "no_invented_element"
                        | "possible_counts"
                )
            }
            "no_lost_write" => matches!(self.name(), "no_lost_write" | "queue"),
            _ => self == promise,
        }
    }

    /// Whether a scenario that allows a violation of this check allows one of the other, too,
    /// because both report the same fault.
    pub fn excuses(self, other: Self) -> bool {
        match other.name() {
            "no_lost_write" => OF_LOSSES.contains(&self.name()) || self.name() == "counter",
            "keeps_writes" => self.name() == "no_lost_write",
            "no_invented_balance" | "truthful_refusals" => {
                matches!(self.name(), "bank" | "no_lost_write")
            }
            "exclusive_delivery" => self.name() == "no_redelivery",
            "truthful_errors" => self.name() == "linearizable",
            "answers_again" => self.name() == "recovery",
            _ => false,
        }
    }
}

/// The explanations of all checks.
pub fn explanations() -> impl Iterator<Item = &'static Entry> {
    let of_workloads = builtins().flat_map(Definition::explanations);
    registry::all().chain(of_workloads).chain(&entries::LIMITS).chain([
        &entries::ASSERTIONS,
        &entries::EXIT_CODE,
        &entries::MAJORITY_SERVES,
    ])
}

/// What the clients of a built-in workload do. It is empty for any other name.
#[must_use]
pub fn workload_summary(name: &str) -> String {
    builtins().filter(|kind| kind.name() == name).map(Definition::summary).collect()
}

/// Explains a check, an anomaly, a model or a workload.
#[must_use]
pub fn explain(name: &str) -> Option<String> {
    let of_workload = builtins()
        .find(|kind| kind.name() == name)
        .map(|kind| format!("Workload {name}: {}.", kind.summary()));
    let of_check = find(name).map(Entry::text).or_else(|| registry::explain(name));

    // Some names, such as `set`, are both.
    match (of_check, of_workload) {
        (Some(check), Some(workload)) => Some(format!("{check}\n\n{workload}")),
        (check, workload) => check.or(workload),
    }
}

/// Finds the explanation of a check, by its name in snake_case or kebab-case.
fn find(name: &str) -> Option<&'static Entry> {
    explanations().find(|entry| entry.name.replace('-', "_") == name.replace('-', "_"))
}

impl From<Guarantee> for Check {
    fn from(guarantee: Guarantee) -> Self {
        Self(Name::new(guarantee.name()))
    }
}

impl From<Promise> for Check {
    fn from(promise: Promise) -> Self {
        Self(Name::new(promise.name()))
    }
}

impl From<Consistency> for Check {
    fn from(level: Consistency) -> Self {
        Self(Name::new(level.name()))
    }
}

impl PartialEq<Guarantee> for Check {
    fn eq(&self, guarantee: &Guarantee) -> bool {
        self.name() == guarantee.name()
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for Check {
    type Err = UnknownCheck;

    fn from_str(name: &str) -> Result<Self, UnknownCheck> {
        find(name).map(Self::of).ok_or_else(|| UnknownCheck::new(name, &[]))
    }
}

impl<'de> Deserialize<'de> for Check {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

impl Serialize for Check {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// What a system claims and records. It decides which checks of a workload apply.
#[derive(Clone, Debug)]
pub struct Claims {
    /// The isolation level of transactions.
    pub level: Consistency,
    /// Whether the system promises `linearizable` or `strict-serializable`, and its file does not
    /// say that reads may be stale.
    pub forbids_stale_reads: bool,
    /// Whether it promises that order at least for its writes.
    pub has_real_time_order: bool,
    /// Whether the nodes record events.
    pub has_events: bool,
    /// Whether the clients use compare-and-set.
    pub has_cas: bool,
    /// The most by which a fault lets a clock run fast, in parts per million.
    pub drift_ppm: i64,
    /// The time in which a write must reach every node, once the faults have ended.
    pub recovery: Duration,
    /// Whether it breaks a promise by taking longer. Otherwise it is only late.
    pub has_deadline: bool,
    /// The faults that may end connections without a word to their clients, each with its index.
    pub(crate) silent_cuts: Vec<(usize, SilentCut)>,
    /// Number of sessions. The processes of one session are equal modulo this number.
    pub(crate) sessions: u64,
}

/// The connections that a fault may end silently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SilentCut {
    /// Those to the nodes that it hits.
    OfTargets,
    /// Any.
    OfAll,
}

/// What a run has recorded.
pub struct RunRecord<'a> {
    /// The operations of the clients.
    pub history: &'a History,
    /// The faults, and the events of the nodes.
    pub events: &'a [NodeEvent],
    /// The limits of a search.
    pub limits: Limits,
    /// The guarantees of registers that the run checks, and their verdicts once one was needed.
    /// They share indexes of the history, so they are checked together.
    guarantees: Vec<Guarantee>,
    verdicts: OnceCell<Vec<(Guarantee, Verdict)>>,
}

impl<'a> RunRecord<'a> {
    pub(crate) fn new(history: &'a History, events: &'a [NodeEvent], checkers: &[Checker]) -> Self {
        Self {
            history,
            events,
            limits: Limits { is_verdict_enough: true, ..Limits::default() },
            guarantees: checkers.iter().filter_map(|checker| checker.check.guarantee()).collect(),
            verdicts: OnceCell::new(),
        }
    }

    /// The verdict on a guarantee of registers that is among the checks of the run.
    pub(super) fn verdict(&self, guarantee: Guarantee) -> Verdict {
        let verdicts = self.verdicts.get_or_init(|| {
            checker::check_all(self.history, self.events, &self.guarantees, &self.limits)
        });

        let (_, verdict) = verdicts
            .iter()
            .find(|(checked, _)| *checked == guarantee)
            .expect("the run has a checker of this name");
        verdict.clone()
    }

    /// The verdict of one of the checker's checks.
    ///
    /// # Errors
    /// If an operation does not fit the check.
    pub fn check(&self, check: &dyn checker::Check) -> Result<Verdict, Invalid> {
        Ok(with_kind(check.check_within(self.history, &self.limits)?))
    }
}

/// The verdict of a check, with its anomaly as the kind of a violation. A loss needs no such name.
pub(super) fn with_kind(mut checked: CheckResult) -> Verdict {
    if let Verdict::Violated(evidence) = &mut checked.verdict {
        let shown = checked.anomalies.first().filter(|anomaly| anomaly.forbidden);
        evidence.kind = shown.map(|anomaly| anomaly.name.clone()).filter(|name| name != "lost");
    }
    checked.verdict
}

/// The time that a system has promised for its recovery, in nanoseconds of the run.
#[derive(Clone, Copy)]
pub(crate) struct Recovery {
    /// The end of the last fault.
    pub(crate) healed_at: u64,
    pub(crate) due_at: u64,
}

impl Recovery {
    /// Number of vain attempts that are no accident. Fewer may only have found dead connections.
    const ATTEMPTS_MIN: usize = 3;

    /// The last of some vain attempts, if they show that the deadline was missed.
    pub(crate) fn overdue<'h>(
        self,
        attempts: impl IntoIterator<Item = &'h Operation>,
    ) -> Option<&'h Operation> {
        let last = attempts.into_iter().skip(Self::ATTEMPTS_MIN - 1).last();
        last.filter(|last| last.invocation().time > self.due_at)
    }

    /// Says when an operation began.
    pub(crate) fn after_faults(self, operation: &Operation) -> String {
        format!("{} after the last fault", seconds(operation.invocation().time - self.healed_at))
    }
}

/// The operations of one function.
pub(super) fn calls_of(
    history: &History,
    function: Function,
) -> impl DoubleEndedIterator<Item = &Operation> {
    history.operations().iter().filter(move |operation| operation.f() == function.name())
}

/// The time of an operation's completion, in nanoseconds. Without one, it never ends.
pub(crate) fn end_of(operation: &Operation) -> u64 {
    operation.completion().map_or(u64::MAX, |completion| completion.time)
}

/// The node that has served an operation, for the sentence of a violation.
pub(super) fn node_of(operation: &Operation) -> String {
    operation.node().map_or("a node".to_owned(), |node| format!("n{node}"))
}

/// Why a check has reached no verdict.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UnknownReason {
    #[error("{0}")]
    BadHistory(Invalid),
    #[error(transparent)]
    Broken(#[from] Breakdown),
}

type Decide = dyn Fn(&RunRecord<'_>) -> Result<Verdict, UnknownReason>;

/// A named check, and the way to its verdict.
pub struct Checker {
    /// Its name.
    pub check: Check,
    decide: Box<Decide>,
}

impl Checker {
    /// A check that is any function. Its error means that the history contradicts itself.
    pub fn new(
        check: impl Into<Check>,
        decide: impl Fn(&RunRecord<'_>) -> Result<Verdict, Invalid> + 'static,
    ) -> Self {
        Self::fallible(check.into(), move |recorded| {
            decide(recorded).map_err(UnknownReason::BadHistory)
        })
    }

    /// A check that may also reach no verdict because its program does not work.
    pub(super) fn fallible(
        check: Check,
        decide: impl Fn(&RunRecord<'_>) -> Result<Verdict, UnknownReason> + 'static,
    ) -> Self {
        Self { check, decide: Box::new(decide) }
    }

    /// One of the checker's checks.
    ///
    /// # Panics
    /// If its name has no explanation.
    pub fn of(check: impl checker::Check + 'static) -> Self {
        let entry = explanations()
            .find(|entry| entry.name == check.name())
            .expect("every check has an explanation");
        Self::new(Check::of(entry), move |recorded| recorded.check(&check))
    }

    /// A guarantee of registers.
    #[must_use]
    pub fn of_registers(guarantee: Guarantee) -> Self {
        Self::new(guarantee, move |recorded| Ok(recorded.verdict(guarantee)))
    }

    /// The check `no_lost_write` for a kind of data.
    #[must_use]
    pub fn no_lost_write(data: Data) -> Self {
        Self::new(Guarantee::NoLostWrite, move |recorded| {
            outcome::no_lost_write(data, recorded.history, recorded.events)
        })
    }

    pub(crate) fn decide(&self, recorded: &RunRecord<'_>) -> Result<Verdict, UnknownReason> {
        (self.decide)(recorded)
    }
}
