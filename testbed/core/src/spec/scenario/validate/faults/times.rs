//! Validates the start and the end of a fault: both can happen within the workload, in this order.

use std::time::Duration;

use toml::Spanned;

use crate::name::Name;
use crate::problem::{Located, Problem, Span, contradiction};
use crate::spec::scenario::file::fault::{FaultFields, Until};
use crate::spec::scenario::validate::exercise;
use crate::spec::scenario::{
    End, Fault, PartId, Pick, Scenario, ScheduledFault, Start, Target, Trigger,
};
use crate::units::HumanDuration;
use crate::workload::settings::WorkloadSettings;

/// Reads `at`, `when` or `after`. A fault with a point needs none of them.
pub(super) fn start(scenario: &Scenario, written: &FaultFields, table_at: Span) -> Located<Start> {
    let workload = &scenario.workload;

    match (&written.at, &written.when, &written.after) {
        // The final reads test a loss, so it may come after the workload.
        (Some(at), None, None) if written.never_ends() => {
            let latest = HumanDuration(workload.duration + workload.usual_recovery());
            if *at.get_ref() > latest {
                let why =
                    format!("is after the workload and the usual time for a recovery ({latest})");
                return Err(contradiction(at, "at", why));
            }
            Ok(Start::At(at.get_ref().0))
        }
        (Some(at), None, None) if at.get_ref().0 >= workload.duration => {
            let why = format!(
                "is not before the end of the workload ({}): the fault would never fire",
                HumanDuration(workload.duration)
            );
            Err(contradiction(at, "at", why))
        }
        (Some(at), None, None) => Ok(Start::At(at.get_ref().0)),
        (None, Some(when), None) if when.get_ref() == Start::START_UP => Ok(Start::StartUp),
        (None, Some(when), None) => match trigger(scenario, when.get_ref()) {
            Ok(trigger) => Ok(Start::When(trigger)),
            Err(problem) => Err((when.span(), problem)),
        },
        (None, None, Some(after)) => match exercise::never_reached(workload, *after.get_ref()) {
            Some(why) => Err(contradiction(after, "after", format!("never comes to {why}"))),
            None => Ok(Start::After(*after.get_ref())),
        },
        (None, None, None) if written.point.is_some() => Ok(Start::At(Duration::ZERO)),
        (at, when, after) => {
            let given =
                [("at", at.is_some()), ("when", when.is_some()), ("after", after.is_some())];
            Err((table_at, Problem::exactly_one("a fault", &given, "at, when, after")))
        }
    }
}

/// Reads a trigger. Its shard must exist, and its role must be possible as a target.
fn trigger(scenario: &Scenario, text: &str) -> Result<Trigger, Problem> {
    let trigger = Trigger::parse(scenario.system(), text)?;
    Target::shard(trigger.shard.unwrap_or(0), Pick::Leader).check(scenario.topology())?;

    // The hooks check only whole faults, so they get one that targets the role.
    if let Some(role) = &trigger.rule.role {
        let kill = ScheduledFault {
            start: Start::When(trigger.clone()),
            point: None,
            change: None,
            start_by: None,
            fault: Fault::Kill(
                Target::Of(
                    trigger.shard.map_or(PartId::Nodes, PartId::Shard),
                    Pick::Role(Name::new(role)),
                )
                .into(),
            ),
            end: End::WithTheWorkload,
        };
        scenario.sut.hooks.check_fault(scenario, &kill)?;
    }
    Ok(trigger)
}

/// Returns the latest start (`start_by`), which must be after `at`.
pub(super) fn start_by(written: &FaultFields, start: &Start) -> Located<Option<Duration>> {
    let Some(start_by) = &written.start_by else {
        return Ok(None);
    };
    match start {
        Start::At(at) if start_by.get_ref().0 <= *at => {
            let why = format!("({}) is not after at ({})", start_by.get_ref(), HumanDuration(*at));
            Err(contradiction(start_by, "start_by", why))
        }
        _ => Ok(Some(start_by.get_ref().0)),
    }
}

/// Reads `until` or `for`. An instantaneous fault has neither, except that a command may have
/// `for`.
pub(super) fn end(
    scenario: &Scenario,
    written: &FaultFields,
    start: &Start,
    fault: &Fault,
) -> Located<End> {
    if fault.is_instantaneous() {
        let why = format!("is not allowed for {}, which is instantaneous; remove it", fault.kind());
        if let Some(until) = &written.until {
            return Err(contradiction(until, "until", why));
        }
        if let Some(lasting) = &written.lasting
            && !fault.is_command()
        {
            return Err(contradiction(lasting, "for", why));
        }
    }

    let workload_end = HumanDuration(scenario.workload.duration);
    match (&written.until, &written.lasting) {
        (None, None) => Ok(End::WithTheWorkload),
        (None, Some(lasting)) => end_after(lasting, start, workload_end),
        (Some(until), None) => match *until.get_ref() {
            Until::Time(end) => end_at(&Spanned::new(until.span(), end), start, workload_end),
            Until::Never => no_end(until, fault),
        },
        (Some(until), Some(_)) => {
            Err(contradiction(until, "until", "and for cannot both be given; remove one"))
        }
    }
}

/// Only a fault that silences nodes may never end.
fn no_end(until: &Spanned<Until>, fault: &Fault) -> Located<End> {
    if let Fault::Kill(group) | Fault::PowerLoss(group) | Fault::Pause(group) = fault
        && group.0.iter().all(|target| target.is_node())
    {
        return Ok(End::Never);
    }

    let why = "can be \"never\" only for a kill, a power_loss or a pause of nodes; give a time";
    Err(contradiction(until, "until", why))
}

fn end_after(
    lasting: &Spanned<HumanDuration>,
    start: &Start,
    workload_end: HumanDuration,
) -> Located<End> {
    let length = *lasting.get_ref();
    if length.0.is_zero() {
        return Err(contradiction(lasting, "for", "is zero"));
    }
    if start.earliest() + length.0 <= workload_end.0 {
        return Ok(End::For(length.0));
    }

    let from = match start {
        Start::At(at) => format!(" from {} on", HumanDuration(*at)),
        Start::When(_) | Start::After(_) | Start::StartUp => String::new(),
    };
    let why = format!(
        "({length}){from} is longer than the workload ({workload_end}), at whose end all faults \
         heal; remove it to last until then"
    );
    Err(contradiction(lasting, "for", why))
}

fn end_at(
    until: &Spanned<HumanDuration>,
    start: &Start,
    workload_end: HumanDuration,
) -> Located<End> {
    let Start::At(at) = *start else {
        let why = "needs at; give the length of a fault that an event triggers with `for`";
        return Err(contradiction(until, "until", why));
    };

    let end = *until.get_ref();
    let why = if end.0 <= at {
        format!("({end}) is not after at ({})", HumanDuration(at))
    } else if end > workload_end {
        format!("({end}) is after the end of the workload ({workload_end}), when everything heals")
    } else {
        return Ok(End::Until(end.0));
    };
    Err(contradiction(until, "until", why))
}

impl ScheduledFault {
    /// Checks that a copy taken at the start of the fault reaches the given age before the fault
    /// must end.
    ///
    /// # Errors
    /// A contradiction of `field` if it does not.
    pub fn check_age(
        &self,
        field: &str,
        age: Duration,
        workload: &WorkloadSettings,
    ) -> Result<(), Problem> {
        let over = match self.end {
            End::Until(end) => end,
            End::For(lasting) => workload.duration.saturating_sub(lasting),
            End::WithTheWorkload | End::Never => workload.duration,
        };
        if self.due() + age < over {
            return Ok(());
        }

        let age = HumanDuration(age);
        let over = HumanDuration(over);
        let why = format!(
            "({age}) is too long: the copy is that old only at {over} or later, when the node has \
             to be up again"
        );
        Err(Problem::contradiction(field, why))
    }
}
