//! Flags that select the exploration: a preset, and changes to it.

use std::path::PathBuf;
use std::thread::available_parallelism;
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Parser, ValueEnum, value_parser};
use kv_core::Fencing;

use crate::bounds::{Bounds, Budget, fencing_named};
use crate::checked_system::Goal;
use crate::error::Error;
use crate::exploration::{Order, Plan};
use crate::ghost::Property;
use crate::resharding::Limits;

/// Flags that select an exploration.
#[derive(Debug, Args)]
pub(super) struct Flags {
    /// Start from this preset; the other flags override it.
    #[arg(long, value_enum, default_value = "quick")]
    preset: Preset,
    /// Select the fencing mode of the protocol; the unfenced one, `none`, loses writes.
    #[arg(long, value_name = "MODE", value_parser = fencing(), default_value = "epoch")]
    fencing: Fencing,
    /// Set the number of voters N, 1 to 5.
    #[arg(long, value_name = "COUNT")]
    voters: Option<u8>,
    /// Set the write quorum Q: the voters that must have a write before it is acknowledged.
    #[arg(long, value_name = "Q")]
    quorum: Option<u8>,
    /// Limit the clients' writes, each with its own value, 0 to 9.
    #[arg(long, value_name = "COUNT")]
    writes: Option<u8>,
    /// Limit the epochs; each election and each rollback takes one.
    #[arg(long, value_name = "COUNT")]
    epochs: Option<u8>,
    /// Limit the members that crash and restart.
    #[arg(long, value_name = "COUNT")]
    crashes: Option<u8>,
    /// Limit the members that crash and restart on an empty disk, or on an older copy (R40).
    #[arg(long, value_name = "COUNT")]
    replaced_disks: Option<u8>,
    /// Limit the sessions that the coordination service ends.
    #[arg(long, value_name = "COUNT")]
    lost_sessions: Option<u8>,
    /// Limit the rollbacks that writers request (R9).
    #[arg(long, value_name = "COUNT")]
    rollbacks: Option<u8>,
    /// Limit the times that a writer steps down (R17).
    #[arg(long, value_name = "COUNT")]
    releases: Option<u8>,
    /// Limit the elections that members consider after a backoff, based on earlier observations.
    #[arg(long, value_name = "COUNT")]
    retries: Option<u8>,
    /// Limit the steps whose writes to the disk are not synced at once.
    #[arg(long, value_name = "COUNT")]
    slow_syncs: Option<u8>,
    /// Limit the `quorum` reads that take time; reads that take no time are checked in every state.
    #[arg(long, value_name = "COUNT")]
    reads: Option<u8>,
    /// Limit the writes that are compare-and-sets.
    #[arg(long, value_name = "COUNT")]
    conditions: Option<u8>,
    /// Allow a session to end before its lease.
    #[arg(long)]
    bad_clocks: bool,
    /// Check only this property, and stop when it is violated; may be repeated.
    #[arg(long = "property", value_name = "NAME")]
    properties: Vec<Property>,
    /// Keep equivalent states apart.
    #[arg(long)]
    no_reduction: bool,
    /// Keep states apart that differ only in the names of the members.
    #[arg(long)]
    no_symmetry: bool,
    /// Set the number of threads [default: one per core; one under `none`, where a violation is
    /// near].
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u16).range(1..=1024))]
    threads: Option<u16>,
    /// Stop after this time: 90s, 10m, 2h.
    #[arg(long, value_name = "TIME", value_parser = time)]
    timeout: Option<Duration>,
}

/// Limits of the model of resharding.
#[derive(Debug, Args)]
pub(super) struct ReshardFlags {
    /// Limit the clients' writes; every second one is a delete.
    #[arg(long, value_name = "COUNT", default_value_t = 2)]
    writes: u8,
    /// Limit the migrations that begin.
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    migrations: u8,
    /// Limit the elections of both shards together.
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    elections: u8,
    /// Limit the imports that start over.
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    restarts: u8,
    /// Limit how often the coordination service loses all records.
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    losses: u8,
    /// Set the number of threads [default: one per core].
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u16).range(1..=1024))]
    threads: Option<u16>,
}

/// The limits that flags of `cargo model reshard` set.
pub fn limits(flags: &str) -> Result<Limits, clap::Error> {
    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        flags: ReshardFlags,
    }
    let words = ["reshard"].into_iter().chain(flags.split_whitespace());
    Ok(Command::try_parse_from(words)?.flags.limits())
}

impl ReshardFlags {
    pub(super) fn limits(&self) -> Limits {
        Limits {
            writes: self.writes,
            migrations: self.migrations,
            elections: self.elections,
            restarts: self.restarts,
            losses: self.losses,
        }
    }

    pub(super) fn threads(&self) -> usize {
        let per_core = || available_parallelism().map_or(1, usize::from);
        self.threads.map_or_else(per_core, usize::from)
    }
}

/// Flags of the playground.
#[derive(Debug, Args)]
pub(super) struct PlayFlags {
    /// Select the fencing mode of the protocol; the unfenced one, `none`, loses writes.
    #[arg(long, value_name = "MODE", value_parser = fencing(), default_value = "none")]
    pub(super) fencing: Fencing,
    /// Set the number of voters N, 1 to 5.
    #[arg(long, value_name = "COUNT", default_value_t = Bounds::QUICK.voters)]
    pub(super) voters: u8,
    /// Set the write quorum Q.
    #[arg(long, value_name = "Q", default_value_t = Bounds::QUICK.quorum)]
    pub(super) quorum: u8,
    /// Open this trace, which `cargo model check --trace` or the playground has written.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["fencing", "voters", "quorum"])]
    pub(super) trace: Option<PathBuf>,
    /// Listen on this port of 127.0.0.1; 0 is any free port.
    #[arg(long, value_name = "PORT", default_value_t = 3000)]
    pub(super) port: u16,
    /// Print the address, and open no browser.
    #[arg(long)]
    pub(super) no_browser: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Preset {
    /// The bounds of CI: three voters, Q = 2, two writes, three epochs, a lost session, a crash, a
    /// rollback.
    Quick,
    /// The bounds of `quick` with a second lost session, then with a second crash, then with four
    /// voters and Q = 2 and Q = 3.
    Deep,
}

fn fencing() -> impl TypedValueParser<Value = Fencing> {
    let modes = [Fencing::Epoch, Fencing::None];
    let names = PossibleValuesParser::new(modes.map(Fencing::name));
    names.map(|name| fencing_named(&name).unwrap_or(Fencing::Epoch))
}

/// The bounds that flags of `cargo model check` set.
pub fn bounds(flags: &str) -> Result<Bounds, clap::Error> {
    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        flags: Flags,
    }
    let words = ["check"].into_iter().chain(flags.split_whitespace());
    let command = Command::try_parse_from(words)?;
    Ok(command.flags.over(Bounds::QUICK))
}

impl Flags {
    /// Explorations to run, one after the other.
    pub(super) fn plans(&self) -> Result<Vec<Plan>, Error> {
        let presets = match self.preset {
            Preset::Quick => vec![Bounds::QUICK],
            Preset::Deep => Bounds::DEEP.to_vec(),
        };
        let mut plans: Vec<Plan> = Vec::new();
        for preset in presets {
            let bounds = self.over(preset);
            bounds.check()?;
            if plans.iter().all(|known| known.bounds != bounds) {
                plans.push(self.plan(bounds));
            }
        }
        Ok(plans)
    }

    /// Whether every milestone must be reached. That holds only for an unchanged preset whose
    /// properties must hold.
    pub(super) fn demands_all(&self) -> bool {
        let is_preset = self.over(Bounds::QUICK) == Bounds::QUICK;
        is_preset && self.fencing == Fencing::Epoch
    }

    fn over(&self, preset: Bounds) -> Bounds {
        let budget = preset.budget;
        Bounds {
            voters: self.voters.unwrap_or(preset.voters),
            quorum: self.quorum.unwrap_or(preset.quorum),
            fencing: self.fencing,
            epochs: self.epochs.unwrap_or(preset.epochs),
            budget: Budget {
                writes: self.writes.unwrap_or(budget.writes),
                crashes: self.crashes.unwrap_or(budget.crashes),
                replaced_disks: self.replaced_disks.unwrap_or(budget.replaced_disks),
                lost_sessions: self.lost_sessions.unwrap_or(budget.lost_sessions),
                rollbacks: self.rollbacks.unwrap_or(budget.rollbacks),
                releases: self.releases.unwrap_or(budget.releases),
                retries: self.retries.unwrap_or(budget.retries),
                slow_syncs: self.slow_syncs.unwrap_or(budget.slow_syncs),
                reads: self.reads.unwrap_or(budget.reads),
                conditions: self.conditions.unwrap_or(budget.conditions),
            },
            reduces: preset.reduces && !self.no_reduction,
            symmetric: preset.symmetric && !self.no_symmetry,
            bad_clocks: preset.bad_clocks || self.bad_clocks,
        }
    }

    fn plan(&self, bounds: Bounds) -> Plan {
        let all = || Property::ALL.to_vec();
        let cores = available_parallelism().map_or(1, std::num::NonZero::get);
        let (goal, order, threads) = match bounds.fencing {
            Fencing::Epoch => (Goal::Any(all()), Order::DepthFirst, cores),
            Fencing::None => {
                let goal = Goal::Each(vec![Property::NoLostWrite]);
                (goal, Order::BreadthFirst, 1)
            }
        };
        let (properties, goal) = if self.properties.is_empty() {
            (all(), goal)
        } else {
            (self.properties.clone(), Goal::Each(self.properties.clone()))
        };
        Plan {
            bounds,
            properties,
            goal,
            order,
            threads: self.threads.map_or(threads, usize::from),
            timeout: self.timeout,
        }
    }
}

/// Parses a time with its unit; the default unit is the second.
fn time(text: &str) -> Result<Duration, &'static str> {
    let digits = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let unit = match &text[digits.len()..] {
        "" | "s" => Some(1),
        "m" => Some(60),
        "h" => Some(3600),
        _ => None,
    };
    let count = digits.parse::<u64>().ok().filter(|count| *count > 0);
    let seconds = count.zip(unit).and_then(|(count, unit)| count.checked_mul(unit));
    seconds.map(Duration::from_secs).ok_or("write a time as 90s, 10m or 2h")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_units() {
        assert_eq!(time("90s").unwrap(), Duration::from_secs(90));
        assert_eq!(time("90").unwrap(), Duration::from_secs(90));
        assert_eq!(time("10m").unwrap(), Duration::from_secs(600));
        assert_eq!(time("2h").unwrap(), Duration::from_secs(7200));
        for bad in ["", "s", "0s", "-1s", "1.5h", "10 m", "3d", "99999999999999999999h"] {
            assert!(time(bad).is_err(), "{bad}");
        }
    }
}
