//! How many nodes a system can lose for good, while the others keep all its promises.

use checker::Consistency;
use checker::outcome::Data;

use super::Scenario;

impl Scenario {
    /// Number of nodes of each shard that may be lost for good.
    #[must_use]
    pub fn can_lose(&self) -> u16 {
        if self.templates().is_some() {
            return 0; // Their last command relies on the end of all faults.
        }

        let topology = self.topology();
        let members = topology.members();
        let all_but_one = members.saturating_sub(1);
        if let Some(stated) = topology.stated_can_lose() {
            return stated.min(all_but_one);
        }

        // Nodes of different kinds are no replicas of each other.
        if may_acknowledge_alone(self) || !self.variant().kinds.is_empty() {
            return 0;
        }

        // A whole quorum must be left, and a member of each earlier one.
        let quorums = self.variant().sharding.iter().flat_map(|sharding| &sharding.quorums);
        quorums
            .filter_map(|name| topology.count(name.get_ref()))
            .map(|quorum| members.saturating_sub(quorum).min(quorum.saturating_sub(1)))
            .fold(all_but_one / 2, u16::min)
    }
}

/// Whether the workload lets a node acknowledge a write before any other node has it.
fn may_acknowledge_alone(scenario: &Scenario) -> bool {
    let kind = &scenario.workload.kind;
    let is_exercise = !scenario.profile().has_system_file;

    // Maelstrom's exercises allow one owner for each log, and ask that transactions of weak
    // levels commit during a partition. Brokers and databases replicate both.
    match kind.data() {
        Data::Logs => is_exercise,
        Data::Lists | Data::TxnRegisters => {
            is_exercise && Consistency::Causal.implies(scenario.promises().level())
        }
        _ => kind.is_eventual(),
    }
}
