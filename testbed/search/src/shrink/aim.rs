//! Says what a fault has hit in terms that fit other runs, too: a role in place of a node, and a
//! kind of system call in place of a time or of the number of a call.

use std::sync::Arc;
use std::time::Duration;

use testbed::cluster::Endpoint;
use testbed::cluster::calls::CallRecord;
use testbed::fault_event::FaultEvent;
use testbed::spec::scenario::{
    Call, CallKind, End, Group, Pick, Point, ScheduledFault, Side, Start, Target,
};

use super::{Shrinker, candidates, fresh};
use crate::victims;

/// Number of calls on each side of a crash that may stand for its moment.
const NEIGHBOURS: usize = 2;

/// A call that is further from a crash has nothing to do with it.
const NEAR: Duration = Duration::from_millis(50);

impl Shrinker<'_> {
    /// Replaces the names of nodes by the roles that they had.
    pub(super) fn prefer_roles(&mut self) {
        if self.best.cluster.nodes == 1 {
            return;
        }

        let mut roles = [Pick::Leader, Pick::Follower(0)].map(Target::nodes).to_vec();
        roles.extend(
            victims::roles(&self.best).into_iter().map(|role| Target::nodes(Pick::Role(role))),
        );

        for index in 0..self.best.faults.len() {
            for named in self.best.faults[index].fault.targets() {
                let [Target::Node(_)] = named.0[..] else { continue };
                self.first_of(&roles, |shrinker, role| {
                    let replace = |group| if group == named { Group::from(*role) } else { group };
                    let mut candidate = shrinker.best.clone();
                    let scheduled = &mut candidate.faults[index];
                    *scheduled = candidates::retargeted(scheduled, replace);
                    candidate
                });
            }
        }
    }

    /// Lets the last crash wait for a kind of call that is close to its moment.
    pub(super) fn prefer_point(&mut self) {
        let beginnings = self.result.events.iter().filter_map(FaultEvent::beginning);
        let mut crashes =
            beginnings.filter(|event| fresh::is_crash(&self.best.faults[event.index].fault));
        let Some(event) = crashes.next_back() else { return };
        let index = event.index;
        let time = Duration::from_nanos(event.time);

        let crash = self.best.faults[index].clone();
        let has_kind = crash
            .point
            .as_ref()
            .is_some_and(|point| point.matching.is_some() || point.needs_connection());
        if has_kind || crash.is_loss() || !matches!(crash.start, Start::At(_)) {
            return;
        }

        let calls = &self.result.calls.made;
        let done = calls.partition_point(|made| made.time <= time);
        let is_victim = |host: Endpoint| match host {
            Endpoint::Node(id) => event.nodes().contains(&id),
            _ => {
                let mut targets = crash.fault.targets().into_iter().flat_map(|group| group.0);
                targets.any(|target| target.service() == host.service())
            }
        };
        let last = calls[..done].iter().rfind(|made| is_victim(made.host));
        let Some(host) = last.filter(|made| time - made.time < NEAR).map(|made| made.host) else {
            return;
        };

        // Only a run without the crash shows the calls that it has prevented.
        let mut spared = self.best.clone();
        spared.faults.remove(index);
        let Some((_, result)) = self.run(&Arc::new(spared), self.seed) else { return };
        let calls = &result.calls.made;

        self.first_of(landmarks(calls, done, host, time), |shrinker, (position, side)| {
            let mut candidate = shrinker.best.clone();
            candidate.faults[index] = at_call(&crash, &calls[..=position], side);
            candidate
        });
    }

    /// Lets a crash of the start-up wait for the kind of its call, and not for the number of it.
    pub(super) fn prefer_point_of_start_up(&mut self) {
        let mut candidate = self.best.clone();
        let crash = candidate.faults.iter_mut().find(|crash| crash.start == Start::StartUp);
        let Some(point) = crash.and_then(|crash| crash.point.as_mut()) else { return };
        if point.matching.is_some() || point.needs_connection() {
            return;
        }

        // A run that fails in its start-up records no calls.
        let mut spared = self.best.clone();
        spared.faults.retain(|fault| fault.start != Start::StartUp);
        let Some((_, result)) = self.run(&Arc::new(spared), self.seed) else { return };

        let counts = |made: &&CallRecord| {
            made.kind.call == point.call && point.node == Target::from(made.host).into()
        };
        let counted = result.calls.of_start_up.iter().filter(counts);
        let calls = Vec::from_iter(counted.take(point.nth as usize).cloned());
        let Some(call) = calls.get(point.nth as usize - 1) else { return };

        let nth = calls.iter().filter(|made| made.kind == call.kind).count() as u32;
        *point = Point { node: point.node.clone(), ..exact_point(&calls, point.side, nth) };
        self.attempt(&candidate);
    }
}

/// The positions of the calls of a host around a crash, each with the side that faces the crash.
/// The first `done` calls precede it. Rare kinds come first, since they mark the moment best.
fn landmarks(
    calls: &[CallRecord],
    done: usize,
    host: Endpoint,
    time: Duration,
) -> Vec<(usize, Side)> {
    // The wording of a log changes more often than a protocol does.
    let is_fit = |position: &usize| {
        calls.get(*position).is_some_and(|made| {
            made.host == host && made.kind.call != Call::Log && made.time.abs_diff(time) < NEAR
        })
    };
    let earlier = (0..done).rev().filter(is_fit).take(NEIGHBOURS).map(|at| (at, Side::After));
    let later = (done..calls.len()).filter(is_fit).take(NEIGHBOURS).map(|at| (at, Side::Before));

    let mut landmarks: Vec<_> = earlier.chain(later).collect();
    landmarks.sort_by_cached_key(|(position, _)| {
        calls.iter().filter(|made| made.kind == calls[*position].kind).count()
    });
    landmarks
}

/// A point at the kind of the last of these calls, and at no other of their kinds. The pattern of a
/// directory would also match the files in it.
fn exact_point(calls: &[CallRecord], side: Side, nth: u32) -> Point {
    let mut kind = CallKind::clone(&calls.last().expect("there is a call").kind);

    let longer = format!("{}.*", kind.pattern);
    let extends =
        |made: &CallRecord| made.kind.call == kind.call && made.kind.pattern.starts_with(&longer);
    if calls.iter().any(extends) {
        kind.pattern += "[^a-zA-Z]*$";
    }
    kind.point(side, nth)
}

/// The crash at the last of these calls. It waits from the previous call of that kind on.
fn at_call(crash: &ScheduledFault, calls: &[CallRecord], side: Side) -> ScheduledFault {
    let (call, earlier) = calls.split_last().expect("there is a call");

    // Faults begin at whole milliseconds, so the calls within one have to be counted.
    let millisecond = |made: &CallRecord| made.time.as_millis() as u64;
    let peers = call.host.with_peers();
    let alike =
        || earlier.iter().filter(|made| made.kind == call.kind && made.host.with_peers() == peers);
    let previous = alike().map(millisecond).rfind(|time| *time < millisecond(call));
    let at = previous.map_or(0, |time| time + 1);
    let nth = 1 + alike().filter(|made| millisecond(made) >= at).count() as u32;

    let host = Group::from(Target::from(call.host));
    let to_caller = |group| if group == host { Target::Caller.into() } else { group };
    ScheduledFault {
        start: Start::At(Duration::from_millis(at)),
        point: Some(Point { node: peers.into(), ..exact_point(calls, side, nth) }),
        start_by: None,
        fault: crash.fault.clone().map(to_caller),
        change: crash.change.clone(),
        end: match crash.end {
            End::Until(end) => End::For(end.saturating_sub(crash.due())),
            end => end,
        },
    }
}
