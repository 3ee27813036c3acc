//! Sections of the config file, with their defaults. `kv/server/kv.example.toml` describes every
//! key, and `check.rs` validates the values.

use std::net::IpAddr;
use std::path::PathBuf;

use kv::config::{LOG_RETAIN_BYTES, MIGRATION_BYTES_PER_SECOND, REPLACE_AFTER, Timing};
use kv::coordination::kind::CoordinationKind;
use kv::engine::{EngineConfig, EngineKind};
use kv::store::StoreConfig;
use kv::units::{ByteSize, HumanDuration};
use kv::wal::WalConfig;
use kv_core::placement::PlacementMode;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::cli::cluster_flags::Fencing;
use crate::cli::log::LogFormat;
use crate::cli::services::{self, ServiceFiles};

#[derive(Debug, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::cli) struct NodeSection {
    pub(in crate::cli) id: u64,
    pub(in crate::cli) data: Option<PathBuf>,
    pub(in crate::cli) listen: String,
    pub(in crate::cli) advertise: Option<String>,
    pub(in crate::cli) failure_domain: Option<String>,
    pub(in crate::cli) source_address: Option<IpAddr>,
    pub(in crate::cli) allow_kill: bool,
}

impl Default for NodeSection {
    fn default() -> Self {
        Self {
            id: 1,
            data: None,
            listen: "127.0.0.1:7001".to_owned(),
            advertise: None,
            failure_domain: None,
            source_address: None,
            allow_kill: false,
        }
    }
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::cli) struct ClusterSection {
    pub(in crate::cli) shards: Option<u16>,
    pub(in crate::cli) replication_factor: Option<usize>,
    pub(in crate::cli) write_quorum: Option<usize>,
    pub(in crate::cli) election_quorum: Option<usize>,
    pub(in crate::cli) fencing: Fencing,
    pub(in crate::cli) placement: Option<PlacementMode>,
    pub(in crate::cli) replace_after: HumanDuration,
    pub(in crate::cli) migration_rate: ByteSize,
}

impl Default for ClusterSection {
    fn default() -> Self {
        Self {
            shards: None,
            replication_factor: None,
            write_quorum: None,
            election_quorum: None,
            fencing: Fencing::Epoch,
            placement: None,
            replace_after: HumanDuration(REPLACE_AFTER),
            migration_rate: ByteSize(MIGRATION_BYTES_PER_SECOND),
        }
    }
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::cli) struct CoordinationSection {
    #[serde(serialize_with = "service_name", deserialize_with = "service_named")]
    /// `None` for the service within this process, of a node that runs alone.
    pub(in crate::cli) kind: Option<CoordinationKind>,
    pub(in crate::cli) servers: Option<String>,
    pub(in crate::cli) auth_file: Option<PathBuf>,
    pub(in crate::cli) tls_ca: Option<PathBuf>,
    pub(in crate::cli) tls_cert: Option<PathBuf>,
    pub(in crate::cli) tls_key: Option<PathBuf>,
    pub(in crate::cli) allow_open: bool,
    pub(in crate::cli) session_timeout: HumanDuration,
}

impl Default for CoordinationSection {
    fn default() -> Self {
        Self {
            kind: None,
            servers: None,
            auth_file: None,
            tls_ca: None,
            tls_cert: None,
            tls_key: None,
            allow_open: false,
            session_timeout: HumanDuration(Timing::default().session_timeout),
        }
    }
}

impl CoordinationSection {
    pub(in crate::cli) fn files(&self) -> ServiceFiles {
        ServiceFiles {
            auth_file: self.auth_file.clone(),
            tls_ca: self.tls_ca.clone(),
            tls_cert: self.tls_cert.clone(),
            tls_key: self.tls_key.clone(),
        }
    }
}

fn service_name<S: Serializer>(kind: &Option<CoordinationKind>, to: S) -> Result<S::Ok, S::Error> {
    kind.map_or(services::EMBEDDED, |kind| kind.name).serialize(to)
}

fn service_named<'de, D: Deserializer<'de>>(from: D) -> Result<Option<CoordinationKind>, D::Error> {
    match &*String::deserialize(from)? {
        services::EMBEDDED => Ok(None),
        name => services::named(name)
            .map(Some)
            .map_err(|error| serde::de::Error::custom(format!("{error}, {}", services::EMBEDDED))),
    }
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::cli) struct StorageSection {
    #[serde(serialize_with = "engine_name", deserialize_with = "engine_named")]
    /// `None` for the engine that the data directory has, or else the default.
    pub(in crate::cli) engine: Option<EngineKind>,
    pub(in crate::cli) cache: ByteSize,
    pub(in crate::cli) checkpoint: ByteSize,
    pub(in crate::cli) log_retain: ByteSize,
    pub(in crate::cli) disk_reserve: ByteSize,
    pub(in crate::cli) wal_segment: ByteSize,
    pub(in crate::cli) wal_preallocate: ByteSize,
}

impl Default for StorageSection {
    fn default() -> Self {
        let (store, wal) = (StoreConfig::default(), WalConfig::default());
        Self {
            engine: None,
            cache: ByteSize(EngineConfig::default().cache_bytes),
            checkpoint: ByteSize(store.checkpoint_bytes),
            log_retain: ByteSize(LOG_RETAIN_BYTES),
            disk_reserve: ByteSize(store.reserve_bytes),
            wal_segment: ByteSize(wal.segment_bytes),
            wal_preallocate: ByteSize(wal.preallocate_bytes),
        }
    }
}

fn engine_name<S: Serializer>(kind: &Option<EngineKind>, serializer: S) -> Result<S::Ok, S::Error> {
    kind.map(EngineKind::name).serialize(serializer)
}

fn engine_named<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<EngineKind>, D::Error> {
    let name = String::deserialize(deserializer)?;
    crate::cli::engines::named(&name).map(Some).map_err(serde::de::Error::custom)
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::cli) struct TimingSection {
    pub(in crate::cli) heartbeat_interval: Option<HumanDuration>,
    pub(in crate::cli) commit_timeout: Option<HumanDuration>,
    pub(in crate::cli) quorum_timeout: Option<HumanDuration>,
    pub(in crate::cli) election_timeout: Option<HumanDuration>,
    pub(in crate::cli) seal_interval: Option<HumanDuration>,
    pub(in crate::cli) election_backoff: Option<HumanDuration>,
    pub(in crate::cli) freeze_timeout: Option<HumanDuration>,
    pub(in crate::cli) clock_drift_ppm: u32,
    pub(in crate::cli) lease_reads: bool,
}

impl Default for TimingSection {
    fn default() -> Self {
        let timing = Timing::default();
        Self {
            heartbeat_interval: None,
            commit_timeout: None,
            quorum_timeout: None,
            election_timeout: None,
            seal_interval: None,
            election_backoff: None,
            freeze_timeout: None,
            clock_drift_ppm: timing.clock_drift_ppm_max,
            lease_reads: timing.lease_reads,
        }
    }
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::cli) struct HttpSection {
    pub(in crate::cli) listen: Option<String>,
    pub(in crate::cli) hosts: Vec<String>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::cli) struct LogSection {
    pub(in crate::cli) level: String,
    pub(in crate::cli) format: LogFormat,
    pub(in crate::cli) events: Option<PathBuf>,
    pub(in crate::cli) messages: Option<PathBuf>,
}

impl Default for LogSection {
    fn default() -> Self {
        Self { level: "info".to_owned(), format: LogFormat::Human, events: None, messages: None }
    }
}
