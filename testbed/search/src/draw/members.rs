//! The members of a replicated service that a drawn fault hits.
//!
//! Faults are drawn for a service as a whole. But it fails over only if some members are left, so
//! most faults are narrowed to a few, and some move to the links between the members.

use rand::RngExt as _;
use rand::rngs::StdRng;
use testbed::seed::{one_of, stream};
use testbed::spec::scenario::{Fault, Group, Part, PartId, Pick, Scenario, ScheduledFault, Target};

/// Share of the faults of a service's links that hit those between its members.
const INTERNAL_SHARE: f64 = 0.5;

/// Narrows the faults that aim at a whole replicated service.
pub(super) fn aim(faults: &mut [ScheduledFault], scenario: &Scenario, seed: u64) {
    let mut rng = stream(seed, "members", 0);
    for service in
        scenario.topology().scope().all_services().iter().filter(|part| part.hosts.len() > 1)
    {
        for scheduled in &mut *faults {
            if scheduled.fault.targets().contains(&Target::from(service).into()) {
                narrow(scheduled, service, &mut rng);
            }
        }
    }
}

fn narrow(scheduled: &mut ScheduledFault, service: &Part<'_>, rng: &mut StdRng) {
    let whole = Group::from(Target::from(service));
    let one = Group::from(one_member(service, rng));
    let majority = Group::from(Target::Of(PartId::Service(service.name), Pick::Majority));

    let kind = scheduled.fault.kind();
    let may_divide =
        service.included().is_none_or(|inner| inner.variant.tolerates(kind.name(), Target::ALL));
    let is_internal = may_divide && rng.random_bool(INTERNAL_SHARE);
    let with_hit = |hit: &Group| {
        scheduled.fault.clone().map(|group| if group == whole { hit.clone() } else { group })
    };

    let fault = match scheduled.fault {
        // The nodes may still reach a leader that has lost its peers.
        Fault::Isolate { .. } if is_internal => {
            Fault::Isolate { group: one.clone(), from: rng.random_bool(0.7).then(|| whole.clone()) }
        }
        Fault::OneWay { .. } if is_internal => {
            Fault::OneWay { from: one.clone(), to: Some(whole.clone()) }
        }
        Fault::Network { conditions, .. } if is_internal => {
            Fault::Network { conditions, from: Some(one.clone()), to: Some(whole.clone()) }
        }

        Fault::Disk { .. } | Fault::Action(_) => with_hit(&one),
        Fault::Kill(_)
        | Fault::PowerLoss(_)
        | Fault::Restart(_)
        | Fault::Stop(_)
        | Fault::Pause(_)
        | Fault::Machine(..) => with_hit(one_of(&[&one, &one, &one, &one, &majority, &whole], rng)),

        // Nothing says which member a node uses, so a fault of their links keeps all of them.
        _ => return,
    };

    if let Some(point) = scheduled.point.as_mut().filter(|point| point.node == whole) {
        point.node = fault.targets().swap_remove(0);
    }
    scheduled.fault = fault;
}

/// One member. The leader gets about half of the draws.
fn one_member(service: &Part<'_>, rng: &mut StdRng) -> Target {
    let any = Target::Of(service.id(), Pick::Any);
    let Some(inner) = service.included() else { return any };
    let shard = rng.random_range(0..inner.shards());
    let has_followers = service.hosts.len() > inner.shards().into();

    let mut picks = vec![any];
    for role in Pick::roles(service.section) {
        let weight = match role {
            Pick::Leader => 2,
            Pick::Follower(_) => usize::from(has_followers),
            _ => 1,
        };
        let target = Target::Of(PartId::in_service(service.name, shard), role);
        picks.extend(std::iter::repeat_n(target, weight));
    }
    one_of(&picks, rng)
}
