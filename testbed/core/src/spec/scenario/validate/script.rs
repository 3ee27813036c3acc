//! Validates the script of a workload: existing clients and keys, times within the duration, one
//! operation per step.

use checker::Level;
use toml::Spanned;

use crate::problem::{Located, Problem, choices, contradiction, out_of_range};
use crate::spec::scenario::file;
use crate::spec::system::Client;
use crate::units::HumanDuration;
use crate::workload::Function;
use crate::workload::script::{Step, level};
use crate::workload::settings::{WorkloadSettings, odd_key};

/// Maximum number of operations in a script.
const STEPS_MAX: usize = 100_000;

/// Refuses the parameters of random operations next to a script.
pub(super) fn check_alone(written: &file::Workload) -> Located<()> {
    if written.script.is_none() {
        return Ok(());
    }

    let beside = [
        ("mix", written.mix.as_ref().map(Spanned::span)),
        ("levels", written.levels.as_ref().map(Spanned::span)),
        ("together", written.together.as_ref().map(Spanned::span)),
        ("ops_per_second", written.ops_per_second.as_ref().map(Spanned::span)),
        ("load", written.load.as_ref().map(Spanned::span)),
    ];
    for (field, span) in beside {
        if let Some(span) = span {
            let why = "is not allowed with script, which lists every operation; remove one of them";
            return Err((span, Problem::contradiction(field, why)));
        }
    }
    Ok(())
}

/// Validates the steps and sorts them by time.
pub(super) fn steps(
    written: Option<Spanned<Vec<file::Step>>>,
    workload: &WorkloadSettings,
    client: &Client,
) -> Located<Vec<Step>> {
    let Some(written) = written else {
        return Ok(Vec::new());
    };

    let span = written.span();
    let written = written.into_inner();
    if written.is_empty() || written.len() > STEPS_MAX {
        let given = format!("{} operations long", written.len());
        let problem = Problem::range("script", given, format!("1 to {STEPS_MAX} operations"));
        return Err((span, problem));
    }

    let mut steps = written
        .into_iter()
        .map(|written| step(written, workload, client))
        .collect::<Located<Vec<Step>>>()?;
    steps.sort_by_key(|step| step.at);
    Ok(steps)
}

fn step(written: file::Step, workload: &WorkloadSettings, client: &Client) -> Located<Step> {
    let at = *written.at.get_ref();
    if at.0 >= workload.duration {
        let why = format!(
            "is not before the end of the workload ({}): it would never run",
            HumanDuration(workload.duration)
        );
        return Err(contradiction(&written.at, "at", why));
    }
    if *written.client.get_ref() >= workload.clients {
        let allowed = format!("0 to {}", workload.clients - 1);
        return Err(out_of_range(&written.client, "client", allowed));
    }

    let (function, key) = operation(&written)?;
    if !client.capabilities(&workload.kind).has(function) {
        let why = "is not an operation of the system's client; remove the step";
        return Err(contradiction(key, function.name(), why));
    }

    let name = key.get_ref();
    let number =
        name.split(|letter: char| !letter.is_ascii_digit()).find_map(|part| part.parse().ok());
    let is_known = |number: u32| {
        number < workload.keys
            && (*name == format!("k{number}") || (client.odd_keys && *name == odd_key(number)))
    };
    if !number.is_some_and(is_known) {
        let allowed = format!("\"k0\" to \"k{}\"", workload.keys - 1);
        return Err(out_of_range(key, "the key", allowed));
    }

    let level = read_level(&written, function, client)?;
    Ok(Step {
        at: at.0,
        client: *written.client.get_ref(),
        function,
        key: key.get_ref().clone(),
        level,
    })
}

/// The function of a step, and its key.
fn operation(written: &file::Step) -> Located<(Function, &Spanned<String>)> {
    match (&written.get, &written.set, &written.delete) {
        (Some(key), None, None) => Ok((Function::READ, key)),
        (None, Some(key), None) => Ok((Function::WRITE, key)),
        (None, None, Some(key)) => Ok((Function::DELETE, key)),
        (get, set, delete) => {
            let given =
                [("get", get.is_some()), ("set", set.is_some()), ("delete", delete.is_some())];
            let problem = Problem::exactly_one("a step of the script", &given, "get, set, delete");
            Err((written.at.span(), problem))
        }
    }
}

/// The level of a step. Only a read has one, and only if the client has levels.
fn read_level(written: &file::Step, function: Function, client: &Client) -> Located<Option<Level>> {
    let is_read = function == Function::READ;
    let has_levels = client.levels.is_some();
    let Some(name) = &written.level else {
        return Ok((is_read && has_levels).then_some(Level::Lease));
    };

    if !has_levels {
        let why = "does not apply: the system's client has no read levels; remove it";
        return Err(contradiction(name, "level", why));
    }
    if !is_read {
        let why = "applies only to reads, and this step is not a read; remove it";
        return Err(contradiction(name, "level", why));
    }

    match level(name.get_ref()) {
        Some(level) => Ok(Some(level)),
        None => Err(out_of_range(
            name,
            "level",
            choices(name.get_ref(), ["lease", "quorum", "local", "replica"]),
        )),
    }
}
