//! Validates `[workload]`: the client can run it, it obeys every stated setting, and each value is
//! within its bounds.

use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use toml::Spanned;

use super::{exercise, script, trust};
use crate::problem::{Located, Problem, Span, contradiction, out_of_range};
use crate::spec::scenario::{CountUnit, Scenario, Transport, file};
use crate::spec::system::{Builtin, Client, text};
use crate::units::{ByteSize, HumanDuration};
use crate::workload::Judged;
use crate::workload::load::{FACTOR_MAX, Load, LoadChange};
use crate::workload::settings::{
    CONVERGENCE, ClientCapabilities, Levels, Mix, PACE_MAX, Setting, USUAL_RECOVERY, Values,
    WorkloadSettings,
};
use crate::workload::templates::Templates;
use crate::workload::{ALL, Function, WorkloadKind};

const MILLISECOND: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
pub(super) const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_hours(24);

/// Maximum size of a value.
const VALUE_BYTES_MAX: ByteSize = ByteSize(1 << 20);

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
pub(super) fn is_replaced(scenario: &Scenario, written: Option<&Spanned<file::Workload>>) -> bool {
    let Some(kind) = &scenario.sut.workload else { return false };
    let stated = written.and_then(|table| table.get_ref().kind.as_ref());
    let dir = Path::new(&scenario.source).parent();
    !stated.is_some_and(|name| trust::is_in_file(kind, dir, name.get_ref()))
}

/// Validates the workload of a scenario whose cluster is known.
pub(super) fn read(
    scenario: &Scenario,
    written: Option<Spanned<file::Workload>>,
    rest: RestOfFile,
) -> Located<WorkloadSettings> {
    let table_at = written.as_ref().map_or(0..0, Spanned::span);
    let mut written = written.map(Spanned::into_inner).unwrap_or_default();
    script::check_alone(&written)?;

    let kind = runnable_kind(scenario, &written, &table_at)?;
    refuse_other_settings(scenario, &kind, &mut written, rest.is_replaced)?;

    // Saved runs state their rate, and so keep their load.
    let mut default = WorkloadSettings { keys: kind.default_keys(), ..scenario.workload.clone() };
    if kind.needs_overlap()
        && scenario.profile().transport == Transport::Tcp
        && written.ops_per_second.is_none()
    {
        default = default.with_overlap(rest.gets_faults);
    }

    let mut workload = settings(scenario, &kind, &written, &default)?;
    let is_random = written.script.is_none() && !rest.has_sections;
    workload.script = script::steps(written.script, &workload, scenario.variant().client())?;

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
        let problem = Problem::range("min_ok", workload.min_ok(), allowed);
        return Err((written.min_ok.as_ref().map_or(table_at, Spanned::span), problem));
    }
    Ok(workload)
}

/// Selects the workload, and checks that the system's client can run it.
fn runnable_kind(
    scenario: &Scenario,
    written: &file::Workload,
    table_at: &Span,
) -> Located<WorkloadKind> {
    let chosen = chosen_kind(scenario, written.kind.as_ref())?;
    let kind = chosen.clone().unwrap_or_else(|| scenario.workload.kind.clone());
    let kind_at = written.kind.as_ref().map_or(table_at.clone(), Spanned::span);

    if scenario.profile().is_built_in && kind.file().is_some() {
        let why = "the simulator runs no programs; use your workload with `splitbrain --system kv`";
        return Err((kind_at, Problem::invalid(why)));
    }
    trust::check_workload(scenario, &kind).map_err(|problem| (kind_at.clone(), problem))?;

    // A system without a client can start. It is refused when a run needs one.
    if kind.command().is_some() || !scenario.variant().has_client() {
        return Ok(kind);
    }

    let client = scenario.variant().client();
    if client.builtin.is_none() && client.run.is_none() {
        // Nothing says which requests stdio nodes know.
        if chosen.is_none() {
            let why = "the scenario names no workload; add --workload, such as --workload lin-kv";
            return Err((kind_at, Problem::invalid(why)));
        }
        if let Some(size) = &written.value_bytes {
            let why =
                "needs a client that pads values, and the nodes of --bin have none; remove it";
            return Err(contradiction(size, "value_bytes", why));
        }
    }

    if let Some(size) = written.value_bytes.as_ref().filter(|_| client.is_http()) {
        let why = "needs a client that pads values, and the HTTP client does not; remove it";
        return Err(contradiction(size, "value_bytes", why));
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
    Err((kind_at, Problem::contradiction("the workload", why)))
}

/// The workload of `--workload`, or else of the scenario, or else of the system.
fn chosen_kind(
    scenario: &Scenario,
    stated: Option<&Spanned<String>>,
) -> Located<Option<WorkloadKind>> {
    // The path of a user's workload is relative to the file that names it.
    let load = |name: &str, dir: Option<&Path>, span| {
        WorkloadKind::load(name, dir.unwrap_or(Path::new("")))
            .map(Some)
            .map_err(|error| (span, Problem::invalid(error)))
    };

    if let Some(kind) = scenario.sut.workload.clone() {
        Ok(Some(kind))
    } else if let Some(name) = stated {
        load(name.get_ref(), Path::new(&scenario.source).parent(), name.span())
    } else if let Some(name) = scenario.variant().workloads().first() {
        load(name, scenario.system().dir.as_deref(), 0..0)
    } else {
        Ok(None)
    }
}

/// Refuses the settings that the workload would not obey. If `--workload` has replaced the one of
/// the file, they were meant for that one, and are removed.
fn refuse_other_settings(
    scenario: &Scenario,
    kind: &WorkloadKind,
    written: &mut file::Workload,
    is_replaced: bool,
) -> Located<()> {
    fn take_unless<T>(is_obeyed: bool, field: &mut Option<Spanned<T>>) -> Option<Span> {
        field.take_if(|_| !is_obeyed).map(|value| value.span())
    }

    let capabilities = scenario.client_capabilities();
    let obeys = |setting| kind.obeys(setting, &capabilities);

    // These values ask for nothing, so any workload accepts them.
    written.readers.take_if(|readers| *readers.get_ref() == 0);
    written.values.take_if(|values| *values.get_ref() == Values::Unique);
    let has_values = written.values.iter().all(|values| obeys(Setting::Values(*values.get_ref())));

    let removed = [
        ("keys", take_unless(obeys(Setting::Keys), &mut written.keys)),
        ("readers", take_unless(obeys(Setting::Readers), &mut written.readers)),
        ("mix", take_unless(obeys(Setting::Operations), &mut written.mix)),
        ("levels", take_unless(obeys(Setting::Operations), &mut written.levels)),
        ("max_txn_length", take_unless(obeys(Setting::TxnLength), &mut written.max_txn_length)),
        (
            "max_writes_per_key",
            take_unless(obeys(Setting::WritesPerKey), &mut written.max_writes_per_key),
        ),
        ("load", take_unless(kind.command().is_none(), &mut written.load)),
        ("timeout", take_unless(kind.command().is_some(), &mut written.timeout)),
        ("judge", take_unless(kind.command().is_some(), &mut written.judge)),
        ("values", take_unless(has_values, &mut written.values)),
        ("convergence", take_unless(kind.is_eventual(), &mut written.convergence)),
    ];

    let why = format!("does not apply to the workload {kind} on this system; remove it");
    for (name, span) in removed {
        if !is_replaced && let Some(span) = span {
            return Err((span, Problem::contradiction(name, why)));
        }
    }

    // No other workload can stand in for the one that a script was written for.
    if let Some(script) = &written.script
        && !obeys(Setting::Operations)
    {
        return Err(contradiction(script, "script", why));
    }
    Ok(())
}

/// The stated settings within their bounds, and the defaults of the others. The script is empty.
fn settings(
    scenario: &Scenario,
    kind: &WorkloadKind,
    written: &file::Workload,
    default: &WorkloadSettings,
) -> Located<WorkloadSettings> {
    let client = scenario.variant().client();
    let capabilities = client.capabilities(kind);
    let value_bytes = written.value_bytes.as_ref().map_or(Ok(0), value_bytes)?;
    let deadline =
        time_in(&written.deadline, "deadline", MILLISECOND..=MINUTE)?.unwrap_or(default.deadline);

    // For nodes on pipes, the defaults of two settings are parameters, which `--set` can change.
    let of_cluster = |name| u32::try_from(scenario.topology().stdio_parameter(name)?).ok();

    Ok(WorkloadSettings {
        kind: kind.clone(),
        script: Vec::new(),
        clients: number_in(&written.clients, "clients", 1..=1000)?.unwrap_or(default.clients),
        readers: number_in(&written.readers, "readers", 0..=999)?.unwrap_or(default.readers),
        keys: number_in(&written.keys, "keys", 1..=10_000)?.unwrap_or(default.keys),
        max_txn_length: number_in(&written.max_txn_length, "max_txn_length", 1..=1000)?
            .or(of_cluster("max_txn_length"))
            .unwrap_or(default.max_txn_length),
        max_writes_per_key: number_in(
            &written.max_writes_per_key,
            "max_writes_per_key",
            1..=1_000_000,
        )?
        .or(of_cluster("max_writes_per_key"))
        .unwrap_or(default.max_writes_per_key),

        together: written.together.as_ref().is_some_and(|together| *together.get_ref()),
        burst: number_in(&written.burst, "burst", 1..=1000)?.unwrap_or(default.burst),
        values: written.values.as_ref().map_or(default.values, |values| *values.get_ref()),
        value_bytes,
        mix: written
            .mix
            .as_ref()
            .map_or(Ok(default_mix(client, kind)), |given| mix(given, &capabilities))?,
        levels: written
            .levels
            .as_ref()
            .map_or(Ok(default.levels), |given| levels(given, client))?,

        duration: time_in(&written.duration, "duration", SECOND..=HOUR)?
            .unwrap_or(default.duration),
        min_duration: time_in(&written.min_duration, "min_duration", SECOND..=HOUR)?,
        skip: time_in(&written.skip, "skip", Duration::ZERO..=HOUR)?.unwrap_or(default.skip),
        ops_per_second: number_in(&written.ops_per_second, "ops_per_second", 0.0001..=10_000.0)?
            .unwrap_or(default.ops_per_second),
        load: written.load.as_ref().map_or(Ok(Load::default()), load)?,
        deadline,
        timeout: time_in(&written.timeout, "timeout", MILLISECOND..=Duration::MAX)?,
        judge: written.judge.as_ref().map(|judge| *judge.get_ref()),

        stated_min_ok: written.min_ok.as_ref().map(|least| *least.get_ref()),
        convergence: time_in(&written.convergence, "convergence", Duration::ZERO..=HOUR)?
            .unwrap_or(default.convergence),
        recovery_timeout: time_in(&written.recovery_timeout, "recovery_timeout", SECOND..=DAY)?
            .or(promised_recovery(scenario)),
        pace: number_in(&written.pace, "pace", 1..=PACE_MAX)?.unwrap_or(default.pace),
        availability_timeout: time_in(
            &written.availability_timeout,
            "availability_timeout",
            SECOND..=HOUR,
        )?
        .unwrap_or_else(|| default_availability_timeout(scenario, deadline)),
    })
}

/// Returns the value of an optional field. Fails if it is out of range.
fn number_in<T: Debug + PartialOrd + Copy>(
    given: &Option<Spanned<T>>,
    field: &str,
    range: RangeInclusive<T>,
) -> Located<Option<T>> {
    let Some(given) = given else { return Ok(None) };
    if range.contains(given.get_ref()) {
        return Ok(Some(*given.get_ref()));
    }

    Err(out_of_range(given, field, format!("{:?} to {:?}", range.start(), range.end())))
}

/// The same for a duration.
fn time_in(
    given: &Option<Spanned<HumanDuration>>,
    field: &str,
    range: RangeInclusive<Duration>,
) -> Located<Option<Duration>> {
    let Some(given) = given else { return Ok(None) };
    let HumanDuration(time) = *given.get_ref();
    if range.contains(&time) {
        return Ok(Some(time));
    }

    let allowed = format!("{} to {}", HumanDuration(*range.start()), HumanDuration(*range.end()));
    Err((given.span(), Problem::range(field, given.get_ref(), allowed)))
}

fn value_bytes(written: &Spanned<ByteSize>) -> Located<u64> {
    let size = *written.get_ref();
    if !(ByteSize(1)..=VALUE_BYTES_MAX).contains(&size) {
        let allowed = format!("1B to {VALUE_BYTES_MAX}");
        return Err((written.span(), Problem::range("value_bytes", size, allowed)));
    }
    Ok(size.0)
}

fn mix(written: &Spanned<Mix>, client: &ClientCapabilities) -> Located<Mix> {
    let Mix { get, set, delete, cas, scan } = *written.get_ref();
    if get == 0 || set == 0 || get.max(set).max(delete).max(cas).max(scan) > 1000 {
        let given = format!("get {get}, set {set}, delete {delete}, cas {cas}, scan {scan}");
        let allowed = "get and set of 1 to 1000, the others of 0 to 1000 (a run without reads or \
                       writes shows nothing)";
        return Err((written.span(), Problem::range("mix", given, allowed)));
    }

    for (share, function) in
        [(delete, Function::DELETE), (cas, Function::CAS), (scan, Function::SCAN)]
    {
        if share > 0 && !client.has(function) {
            let why = format!(
                "has {}, which the system's client does not support; remove it",
                function.name()
            );
            return Err(contradiction(written, "mix", why));
        }
    }
    Ok(*written.get_ref())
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

fn load(written: &Spanned<Vec<LoadChange>>) -> Located<Load> {
    let changes = written.get_ref();
    if !changes.is_sorted_by(|one, next| one.at < next.at) {
        return Err(contradiction(written, "load", "needs times that increase; sort its entries"));
    }

    for LoadChange { at, factor } in changes {
        if at.0 > HOUR {
            return Err((written.span(), Problem::range("at", at, "at most 1h")));
        }
        if !(0.0..=FACTOR_MAX).contains(factor) {
            let problem = Problem::range("factor", factor, format!("0 to {FACTOR_MAX}"));
            return Err((written.span(), problem));
        }
    }
    Ok(Load(changes.clone()))
}

fn levels(written: &Spanned<Levels>, client: &Client) -> Located<Levels> {
    if client.levels.is_none() {
        let why = "do not apply: the system's client has no read levels; remove them";
        return Err(contradiction(written, "levels", why));
    }

    let Levels { lease, quorum, local, replica } = *written.get_ref();
    if !(1..=1000).contains(&lease.max(quorum).max(local).max(replica)) {
        let given = format!("lease {lease}, quorum {quorum}, local {local}, replica {replica}");
        let problem = Problem::range("levels", given, "shares of 0 to 1000, not all 0");
        return Err((written.span(), problem));
    }
    Ok(*written.get_ref())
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
