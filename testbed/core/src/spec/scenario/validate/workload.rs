//! Validates `[workload]`: the client can run it, and it obeys every stated setting.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use toml::de::DeTable;

use super::{exercise, script, trust};
use crate::problem::{Located, Problem, Span};
use crate::spec::scenario::{CountUnit, Scenario, Transport, file};
use crate::spec::system::{Builtin, Client, text};
use crate::units::HumanDuration;
use crate::workload::Judged;
use crate::workload::load::Load;
use crate::workload::settings::{
    CONVERGENCE, ClientCapabilities, Levels, Mix, Setting, USUAL_RECOVERY, Values, WorkloadSettings,
};
use crate::workload::templates::Templates;
use crate::workload::{ALL, Function, WorkloadKind};

const SECOND: Duration = Duration::from_secs(1);

/// The positions of the table and of its values in the text.
#[derive(Default)]
pub(super) struct Places {
    table: Span,
    values: BTreeMap<String, Span>,
}

impl Places {
    pub(super) fn of(file: &DeTable<'_>) -> Self {
        let Some(table) = file.get("workload") else { return Self::default() };
        let fields = table.get_ref().as_table().into_iter().flatten();
        let values = fields.map(|(name, value)| (name.get_ref().to_string(), value.span()));
        Self { table: table.span(), values: values.collect() }
    }

    /// Locates a problem at a field, or at the table if that lacks the field.
    fn at(&self, field: &str, problem: Problem) -> (Span, Problem) {
        (self.values.get(field).unwrap_or(&self.table).clone(), problem)
    }

    fn refuse<T>(&self, field: &str, why: impl Into<String>) -> Located<T> {
        Err(self.at(field, Problem::contradiction(field, why)))
    }
}

/// What the defaults of a workload depend on, outside of its table.
#[derive(Clone, Copy)]
pub(super) struct RestOfFile {
    /// Whether sections of the system's own say what the clients do.
    pub(super) has_sections: bool,
    /// Whether the run has faults, scripted or drawn.
    pub(super) gets_faults: bool,
    /// See [`is_replaced`].
    pub(super) is_replaced: bool,
}

/// Whether `--workload` replaces the workload of the scenario. It does not if it only permits the
/// file that the scenario names.
pub(super) fn is_replaced(scenario: &Scenario, written: &file::Workload) -> bool {
    let Some(kind) = &scenario.sut.workload else { return false };
    let dir = Path::new(&scenario.source).parent();
    !written.kind.as_ref().is_some_and(|name| trust::is_in_file(kind, dir, name))
}

/// Validates the workload of a scenario whose cluster is known.
pub(super) fn read(
    scenario: &Scenario,
    mut written: file::Workload,
    places: &Places,
    rest: RestOfFile,
) -> Located<WorkloadSettings> {
    if let Some(field) = written.remove_beside_script() {
        let why = "is not allowed with script, which lists every operation; remove one of them";
        return places.refuse(field, why);
    }
    let kind = runnable_kind(scenario, &written, places)?;

    // If `--workload` has replaced that of the file, the settings were meant for that one. No
    // other workload can stand in for the one that a script was written for.
    let capabilities = scenario.client_capabilities();
    let removed = written.remove_inapplicable(&kind, &capabilities).filter(|_| !rest.is_replaced);
    let lacks_script = written.script.is_some() && !kind.obeys(Setting::Operations, &capabilities);
    if let Some(field) = removed.or(lacks_script.then_some("script")) {
        let why = format!("does not apply to the workload {kind} on this system; remove it");
        return places.refuse(field, why);
    }

    let client = scenario.variant().client();
    if let Some(mix) = written.mix {
        check_mix(mix, &client.capabilities(&kind)).map_err(|problem| places.at("mix", problem))?;
    }
    if let Some(levels) = written.levels {
        check_levels(levels, client).map_err(|problem| places.at("levels", problem))?;
    }

    // Saved runs state their rate, and so keep their load.
    let mut default = WorkloadSettings { keys: kind.default_keys(), ..scenario.workload.clone() };
    if kind.needs_overlap()
        && scenario.profile().transport == Transport::Tcp
        && written.ops_per_second.is_none()
    {
        default = default.with_overlap(rest.gets_faults);
    }

    let mut workload = settings(scenario, &kind, &written, &default);
    let is_random = written.script.is_none() && !rest.has_sections;
    if let Some(steps) = &written.script {
        script::check_length(steps.len()).map_err(|problem| places.at("script", problem))?;
        workload.script = script::steps(steps, &workload, client)?;
    }

    // A command is one operation of one client, whatever the scenario was written for.
    if let Some(command) = kind.command() {
        workload.clients = command.templates.as_ref().map_or(1, Templates::sessions);
        workload.min_duration = None;
        workload.stated_min_ok = Some(workload.stated_min_ok.unwrap_or(1).min(1));
        workload.timeout = command.timeout.or(workload.timeout);

        // A saved failure without the field is from a version that has judged throughout.
        let default =
            if scenario.origin.is_some() { Judged::Throughout } else { Judged::default() };
        workload.judge = command.judge.or(workload.judge).or(Some(default));
        return Ok(workload);
    }

    // The default of `min_ok` follows from the rate, which only random operations have.
    if written.min_ok.is_none() && !is_random {
        workload.stated_min_ok = Some(0);
    }

    let most = exercise::operations_max(&workload, CountUnit::Operations);
    if workload.min_ok() > most {
        let allowed = format!("0 to {most}; the clients never do more operations");
        return Err(places.at("min_ok", Problem::range("min_ok", workload.min_ok(), allowed)));
    }
    Ok(workload)
}

/// Selects the workload, and checks that the system's client can run it.
fn runnable_kind(
    scenario: &Scenario,
    written: &file::Workload,
    places: &Places,
) -> Located<WorkloadKind> {
    let at_kind = |problem| places.at("kind", problem);
    let chosen = chosen_kind(scenario, written.kind.as_deref()).map_err(at_kind)?;
    let kind = chosen.clone().unwrap_or_else(|| scenario.workload.kind.clone());

    if scenario.profile().is_built_in && kind.file().is_some() {
        let why = "the simulator runs no programs; use your workload with `splitbrain --system kv`";
        return Err(at_kind(Problem::invalid(why)));
    }
    trust::check_workload(scenario, &kind).map_err(at_kind)?;

    // A system without a client can start. It is refused when a run needs one.
    if kind.command().is_some() || !scenario.variant().has_client() {
        return Ok(kind);
    }

    let client = scenario.variant().client();
    if client.builtin.is_none() && client.run.is_none() {
        // Nothing says which requests stdio nodes know.
        if chosen.is_none() {
            let why = "the scenario names no workload; add --workload, such as --workload lin-kv";
            return Err(at_kind(Problem::invalid(why)));
        }
        if written.value_bytes.is_some() {
            let why =
                "needs a client that pads values, and the nodes of --bin have none; remove it";
            return places.refuse("value_bytes", why);
        }
    }

    if written.value_bytes.is_some() && client.is_http() {
        let why = "needs a client that pads values, and the HTTP client does not; remove it";
        return places.refuse("value_bytes", why);
    }

    let lacking = client.lacking(&kind);
    if lacking.is_empty() {
        return Ok(kind);
    }

    let requests = lacking.join(" and ");
    let name = &scenario.system().name;
    let why = match client.builtin {
        Some(Builtin::Http) => format!(
            "{kind} needs {requests}; add {kind}.{} to [client.requests] of {name}",
            lacking[0]
        ),
        Some(_) => format!(
            "{kind} needs a request {requests} that the built-in client of {name} does not have"
        ),
        None => format!(
            "{kind} needs {requests}, which the client of {name} does not list in `operations`"
        ),
    };
    Err(at_kind(Problem::contradiction("the workload", why)))
}

/// The workload of `--workload`, or else of the scenario, or else of the system.
fn chosen_kind(scenario: &Scenario, stated: Option<&str>) -> Result<Option<WorkloadKind>, Problem> {
    // The path of a user's workload is relative to the file that names it.
    let load = |name: &str, dir: Option<&Path>| {
        WorkloadKind::load(name, dir.unwrap_or(Path::new(""))).map(Some).map_err(Problem::invalid)
    };

    if let Some(kind) = scenario.sut.workload.clone() {
        Ok(Some(kind))
    } else if let Some(name) = stated {
        load(name, Path::new(&scenario.source).parent())
    } else if let Some(name) = scenario.variant().workloads().first() {
        load(name, scenario.system().dir.as_deref())
    } else {
        Ok(None)
    }
}

/// The stated settings, and the defaults of the others. The script is empty.
fn settings(
    scenario: &Scenario,
    kind: &WorkloadKind,
    written: &file::Workload,
    default: &WorkloadSettings,
) -> WorkloadSettings {
    let deadline = written.deadline.map_or(default.deadline, |time| time.0);

    // For nodes on pipes, the defaults of two settings are parameters, which `--set` can change.
    let of_cluster = |name| u32::try_from(scenario.topology().stdio_parameter(name)?).ok();
    let txn_length = of_cluster("max_txn_length").unwrap_or(default.max_txn_length);
    let writes_per_key = of_cluster("max_writes_per_key").unwrap_or(default.max_writes_per_key);

    WorkloadSettings {
        kind: kind.clone(),
        script: Vec::new(),
        clients: written.clients.map_or(default.clients, |count| count.0),
        readers: written.readers.map_or(default.readers, |count| count.0),
        keys: written.keys.map_or(default.keys, |count| count.0),
        max_txn_length: written.max_txn_length.map_or(txn_length, |count| count.0),
        max_writes_per_key: written.max_writes_per_key.map_or(writes_per_key, |count| count.0),

        together: written.together.unwrap_or(false),
        burst: written.burst.map_or(default.burst, |count| count.0),
        values: written.values.unwrap_or(default.values),
        value_bytes: written.value_bytes.map_or(0, |size| size.0.0),
        mix: written.mix.unwrap_or_else(|| default_mix(scenario.variant().client(), kind)),
        levels: written.levels.unwrap_or(default.levels),

        duration: written.duration.map_or(default.duration, |time| time.0),
        min_duration: written.min_duration.map(|time| time.0),
        skip: written.skip.map_or(default.skip, |time| time.0),
        ops_per_second: written.ops_per_second.map_or(default.ops_per_second, |rate| rate.0),
        load: written.load.clone().unwrap_or_default(),
        deadline,
        timeout: written.timeout.map(|time| time.0),
        judge: written.judge,

        stated_min_ok: written.min_ok,
        convergence: written.convergence.map_or(default.convergence, |time| time.0),
        recovery_timeout: written
            .recovery_timeout
            .map(|time| time.0)
            .or(promised_recovery(scenario)),
        pace: written.pace.map_or(default.pace, |factor| factor.0),
        availability_timeout: written
            .availability_timeout
            .map_or_else(|| default_availability_timeout(scenario, deadline), |time| time.0),
    }
}

fn check_mix(mix: Mix, client: &ClientCapabilities) -> Result<(), Problem> {
    let Mix { get, set, delete, cas, scan } = mix;
    if get == 0 || set == 0 || get.max(set).max(delete).max(cas).max(scan) > 1000 {
        let given = format!("get {get}, set {set}, delete {delete}, cas {cas}, scan {scan}");
        let allowed = "get and set of 1 to 1000, the others of 0 to 1000 (a run without reads or \
                       writes shows nothing)";
        return Err(Problem::range("mix", given, allowed));
    }

    for (share, function) in
        [(delete, Function::DELETE), (cas, Function::CAS), (scan, Function::SCAN)]
    {
        if share > 0 && !client.has(function) {
            let why = format!(
                "has {}, which the system's client does not support; remove it",
                function.name()
            );
            return Err(Problem::contradiction("mix", why));
        }
    }
    Ok(())
}

fn default_mix(client: &Client, kind: &WorkloadKind) -> Mix {
    let capabilities = client.capabilities(kind);
    let share = |function, share| if capabilities.has(function) { share } else { 0 };

    // Maelstrom's stores have no deletes, so stdio nodes get them only on request.
    let is_of_nodes = client.builtin.is_none() && client.run.is_none();
    let delete = if is_of_nodes { 0 } else { share(Function::DELETE, 10) };
    let cas = share(Function::CAS, 20);
    Mix { get: 50, set: 40, delete, cas, scan: 0 }
}

fn check_levels(levels: Levels, client: &Client) -> Result<(), Problem> {
    if client.levels.is_none() {
        let why = "do not apply: the system's client has no read levels; remove them";
        return Err(Problem::contradiction("levels", why));
    }

    let Levels { lease, quorum, local, replica } = levels;
    if !(1..=1000).contains(&lease.max(quorum).max(local).max(replica)) {
        let given = format!("lease {lease}, quorum {quorum}, local {local}, replica {replica}");
        return Err(Problem::range("levels", given, "shares of 0 to 1000, not all 0"));
    }
    Ok(())
}

/// The system's own `recovery_timeout`. We hold our simulated store to the usual time.
fn promised_recovery(scenario: &Scenario) -> Option<Duration> {
    let stated = scenario.variant().recovery_timeout();
    stated.or(scenario.profile().is_built_in.then_some(USUAL_RECOVERY))
}

/// Default of `availability_timeout`. It covers this sequence: the failure of a leader is noticed,
/// one election fails, a client waits for the old leader until its deadline, and tries again.
#[must_use]
pub fn default_availability_timeout(scenario: &Scenario, deadline: Duration) -> Duration {
    failure_detection(scenario).unwrap_or(4 * SECOND) + deadline + 2 * SECOND
}

/// Time that the system takes to notice a failure, if its file states one.
fn failure_detection(scenario: &Scenario) -> Option<Duration> {
    let template = scenario.variant().failure_detection.as_ref()?;
    let HumanDuration(time) =
        template.render(|name| scenario.topology().parameter(name).map(text)).parse().ok()?;
    Some(time)
}

impl WorkloadSettings {
    /// The default workload for a client.
    #[must_use]
    pub fn default_of(client: &Client) -> Self {
        let first = ALL.iter().find(|kind| client.lacking(kind).is_empty()).cloned();

        Self {
            kind: first.unwrap_or(WorkloadKind::REGISTER),
            clients: 8,
            readers: 0,
            keys: 16,
            max_txn_length: 4,
            max_writes_per_key: 16,
            script: Vec::new(),
            together: false,
            burst: 1,
            values: Values::Unique,
            value_bytes: 0,
            mix: default_mix(client, &WorkloadKind::REGISTER),
            levels: client.levels.unwrap_or_default(),
            duration: Duration::from_secs(30),
            min_duration: None,
            skip: Duration::ZERO,
            ops_per_second: 2.0,
            load: Load::default(),
            deadline: Duration::from_secs(2),
            timeout: None,
            judge: None,
            stated_min_ok: Some(0),
            convergence: CONVERGENCE,
            recovery_timeout: None,
            pace: 1,
            availability_timeout: Duration::ZERO,
        }
    }
}
