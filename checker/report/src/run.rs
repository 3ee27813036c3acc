//! Reads a run: the history, and the files next to it, as far as they exist and are valid.

use std::{fs, io::Read, path::Path};

use serde::{Deserialize, de::DeserializeOwned};

use crate::{
    bisection::{self, Bisection},
    claims::{CLAIMS_FILE, Claim},
    clock::Clock,
    serving::ClientTraffic,
    shortened,
};
use checker::{
    analysis::{Analysis, NamedVerdict, Options},
    check::CheckResult,
    error::Error,
    format::OnInvalid,
    history::{Access, Event, EventKind, History, Position, Reading},
    messages::{LogLine, Message},
    node_events::{self, NodeEvent, Transition},
    text::quoted,
    value::Value,
    verdict::Verdict,
};

/// Recorded run with its verdicts.
pub struct Run {
    pub(crate) history: History,
    pub(crate) operations: Vec<RecordedOperation>,
    pub(crate) events: Vec<NodeEvent>,
    pub(crate) clock: Clock,
    /// `None` if the input is invalid.
    pub(crate) analysis: Option<Analysis>,
    /// The verdicts of the runner, if no analysis can reach them.
    told: Vec<NamedVerdict>,
    /// Longest order of a key that is not linearizable.
    pub(crate) order: Option<Order>,
    /// Messages between the nodes, if they were recorded.
    pub(crate) messages: Option<Vec<Message>>,
    /// What was observed of the leaders of servers, in the order of the times.
    pub(crate) claims: Vec<Claim>,
    /// What the nodes have printed, in the order of the times.
    pub(crate) printed: Vec<LogLine>,
    pub(crate) about: Metadata,
    /// Whether this is a run of a system that records no shards, so that its protocol is unknown.
    pub(crate) has_unknown_protocol: bool,
    /// When the failure became inevitable, if that was searched for.
    pub(crate) bisection: Option<Bisection>,
    /// The file with the stacks.
    pub(crate) stacks: Option<String>,
    /// The scenario file.
    pub(crate) scenario: Option<String>,
    /// The path of the history, as the report shows it.
    pub(crate) path: String,
    /// The flags with which the history was checked, each after a space.
    pub(crate) flags: String,
    /// Reasons why the run cannot be checked.
    pub(crate) errors: Vec<String>,
}

/// Operation with its events as they were recorded.
pub(crate) struct RecordedOperation {
    pub(crate) access: Access,
    pub(crate) invoke: Event,
    pub(crate) completion: Option<Event>,
    pub(crate) start: u64,
    /// End of the operation; without a completion, its start.
    pub(crate) end: u64,
}

/// Longest order that explains the results of a key. Operations are given by their index.
pub(crate) struct Order {
    /// `None` if the history has no keys.
    pub(crate) key: Option<String>,
    pub(crate) placed: Vec<u32>,
    pub(crate) misfit: u32,
}

/// Description of a run: what the report uses of `verdict.json`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    pub(crate) scenario: Option<String>,
    pub(crate) title: Option<String>,
    pub(crate) system: Option<String>,
    pub(crate) variant: Option<String>,
    /// The kind of each node, from n1 on, if the system has several.
    pub(crate) kinds: Vec<String>,
    /// Whether the run has failed in such a way that it shows no guarantee to hold.
    pub(crate) inconclusive: bool,
    /// The judge's outcome, such as `known_failure`.
    pub(crate) outcome: Option<String>,
    /// Whether the workload has checks of its own, so that only the runner has verdicts.
    pub(crate) own_checks: bool,
    /// Whether `messages.jsonl` has the traffic of the network.
    has_traffic: bool,
    /// The time at which the run was stopped before its end.
    pub(crate) stopped_at: Option<String>,
    pub(crate) seed: Option<u64>,
    pub(crate) failures: Vec<String>,
    /// The symptoms that do not count.
    pub(crate) excused: Vec<crate::excuses::Excused>,
    /// The command that reproduces the result. It replays the run only if that is repeatable.
    pub(crate) replay: Option<String>,
    /// The command that searches for a smaller scenario.
    pub(crate) shrink: Option<String>,
    /// The runner's counts of the operations, if they differ from those of the history.
    pub(crate) counts: Option<Counts>,
    /// Lines of statistics.
    pub(crate) statistics: Vec<String>,
    /// The checks that the system need not pass.
    #[serde(skip)]
    pub(crate) not_promised: Vec<String>,
    guarantees: Vec<RunnerVerdict>,
}

impl Metadata {
    /// Whether the seed repeats the run. The runner offers to shrink exactly those runs; the others
    /// can only be checked again.
    pub(crate) fn is_repeatable(&self) -> bool {
        self.shrink.is_some()
    }
}

/// Numbers of operations by outcome.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Counts {
    pub(crate) ok: usize,
    pub(crate) fail: usize,
    pub(crate) info: usize,
}

/// A verdict of the runner.
#[derive(Deserialize)]
struct RunnerVerdict {
    guarantee: String,
    #[serde(default)]
    expected: String,
    #[serde(flatten)]
    verdict: Verdict,
}

impl Run {
    /// Reads a history and the files next to it, and checks the run. `events` replaces
    /// `events.jsonl`.
    ///
    /// Invalid events are left out and reported on the page.
    ///
    /// # Errors
    /// If the history or the given file of events cannot be read.
    pub fn read(
        path: &Path,
        events: Option<&Path>,
        reading: &Reading,
        options: &Options,
    ) -> Result<Self, Error> {
        let events = match events.map(Path::to_owned).or_else(|| node_events::beside(path)) {
            Some(path) => Some((read(&path)?, path.display().to_string())),
            None => None,
        };
        let events = events.as_ref().map(|(bytes, name)| (&**bytes, &**name));
        let mut run =
            Self::parse(&*read(path)?, &path.display().to_string(), events, reading, options)?;

        let verdict = fs::read(path.with_file_name("verdict.json")).unwrap_or_default();
        run.about = serde_json::from_slice(&verdict).unwrap_or_default();
        let is_shard_record =
            |event: &NodeEvent| matches!(event.kind.node_event(), Some(Transition::ShardRecord(_)));
        run.has_unknown_protocol =
            run.about.scenario.is_some() && !run.events.iter().any(is_shard_record);

        // Another history in the directory of a run has not got the verdicts of that run.
        let is_of_run = path.file_stem().is_some_and(|stem| stem == "history");
        run.follow_runner(is_of_run, options);

        // Of other messages than traffic, only the diagram of a failure needs any.
        let has_evidence = |named: &NamedVerdict| {
            named.checked.verdict.is_violated() || !named.checked.anomalies.is_empty()
        };
        let has_failed = run.verdicts().iter().any(has_evidence) || !run.about.failures.is_empty();
        if (has_failed || run.about.has_traffic)
            && let Ok(bytes) = fs::read(path.with_file_name("messages.jsonl"))
        {
            run.messages = Some(valid_lines(&bytes));
        }
        if is_of_run && run.has_unknown_protocol && run.clock.is_time {
            run.find_serving_nodes();

            // Nodes that report their roles themselves need no observer.
            let is_report =
                |event: &NodeEvent| event.node.is_some() && event.kind.has_name("leader");
            if !run.events.iter().any(is_report) {
                let claims = fs::read(path.with_file_name(CLAIMS_FILE)).unwrap_or_default();
                run.add_claims(valid_lines(&claims));
            }
        }

        run.printed =
            valid_lines(&fs::read(path.with_file_name("stderr.jsonl")).unwrap_or_default());

        // A finding has both files, and records the run of the smaller one.
        let text = |name| fs::read_to_string(path.with_file_name(name)).ok();
        run.scenario = text("shrunk.toml").or_else(|| text("scenario.toml"));
        if is_of_run && let Ok(bytes) = fs::read(path.with_file_name(bisection::FILE)) {
            run.bisection = serde_json::from_slice(&bytes).ok();
        }
        run.stacks = text(crate::STACKS);
        Ok(run)
    }

    /// Replaces the node of each operation by the one that its client has really used.
    fn find_serving_nodes(&mut self) {
        let traffic = ClientTraffic::new(self.messages.as_deref().unwrap_or_default());
        for RecordedOperation { invoke, completion, .. } in &mut self.operations {
            if let (Some(session), Some(last)) = (invoke.session, completion) {
                last.node = traffic.serving_node(session, invoke.time..=last.time, last.node);
            }
        }
    }

    /// Whether the messages are what servers and their clients have written to the network.
    pub(crate) fn has_traffic(&self) -> bool {
        self.about.has_traffic && self.messages.is_some() && self.clock.is_time
    }

    /// What was observed of the leaders of servers, in the order of the times.
    pub fn claims(&self) -> &[Claim] {
        &self.claims
    }

    /// Adds observations of leaders.
    pub fn add_claims(&mut self, claims: impl IntoIterator<Item = Claim>) {
        self.claims.extend(claims);
        self.claims.sort_by_key(|claim| claim.time);
    }

    /// Makes the verdicts agree with `verdict.json`. `is_of_run` tells whether this is the history
    /// that the runner has checked.
    fn follow_runner(&mut self, is_of_run: bool, options: &Options) {
        let has_own_checks = is_of_run && self.about.own_checks;

        // Without its final reads and logs, a part of a run would get wrong verdicts.
        if self.about.stopped_at.is_some() || has_own_checks {
            self.analysis = None;
            self.order = None;
            self.errors.clear();
        }

        let told = std::mem::take(&mut self.about.guarantees);
        if is_of_run && !told.is_empty() {
            self.about.not_promised = told
                .iter()
                .filter(|verdict| verdict.expected == "any")
                .map(|verdict| verdict.guarantee.clone())
                .collect();
            if let Some(analysis) = &mut self.analysis {
                adopt(analysis, told, options);
            } else if has_own_checks {
                let named = |told: RunnerVerdict| NamedVerdict {
                    guarantee: told.guarantee,
                    checked: told.verdict.into(),
                };
                self.told = told.into_iter().map(named).collect();
            }
        }

        if self.about.inconclusive
            && let Some(analysis) = &mut self.analysis
        {
            for named in &mut analysis.verdicts {
                if named.checked.verdict.holds() {
                    named.checked.verdict = Verdict::unknown("the run failed");
                }
            }
        }
    }

    /// Parses and checks a history, and the events of the nodes if there are any. Both come with
    /// their names for errors.
    ///
    /// # Errors
    /// If the history cannot be read.
    pub fn parse(
        history: impl Read,
        file: &str,
        events: Option<(&[u8], &str)>,
        reading: &Reading,
        options: &Options,
    ) -> Result<Self, Error> {
        let (history, error) = History::parse_valid(history, file, reading, OnInvalid::Skip)?;
        let mut errors: Vec<Error> = error.into_iter().collect();
        let events = events.map(|(bytes, name)| {
            node_events::parse(bytes, name).unwrap_or_else(|error| {
                errors.push(error);
                valid_lines(bytes)
            })
        });

        // The valid part of a damaged file gets a timeline, but no verdict.
        let mut analysis = None;
        if errors.is_empty() {
            match Analysis::new(&history, events.as_deref(), options) {
                Ok(analyzed) => analysis = Some(analyzed),
                Err(error) => errors.push(error),
            }
        }

        let clock = Clock::new(&history, events.is_some());
        let operations = history.operations().iter().map(|operation| {
            let (invoke, completion) = history.events(operation);
            let start = clock.of(operation.invocation());
            let end = operation.completion().map_or(start, |mark| clock.of(mark).max(start));
            RecordedOperation { access: operation.access(), invoke, completion, start, end }
        });

        Ok(Self {
            operations: operations.collect(),
            events: events.unwrap_or_default(),
            clock,
            order: analysis.as_ref().and_then(|analysis| order(&history, analysis)),
            analysis,
            told: Vec::new(),
            history,
            messages: None,
            claims: Vec::new(),
            printed: Vec::new(),
            about: Metadata::default(),
            has_unknown_protocol: false,
            bisection: None,
            stacks: None,
            scenario: None,
            path: file.to_owned(),
            flags: String::new(),
            errors: errors.iter().map(Error::to_string).collect(),
        })
    }

    /// Sets the flags that the report adds to the commands it suggests, so that they reach the same
    /// verdicts.
    #[must_use]
    pub fn with_flags(self, flags: &[String]) -> Self {
        Self { flags: flags.iter().map(|flag| format!(" {}", quoted(flag))).collect(), ..self }
    }

    /// Sets the path by which the report refers to the history.
    #[must_use]
    pub fn with_path(self, path: &Path) -> Self {
        Self { path: path.display().to_string(), ..self }
    }

    /// Reasons why the run cannot be checked, each as one line.
    pub fn errors(&self) -> &[String] {
        &self.errors
    }

    pub(crate) fn verdicts(&self) -> &[NamedVerdict] {
        self.analysis.as_ref().map_or(&self.told, |analysis| &analysis.verdicts)
    }

    /// The lines of stderr that are nearest to some times, in their order.
    pub(crate) fn printed_near(
        &self,
        times: &[u64],
        count: usize,
        is_wanted: impl Fn(&LogLine) -> bool,
    ) -> Vec<&LogLine> {
        let mut lines: Vec<_> =
            self.printed.iter().enumerate().filter(|(_, line)| is_wanted(line)).collect();
        // Of two lines at the same distance, the later one is kept.
        lines.sort_by_cached_key(|(index, line)| {
            (times.iter().map(|time| time.abs_diff(line.time)).min(), usize::MAX - index)
        });
        lines.truncate(count);

        lines.sort_by_key(|(index, _)| *index);
        lines.into_iter().map(|(_, line)| line).collect()
    }

    /// Times of the operations that prove violations. Without any, the end of the run.
    pub(crate) fn times_of_evidence(&self) -> Vec<u64> {
        let evidence = self.verdicts().iter().filter_map(|named| match &named.checked.verdict {
            Verdict::Violated(evidence) => Some(evidence),
            _ => None,
        });
        let times: Vec<u64> = evidence
            .flat_map(|evidence| evidence.positions())
            .filter_map(|position| self.invoked_at(position))
            .flat_map(|(_, operation)| [operation.start, operation.end])
            .take(64)
            .collect();
        if times.is_empty() { vec![u64::MAX] } else { times }
    }

    /// Whether the operations are the reads and writes of registers.
    pub(crate) fn is_of_registers(&self) -> bool {
        self.analysis.as_ref().is_some_and(|analysis| analysis.model.is_of_registers(&self.history))
    }

    /// The operation that was invoked at a position of the history, and its index.
    pub(crate) fn invoked_at(&self, position: Position) -> Option<(u32, &RecordedOperation)> {
        let (index, _) = self.history.invoked_at(position)?;
        Some((index as u32, &self.operations[index]))
    }

    /// Time of the last event.
    pub(crate) fn end(&self) -> u64 {
        let operations = self.operations.iter().map(|operation| operation.end);
        let events = self.events.iter().map(|event| self.clock.of_node(event));
        let nemesis = self.history.nemesis().iter().map(|event| self.clock.of(event.mark));
        let claims = self.claims.last().map(|claim| claim.time);
        operations.chain(events).chain(nemesis).chain(claims).max().unwrap_or(0)
    }
}

/// Replaces the verdicts with those of the runner, so that the page agrees with the terminal. The
/// analysis adds its anomalies and notes, and the checks that only `options` ask for.
fn adopt(analysis: &mut Analysis, told: Vec<RunnerVerdict>, options: &Options) {
    let mut own = std::mem::take(&mut analysis.verdicts);
    for RunnerVerdict { guarantee, verdict, .. } in told {
        let same = own.iter().position(|named| named.guarantee == guarantee);
        let checked = match same.map(|index| own.remove(index).checked) {
            Some(checked) if checked.verdict.word() == verdict.word() => {
                CheckResult { verdict, ..checked }
            }
            _ => verdict.into(),
        };
        analysis.verdicts.push(NamedVerdict { guarantee, checked });
    }

    let is_asked_for = |named: &NamedVerdict| {
        options.consistency.is_some_and(|level| level.name() == named.guarantee)
            || options.guarantees.iter().any(|guarantee| guarantee.name() == named.guarantee)
    };
    analysis.verdicts.extend(own.into_iter().filter(is_asked_for));
}

impl RecordedOperation {
    pub(crate) fn outcome(&self) -> EventKind {
        match self.completion.as_ref().map(|completion| completion.kind) {
            None | Some(EventKind::Invoke) => EventKind::Info,
            Some(kind) => kind,
        }
    }

    /// The last event that is known of the operation.
    pub(crate) fn last(&self) -> &Event {
        self.completion.as_ref().unwrap_or(&self.invoke)
    }

    /// Name of the client: its session, or else its process.
    pub(crate) fn client(&self) -> String {
        match self.invoke.session.or(self.last().session) {
            Some(session) => format!("client {session}"),
            None => format!("process {}", self.invoke.process),
        }
    }

    /// The key; empty if the history has none.
    pub(crate) fn key(&self) -> String {
        shortened(self.invoke.key.as_deref().unwrap_or_default())
    }

    /// The operation without its key: `read 1`.
    pub(crate) fn call(&self) -> String {
        format!("{} {}", shortened(&self.invoke.f), self.value()).trim_end().to_owned()
    }

    /// The written or returned value; empty if there is none.
    pub(crate) fn value(&self) -> String {
        let text = |value: &Value| match value {
            Value::Null => "nothing".to_owned(),
            Value::String(text) if !text.is_empty() => shortened(text),
            value => shortened(&value.to_string()),
        };

        let output = (self.outcome() == EventKind::Ok).then_some(&self.last().value);
        match (self.access, output) {
            (Access::Delete, _) | (Access::Read, None) => String::new(),
            (Access::Read, Some(output)) => text(output),
            (_, Some(output)) if &*self.invoke.f == "txn" => text(output),
            (Access::Other, Some(output)) if self.invoke.value.is_null() && !output.is_null() => {
                text(output)
            }
            (Access::Other, _) if self.invoke.value.is_null() => String::new(),
            (Access::Other, Some(output)) if !output.is_null() && *output != self.invoke.value => {
                format!("{} → {}", text(&self.invoke.value), text(output))
            }
            _ => text(&self.invoke.value),
        }
    }
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    fs::read(path).map_err(|reason| Error::Unreadable { path: path.to_owned(), reason })
}

/// Finds the longest order of the key whose operations prove that the history is not linearizable.
fn order(history: &History, analysis: &Analysis) -> Option<Order> {
    let longest = analysis.longest_order(history)?;
    let index = |position| history.invoked_at(position).map(|(index, _)| index as u32);
    let (_, misfit) = history.invoked_at(longest.misfit)?;
    let key = history.key(misfit);

    Some(Order {
        key: (!key.is_null()).then(|| shortened(&key.name())),
        placed: longest.placed.into_iter().filter_map(index).collect(),
        misfit: index(longest.misfit)?,
    })
}

/// Content of the valid lines of a file.
fn valid_lines<T: DeserializeOwned>(bytes: &[u8]) -> Vec<T> {
    bytes
        .split(|byte| *byte == b'\n')
        .filter_map(|line| serde_json::from_slice(line).ok())
        .collect()
}
