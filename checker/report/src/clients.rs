//! Lanes of the clients in the timeline.

use std::collections::BTreeMap;

use super::run::Recorded;

/// Maximum number of clients that have a lane of their own.
const OWN_LANES_MAX: usize = 32;

/// Lanes of the clients. Operations of one lane rarely overlap.
pub(crate) struct Lanes {
    /// Name of each lane.
    pub(crate) names: Vec<String>,
    /// Lane of each operation.
    pub(crate) of: Vec<u32>,
}

impl Lanes {
    /// Gives each client a lane. If there are many clients, one that begins later takes the lane of
    /// one that is done: a process of Jepsen ends with each unknown outcome, and a new one
    /// continues.
    pub(crate) fn new(operations: &[Recorded]) -> Self {
        // First and last operation of each client.
        let mut clients: BTreeMap<(bool, u64), (usize, usize)> = BTreeMap::new();
        let client = |operation: &Recorded| match operation.invoke.session {
            Some(session) => (true, session),
            None => (false, operation.invoke.process),
        };
        for (index, operation) in operations.iter().enumerate() {
            let known = clients.entry(client(operation));
            known.or_insert((index, index)).1 = index;
        }
        let shares = clients.len() > OWN_LANES_MAX;
        let mut by_start: Vec<_> = clients.into_iter().collect();
        if shares {
            by_start.sort_by_key(|(_, (first, _))| *first);
        }
        let mut names: Vec<String> = Vec::new();
        let mut ends: Vec<u64> = Vec::new();
        let mut lanes = BTreeMap::new();
        for (client, (first, last)) in by_start {
            let (start, end) = (operations[first].start, operations[last].end);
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
        let of = operations.iter().map(|operation| lanes[&client(operation)]);
        Self { of: of.collect(), names }
    }
}
