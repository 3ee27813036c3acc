//! Times at which two nodes have claimed to lead one group, in a system whose protocol is unknown.
//!
//! That alone is no defect: a leader that is cut off learns late of its successor. What matters is
//! whether it has gone on serving, so each sentence says what the two have done.

use maud::{Html, html};
use serde::Serialize;

use crate::{
    claims::{ClaimSource, SAME_MOMENT_NS},
    nodes::{NodeLane, WriterSpan},
    run::Run,
};
use checker::{history::EventKind, text::counted};

/// Maximum number of overlaps that the summary names.
const NAMED_MAX: usize = 3;

/// A time in which two running nodes have claimed to lead.
#[derive(Serialize)]
pub(crate) struct Overlap {
    from: u64,
    to: u64,
    /// The node whose claim is older.
    old: u64,
    new: u64,
    /// The number of moments at which both have answered so; 0 if their claims are continuous.
    answers: usize,
}

/// One claim of a node.
#[derive(Clone, Copy)]
struct Reign<'l> {
    lane: &'l NodeLane,
    span: &'l WriterSpan,
}

impl Reign<'_> {
    /// The times at which the node has confirmed it.
    fn answers(self) -> impl Iterator<Item = u64> {
        let confirmations = self.lane.answers.iter().filter(|answer| answer.leads);
        let times = confirmations.map(|answer| answer.time);
        times.filter(move |time| (self.span.from..=self.span.to).contains(time))
    }
}

/// All overlaps, in the order of their times.
pub(crate) fn overlaps(run: &Run, lanes: &[NodeLane]) -> Vec<Overlap> {
    // Only claims name their groups. Other leaders may be those of different shards.
    if run.claims.is_empty() {
        return Vec::new();
    }

    let mut reigns = Vec::new();
    for lane in lanes {
        reigns.extend(lane.writer.iter().map(|span| Reign { lane, span }));
    }
    reigns.sort_by_key(|reign| reign.span.from);

    let mut overlaps = Vec::new();
    for (index, &old) in reigns.iter().enumerate() {
        let rivals = reigns[index + 1..]
            .iter()
            .take_while(|new| new.span.from <= old.span.to.saturating_add(SAME_MOMENT_NS))
            .filter(|new| new.lane.node != old.lane.node && new.span.shard == old.span.shard);
        for &new in rivals {
            if old.lane.answers.is_empty() {
                overlaps.extend(while_running(old, new));
            } else {
                overlaps.extend(when_asked(old, new));
            }
        }
    }
    overlaps.sort_by_key(|overlap| overlap.from);
    overlaps
}

/// The common time of two claims, without the pauses of their nodes.
fn while_running(old: Reign, new: Reign) -> Vec<Overlap> {
    let end = old.span.to.min(new.span.to);
    let mut pauses = [&old.lane.down[..], &new.lane.down, &[(end, end)]].concat();
    pauses.sort_unstable();

    let mut overlaps = Vec::new();
    let mut from = new.span.from;
    for (paused, resumed) in pauses {
        // A leader that resumes needs a moment to read of its successor.
        let to = paused.min(end);
        if to.saturating_sub(from) > SAME_MOMENT_NS {
            overlaps.push(Overlap { from, to, old: old.lane.node, new: new.lane.node, answers: 0 });
        }
        from = from.max(resumed);
    }
    overlaps
}

/// From the first to the last moment at which both nodes have answered that they lead.
fn when_asked(old: Reign, new: Reign) -> Option<Overlap> {
    let both: Vec<u64> = old
        .answers()
        .filter(|time| new.answers().any(|other| time.abs_diff(other) <= SAME_MOMENT_NS))
        .collect();
    Some(Overlap {
        from: *both.first()?,
        to: *both.last()?,
        old: old.lane.node,
        new: new.lane.node,
        answers: both.len(),
    })
}

impl Overlap {
    /// The other leader, if a node is one of the two at this time.
    pub(crate) fn rival_of(&self, node: u64, time: u64) -> Option<u64> {
        let rival = if node == self.old { self.new } else { self.old };
        let is_part = node == self.old || node == self.new;
        (is_part && self.distance(time) <= SAME_MOMENT_NS).then_some(rival)
    }

    fn distance(&self, time: u64) -> u64 {
        self.from.saturating_sub(time).max(time.saturating_sub(self.to))
    }

    fn sentence(&self, run: &Run) -> String {
        let Self { old, new, .. } = *self;
        let from = run.clock.text(self.from);
        let to = run.clock.text(self.to);
        let both = format!("n{old} and n{new} both claimed to lead");
        let claim = match self.answers {
            0 => format!("{both} from {from} to {to}."),
            1 => return format!("{both} when they were asked at {from}."),
            2 => format!("{both} when they were asked at {from} and at {to}."),
            count => format!("{both} when they were asked, {count} times from {from} to {to}."),
        };

        let period = self.from..=self.to;
        let servers: Option<Vec<u64>> = run
            .operations
            .iter()
            .filter(|operation| operation.outcome() == EventKind::Ok)
            .filter(|operation| period.contains(&operation.end))
            .map(|operation| operation.last().node)
            .collect();

        // Without the traffic, the history may name a node that has only redirected its client.
        let Some(servers) = servers.filter(|_| run.has_traffic()) else { return claim };
        let served = |node| match servers.iter().filter(|server| **server == node).count() {
            0 => "none".to_owned(),
            count => count.to_string(),
        };
        if servers.is_empty() {
            return format!("{claim} No operation succeeded in that time.");
        }
        format!(
            "{claim} Of the {} that succeeded in that time, n{old} served {} and n{new} {}.",
            counted(servers.len(), "operation"),
            served(old),
            served(new)
        )
    }
}

/// Names the overlaps that are nearest to the evidence. They are alarming only with a violation.
pub(crate) fn summary(run: &Run, lanes: &[NodeLane], is_violated: bool) -> Html {
    let times = run.times_of_evidence();
    let mut overlaps = overlaps(run, lanes);
    overlaps.sort_by_key(|overlap| times.iter().map(|time| overlap.distance(*time)).min());

    html! {
        @for overlap in overlaps.iter().take(NAMED_MAX) {
            p.overlap.cause[is_violated] { b { "Two leaders: " } (overlap.sentence(run)) }
        }
        @if overlaps.len() > NAMED_MAX {
            p.muted { "The timeline shows " (overlaps.len() - NAMED_MAX) " more." }
        }
    }
}

/// Says how the leaders in the timeline are known.
pub(crate) fn provenance(run: &Run) -> Html {
    let has = |source| run.claims.iter().any(|claim| claim.source == source);
    html! {
        @if has(ClaimSource::Log) {
            p.muted {
                "A node is drawn as a leader from the line in which it logs that, until it logs "
                "another role or its process ends."
            }
        } @else if has(ClaimSource::Event) {
            p.muted { "The leaders are those that the events of the system name." }
        } @else if !run.claims.is_empty() {
            p.muted {
                "Leaders are known only at the marks, where the probe of the role was asked"
                @if has(ClaimSource::Replay) { ", in the run or in a replay up to that time" }
                ": ◆ claims to lead, ◇ does not. A pale bar joins two claims; what happened "
                "between them was not observed."
                @if run.has_traffic() {
                    " For exact times, the system file needs a " code { "[leader_log]" }
                    " that matches the logs."
                }
            }
        }
    }
}
