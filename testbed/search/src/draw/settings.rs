//! The cluster and the workload of a seed.

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use testbed::seed::one_of;
use testbed::spec::scenario::{Dimension, Expectation, Random, Scenario, Transport};
use testbed::workload::limits::PROGRESS;
use testbed::workload::settings::{Setting, Values};

use super::episode::{Recipe, State};
use crate::survey::Survey;

/// The requests that suit the faults of a seed.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Traffic {
    /// Few. They cost most of the time of a run, and between failovers they even out the
    /// differences between the nodes.
    Sparse,
    /// On many keys, so that a lost write is not overwritten.
    Spread,
    /// The same with mostly writes, and few outside the surges that fill the log.
    Filling,
    /// Many at once, on few keys.
    Contended,
}

impl Traffic {
    pub(super) fn of(recipe: &Recipe, rng: &mut StdRng) -> Self {
        match recipe.state {
            _ if recipe.is_storm() && rng.random_ratio(5, 6) => Self::Sparse,
            // Few failovers meet a request at just the wrong step, so there must be many of both.
            _ if recipe.repeats_failover() => Self::Contended,
            State::Behind | State::CatchingUp | State::Compaction => Self::Filling,
            State::Contention => Self::Contended,
            State::Serving | State::Failover | State::Action(_) if rng.random_ratio(2, 5) => {
                Self::Contended
            }
            _ => Self::Spread,
        }
    }
}

/// Draws the settings of the workload that `vary` names, in the order in which it names them.
pub(super) fn draw(
    scenario: &mut Scenario,
    limits: &Random,
    survey: &Survey,
    traffic: Traffic,
    rng: &mut StdRng,
) {
    for varied in &limits.vary {
        match varied {
            Dimension::Nodes | Dimension::Duration => {} // They are drawn before and after this.
            Dimension::Latency => latency(scenario, rng),
            Dimension::Rate => rate(scenario, traffic, rng),
            Dimension::Contention => {
                contention(scenario, traffic, rng);
                mix(scenario, survey, traffic, rng);
            }
            Dimension::Values => values(scenario, rng),
        }
    }

    // With few operations, or many on one key, every `cas` of a correct system may fail.
    if limits.vary.iter().any(|varied| matches!(varied, Dimension::Rate | Dimension::Contention)) {
        let expected = scenario.expect.entry(scenario.variant).or_default();
        expected.entry(PROGRESS).or_insert(Expectation::Any);
    }
}

/// The same for a seed that aims at the steps of an application.
pub(super) fn draw_for_steps(
    scenario: &mut Scenario,
    limits: &Random,
    survey: &Survey,
    rng: &mut StdRng,
) {
    // A late request does harm only if others overtake it on the same data.
    draw(scenario, limits, survey, Traffic::Contended, rng);

    // If all come at once, a write mostly covers that harm before a read has seen it.
    if limits.vary.contains(&Dimension::Contention) {
        scenario.workload.together = rng.random_ratio(1, 5);
        if obeys(scenario, Setting::Keys) {
            scenario.workload.keys = one_of(&[1, 1, 1, 2], rng);
        }
    }
}

/// Draws the size of the cluster, if `vary` names it.
pub(super) fn nodes(scenario: &mut Scenario, limits: &Random, rng: &mut StdRng) {
    // A smaller cluster need not survive the loss of as many nodes.
    let may_be_smaller = scenario.topology().stated_can_lose().unwrap_or(0) == 0;

    if let Some(size) = scenario.variant().sizes.choose(rng)
        && limits.vary.contains(&Dimension::Nodes)
        && !scenario.system().settings.contains_key("nodes")
        && scenario.topology().shards() == 1
        && (*size.get_ref() >= scenario.cluster.nodes || may_be_smaller)
    {
        scenario.cluster.nodes = *size.get_ref();
    }
}

fn latency(scenario: &mut Scenario, rng: &mut StdRng) {
    if scenario.profile().transport == Transport::Routed {
        let mean = one_of(&["0ms", "0ms", "1ms", "5ms"], rng);
        let parameters = &mut scenario.cluster.parameters;
        parameters.entry("latency".to_owned()).or_insert(mean.into());
        parameters.entry("latency_dist".to_owned()).or_insert("exponential".into());
    }
}

fn rate(scenario: &mut Scenario, traffic: Traffic, rng: &mut StdRng) {
    let is_cheap = scenario.cluster.nodes == 1 && scenario.workload.burst == 1;
    let workload = &mut scenario.workload;

    let factors = match traffic {
        Traffic::Sparse => &[0.125, 0.125, 0.25, 0.5],
        _ if is_cheap => &[1.0, 2.0, 2.0, 4.0],
        Traffic::Filling => &[0.25, 0.25, 0.5, 0.5],
        Traffic::Spread => &[0.5, 0.5, 1.0, 1.0],
        Traffic::Contended => &[1.0, 1.0, 2.0, 2.0],
    };
    let factor = one_of(factors, rng);
    let mut ops_per_second = workload.ops_per_second * factor;

    if let Some(min_ok) = &mut workload.stated_min_ok {
        let share = f64::min(factor * factor, 0.5);
        *min_ok = (*min_ok as f64 * share).ceil() as u64;
    }

    // A wrong answer often comes several failovers late. More clients keep up the rate meanwhile.
    if traffic == Traffic::Sparse && rng.random_ratio(3, 4) {
        let deadline =
            (3 * workload.deadline).min(workload.usual_recovery() / 3).max(workload.deadline);
        workload.availability_timeout += deadline - workload.deadline;
        workload.deadline = deadline;
        workload.clients = (2 * workload.clients).min(1000);
        ops_per_second /= 2.0;
    }

    // Bursts stay as frequent as they were, so that the faults meet them.
    if workload.burst > 1 {
        let burst = f64::from(workload.burst) * ops_per_second / workload.ops_per_second;
        workload.burst = (burst.ceil() as u32).min(1000);
    }

    // Like the limits above, this keeps the value within what a file may state.
    workload.ops_per_second = ops_per_second.clamp(0.01, 10_000.0);
}

fn contention(scenario: &mut Scenario, traffic: Traffic, rng: &mut StdRng) {
    scenario.workload.together = rng.random_bool(match traffic {
        Traffic::Contended => 0.5,
        Traffic::Spread | Traffic::Filling => 0.3,
        Traffic::Sparse => 0.0, // A failover would mostly fall between two beats.
    });

    if obeys(scenario, Setting::Keys) {
        let counts = match traffic {
            // Most anomalies of transactions take two keys, and many conflicts.
            _ if scenario.workload.kind.needs_overlap() => &[2, 3, 3, 5],
            Traffic::Contended => &[1, 1, 2, 3],
            Traffic::Sparse => &[1, 2, 4, 8],
            Traffic::Spread | Traffic::Filling => &[3, 8, 8, 16],
        };
        scenario.workload.keys = one_of(counts, rng);
    }

    // A key that is replaced soon keeps its last value, so a loss is not overwritten.
    if obeys(scenario, Setting::WritesPerKey) {
        let factor = if traffic == Traffic::Filling { 4 } else { 1 }; // Each key has final reads.
        scenario.workload.max_writes_per_key = factor * one_of(&[2, 4, 8, 16], rng);
    }

    // A client that writes to a node that is cut off waits, and sees no stale value meanwhile.
    if obeys(scenario, Setting::Readers) && traffic != Traffic::Filling && rng.random() {
        scenario.workload.readers = scenario.topology().serving_nodes().into();
        scenario.workload.clients =
            (scenario.workload.clients + scenario.workload.readers).min(1000);
    }
}

/// Makes one of the writing operations frequent, in some seeds.
fn mix(scenario: &mut Scenario, survey: &Survey, traffic: Traffic, rng: &mut StdRng) {
    if !obeys(scenario, Setting::Operations) {
        return;
    }

    let mix = &mut scenario.workload.mix;
    if survey.has_deletes && mix.delete == 0 {
        mix.delete = mix.set.div_ceil(4);
    }
    if traffic == Traffic::Filling {
        mix.get = mix.get.div_ceil(4);
    }

    let shares = [&mut mix.set, &mut mix.delete, &mut mix.cas];
    if let Some(share) = shares.into_iter().nth(rng.random_range(0..6)) {
        *share = (*share * 3).min(1000);
    }
}

fn values(scenario: &mut Scenario, rng: &mut StdRng) {
    let values =
        one_of(&[Values::Unique, Values::Edge, Values::Edge, Values::Edge, Values::Repeated], rng);
    if obeys(scenario, Setting::Values(values)) {
        scenario.workload.values = values;
    }

    // Only a record of several sectors can be torn in the middle.
    if scenario.variant().client().pads_values() && scenario.workload.value_bytes == 0 {
        scenario.workload.value_bytes = one_of(&[0, 0, 0, 600, 5_000], rng);
    }
}

fn obeys(scenario: &Scenario, setting: Setting) -> bool {
    scenario.workload.kind.obeys(setting, &scenario.client_capabilities())
}
