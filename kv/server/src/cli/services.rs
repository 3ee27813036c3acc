//! The coordination services of this program: the built-in ones, those that its `main` has added,
//! and the flags that choose one.

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use kv::coordination::Coordination;
use kv::coordination::kind::{CoordinationKind, ServiceConfig};

use crate::security::{ClientFiles, client_access};
use crate::service::{ServiceAddress, read_login};
use crate::zookeeper::ZOOKEEPER;

const BUILT_IN: &[CoordinationKind] = &[ZOOKEEPER, kv_etcd::ETCD];

/// Name of the service that runs within the process.
pub(super) const EMBEDDED: &str = "embedded";

/// Flags and config files are parsed by plain functions, which can take no list.
static KNOWN: OnceLock<Vec<CoordinationKind>> = OnceLock::new();

/// Adds services. It must be called before the others.
pub(super) fn add(more: &[CoordinationKind]) {
    let known = [BUILT_IN, more].concat();
    for (index, CoordinationKind { name, .. }) in known.iter().enumerate() {
        let is_taken = *name == EMBEDDED || known[..index].iter().any(|kind| kind.name == *name);
        assert!(!is_taken, "two coordination services have the name {name}");
    }
    KNOWN.get_or_init(|| known);
}

pub(super) fn named(name: &str) -> anyhow::Result<CoordinationKind> {
    let known = KNOWN.get().map_or(BUILT_IN, Vec::as_slice);
    known.iter().copied().find(|kind| kind.name.eq_ignore_ascii_case(name)).with_context(|| {
        let names = Vec::from_iter(known.iter().map(|kind| kind.name)).join(", ");
        format!("there is no coordination service `{name}`; this program has: {names}")
    })
}

/// A service, its servers, and the chroot of a cluster.
#[derive(Clone, Debug)]
pub(super) struct Location {
    pub(super) kind: CoordinationKind,
    pub(super) address: ServiceAddress,
}

impl Location {
    /// Parses `KIND://HOST:PORT[,HOST:PORT...][/CHROOT]`.
    fn parse(text: &str) -> anyhow::Result<Self> {
        let (name, address) = text.split_once("://").context(
            "expected KIND://HOST:PORT[,HOST:PORT...][/CHROOT], such as etcd://e1:2379,e2:2379/splitbrain",
        )?;
        Ok(Self { kind: named(name)?, address: address.parse()? })
    }

    fn of_zookeeper(address: &str) -> anyhow::Result<Self> {
        Ok(Self { kind: ZOOKEEPER, address: address.parse()? })
    }

    /// Reads the credentials, and prepares the service. With `must_be_private`, it refuses records
    /// that anyone can change.
    pub(super) fn open(
        &self,
        files: &ServiceFiles,
        session_timeout: Duration,
        must_be_private: bool,
    ) -> anyhow::Result<Arc<dyn Coordination>> {
        let ServiceFiles { auth_file, tls_ca, tls_cert, tls_key } = files.clone();
        let anonymous = ClientFiles { ca: tls_ca, ..ClientFiles::default() };
        let own = ClientFiles { identity: tls_cert.zip(tls_key), ..anonymous.clone() };

        let (access, warnings) = client_access(&own)?;
        for warning in warnings {
            eprintln!("warning: {warning}");
        }

        let config = ServiceConfig {
            servers: self.address.servers().map(str::to_owned).collect(),
            chroot: self.address.chroot().map(str::to_owned),
            session_timeout,
            login: auth_file.as_deref().map(read_login).transpose()?,
            access,
            must_be_private,
            anonymous_access: client_access(&anonymous)?.0,
        };
        (self.kind.open)(config).map_err(|error| anyhow!(error))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.kind.title, self.address)
    }
}

/// The files with a node's credentials for the service.
#[derive(Clone, Debug, Default, Args)]
pub(super) struct ServiceFiles {
    /// Log in to the coordination service with this file (one line, USER:PASSWORD).
    #[arg(
        long = "coordination-auth-file",
        visible_alias = "zookeeper-auth-file",
        value_name = "FILE"
    )]
    pub(super) auth_file: Option<PathBuf>,
    /// Connect to the coordination service over TLS, and trust this CA.
    #[arg(id = "coordination_ca", long = "coordination-tls-ca", value_name = "FILE")]
    pub(super) tls_ca: Option<PathBuf>,
    /// Present this certificate to the coordination service.
    #[arg(id = "coordination_cert", long = "coordination-tls-cert", value_name = "FILE")]
    pub(super) tls_cert: Option<PathBuf>,
    /// Use this private key for that certificate.
    #[arg(id = "coordination_key", long = "coordination-tls-key", value_name = "FILE")]
    pub(super) tls_key: Option<PathBuf>,
}

impl ServiceFiles {
    /// The config key of the first file that is set.
    pub(super) fn first_key(&self) -> Option<&'static str> {
        let Self { auth_file, tls_ca, tls_cert, tls_key } = self;
        [("auth_file", auth_file), ("tls_ca", tls_ca), ("tls_cert", tls_cert), ("tls_key", tls_key)]
            .into_iter()
            .find_map(|(key, file)| file.as_ref().map(|_| key))
    }

    /// Refuses files that do not fit together.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        let missing = match (&self.tls_ca, &self.tls_cert, &self.tls_key) {
            (_, Some(_), None) => "key",
            (_, None, Some(_)) => "cert",
            (None, Some(_), _) => "ca",
            _ => return Ok(()),
        };
        bail!(
            "coordination.tls_{missing} is not set (--coordination-tls-{missing}); a certificate for \
             the service needs its key, and the CA of the service"
        )
    }
}

/// The flags that name a service.
#[derive(Clone, Debug, Args)]
pub(super) struct ServiceFlags {
    /// Use this coordination service and chroot; KIND is zookeeper or etcd.
    #[arg(long, value_name = "KIND://HOST:PORT[,HOST:PORT...][/CHROOT]", value_parser = Location::parse)]
    coordination: Option<Location>,
    /// Short for `--coordination zookeeper://...`.
    #[arg(
        long,
        value_name = "HOST:PORT[,HOST:PORT...][/CHROOT]",
        value_parser = Location::of_zookeeper,
        conflicts_with = "coordination"
    )]
    zookeeper: Option<Location>,
    #[command(flatten)]
    pub(super) files: ServiceFiles,
}

impl ServiceFlags {
    pub(super) fn location(&self) -> Option<&Location> {
        self.coordination.as_ref().or(self.zookeeper.as_ref())
    }

    /// Prepares the service for a command, if the flags name one.
    pub(super) fn open(&self, timeout: Duration) -> anyhow::Result<Option<Arc<dyn Coordination>>> {
        self.files.check()?;
        match (self.location(), self.files.first_key()) {
            (Some(location), _) => location.open(&self.files, timeout, false).map(Some),
            (None, None) => Ok(None),
            (None, Some(_)) => {
                bail!("the credentials are for a coordination service; pass --coordination")
            }
        }
    }
}
