//! The traffic of a run in words.
//!
//! A storm that multiplies soon exceeds a limit, which ends the run. Messages that merely go back
//! and forth without a pause only make it slow. A correct system may do that, as a token ring does,
//! so such a storm is named in the lines of progress, and changes no verdict.

use testbed::cluster::Endpoint;
use testbed::problem::listed;
use world::Flow;

/// Number of flows that are named.
const FLOWS_SHOWN: usize = 3;

/// Messages a second on one link that may be the reason why a run is slow.
const NOTABLE_RATE: u64 = 200;

/// A sleep takes at least 1 ms, so a sender at this rate does not pause between its messages.
const STORM_RATE: u64 = 1500;

/// Messages on one link that each message of a client can explain.
const PER_REQUEST_MAX: u64 = 20;

/// Names the first of some flows, which are sorted by their rates.
pub(crate) fn busiest(flows: &[Flow]) -> String {
    let major = flows.iter().filter(|flow| 10 * flow.per_second >= flows[0].per_second);
    let named =
        major.map(|Flow { from, to, per_second }| format!("{per_second} from {from} to {to}"));
    format!("messages a second: {}", listed(named.take(FLOWS_SHOWN)))
}

/// The end of a line of progress. Empty if there is little traffic.
pub(crate) fn remark(flows: &[Flow]) -> String {
    let clients = Endpoint::Clients.to_string();
    let requests: u64 =
        flows.iter().filter(|flow| flow.from == clients).map(|flow| flow.per_second).sum();

    let highest = flows.first().map_or(0, |flow| flow.per_second);
    if highest >= STORM_RATE.max(PER_REQUEST_MAX * requests) {
        format!(
            "; a storm of messages slows it down ({}). Look for a reply to a reply, or a retry \
             without a pause",
            busiest(flows)
        )
    } else if highest >= NOTABLE_RATE {
        format!("; {}", busiest(flows))
    } else {
        String::new()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use world::Flows;

    use super::*;

    /// The remark after some seconds in which n1 and the clients send at these rates.
    fn remark_at(of_node: u32, of_clients: u32) -> String {
        let mut flows = Flows::default();
        for tick in 0..30_000 {
            for (from, rate) in [(Endpoint::Node(1), of_node), (Endpoint::Clients, of_clients)] {
                if tick % (10_000 / rate) == 0 {
                    flows.count(from, Endpoint::Node(2), tick * Duration::from_micros(100));
                }
            }
        }
        remark(&flows.recent(Duration::from_secs(3), |host| host.to_string()))
    }

    #[test]
    fn only_traffic_that_neither_timers_nor_clients_explain_is_a_storm() {
        assert!(remark_at(2500, 10).contains("storm"));
        assert!(remark_at(2500, 10).contains("2500 from n1 to n2"));

        assert!(!remark_at(1000, 10).contains("storm"));
        assert!(!remark_at(5000, 1000).contains("storm"));
        assert_eq!(remark_at(50, 10), "");
    }
}
