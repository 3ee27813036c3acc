//! Lanes of the clients in the timeline.

use std::collections::BTreeMap;

use super::run::RecordedOperation;

/// Maximum number of clients that have a lane of their own.
const OWN_LANES_MAX: usize = 32;

/// Lanes of the clients. Operations of one lane rarely overlap.
pub(crate) struct Lanes {
    /// Name of each lane.
    pub(crate) names: Vec<String>,
    /// Lane of each operation.
    pub(crate) of: Vec<u32>,
}

/// The client of an operation. The lanes of processes come first.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum Client {
    Process(u64),
    Session(u64),
}

impl Client {
    fn of(operation: &RecordedOperation) -> Self {
        operation.invoke.session.map_or(Self::Process(operation.invoke.process), Self::Session)
    }
}

/// The indexes of the first and the last operation of a client.
struct Activity {
    first: usize,
    last: usize,
}

impl Lanes {
    /// Gives each client a lane. If there are many clients, one that begins later takes the lane of
    /// one that is done: a process of Jepsen ends with each unknown outcome, and a new one
    /// continues.
    pub(crate) fn new(operations: &[RecordedOperation]) -> Self {
        let mut clients = BTreeMap::new();
        for (index, operation) in operations.iter().enumerate() {
            let activity = clients
                .entry(Client::of(operation))
                .or_insert(Activity { first: index, last: index });
            activity.last = index;
        }

        let shares = clients.len() > OWN_LANES_MAX;
        let mut by_start: Vec<_> = clients.into_iter().collect();
        if shares {
            by_start.sort_by_key(|(_, activity)| activity.first);
        }

        let mut names: Vec<String> = Vec::new();
        let mut ends: Vec<u64> = Vec::new();
        let mut lanes = BTreeMap::new();
        for (client, Activity { first, last }) in by_start {
            let start = operations[first].start;
            let end = operations[last].end;
            let free = ends.iter().position(|end| shares && *end < start);
            let lane = free.unwrap_or(ends.len());
            if lane == ends.len() {
                names.push(operations[first].client());
                ends.push(end);
            } else {
                ends[lane] = end;
                names[lane] = format!("clients {}", lane + 1);
            }
            lanes.insert(client, lane as u32);
        }

        let of = operations.iter().map(|operation| lanes[&Client::of(operation)]).collect();
        Self { names, of }
    }
}
