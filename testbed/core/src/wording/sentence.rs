//! The words for a fault, once its targets have theirs. `../wording.rs` chooses those.

use std::fmt;

use checker::text::listed;

use super::{Action, Fault, LinkConditions};
use crate::spec::scenario::endpoint::Endpoint;
use crate::spec::scenario::subject::{ALL_NODES, Subject};
use crate::spec::system::text;
use crate::units::HumanDuration;

/// The other side of a partition, unless it is named.
pub(in crate::spec::scenario) const OTHER_NODES: &str = "the other nodes";

/// What happens when the fault begins: "n1 is paused".
pub(in crate::spec::scenario) fn beginning(fault: &Fault<Subject>) -> String {
    let passive =
        |hosts: &Subject, what: &str| format!("{hosts} {} {what}", hosts.agree("is", "are"));

    match fault {
        Fault::Isolate { group, from } => {
            passive(group, &format!("cut off from {}", or(from.as_ref(), OTHER_NODES)))
        }
        Fault::Split(groups) if let [one, other] = &groups[..] => {
            format!("a partition separates {one} from {other}")
        }
        Fault::Split(groups) => {
            let parts: Vec<String> = groups.iter().map(Subject::to_string).collect();
            format!("the network splits into {} parts: {}", parts.len(), parts.join("; "))
        }
        Fault::OneWay { from, to } => {
            format!("messages from {from} to {} are lost", or(to.as_ref(), OTHER_NODES))
        }
        Fault::Bridge(bridge) => {
            format!("the network splits into two halves, and only {bridge} can reach both")
        }
        Fault::Ring(nodes) => {
            format!("{nodes} form a ring, in which each reaches only its two neighbours")
        }
        Fault::Network { conditions, from, to } => {
            format!("the network {} {}", links(from.as_ref(), to.as_ref()), effects(conditions))
        }

        Fault::PowerLoss(hosts) => format!("{hosts} {} power", hosts.agree("loses", "lose")),
        Fault::Kill(hosts) => passive(hosts, "killed"),
        Fault::Restart(hosts) => passive(hosts, "killed and restarted"),
        Fault::Stop(hosts) => passive(hosts, "asked to stop"),
        Fault::Pause(hosts) => passive(hosts, "paused"),
        Fault::Connections(hosts, fault) => fault.describe(hosts.as_ref()),
        Fault::Machine(hosts, fault) => fault.describe(hosts),
        Fault::Disk { node, fault } => fault.describe(node),
        Fault::Action(action) => performed(action),
    }
}

/// What is over when the fault ends: "the pause of n1". It does not say that n1 resumes, since
/// another fault may prevent that.
pub(in crate::spec::scenario) fn condition(fault: &Fault<Subject>) -> String {
    match fault {
        Fault::Isolate { group, .. } => format!("the isolation of {group}"),
        Fault::Split(_) | Fault::Bridge(_) | Fault::Ring(_) => "the partition".to_owned(),
        Fault::OneWay { from, to } => {
            format!("the loss of messages from {from} to {}", or(to.as_ref(), OTHER_NODES))
        }
        Fault::Network { from, to, .. } => {
            format!("the fault of the network {}", links(from.as_ref(), to.as_ref()))
        }
        Fault::PowerLoss(hosts) => format!("the power outage at {hosts}"),
        Fault::Kill(hosts) | Fault::Restart(hosts) | Fault::Stop(hosts) => {
            format!("the downtime of {hosts}")
        }
        Fault::Pause(hosts) => format!("the pause of {hosts}"),
        Fault::Connections(hosts, fault) => fault.condition(hosts.as_ref()),
        Fault::Machine(hosts, fault) => format!("{} {hosts}", fault.condition()),
        Fault::Disk { node, .. } => format!("the disk fault on {node}"),
        Fault::Action(Action { name, target: Some(hosts), .. }) => {
            format!("the action `{name}` on {hosts}")
        }
        Fault::Action(Action { name, .. }) => format!("the action `{name}`"),
    }
}

fn or(hosts: Option<&Subject>, default: &str) -> String {
    hosts.map_or(default.to_owned(), Subject::to_string)
}

fn links(from: Option<&Subject>, to: Option<&Subject>) -> String {
    let from = or(from, ALL_NODES);
    let to = or(to, ALL_NODES);
    if from == to { format!("between {from}") } else { format!("from {from} to {to}") }
}

/// What a network does to messages: "loses 5% of the messages and duplicates 1%".
fn effects(conditions: &LinkConditions) -> String {
    let LinkConditions {
        loss,
        duplicate,
        reorder,
        reorder_delay,
        delay,
        bandwidth,
        queue,
        late_copy,
    } = *conditions;
    let by_up_to = |most| format!(" by up to {}", HumanDuration(most));

    let mut parts = Vec::new();
    for (verb, rate, most) in [
        ("loses", loss, None),
        ("duplicates", duplicate, None),
        ("reorders", reorder, reorder_delay),
    ] {
        if rate > 0.0 {
            // Without rounding, 0.07 would be 7.000000000000001%.
            let percent = (rate * 1e8).round() / 1e6;
            let of = if parts.is_empty() { " of the messages" } else { "" };
            parts.push(format!("{verb} {percent}%{of}{}", most.map(by_up_to).unwrap_or_default()));
        }
    }

    if !delay.is_zero() {
        parts.push(format!("delays each message{}", by_up_to(delay)));
    }
    if let Some(bandwidth) = bandwidth {
        let queue = queue.map(|queue| format!(" with a queue of {}", HumanDuration(queue)));
        parts.push(format!("is limited to {bandwidth}/s{}", queue.unwrap_or_default()));
    }
    if let Some(delay) = late_copy {
        parts.push(format!("delivers a copy of each message {} later", HumanDuration(delay)));
    }
    listed(parts)
}

fn performed(Action { name, rule, target, argument }: &Action<Subject>) -> String {
    let argument = argument.as_ref().map(text);
    if let Some(title) = &rule.title {
        // A title is written for one node.
        let value = target.as_ref().map(|hosts| hosts.one_by_one("each")).or(argument);
        return title.render(|_| value.clone());
    }

    match (target, argument) {
        (Some(hosts), _) => format!("the action `{name}` runs on {hosts}"),
        (None, Some(argument)) => format!("the action `{name}` runs with `{argument}`"),
        (None, None) => format!("the action `{name}` runs"),
    }
}

impl fmt::Display for Fault<Endpoint> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&beginning(&self.clone().map(Subject::from)))
    }
}

impl fmt::Display for Action<Endpoint> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Fault::Action(self.clone()).fmt(f)
    }
}
