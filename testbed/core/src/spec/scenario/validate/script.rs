//! Validates the script of a workload: existing clients and keys, times within the duration, one
//! operation per step.

use checker::Level;
use toml::Spanned;

use crate::problem::{Located, Problem, choices};
use crate::spec::scenario::file;
use crate::spec::system::Client;
use crate::units::HumanDuration;
use crate::workload::Function;
use crate::workload::script::{Step, level};
use crate::workload::settings::{WorkloadSettings, odd_key};

/// Maximum number of operations in a script.
const STEPS_MAX: usize = 100_000;

pub(super) fn check_length(steps: usize) -> Result<(), Problem> {
    if (1..=STEPS_MAX).contains(&steps) {
        return Ok(());
    }
    let given = format!("{steps} operations long");
    Err(Problem::range("script", given, format!("1 to {STEPS_MAX} operations")))
}

/// Validates the steps and sorts them by time.
pub(super) fn steps(
    written: &[Spanned<file::Step>],
    workload: &WorkloadSettings,
    client: &Client,
) -> Located<Vec<Step>> {
    let read = |written: &Spanned<file::Step>| {
        step(written.get_ref(), workload, client).map_err(|problem| (written.span(), problem))
    };
    let mut steps = written.iter().map(read).collect::<Located<Vec<Step>>>()?;
    steps.sort_by_key(|step| step.at);
    Ok(steps)
}

fn step(
    written: &file::Step,
    workload: &WorkloadSettings,
    client: &Client,
) -> Result<Step, Problem> {
    if written.at.0 >= workload.duration {
        let why = format!(
            "is not before the end of the workload ({}): it would never run",
            HumanDuration(workload.duration)
        );
        return Err(Problem::contradiction("at", why));
    }
    if written.client >= workload.clients {
        let allowed = format!("0 to {}", workload.clients - 1);
        return Err(Problem::range("client", written.client, allowed));
    }

    let (function, key) = operation(written)?;
    if !client.capabilities(&workload.kind).has(function) {
        let why = "is not an operation of the system's client; remove the step";
        return Err(Problem::contradiction(function.name(), why));
    }

    let number =
        key.split(|letter: char| !letter.is_ascii_digit()).find_map(|part| part.parse().ok());
    let is_known = |number: u32| {
        number < workload.keys
            && (key == format!("k{number}") || (client.odd_keys && key == odd_key(number)))
    };
    if !number.is_some_and(is_known) {
        let allowed = format!("\"k0\" to \"k{}\"", workload.keys - 1);
        return Err(Problem::range("the key", format!("{key:?}"), allowed));
    }

    let level = read_level(written, function, client)?;
    Ok(Step { at: written.at.0, client: written.client, function, key: key.to_owned(), level })
}

/// The function of a step, and its key.
fn operation(written: &file::Step) -> Result<(Function, &str), Problem> {
    match (&written.get, &written.set, &written.delete) {
        (Some(key), None, None) => Ok((Function::READ, key)),
        (None, Some(key), None) => Ok((Function::WRITE, key)),
        (None, None, Some(key)) => Ok((Function::DELETE, key)),
        (get, set, delete) => {
            let given =
                [("get", get.is_some()), ("set", set.is_some()), ("delete", delete.is_some())];
            Err(Problem::exactly_one("a step of the script", &given, "get, set, delete"))
        }
    }
}

/// The level of a step. Only a read has one, and only if the client has levels.
fn read_level(
    written: &file::Step,
    function: Function,
    client: &Client,
) -> Result<Option<Level>, Problem> {
    let is_read = function == Function::READ;
    let has_levels = client.levels.is_some();
    let Some(name) = &written.level else {
        return Ok((is_read && has_levels).then_some(Level::Lease));
    };

    if !has_levels {
        let why = "does not apply: the system's client has no read levels; remove it";
        return Err(Problem::contradiction("level", why));
    }
    if !is_read {
        let why = "applies only to reads, and this step is not a read; remove it";
        return Err(Problem::contradiction("level", why));
    }

    let allowed = || choices(name, ["lease", "quorum", "local", "replica"]);
    level(name).map(Some).ok_or_else(|| Problem::range("level", format!("{name:?}"), allowed()))
}
