//! `kv serve`: one node, either standalone or, with a coordination service, as a member of a
//! cluster.

use std::net::IpAddr;
use std::num::ParseIntError;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::admission::Admission;
use crate::grpc::start_node;
use crate::http::{HttpServer, KnownHosts};
use crate::security::{Security, SecurityFiles, from_source};
use anyhow::{Context as _, anyhow};
use clap::Args;
use kv::agent::AgentState;
use kv::client::{Client, ClientConfig};
use kv::config::NodeConfig;
use kv::credentials::{Credentials, error_chain};
use kv::engine::EngineKind;
use kv::environment::Environment;
use kv::error::NodeError;
use kv::events::{Events, NoEvents};
use kv::node::Node;
use kv::node::shutdown::ShutdownResult;
use kv::transport::recording::RecordingTransport;
use kv::units::{ByteSize, HumanDuration};
use kv_core::NodeId;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tracing::{info, warn};

use super::arguments::{self, seed};
use super::cluster_flags::ClusterFlags;
use super::config::{CheckedConfig, ConfigFile};
use super::environment::{EMBEDDED_DIR, Service, environment_for_serve};
use super::events::{EventFile, MessageFile};
use super::log::{self, Log};
use super::process::{self, StopRequests};
use super::services::{Location, ServiceFlags};
use super::{Exit, engines, print, usage};

/// Time that a node waits during a graceful shutdown for another one to take over the writer role.
/// With a quorum this takes about 0.3 s. No accepted write waits longer than the rollback timeout,
/// 1 s by default. Without a quorum, waiting longer would not help.
const STEP_DOWN_TIMEOUT: Duration = Duration::from_millis(1500);

/// Maximum time for the last replies over HTTP.
const LAST_REPLIES_TIMEOUT: Duration = Duration::from_millis(250);

/// Time without contact to the coordination service after which a warning is logged.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(2);

/// Run a node.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kv serve --data ./data
  kv serve --config kv.toml
  kv serve --config kv.toml --print-config
  kv serve --data ./data --node-id 2 --listen 127.0.0.1:7002 \\
      --coordination zookeeper://zk1:2181,zk2:2181,zk3:2181/splitbrain
  kv serve --data ./data --coordination etcd://e1:2379,e2:2379,e3:2379/splitbrain

Flags override the config file. kv.example.toml describes every setting, and --print-config shows
the effective values.

Without --coordination, the node runs standalone and owns every slot. With it, the node joins the
cluster registered under that path. The shards are created once enough nodes for all of them have
registered.

A node keeps all its state in the data directory and recovers from it on restart. Ctrl-C or SIGTERM
shuts the node down gracefully. It reloads certificates and tokens when their files change, and on
SIGHUP. To run a whole cluster in one process, use `kv cluster`.")]
pub(super) struct Serve {
    /// Read the config from this file.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Print the effective config and exit.
    #[arg(long)]
    print_config: bool,
    /// Keep all data in this directory, creating it if needed.
    #[arg(long, value_name = "DIR", required_unless_present = "config")]
    data: Option<PathBuf>,
    /// Serve gRPC on this address [default: 127.0.0.1:7001].
    #[arg(long, value_name = "HOST:PORT", value_parser = arguments::address)]
    listen: Option<String>,
    /// Advertise this address to clients and other nodes [default: the listen address].
    #[arg(long, value_name = "HOST:PORT", value_parser = arguments::address)]
    advertise: Option<String>,
    /// Label the nodes that may fail together, such as a rack [default: the advertised host].
    #[arg(long, value_name = "LABEL")]
    failure_domain: Option<String>,
    /// Connect to other nodes from this local address [default: chosen by the OS].
    #[arg(long, value_name = "ADDRESS")]
    source_address: Option<IpAddr>,
    /// Set the node ID; a data directory is permanently tied to its ID [default: 1].
    #[arg(long, value_name = "NUMBER", value_parser = arguments::node_id)]
    node_id: Option<NodeId>,
    #[command(flatten)]
    service: ServiceFlags,
    /// Accept records that anyone can change even though the node authenticates its callers.
    #[arg(long, visible_alias = "allow-open-zookeeper")]
    allow_open_coordination: bool,
    /// Set the session timeout, which is about the time to detect a dead writer [default: 1s].
    #[arg(long, value_name = "TIME", value_parser = arguments::duration)]
    session_timeout: Option<Duration>,
    /// Create the cluster with this many shards [default: 1].
    #[arg(long, value_name = "NUMBER")]
    shards: Option<u16>,
    #[command(flatten)]
    cluster_flags: ClusterFlags,
    /// Start a new write-ahead log segment at this size in MiB, 1 to 1024 [default: 64].
    #[arg(long, value_name = "MIB", value_parser = mebibytes)]
    wal_segment_mib: Option<ByteSize>,
    /// Use this storage engine: memory, redb, sled, or rocksdb (if compiled in); `kv data migrate`
    /// changes it for an existing directory [default: that of the directory, or redb].
    #[arg(long, value_name = "ENGINE", value_parser = engines::named)]
    engine: Option<EngineKind>,
    /// Limit the engine's cache to this many MiB [default: 64].
    #[arg(long, value_name = "MIB", value_parser = mebibytes)]
    engine_cache_mib: Option<ByteSize>,
    /// Checkpoint after this many MiB of log; a restart replays at most about twice as much
    /// [default: 32].
    #[arg(long, value_name = "MIB", value_parser = mebibytes)]
    checkpoint_mib: Option<ByteSize>,
    /// Retain this many MiB of log for lagging members; those further behind get a snapshot
    /// [default: 64].
    #[arg(long, value_name = "MIB", value_parser = mebibytes)]
    log_retain_mib: Option<ByteSize>,
    /// Serve the HTTP API (keys, health, metrics) on this address [default: disabled].
    #[arg(long, value_name = "HOST:PORT", value_parser = arguments::address)]
    http: Option<String>,
    /// Serve requests with this many threads [default: 1 with up to 4 cores, otherwise one per
    /// core].
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(super) threads: Option<u16>,
    /// Append the node's events to this file for the checker, one JSON object per line.
    #[arg(long, value_name = "FILE")]
    events: Option<PathBuf>,
    /// Let clients stop the node with `kv kill`.
    #[arg(long)]
    allow_kill: bool,
    /// Allow other machines to connect without TLS or without authentication.
    #[arg(long)]
    insecure: bool,
}

/// Reads a size in MiB.
fn mebibytes(text: &str) -> Result<ByteSize, ParseIntError> {
    let number: u32 = text.parse()?;
    Ok(ByteSize(u64::from(number) << 20))
}

impl Serve {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        // From here on, the signal no longer ends the process.
        let hangups = signal(SignalKind::hangup()).context("cannot handle SIGHUP")?;

        let prints_config = self.print_config;
        let file = self.config.clone();
        let (mut config, mut checked) = self.checked_config().map_err(|error| match &file {
            Some(file) => usage(format!("{}: {error:#}", file.display())),
            None => usage(error),
        })?;

        let is_standalone = checked.service.is_none();
        let advise = |error| if is_standalone { without_peers(error) } else { error };

        let present = engines::in_dir(&checked.data.join("node")).map_err(advise)?;
        checked.node.engine = config.storage.engine.or(present).unwrap_or_default();
        config.storage.engine = Some(checked.node.engine);

        if prints_config {
            print(toml::to_string(&config)?.trim_end());
            return Ok(Exit::Done);
        }

        let process = Process::new(config, checked, hangups)?;
        loop {
            match process.run().await {
                Err(error) if matches!(error.downcast_ref(), Some(NodeError::Abandoned)) => warn!(
                    "an operator has accepted the loss of this disk's data; moving it aside and \
                     restarting empty"
                ),
                result => {
                    process::bound_shutdown();
                    return result.map_err(advise);
                }
            }
        }
    }

    /// Reads the config file, and applies the flags.
    fn checked_config(self) -> anyhow::Result<(ConfigFile, CheckedConfig)> {
        let mut config = match &self.config {
            Some(file) => ConfigFile::load(file)?,
            None => ConfigFile::default(),
        };
        self.override_config(&mut config);
        let checked = config.check()?;
        Ok((config, checked))
    }

    /// Replaces the values of the config for which flags are set.
    fn override_config(self, config: &mut ConfigFile) {
        fn set<T>(field: &mut T, flag: Option<T>) {
            if let Some(value) = flag {
                *field = value;
            }
        }

        let node = &mut config.node;
        if self.listen.is_some() {
            node.advertise = None; // The file's value belongs to the file's `listen`.
        }
        set(&mut node.id, self.node_id.map(|id| id.0));
        set(&mut node.listen, self.listen);
        node.data = self.data.or(node.data.take());
        node.advertise = self.advertise.or(node.advertise.take());
        node.failure_domain = self.failure_domain.or(node.failure_domain.take());
        node.source_address = self.source_address.or(node.source_address);
        node.allow_kill |= self.allow_kill;

        config.auth.insecure |= self.insecure;
        config.http.listen = self.http.or(config.http.listen.take());
        config.log.events = self.events.or(config.log.events.take());

        let storage = &mut config.storage;
        storage.engine = self.engine.or(storage.engine);
        set(&mut storage.cache, self.engine_cache_mib);
        set(&mut storage.checkpoint, self.checkpoint_mib);
        set(&mut storage.log_retain, self.log_retain_mib);
        set(&mut storage.wal_segment, self.wal_segment_mib);

        let coordination = &mut config.coordination;
        if let Some(Location { kind, address }) = self.service.location() {
            coordination.kind = Some(*kind);
            coordination.servers = Some(address.to_string());
        }
        coordination.allow_open |= self.allow_open_coordination;
        let files = self.service.files;
        coordination.auth_file = files.auth_file.or(coordination.auth_file.take());
        coordination.tls_ca = files.tls_ca.or(coordination.tls_ca.take());
        coordination.tls_cert = files.tls_cert.or(coordination.tls_cert.take());
        coordination.tls_key = files.tls_key.or(coordination.tls_key.take());
        let session_timeout = self.session_timeout.map(HumanDuration);
        set(&mut coordination.session_timeout, session_timeout);

        let cluster = &mut config.cluster;
        let flags = self.cluster_flags;
        cluster.shards = self.shards.or(cluster.shards);
        cluster.replication_factor = flags.replication_factor.or(cluster.replication_factor);
        cluster.write_quorum = flags.write_quorum.or(cluster.write_quorum);
        set(&mut cluster.fencing, flags.fencing);
    }
}

/// Corrects the advice of the storage, which does not know that a node is standalone.
fn without_peers(error: anyhow::Error) -> anyhow::Error {
    let message = error_chain(&*error);
    if !message.contains("--from PEER") {
        return error;
    }
    anyhow!(
        "{message}; a standalone node has no peer, so start it in a new directory and run `kv \
         backup restore`"
    )
}

/// State of the process that its node keeps when it starts again.
struct Process {
    config: NodeConfig,
    data: PathBuf,
    http: Option<String>,
    http_hosts: Vec<String>,
    /// Flags with which a client reaches the node.
    client_flags: String,
    /// `None` for the embedded service.
    location: Option<Location>,
    admission: Admission,
    service: Service,
    access: Credentials,
    events: Arc<dyn Events>,
    messages: Option<Arc<MessageFile>>,
    stop_requests: StopRequests,
    log: Arc<Log>,
}

impl Process {
    /// Starts the log, loads the credentials, and opens the coordination service and the files for
    /// recording.
    fn new(config: ConfigFile, checked: CheckedConfig, hangups: Signal) -> anyhow::Result<Self> {
        let CheckedConfig { data, node, service: location, log: filter, .. } = checked;
        let stop_requests = StopRequests::watch().context("cannot wait for signals")?;
        let log = Arc::new(log::start(filter, config.log.format));
        process::prepare(&config.limits)?;

        let needs_private_records = config.needs_private_records();
        let files = SecurityFiles { tls: config.tls, auth: config.auth };
        let is_alone = location.is_none();
        let loaded = Security::load(&files, node.id, is_alone).map_err(usage)?;
        for warning in &loaded.warnings {
            log.say(&format!("warning: {warning}"));
        }
        tokio::spawn(loaded.reloader.run(hangups));
        let access = from_source(loaded.access, config.node.source_address);

        let service = match &location {
            None => Service::embedded(&data.join(EMBEDDED_DIR), &node.timing)?,
            Some(location) => {
                let files = config.coordination.files();
                let timeout = node.timing.session_timeout;
                Service::Remote(location.open(&files, timeout, needs_private_records)?)
            }
        };
        process::make_private(&data)?;

        let cannot_write = |file: &Path| format!("cannot write {}", file.display());
        let events: Arc<dyn Events> = match &config.log.events {
            Some(file) => {
                Arc::new(EventFile::open(file, node.id).with_context(|| cannot_write(file))?)
            }
            None => Arc::new(NoEvents),
        };
        let messages = match &config.log.messages {
            Some(file) => {
                Some(MessageFile::open(file, node.id).with_context(|| cannot_write(file))?)
            }
            None => None,
        };

        Ok(Self {
            access: access.clone(),
            admission: Admission { access, ..Admission::new(config.limits, loaded.security) },
            client_flags: client_flags(&files),
            config: node,
            data,
            http: config.http.listen,
            http_hosts: config.http.hosts,
            location,
            service,
            events,
            messages: messages.map(Arc::new),
            stop_requests,
            log,
        })
    }

    /// Runs a node from its start to its end.
    async fn run(&self) -> anyhow::Result<Exit> {
        let Self { config, service, log, .. } = self;
        let id = config.id;

        let mut node =
            start_node(config.clone(), self.environment()?, self.admission.clone()).await?;
        tokio::spawn(log::follow_agent(id, node.agent_state()));
        tokio::spawn(log::follow_driver(node.handle().clone()));
        let http = self.start_http(&node).await?;
        let mut stop_requested = self.stop_requests.subscribe();
        self.print_addresses(http.as_ref());

        // This task ends with the node's agent. It does not report the end of the node.
        if let Some(location) = self.location.clone() {
            tokio::spawn(warn_if_disconnected(node.agent_state(), location));
        }

        tokio::select! {
            biased;
            error = node.stopped() => match error {
                NodeError::Killed => {
                    print(&format!("{id} has been stopped by a client"));
                    Ok(Exit::Done)
                }
                error => {
                    node.end().await;
                    Err(error.into())
                }
            },
            broken = service.broken() => Err(broken.into()),
            _ = stop_requested.changed() => {
                log.say(&format!("{id} is shutting down; press Ctrl-C again to stop now"));
                tokio::select! {
                    biased;
                    result = node.stop(STEP_DOWN_TIMEOUT) => {
                        let result = result?;
                        if let Some(http) = http {
                            http.stop(LAST_REPLIES_TIMEOUT).await;
                        }
                        print(&shutdown_message(id, result));
                    }
                    broken = service.broken() => return Err(broken.into()),
                }
                Ok(Exit::Done)
            }
        }
    }

    fn environment(&self) -> anyhow::Result<Environment> {
        let mut environment = environment_for_serve(
            &self.data.join("node"),
            &self.config,
            &self.service,
            self.access.clone(),
            Arc::clone(&self.events),
            seed(),
        )?;

        if let Some(messages) = &self.messages {
            environment.transport =
                RecordingTransport::new(messages.clone(), environment.transport);
        }
        Ok(environment)
    }

    /// Starts the HTTP API, if the config has an address for it.
    async fn start_http(&self, node: &Node) -> anyhow::Result<Option<HttpServer>> {
        let Some(listen) = &self.http else { return Ok(None) };

        let address = &self.config.advertise;
        let hosts =
            KnownHosts::new(self.http_hosts.iter().chain([listen, address]).map(String::as_str));
        let access = self.access.clone();
        Ok(Some(serve_http(listen, &self.admission, node, address, access, hosts).await?))
    }

    /// Tells the user where the node serves, and how to try it.
    fn print_addresses(&self, http: Option<&HttpServer>) {
        let id = self.config.id;
        let address = &self.config.advertise;
        let data = self.data.display();
        let mut lines = vec![format!("{id} serves on {address}, with its data in {data}")];
        lines.extend(http.map(|http| format!("{id} serves HTTP on {}", http.address())));
        let command = format!("kv set greeting hello --node {address}{}", self.client_flags);

        // Stdout may be a full pipe.
        let log = Arc::clone(&self.log);
        tokio::task::spawn_blocking(move || {
            print(&lines.join("\n"));
            log.say(&format!("try `{command}`; stop with Ctrl-C"));
        });
    }
}

/// Flags with which a client reaches a node that has these files, each with a leading space. `FILE`
/// stands for a file that the node does not know.
fn client_flags(files: &SecurityFiles) -> String {
    let mut flags = Vec::new();
    let SecurityFiles { tls, auth } = files;

    if let Some(cert) = &tls.cert {
        // A self-signed certificate is its own CA.
        flags.push(("--tls-ca", tls.peer_ca.as_ref().unwrap_or(cert).clone()));
    }

    if let Some(tokens) = &auth.client_tokens_file {
        flags.push(("--token-file", tokens.clone()));
    } else if let Some(ca) = &tls.client_ca {
        for (flag, name) in [("--tls-cert", "client.pem"), ("--tls-key", "client.key")] {
            let file = ca.with_file_name(name); // The name that `kv certs` uses.
            flags.push((flag, if file.exists() { file } else { "FILE".into() }));
        }
    }

    flags.into_iter().map(|(flag, file)| format!(" {flag} {}", file.display())).collect()
}

/// Starts the HTTP API of a node. It forwards requests that another node serves.
pub(super) async fn serve_http(
    listen: &str,
    admission: &Admission,
    node: &Node,
    address: &str,
    access: Credentials,
    hosts: KnownHosts,
) -> anyhow::Result<HttpServer> {
    let config = ClientConfig { seed: seed(), access, ..ClientConfig::default() };
    let client = Client::new(vec![address.to_owned()], config);
    let handle = node.handle().clone();
    Ok(HttpServer::start(listen, admission, handle, node.agent_state(), client, hosts).await?)
}

/// Logs a warning each time that contact to the service is lost for too long. Ends with the node.
async fn warn_if_disconnected(mut states: watch::Receiver<AgentState>, service: Location) {
    let is_silent =
        |state: &AgentState| matches!(state, AgentState::Connecting | AgentState::Disconnected(_));

    while states.wait_for(is_silent).await.is_ok() {
        let heard = states.wait_for(|state| !is_silent(state));
        if tokio::time::timeout(SILENCE_TIMEOUT, heard).await.is_ok() {
            continue;
        }

        warn!("no answer from {service}; the node keeps trying");
        if states.wait_for(|state| !is_silent(state)).await.is_ok() {
            info!("{service} answers");
        }
    }
}

fn shutdown_message(id: NodeId, result: ShutdownResult) -> String {
    match result {
        ShutdownResult::SteppedDown(writer) => {
            format!("{id} has stopped; {writer} is the writer now")
        }
        ShutdownResult::NoSuccessor => {
            format!("{id} has stopped; no other node has taken over the writer role yet")
        }
        ShutdownResult::NotWriter | ShutdownResult::NoOtherMember => format!("{id} has stopped"),
    }
}
