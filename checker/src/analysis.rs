//! Selects the checks for a history and runs them. The command line and the report both use this.

mod doubts;
mod inference;
mod model_name;
mod reading;

use std::sync::Arc;

use serde::Serialize;

pub use self::model_name::ModelName;
use crate::{
    check::{Check, CheckResult},
    error::{Error, Invalid},
    guarantee::Guarantee,
    guarantees::{check_valid, shown_by},
    history::{History, Label},
    invariants::{Bank, Counter, Queue, Set},
    limits::Limits,
    linearizable::{Kv, Linearizable, LongestOrder, Mutex, Registers},
    maelstrom::{Promise, is_of_consumers},
    node_events::NodeEvent,
    outcome,
    transactions::{Consistency, ListAppend, RwRegister},
    value::Value,
    verdict::Verdict,
};

/// What to check.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The model; by default it is inferred from the operations.
    pub model: Option<ModelName>,
    /// The guarantees of registers. By default these are all if there are node events; otherwise
    /// linearizability if a model is given, and else all that the history can show.
    pub guarantees: Vec<Guarantee>,
    /// The level of transactions; by default, strict serializability.
    pub consistency: Option<Consistency>,
    /// Options of the model `set`. Without them, a stale element makes the verdict `unknown`.
    pub set: Option<Set>,
    /// Options of the model `bank`.
    pub bank: Bank,
    /// Options of the model `queue`. Without them, a duplicate makes the verdict `unknown`.
    pub queue: Option<Queue>,
    /// Limits of a search.
    pub limits: Limits,
    /// Where the verdicts are kept as they are reached.
    pub interim: PartialVerdicts,
}

/// The verdicts that an analysis has reached so far. Clones share them, so another thread can
/// report them if the analysis does not end within its limits.
#[derive(Clone, Debug, Default)]
pub struct PartialVerdicts {
    verdicts: Arc<parking_lot::Mutex<Vec<NamedVerdict>>>,
    /// Whether `holds` is left out, because the analysis may still turn it into `unknown`.
    omits_holds: bool,
}

impl PartialVerdicts {
    /// The verdicts of the latest analysis, in the order in which they were reached.
    pub fn verdicts(&self) -> Vec<NamedVerdict> {
        self.verdicts.lock().clone()
    }

    fn add(&self, named: &NamedVerdict) {
        if !(self.omits_holds && named.checked.verdict.holds()) {
            self.verdicts.lock().push(named.clone());
        }
    }
}

/// The verdicts on a history, and the interpretation under which they were reached.
#[derive(Clone, Debug, Serialize)]
pub struct Analysis {
    /// The model that was checked.
    pub model: ModelName,
    /// Whether the model was inferred from the operations.
    pub model_inferred: bool,
    /// Each choice among several readings of the history, and each doubt about it, as a sentence.
    pub reading: Vec<String>,
    /// The verdicts, in the order in which they are reported.
    pub verdicts: Vec<NamedVerdict>,
    /// The guarantees of registers that were left out, so that they are not mistaken for checked
    /// ones.
    pub not_checked: Vec<Guarantee>,
}

/// The result of a check, with the name of its guarantee.
#[derive(Clone, Debug, Serialize)]
pub struct NamedVerdict {
    /// Name of the guarantee, the consistency level or the model.
    pub guarantee: String,
    /// The result.
    #[serde(flatten)]
    pub checked: CheckResult,
}

impl Analysis {
    /// Checks a history. `events` are the node events, if any were recorded.
    ///
    /// # Errors
    /// If an operation or an option does not fit the model, or if the model or the keys cannot be
    /// inferred.
    pub fn new(
        history: &History,
        events: Option<&[NodeEvent]>,
        options: &Options,
    ) -> Result<Self, Error> {
        options.interim.verdicts.lock().clear();
        let Some(alternative) = history.alternative() else {
            return analyse(history, events, options);
        };

        // No verdict is certain before both readings have been checked.
        let options = &Options { interim: PartialVerdicts::default(), ..options.clone() };
        let analysis = analyse(history, events, options);
        match (analysis, analyse(&alternative, events, options)) {
            (Ok(whole), Ok(split)) if whole.words() != split.words() => Err(in_file(
                history,
                "all values are pairs, and the verdict depends on whether they are [key, value]; \
                 pass --set keys=independent or --set keys=none",
            )),
            (Err(_), Ok(split)) => Ok(split),
            (analysis, _) => analysis,
        }
    }

    /// Each verdict in one word.
    fn words(&self) -> Vec<&'static str> {
        self.verdicts.iter().map(|named| named.checked.verdict.word()).collect()
    }

    fn is_violated(&self) -> bool {
        self.verdicts.iter().any(|named| named.checked.verdict.is_violated())
    }

    /// Replaces each `holds` by `unknown`.
    fn withdraw(&mut self, reason: &str) {
        for named in self.verdicts.iter_mut().filter(|named| named.checked.verdict.holds()) {
            named.checked.verdict = Verdict::unknown(reason);
        }
    }

    fn add(&mut self, guarantee: &str, checked: CheckResult, options: &Options) {
        let named = NamedVerdict { guarantee: guarantee.to_owned(), checked };
        options.interim.add(&named);
        self.verdicts.push(named);
    }

    /// Finds the longest order of the key whose operations prove that the history is not
    /// linearizable.
    pub fn longest_order(&self, history: &History) -> Option<LongestOrder> {
        let named = self.verdicts.iter().find(|named| named.guarantee == "linearizable")?;
        let Verdict::Violated(evidence) = &named.checked.verdict else { return None };
        let (_, first) = history.invoked_at(evidence.positions().next()?)?;

        match self.model {
            model if model.is_of_registers(history) => Registers::longest_order(history, first.key),
            ModelName::Mutex => Linearizable(Mutex).longest_order(history, first.key),
            _ => Linearizable(Kv::default()).longest_order(history, first.key),
        }
    }
}

fn in_file(history: &History, problem: impl Into<String>) -> Error {
    Error::File { file: history.source.file.clone(), problem: problem.into() }
}

fn ambiguous(history: &History, one: ModelName, other: ModelName) -> Error {
    in_file(history, format!("the operations fit both {one} and {other}; pass --model"))
}

/// Checks the history, and refuses it if the verdict depends on whether an unknown field tells
/// objects apart.
fn analyse(
    history: &History,
    events: Option<&[NodeEvent]>,
    options: &Options,
) -> Result<Analysis, Error> {
    let labels = &history.source.labels;
    let silent = &Options { interim: PartialVerdicts::default(), ..options.clone() };
    let analysis =
        analyse_inferred(history, events, if labels.is_empty() { options } else { silent })?;

    // Splitting by a mere remark parts reads from their writes, and so breaks most legal histories.
    // Such a violation counts only if the field is named like a key. The key of a scan is a prefix.
    let is_suspect = |label: &&Label| {
        !history.has("scan")
            && (label.is_like_key || analysis.is_violated() && label.is_used_as_key(history))
    };
    for label in labels.iter().filter(is_suspect) {
        if let Ok(split) = analyse_inferred(&history.split_by(label), events, silent)
            && split.is_violated() != analysis.is_violated()
        {
            let problem = format!(
                "the verdict depends on whether the unknown field {} tells objects apart; if so, \
                 make it part of the field key, or else pass --set unknown_fields=ignore",
                Value::from(&*label.name).brief()
            );
            return Err(Invalid { line: label.line as usize, problem }.in_file(history.file()));
        }
    }
    Ok(analysis)
}

/// Chooses the model, and checks the history against it.
fn analyse_inferred(
    history: &History,
    events: Option<&[NodeEvent]>,
    options: &Options,
) -> Result<Analysis, Error> {
    if let Some(model) = options.model {
        return analyse_as(model, history, events, options);
    }

    let model = inference::model(history)?;
    let Some(rival) = inference::rival(history, model) else {
        return analyse_as(model, history, events, options);
    };

    // No verdict is certain before both models have been checked.
    let options = &Options { interim: PartialVerdicts::default(), ..options.clone() };
    let mut analysis = analyse_as(model, history, events, options)?;
    let Ok(other) = analyse_as(rival, history, events, options) else { return Ok(analysis) };

    if model == ModelName::PnCounter {
        if other.words() != ["holds"] && !analysis.is_violated() {
            analysis.withdraw(
                "this is shown to hold only if reads may be stale until the end; pass --model \
                 pn-counter if so, or else --model counter",
            );
        }
    } else if other.is_violated() != analysis.is_violated() {
        return Err(ambiguous(history, model, rival));
    }
    Ok(analysis)
}

/// Checks the history against a model. Nothing holds if nothing was observed.
fn analyse_as(
    model: ModelName,
    history: &History,
    events: Option<&[NodeEvent]>,
    options: &Options,
) -> Result<Analysis, Error> {
    let doubt = doubts::nothing_observed(history, model);
    let interim = PartialVerdicts { omits_holds: doubt.is_some(), ..options.interim.clone() };
    let options = &Options { interim, ..options.clone() };

    let marked = match model {
        ModelName::Broadcast | ModelName::PnCounter => history.with_inferred_final_reads(),
        _ => None,
    };
    let history = marked.as_ref().unwrap_or(history);
    validate(model, history, options)?;

    let mut analysis = run_checks(model, history, events, options)
        .map_err(|error| error.in_file(history.file()))?;
    if marked.is_some() {
        let line = "the reads after the last pause of 10 s are final, as in Maelstrom";
        analysis.reading.push(line.to_owned());
    }

    if !analysis.is_violated()
        && let Some(reason) = doubt
    {
        // The other guarantees of registers are about what the nodes have recorded.
        let has_node_events = events.is_some() && model.is_of_registers(history);
        for named in &mut analysis.verdicts {
            let needs_reads = !has_node_events || named.guarantee == Guarantee::Linearizable.name();
            if needs_reads && named.checked.verdict.holds() {
                named.checked.verdict = Verdict::unknown(reason);
            }
        }
    }
    Ok(analysis)
}

/// Refuses operations and options that the model does not have.
fn validate(model: ModelName, history: &History, options: &Options) -> Result<(), Error> {
    let is_known = |f: &str| model.functions().contains(&f);
    if let Some(foreign) = history.source.functions.iter().find(|f| !is_known(f))
        && let Some(first) = history.operations().iter().find(|operation| operation.f == *foreign)
    {
        let expected =
            format!("an operation of the model {model}: {}", model.functions().join(", "));
        return Err(first.unknown_function(&expected).in_file(history.file()));
    }

    // The checks of a broadcast know only one set.
    if model == ModelName::Broadcast && history.key_ids().count() > 1 {
        return Err(in_file(history, "the model broadcast has no keys; pass --model set"));
    }

    let level = options.consistency.unwrap_or_default();
    if let Some(ignored) = history.source.ignored.get("session")
        && level.depends_on_sessions()
    {
        return Err(ignored.clone().in_file(history.file()));
    }

    if let Some(flag) = options.misfit(model, history) {
        let problem = format!("{flag} does not apply to the model {model} here; remove it");
        return Err(in_file(history, problem));
    }
    Ok(())
}

/// Runs all checks that the model and the options ask for.
fn run_checks(
    model: ModelName,
    history: &History,
    events: Option<&[NodeEvent]>,
    options: &Options,
) -> Result<Analysis, Invalid> {
    let mut analysis = Analysis {
        model,
        model_inferred: options.model.is_none(),
        reading: reading::describe(history, model),
        verdicts: Vec::new(),
        not_checked: Vec::new(),
    };

    // A user who gives nothing but a model of registers asks for linearizability alone.
    let is_only_model =
        options.model.is_some() && options.guarantees.is_empty() && events.is_none();
    if model.is_of_registers(history) && model != ModelName::LinKv && !is_only_model {
        check_guarantees(&mut analysis, history, events, options)?;
    } else {
        check_model(&mut analysis, history, events.unwrap_or_default(), options)?;
    }

    check_run(&mut analysis, history, options)?;
    Ok(analysis)
}

/// Adds the check of the model itself, and the promises of its workload in Maelstrom.
fn check_model(
    analysis: &mut Analysis,
    history: &History,
    events: &[NodeEvent],
    options: &Options,
) -> Result<(), Invalid> {
    let model = analysis.model;

    // A loss of data is reported first.
    if let Some(data) = model.data(history)
        && options.guarantees.is_empty()
        && history.has_final_field()
    {
        let verdict = outcome::no_lost_write(data, history, events)?;
        analysis.add(Guarantee::NoLostWrite.name(), verdict.into(), options);
    }

    let consistency = options.consistency.unwrap_or_default();
    let set = options.set.unwrap_or_default();
    let queue = options.queue.unwrap_or_default();
    let check: Option<&dyn Check> = match model {
        ModelName::Kv if !model.is_of_registers(history) => Some(&Linearizable(Kv::default())),
        ModelName::Register | ModelName::CasRegister | ModelName::Kv | ModelName::LinKv => {
            Some(&Registers)
        }
        ModelName::Mutex => Some(&Linearizable(Mutex)),
        ModelName::Set => Some(&set),
        ModelName::Counter => Some(&Counter),
        ModelName::Bank => Some(&options.bank),
        ModelName::Queue => Some(&queue),
        ModelName::ListAppend => Some(&ListAppend(consistency)),
        ModelName::RwRegister => Some(&RwRegister(consistency)),
        ModelName::Echo
        | ModelName::UniqueIds
        | ModelName::Broadcast
        | ModelName::PnCounter
        | ModelName::Kafka => None,
    };

    // Maelstrom's own files have no final reads of keys, and no commits of offsets.
    let is_recorded = |promise: &&Promise| match promise {
        Promise::AnswersAgain => history.has_final_reads(),
        Promise::CommittedOffsets => !is_of_consumers(history),
        _ => true,
    };
    let promises = model.promises().iter().filter(is_recorded).map(|promise| promise as &dyn Check);

    for check in check.into_iter().chain(promises) {
        options.limits.progress.set(format!("checking {}", check.name()));
        let mut checked = check.check_within(history, &options.limits)?;
        doubts::withdraw_if_lenient(&mut checked, model, options);
        analysis.add(check.name(), checked, options);
    }
    Ok(())
}

/// Adds the other checks of a run of the test bed, so that its history gets the same verdicts here.
/// Those of a system with versions follow from its events instead.
fn check_run(analysis: &mut Analysis, history: &History, options: &Options) -> Result<(), Invalid> {
    let operations = || history.operations().iter();
    if !history.has_final_field()
        || !options.guarantees.is_empty()
        || operations().any(|operation| operation.version().is_some())
    {
        return Ok(());
    }

    let has_refusals = operations().any(|operation| operation.refusal().is_some());
    let promises: &[Promise] = match analysis.model {
        ModelName::CasRegister if has_refusals => &[Promise::TruthfulErrors],
        ModelName::ListAppend | ModelName::RwRegister => &[Promise::ReadsOwnWrites],
        _ => &[],
    };

    for promise in promises.iter().chain([&Promise::AnswersAgain]) {
        if analysis.verdicts.iter().all(|named| named.guarantee != promise.name()) {
            let checked = promise.check_within(history, &options.limits)?;
            analysis.add(promise.name(), checked, options);
        }
    }
    Ok(())
}

/// Adds the guarantees of registers.
fn check_guarantees(
    analysis: &mut Analysis,
    history: &History,
    events: Option<&[NodeEvent]>,
    options: &Options,
) -> Result<(), Invalid> {
    history.validate_registers()?;

    // Another tool may use the names of our optional fields for something else. That is an error
    // only if the user asks for a check that needs them.
    let needs_fields = |guarantee: &Guarantee| *guarantee != Guarantee::Linearizable;
    if let Some((_, ignored)) = history.source.ignored.first()
        && (events.is_some() || options.guarantees.iter().any(needs_fields))
    {
        return Err(ignored.clone());
    }

    let guarantees = if options.guarantees.is_empty() {
        default_guarantees(history, events)
    } else {
        options.guarantees.clone()
    };
    analysis.not_checked =
        Guarantee::ALL.into_iter().filter(|guarantee| !guarantees.contains(guarantee)).collect();

    let mut add = |guarantee: Guarantee, verdict: Verdict| {
        analysis.add(guarantee.name(), verdict.into(), options);
    };
    check_valid(history, events.unwrap_or_default(), &guarantees, &options.limits, &mut add);
    Ok(())
}

/// The guarantees of registers that the input can show.
fn default_guarantees(history: &History, events: Option<&[NodeEvent]>) -> Vec<Guarantee> {
    let has_only_faults = |events: &[NodeEvent]| {
        events.iter().all(|event| event.node.is_none())
            && events.iter().any(|event| event.kind.has_name("healed"))
    };
    let mut guarantees = match events {
        // The nodes of many systems record nothing. Then there are only faults and final reads.
        Some(events) if has_only_faults(events) => {
            let shown = shown_by(history);
            Guarantee::ALL
                .into_iter()
                .filter(|wanted| shown.contains(wanted) || *wanted == Guarantee::NoLostWrite)
                .collect()
        }
        Some(_) => Guarantee::ALL.to_vec(),
        None => shown_by(history),
    };

    // Final reads show a loss of data, which is reported first.
    if history.has_final_field() {
        guarantees.retain(|guarantee| *guarantee != Guarantee::NoLostWrite);
        guarantees.insert(0, Guarantee::NoLostWrite);
    }
    guarantees
}

impl Options {
    /// A flag that was given, and has no meaning for the model.
    fn misfit(&self, model: ModelName, history: &History) -> Option<&'static str> {
        let is_register = model.is_of_registers(history);
        let is_transactional = matches!(model, ModelName::ListAppend | ModelName::RwRegister);
        let has_registers = is_register || model == ModelName::RwRegister;
        let can_check = |guarantee: &Guarantee| match model {
            ModelName::LinKv => false,
            _ if is_register => true,
            ModelName::Kv | ModelName::Mutex => *guarantee == Guarantee::Linearizable,
            _ => false,
        };

        let flags = [
            ("--check", !self.guarantees.iter().all(can_check)),
            ("--set initial", !has_registers && !history.reading().initial.is_null()),
            ("--consistency", !is_transactional && self.consistency.is_some()),
            (
                "--set forbid_stale",
                model != ModelName::Set && self.set.is_some_and(|set| set.forbids_stale),
            ),
            (
                "--set forbid_duplicates",
                model != ModelName::Queue
                    && self.queue.is_some_and(|queue| queue.forbids_duplicates),
            ),
            ("--set total", model != ModelName::Bank && self.bank.total.is_some()),
            ("--set allow_negative", model != ModelName::Bank && self.bank.allows_negative),
        ];
        flags.into_iter().find_map(|(flag, is_misfit)| is_misfit.then_some(flag))
    }
}
