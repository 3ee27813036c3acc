//! etcd 3.4 or later as the store's coordination service. Like a service of your own, it uses only
//! the public API of `kv`.
//!
//! | The contract has | etcd has | File |
//! |---|---|---|
//! | a session | a lease, which any member renews | `session.rs` |
//! | a tree of znodes, and `multi` | keys with a common prefix, and transactions | `keys.rs` |
//! | one-shot watches | watchers on a stream | `watches.rs` |
//! | a service that is there or not | members, TLS, tokens and status codes | `member.rs` |
//! | no history | every revision, until someone compacts it | `history.rs` |

mod history;
mod keys;
mod member;
mod session;
mod watches;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use kv::coordination::kind::{CoordinationKind, OpenError, ServiceConfig};
use kv::coordination::{Coordination, CoordinationError, Session};
use kv::units::HumanDuration;
use parking_lot::Mutex;

use self::keys::Keys;
use self::member::{Failure, Member};
use self::session::EtcdSession;

/// Messages and services generated from `proto/etcd.proto`.
#[allow(
    missing_docs,
    clippy::all,
    clippy::unwrap_used,
    clippy::use_self,
    reason = "generated; the documentation is in proto/etcd.proto"
)]
pub mod proto {
    tonic::include_proto!("etcdserverpb");
}

/// The kind, for `--coordination etcd://…`.
pub const ETCD: CoordinationKind = CoordinationKind {
    name: "etcd",
    title: "etcd",
    example: "etcd1:2379,etcd2:2379,etcd3:2379",
    open,
};

fn open(config: ServiceConfig) -> Result<Arc<dyn Coordination>, OpenError> {
    Ok(Arc::new(Etcd::new(config)))
}

/// An etcd cluster, and the prefix of one store's keys in it.
#[derive(Clone)]
pub struct Etcd {
    config: Arc<ServiceConfig>,
    keys: Keys,
    /// Counts the attempts to connect, so that each goes to the next member.
    attempts: Arc<AtomicUsize>,
    /// The last warning, which is not repeated.
    warned: Arc<Mutex<String>>,
    /// Number of revisions that a compaction keeps.
    revisions_kept: i64,
}

impl Etcd {
    /// The service with this config. It connects on first use.
    ///
    /// # Panics
    /// If the config names no server.
    #[must_use]
    pub fn new(config: ServiceConfig) -> Self {
        assert!(!config.servers.is_empty(), "a service has a server");
        Self {
            keys: Keys::new(config.chroot.as_deref()),
            config: Arc::new(config),
            attempts: Arc::default(),
            warned: Arc::default(),
            revisions_kept: history::REVISIONS_KEPT,
        }
    }

    /// The same service, whose sessions keep this many revisions of etcd's history.
    #[must_use]
    pub fn keeping(self, revisions_kept: u32) -> Self {
        Self { revisions_kept: revisions_kept.into(), ..self }
    }

    /// Connects to the next member.
    async fn next_member(&self) -> Result<Member, Failure> {
        let servers = &self.config.servers;
        let address = &servers[self.attempts.fetch_add(1, Ordering::Relaxed) % servers.len()];
        Member::connect(address, &self.config).await
    }

    /// Opens a session at the next member.
    async fn open_session(&self) -> Result<EtcdSession, Failure> {
        let member = self.next_member().await?;
        if self.config.must_be_private && member.is_open(&self.config, &self.keys).await? {
            return Err(Failure::Open);
        }

        let requested = self.config.session_timeout;
        let ttl = i64::try_from(requested.as_millis().div_ceil(1000)).unwrap_or(i64::MAX);
        let request = member.request(proto::LeaseGrantRequest { ttl });
        let granted = member.leases().lease_grant(request).await?.into_inner();

        let timeout = Duration::from_secs(granted.ttl.unsigned_abs());
        if timeout != requested {
            self.warn(format!(
                "etcd has granted a session timeout of {} instead of {}, so a failover takes longer; \
                 it grants whole seconds, and at least 1.5 times its --election-timeout",
                HumanDuration(timeout),
                HumanDuration(requested)
            ));
        }
        Ok(EtcdSession::start(self.clone(), member, granted.id, timeout))
    }

    /// Logs a failure that the contract's errors do not explain, and converts it.
    fn explain(&self, failure: &Failure) -> CoordinationError {
        if failure.needs_explanation() {
            self.warn(failure.to_string());
        }
        failure.error()
    }

    fn warn(&self, text: String) {
        let mut warned = self.warned.lock();
        if *warned != text {
            tracing::warn!("{text}");
            *warned = text;
        }
    }
}

#[async_trait]
impl Coordination for Etcd {
    async fn connect(&self) -> Result<Box<dyn Session>, CoordinationError> {
        for _ in &self.config.servers {
            let opening = tokio::time::timeout(self.config.session_timeout, self.open_session());
            match opening.await.map(|opened| opened.map_err(|failure| self.explain(&failure))) {
                Ok(Ok(session)) => return Ok(Box::new(session)),
                Ok(Err(error @ (CoordinationError::Forbidden | CoordinationError::Open))) => {
                    return Err(error);
                }
                Ok(Err(_)) | Err(_) => {}
            }
        }
        Err(CoordinationError::Unreachable)
    }
}
