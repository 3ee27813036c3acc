//! Validation of a config: ranges, addresses, and dependencies between keys.

use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use kv::config::{ClusterConfig, NodeConfig, REPLICATION_FACTOR, Timing};
use kv::engine::EngineConfig;
use kv::store::StoreConfig;
use kv::units::{ByteSize, HumanDuration};
use kv::wal::WalConfig;
use kv_core::NodeId;
use kv_core::placement::{PlacementMode, Setting};
use tracing_subscriber::filter::Targets;

use super::ConfigFile;
use crate::cli::arguments;
use crate::cli::services::Location;

/// Checked values, in the form that the program uses.
#[derive(Debug)]
pub(in crate::cli) struct CheckedConfig {
    /// Directory for all data.
    pub(in crate::cli) data: PathBuf,
    pub(in crate::cli) node: NodeConfig,
    /// `None` for the embedded coordination service.
    pub(in crate::cli) service: Option<Location>,
    /// Level of the log.
    pub(in crate::cli) log: Targets,
}

const TIME_MIN: HumanDuration = HumanDuration(Duration::from_millis(1));
const TIME_MAX: HumanDuration = HumanDuration(Duration::from_secs(3600));
/// Minimum of `replace_after`: enough time for a node to restart.
const REPLACE_AFTER_MIN: Duration = Duration::from_secs(10);
const DRIFT_PPM_MAX: u32 = 500_000;
const MIB: u64 = 1024 * 1024;

/// Refuses a value that is out of range.
pub(super) fn check_range<T>(key: &str, value: T, min: T, max: T) -> anyhow::Result<()>
where
    T: Display + PartialOrd,
{
    if value < min || value > max {
        bail!("{key} is {value}; allowed: {min} to {max}");
    }
    Ok(())
}

fn check_address(key: &str, address: &str) -> anyhow::Result<()> {
    match arguments::address(address) {
        Ok(_) => Ok(()),
        Err(expected) => bail!("{key} is \"{address}\"; {expected}"),
    }
}

impl ConfigFile {
    /// Checks all values, and sets those that depend on others.
    pub(in crate::cli) fn check(&mut self) -> anyhow::Result<CheckedConfig> {
        // Derived values are written back, so that `--print-config` shows them.
        let cluster = self.checked_cluster()?;
        self.cluster.replication_factor = Some(cluster.replication_factor);
        self.cluster.write_quorum = Some(cluster.write_quorum);
        self.cluster.election_quorum = Some(cluster.election_quorum);

        let service = self.checked_coordination(cluster.replication_factor)?;
        let advertise = self.checked_addresses()?;
        self.node.advertise = Some(advertise.clone());

        if self.node.id == 0 {
            bail!("node.id is 0; allowed: a number from 1");
        }
        let data = self
            .node
            .data
            .clone()
            .context("node.data is not set; set it to the data directory (--data DIR)")?;

        self.check_storage()?;
        let timing = self.checked_timing()?;
        self.check_security()?;
        self.check_limits()?;

        let storage = &self.storage;
        let node = NodeConfig {
            id: NodeId(self.node.id),
            listen: self.node.listen.clone(),
            advertise,
            failure_domain: self.checked_failure_domain()?,
            cluster,
            timing,
            wal: WalConfig {
                segment_bytes: storage.wal_segment.0,
                preallocate_bytes: storage.wal_preallocate.0,
            },
            log_retain_bytes: storage.log_retain.0,
            engine: storage.engine.unwrap_or_default(),
            store: StoreConfig {
                checkpoint_bytes: storage.checkpoint.0,
                reserve_bytes: storage.disk_reserve.0,
                engine: EngineConfig { cache_bytes: storage.cache.0 },
                ..StoreConfig::default()
            },
            allow_kill: self.node.allow_kill,
            migration_bytes_per_second: self.cluster.migration_rate.0.max(1),
        };

        let level = &self.log.level;
        let log = crate::cli::log::parse_filter(level).ok_or_else(|| {
            anyhow!(
                "log.level is {level}; allowed: error, warn, info, debug or trace, also by module, such as `info,kv::agent=debug`"
            )
        })?;
        Ok(CheckedConfig { data, node, service, log })
    }

    fn checked_cluster(&self) -> anyhow::Result<ClusterConfig> {
        let written = &self.cluster;
        let default = if self.is_alone() { 1 } else { REPLICATION_FACTOR };
        let members = written.replication_factor.unwrap_or(default);
        let quorum = written.write_quorum.unwrap_or(ClusterConfig::majority(members));
        let shards = written.shards.unwrap_or(1);
        let fencing = written.fencing.into();
        let config = ClusterConfig::new(shards, members, quorum, written.election_quorum, fencing)
            .map_err(|error| anyhow!("cluster.{error}"))?;

        let replace_after = written.replace_after.0;
        if replace_after < REPLACE_AFTER_MIN {
            let given = written.replace_after;
            let least = HumanDuration(REPLACE_AFTER_MIN);
            bail!("cluster.replace_after is {given}; allowed: {least} or more");
        }

        // A node compares only the settings that its config states with those of an existing
        // cluster.
        let stated = [
            written.shards.map(|shards| Setting::Shards(shards.into())),
            written.replication_factor.map(Setting::ReplicationFactor),
            written.write_quorum.map(Setting::WriteQuorum),
            written.election_quorum.map(Setting::ElectionQuorum),
            written.placement.map(Setting::Placement),
        ];
        let stated = stated.into_iter().flatten().collect();
        let placement = written.placement.unwrap_or(PlacementMode::Automatic);
        Ok(ClusterConfig { placement, replace_after, stated, ..config })
    }

    fn checked_coordination(&self, members: usize) -> anyhow::Result<Option<Location>> {
        let written = &self.coordination;
        match (written.kind, &written.servers) {
            (Some(kind), Some(servers)) => {
                let address = servers.parse().context("coordination.servers is invalid")?;
                written.files().check()?;
                Ok(Some(Location { kind, address }))
            }
            (Some(kind), None) => bail!(
                "coordination.servers is not set; set it to {}'s servers, such as \"{}/splitbrain\"",
                kind.title,
                kind.example
            ),
            (None, Some(servers)) => bail!(
                "coordination.servers is \"{servers}\", but coordination.kind is \"embedded\"; set it to \"zookeeper\" or \"etcd\""
            ),
            (None, None) => {
                if let Some(key) = written.files().first_key() {
                    bail!(
                        "coordination.{key} is set, but coordination.kind is \"embedded\"; set it to \"zookeeper\" or \"etcd\""
                    );
                }

                // Only this process can reach the service, so a second node could never join.
                let shards = usize::from(self.cluster.shards.unwrap_or(1));
                for (key, count) in [("replication_factor", members), ("shards", shards)] {
                    if count != 1 {
                        bail!(
                            "cluster.{key} is {count}, but a node with coordination.kind \"embedded\" runs alone; \
                             set it to 1, or the kind to \"zookeeper\" or \"etcd\""
                        );
                    }
                }
                Ok(None)
            }
        }
    }

    /// Returns the address at which clients and other nodes reach this node.
    fn checked_addresses(&self) -> anyhow::Result<String> {
        let listen = &self.node.listen;
        check_address("node.listen", listen)?;
        if let Some(http) = &self.http.listen {
            check_address("http.listen", http)?;
            if http == listen {
                bail!("http.listen is {http}, the same as node.listen; use another port");
            }
        }

        let advertise = self.node.advertise.as_ref().unwrap_or(listen);
        check_address("node.advertise", advertise)?;
        if advertise.starts_with("0.0.0.0:") || advertise.starts_with("[::]:") {
            bail!(
                "node.advertise is {advertise}, a wildcard address; set it to an address that \
                 others can connect to (--advertise HOST:PORT)"
            );
        }
        Ok(advertise.clone())
    }

    fn checked_failure_domain(&self) -> anyhow::Result<Option<String>> {
        const BYTES_MAX: usize = 255;

        let Some(label) = &self.node.failure_domain else { return Ok(None) };
        let is_plain = label.bytes().all(|byte| byte.is_ascii_graphic());
        if !is_plain || !(1..=BYTES_MAX).contains(&label.len()) {
            bail!(
                "node.failure_domain is {label:?}; allowed: 1 to {BYTES_MAX} ASCII characters \
                 without spaces, such as rack-1 (--failure-domain LABEL)"
            );
        }
        Ok(Some(label.clone()))
    }

    fn check_storage(&self) -> anyhow::Result<()> {
        let written = &self.storage;
        for (key, size, min_mib, max_mib) in [
            ("storage.cache", written.cache, 1, 1024 * 1024),
            ("storage.checkpoint", written.checkpoint, 1, 64 * 1024),
            ("storage.log_retain", written.log_retain, 0, 1024 * 1024),
            ("storage.disk_reserve", written.disk_reserve, 0, 1024 * 1024),
            ("storage.wal_segment", written.wal_segment, 1, 1024),
        ] {
            check_range(key, size, ByteSize(min_mib * MIB), ByteSize(max_mib * MIB))?;
        }

        let preallocate = written.wal_preallocate;
        let segment = written.wal_segment;
        if preallocate > segment {
            bail!(
                "storage.wal_preallocate is {preallocate}; allowed: up to storage.wal_segment, which is {segment}"
            );
        }
        Ok(())
    }

    /// Checks the timeouts, and derives those that are not set from the session timeout.
    fn checked_timing(&mut self) -> anyhow::Result<Timing> {
        let session_timeout = self.coordination.session_timeout;
        check_range("coordination.session_timeout", session_timeout, TIME_MIN, TIME_MAX)?;

        let written = &mut self.timing;
        let mut timing = Timing::for_session_timeout(session_timeout.0);
        for (key, stated, value) in [
            ("heartbeat_interval", &mut written.heartbeat_interval, &mut timing.heartbeat_interval),
            ("commit_timeout", &mut written.commit_timeout, &mut timing.commit_timeout),
            ("quorum_timeout", &mut written.quorum_timeout, &mut timing.quorum_timeout),
            ("election_timeout", &mut written.election_timeout, &mut timing.election_timeout),
            ("seal_interval", &mut written.seal_interval, &mut timing.seal_interval),
            ("election_backoff", &mut written.election_backoff, &mut timing.election_backoff),
            ("freeze_timeout", &mut written.freeze_timeout, &mut timing.freeze_timeout),
        ] {
            let duration = *stated.get_or_insert(HumanDuration(*value));
            check_range(&format!("timing.{key}"), duration, TIME_MIN, TIME_MAX)?;
            *value = duration.0;
        }

        let quorum = HumanDuration(timing.quorum_timeout);
        let heartbeat = HumanDuration(timing.heartbeat_interval);
        if quorum <= heartbeat {
            bail!(
                "timing.quorum_timeout is {quorum}; allowed: more than timing.heartbeat_interval, which is {heartbeat}"
            );
        }

        let drift = written.clock_drift_ppm;
        check_range("timing.clock_drift_ppm", drift, 0, DRIFT_PPM_MAX)?;
        Ok(Timing { clock_drift_ppm_max: drift, lease_reads: written.lease_reads, ..timing })
    }
}
