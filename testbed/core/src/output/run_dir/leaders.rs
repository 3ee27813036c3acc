//! `leaders.jsonl`: which servers have claimed to lead, and when.
//!
//! A question to a server changes the rest of its run. So the file has what the run has shown by
//! itself: lines of logs, events, or the answers to the probes that its faults have needed. For a
//! page, [`ask`] adds answers from replays, each of which ends with its only question.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use checker::{Event, NodeEventKind};
use report::{CLAIMS_FILE, Claim, ClaimSource, Run};

use crate::error::Error;
use crate::interrupt;
use crate::plan::Plan;
use crate::run::backend::Backend;
use crate::run::repeat;
use crate::run::result::RunResult;
use crate::spec::scenario::Scenario;
use crate::spec::system::{LeaderLog, Role};

/// Maximum number of replays for one page.
const REPLAYS_MAX: usize = 8;
/// Number of system calls after which no further replay starts. They take a few seconds. Unlike a
/// limit on the time, this gives the same page each time.
const CALLS_MAX: u64 = 100_000;

/// The claims of a run from the best source that has any, in the order of their times.
pub(super) fn claims(scenario: &Scenario, result: &RunResult) -> Vec<Claim> {
    let system = scenario.variant();
    let of_source = |source| result.claims.iter().filter(move |claim| claim.source == source);

    let mut claims = system.leader_log.as_ref().map(|log| logged(log, result)).unwrap_or_default();
    if claims.iter().any(|claim| claim.leads) {
        claims.extend(of_source(ClaimSource::Exit));
        claims.sort_by_key(|claim| claim.time);

        // A server may name its role in every line.
        let mut roles = BTreeMap::new();
        claims.retain(|claim| {
            let role = (claim.leads, claim.term);
            roles.insert(claim.node, role) != Some(role)
        });
    } else if let Some(Role::Event(kind)) = system.roles.get("leader") {
        claims = announced(kind, scenario, result);
    } else {
        claims = of_source(ClaimSource::Probe).copied().collect();
    }

    for claim in &mut claims {
        claim.group = shard_of(scenario, claim.node);
    }
    claims
}

fn shard_of(scenario: &Scenario, node: u64) -> u32 {
    let size = scenario.cluster.nodes / scenario.topology().scope().fixed_shard_count();
    ((node - 1) / u64::from(size.max(1))) as u32
}

/// The claims in the logs of the nodes.
fn logged(log: &LeaderLog, result: &RunResult) -> Vec<Claim> {
    let mut claims = Vec::new();
    for line in result.printed.iter().filter(|line| line.node > 0) {
        let claim = |leads| Claim::new(line.time, line.node, leads, ClaimSource::Log);
        if log.follows.matches(&line.text) {
            claims.push(claim(false));
        } else if log.leads.matches(&line.text) {
            let term = log.leads.captured(&line.text).first().and_then(|term| term.parse().ok());
            claims.push(Claim { term, ..claim(true) });
        }
    }
    claims
}

/// The claims in the events of a kind, each of which names all leaders of one shard.
fn announced(wanted: &str, scenario: &Scenario, result: &RunResult) -> Vec<Claim> {
    let mut claims = Vec::new();
    for event in result.events.iter().filter(|event| event.kind.has_name(wanted)) {
        let NodeEventKind::Other { fields, .. } = &event.kind else { continue };
        let Some(leaders) = fields.get("nodes").and_then(|nodes| nodes.as_array()) else {
            continue;
        };

        let shard = fields.get("shard").and_then(|shard| shard.as_u64()).unwrap_or(0);
        for node in 1..=u64::from(scenario.cluster.nodes) {
            if u64::from(shard_of(scenario, node)) == shard {
                let leads = leaders.contains(&node.into());
                claims.push(Claim::new(event.time, node, leads, ClaimSource::Event));
            }
        }
    }
    claims
}

/// Finds out who led at the times that matter most for the page of the run in `dir`, and adds that
/// to `run` and to its file. Does nothing if logs or events tell, or if the run does not repeat.
pub(super) fn ask(
    backend: &dyn Backend,
    scenario: &Scenario,
    seed: u64,
    dir: &Path,
    run: &mut Run,
) -> Result<(), Error> {
    let mut asked = Vec::new();
    let mut calls = 0;

    while asked.len() < REPLAYS_MAX
        && !interrupt::is_requested()
        && calls < CALLS_MAX
        && let Some(time) = run.next_question(&asked)
        && let Some(replay) =
            backend.ask_leaders(&Plan::new(scenario.clone(), seed), Duration::from_nanos(time))
    {
        replay.discard_data();

        // The answers of another run would say nothing about this one.
        let recorded: Vec<Event> = repeat::recorded::lines(&dir.join("history.jsonl"));
        if !repeat::is_same_before(time, &recorded, &replay.history) {
            break;
        }

        asked.push(time);
        calls += replay.cost.all;
        let answers = replay.claims.into_iter().filter(|claim| claim.source == ClaimSource::Replay);
        run.add_claims(
            answers.map(|claim| Claim { group: shard_of(scenario, claim.node), ..claim }),
        );
    }

    if asked.is_empty() {
        return Ok(());
    }
    let path = dir.join(CLAIMS_FILE);
    super::write_lines(&path, run.claims()).map_err(|source| Error::Unwritable { path, source })
}
