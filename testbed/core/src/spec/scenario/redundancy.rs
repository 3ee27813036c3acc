//! How many nodes a system can lose for good, while the others keep all its promises.

use checker::Consistency;
use checker::outcome::Data;

use super::{Scenario, ScheduledFault};
use crate::spec::system::CAN_LOSE;

impl Scenario {
    /// Number of nodes of each group or shard that may be lost for good.
    #[must_use]
    pub fn can_lose(&self) -> u16 {
        if self.templates().is_some() {
            return 0; // Their last command relies on the end of all faults.
        }

        let members = if self.has_groups() { self.cluster.nodes / 2 } else { self.members() };
        let all_but_one = members.saturating_sub(1);
        if let Some(stated) = self.stated_can_lose() {
            return stated.min(all_but_one);
        }

        // Nodes of different kinds are no replicas of each other.
        if self.may_acknowledge_alone() || !self.variant().kinds.is_empty() {
            return 0;
        }

        // A whole quorum must be left, and a member of each earlier one.
        let quorums = self.variant().sharding.iter().flat_map(|sharding| &sharding.quorums);
        quorums
            .filter_map(|name| self.small_number(name.get_ref()))
            .map(|quorum| members.saturating_sub(quorum).min(quorum.saturating_sub(1)))
            .fold(all_but_one / 2, u16::min)
    }

    /// The value of `--set`, of the scenario or of the system file.
    pub fn stated_can_lose(&self) -> Option<u16> {
        let of_file = self.variant().can_lose.as_ref().map(|count| *count.get_ref());
        self.small_number(CAN_LOSE).or(of_file)
    }

    /// What to say of a failure with a loss, if the user has never claimed to survive one.
    pub fn hint_of_loss(&self) -> Option<&'static str> {
        let has_loss = self.faults.iter().any(ScheduledFault::is_loss);
        (has_loss && self.stated_can_lose().is_none()).then_some(
            "a node was lost for good; if the system need not survive that, add --set can_lose=0",
        )
    }

    fn small_number(&self, parameter: &str) -> Option<u16> {
        self.parameter(parameter)?.as_integer()?.try_into().ok()
    }

    /// Whether the workload lets a node acknowledge a write before any other node has it.
    fn may_acknowledge_alone(&self) -> bool {
        let kind = &self.workload.kind;
        let is_exercise = !self.profile().has_system_file;

        // Maelstrom's exercises allow one owner for each log, and ask that transactions of weak
        // levels commit during a partition. Brokers and databases replicate both.
        match kind.data() {
            Data::Logs => is_exercise,
            Data::Lists | Data::TxnRegisters => {
                is_exercise && Consistency::Causal.implies(self.claims().level)
            }
            _ => kind.is_eventual(),
        }
    }
}
