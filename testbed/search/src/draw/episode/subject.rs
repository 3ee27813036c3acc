//! The hosts that an episode is about: what may happen to them, and what its faults call them.

use rand::RngExt as _;
use testbed::spec::scenario::{
    Action, Capability, Dimension, DiskFault, FaultKind, Pick, Scenario, Target,
};

use crate::draw::generator::Generator;
use crate::repertoire::Repertoire;
use crate::survey::{Activity, Survey};
use crate::victims;

/// The longest workload that a file may state, less some time for its quiet period.
const ROOM_MAX_MS: u64 = 2_400_000;

/// The nodes or a service.
pub(crate) struct Subject<'a> {
    pub(in crate::draw) hosts: Target,
    pub(in crate::draw) survey: &'a Survey,
    /// The kinds of faults that may come at any time.
    pub(in crate::draw) kinds: Vec<FaultKind>,
    /// The actions among them that have a `heal`.
    pub(super) lasting_actions: Vec<FaultKind>,
    /// The faults of disks among them.
    pub(in crate::draw) mild_disk_faults: Vec<DiskFault>,
    /// The faults that destroy synced data. A run has at most one.
    pub(super) data_losses: Vec<DiskFault>,
    /// Number of the members of a shard, or of the hosts of the service.
    pub(super) members: u64,
    pub(super) knows_leaders: bool,
    pub(super) is_of_application: bool,
    /// Whether the workload looks for anomalies of concurrent transactions.
    pub(super) needs_overlap: bool,
    /// Whether nodes may be lost for good.
    pub(super) may_lose: bool,
    pub(super) varies_load: bool,
    /// If the run is as long as its faults need, the time by which they must end.
    pub(in crate::draw) room_ms: Option<u64>,
    /// The factor by which the run will be stretched.
    pub(super) pace: u64,
    pub(super) capabilities: &'a [Capability],
}

impl<'a> Subject<'a> {
    /// The nodes, in a run whose workload is given.
    pub(super) fn plain(scenario: &Scenario, survey: &'a Survey, kinds: Vec<FaultKind>) -> Self {
        let mut lasting_actions = kinds.clone();
        lasting_actions.retain(|kind| match kind {
            FaultKind::Action(name) => Action::<Target>::of(scenario.system(), name).rule.has_end(),
            _ => false,
        });

        Self {
            hosts: Target::ALL,
            survey,
            kinds,
            lasting_actions,
            mild_disk_faults: Vec::new(),
            data_losses: Vec::new(),
            members: scenario.topology().members().into(),
            knows_leaders: survey.knows_leaders || scenario.variant().always_shows_leader(),
            is_of_application: victims::is_application(scenario),
            needs_overlap: scenario.workload.kind.needs_overlap(),
            may_lose: false,
            varies_load: false,
            room_ms: None,
            pace: 1,
            capabilities: &[],
        }
    }

    /// Some hosts, in a run that has no other faults than theirs.
    pub(crate) fn new(
        scenario: &Scenario,
        repertoire: &'a Repertoire,
        survey: &'a Survey,
        hosts: Target,
    ) -> Self {
        let (data_losses, mild_disk_faults): (Vec<_>, Vec<_>) = repertoire
            .disk_faults_at(scenario, hosts)
            .into_iter()
            .partition(|fault| fault.destroys_data());
        let mut kinds = repertoire.kinds_at(scenario, hosts);
        kinds.retain(|kind| *kind != FaultKind::Disk || !mild_disk_faults.is_empty());

        let varies = |dimension| repertoire.limits.vary.contains(&dimension);
        let pace = u64::from(survey.pace.max(1));
        let mut subject = Self {
            hosts,
            mild_disk_faults,
            data_losses,
            may_lose: hosts.is_node() && scenario.can_lose() > 0,
            varies_load: varies(Dimension::Rate) && scenario.workload.load.0.is_empty(),
            room_ms: varies(Dimension::Duration).then_some(ROOM_MAX_MS / pace),
            pace,
            capabilities: &repertoire.capabilities,
            ..Self::plain(scenario, survey.of(hosts), kinds)
        };

        if let Some(service) = hosts.service() {
            subject.members = scenario.topology().hosts_of(&service).len() as u64;
            subject.knows_leaders = false;
        }
        subject
    }

    /// The same hosts in a run that also has an upgrade, or the faults of others. A lost node or
    /// disk could then have had the only copy of some data.
    pub(in crate::draw) fn beside_other_faults(self) -> Self {
        Self { data_losses: Vec::new(), may_lose: false, varies_load: false, room_ms: None, ..self }
    }

    pub(in crate::draw) fn can_fail(&self) -> bool {
        !self.kinds.is_empty() || !self.data_losses.is_empty()
    }

    pub(super) fn allows(&self, kind: FaultKind) -> bool {
        self.kinds.contains(&kind)
    }

    /// A weight, if one of some kinds is allowed, and otherwise 0.
    pub(super) fn weight_with(&self, kinds: &[FaultKind], weight: u64) -> u64 {
        if kinds.iter().any(|kind| self.allows(*kind)) { weight } else { 0 }
    }

    pub(super) fn actions(&self) -> Vec<FaultKind> {
        self.kinds.iter().copied().filter(|kind| matches!(kind, FaultKind::Action(_))).collect()
    }

    /// Whether the hosts are likely to be replicas of each other.
    pub(crate) fn is_replicated(&self) -> bool {
        self.members > 1 && (self.knows_leaders || !self.is_of_application || !self.hosts.is_node())
    }

    /// Whether one of them may take over from another. It is assumed if no calls were seen.
    pub(super) fn may_fail_over(&self) -> bool {
        let survey = self.survey;
        let has_reacted =
            !survey.timeouts.is_empty() || !survey.landmarks(Activity::Failover).is_empty();
        let is_watched = self.hosts.is_node() && !survey.calls.is_empty();
        self.is_replicated() && (self.knows_leaders || has_reacted || !is_watched)
    }

    /// Whether a run may last minutes, since nobody has to wait for them.
    pub(super) fn has_time(&self) -> bool {
        self.room_ms.is_some()
            && self.varies_load
            && self.capabilities.contains(&Capability::SystemCalls)
    }
}

/// The members of one shard, by names that stay with them. A service has only a victim.
pub(super) struct Cast {
    pub(super) victim: Target,
    /// The first is the one that leads at the start, unless that is the victim.
    pub(super) others: Vec<Target>,
    /// The one that leads at the start, and whichever does when a fault begins. If the system does
    /// not say, these are guesses.
    pub(super) first_leader: Target,
    pub(super) leader: Target,
}

impl Cast {
    pub(super) fn draw(
        generator: &mut Generator<'_>,
        subject: &Subject<'_>,
        prefers_leader: bool,
    ) -> Self {
        if !subject.hosts.is_node() {
            let any = Target::ANY;
            return Self { victim: any, others: Vec::new(), first_leader: any, leader: any };
        }

        let scenario = generator.scenario;
        let shard = generator.shard();
        let size = subject.members as usize;
        let has_shards = scenario.variant().sharding.is_some() || scenario.topology().shards() > 1;
        let target =
            |pick| if has_shards { Target::shard(shard, pick) } else { Target::nodes(pick) };

        let has_roles = subject.knows_leaders
            && ((2..=Pick::FIRST.len()).contains(&size) || scenario.variant().has_moving_shards());
        let mut members: Vec<Target> = if has_roles {
            (0..size.min(Pick::FIRST.len()) as u16).map(Pick::First).map(target).collect()
        } else {
            let ids = scenario.topology().nodes().skip(usize::from(shard) * size).take(size);
            ids.map(|id| Target::Node(id as u16)).collect()
        };

        let leader = generator.translate(Target::shard(shard, Pick::Leader));
        let first_leader = if has_roles { members[0] } else { leader };
        let is_deposed = has_roles && prefers_leader && generator.rng.random();
        let place = if is_deposed { 0 } else { generator.rng.random_range(0..members.len()) };
        let victim = members.remove(place);
        Self { victim, others: members, first_leader, leader }
    }

    /// A member with another name than this one: the victim, if possible.
    pub(super) fn peer_of(&self, target: Target) -> Option<Target> {
        let other = *self.others.first()?;
        let is_victim =
            target == self.victim || (target == self.leader && self.victim == self.first_leader);
        Some(if is_victim { other } else { self.victim })
    }
}
