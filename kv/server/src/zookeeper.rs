//! A real ZooKeeper as the coordination service, through the crate `zookeeper-client`.
//!
//! The crate differs from the contract of [`Session`] in three areas, and each has its file:
//!
//! - `session.rs`: the crate abandons a session after 7/5 of the timeout without contact to a
//!   server. Only a server can expire a session, so this module resumes it, and reports `Expired`
//!   only when a server does.
//! - `watches.rs`: the crate has a watcher for each call; the contract has one event for each path
//!   and change.
//! - `calls.rs`: the crate waits for a connection without a limit; here every call has a timeout. A
//!   `multi` creates missing parents, and a path that does not exist can be watched.
//!
//! Any server that the session is connected to answers reads. The result may be out of date, but
//! never older than what the session has seen. All decisions are made by conditional writes.

mod calls;
mod session;
mod watches;

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use zookeeper_client as zk;

use self::session::ZooKeeperSession;
use crate::service::ServiceAddress;
use kv::coordination::kind::{CoordinationKind, Login, OpenError, ServiceConfig};
use kv::coordination::{Coordination, CoordinationError, Session};
use kv::units::HumanDuration;

/// The kind, for `--coordination zookeeper://…`.
pub const ZOOKEEPER: CoordinationKind = CoordinationKind {
    name: "zookeeper",
    title: "ZooKeeper",
    example: "zk1:2181,zk2:2181,zk3:2181",
    open,
};

fn open(config: ServiceConfig) -> Result<Arc<dyn Coordination>, OpenError> {
    if config.access.connector.is_some() {
        return Err(
            "connections to ZooKeeper cannot use TLS; remove coordination.tls_ca, or use etcd"
                .into(),
        );
    }

    let address = config.servers.join(",") + config.chroot.as_deref().unwrap_or_default();
    let service = ZooKeeper::new(address.parse()?, config.login, config.session_timeout);
    Ok(Arc::new(if config.must_be_private { service.only_private() } else { service }))
}

/// A ZooKeeper ensemble, a chroot in it, and the identity of this node.
#[derive(Clone, Debug)]
pub struct ZooKeeper {
    address: ServiceAddress,
    identity: Option<Login>,
    session_timeout: Duration,
    must_be_private: bool,
}

impl ZooKeeper {
    /// Service at this address. With an identity, only this identity can read or change the znodes
    /// that the node creates; without one, any client can. The servers may grant another session
    /// timeout than the requested one.
    #[must_use]
    pub fn new(
        address: ServiceAddress,
        identity: Option<Login>,
        session_timeout: Duration,
    ) -> Self {
        Self { address, identity, session_timeout, must_be_private: false }
    }

    /// The same service, but no session opens while anyone can change the cluster's records.
    #[must_use]
    pub fn only_private(self) -> Self {
        Self { must_be_private: true, ..self }
    }

    /// Whether a client without credentials may change the chroot or the znodes in it. Existing
    /// znodes keep their access lists, whichever identity uses them.
    async fn is_open(client: &zk::Client) -> Result<bool, zk::Error> {
        let children = client.list_children("/").await?;
        let paths = children.into_iter().map(|name| format!("/{name}"));
        for path in ["/".to_owned()].into_iter().chain(paths) {
            let acls = match client.get_acl(&path).await {
                Err(zk::Error::NoNode) => continue,
                found => found?.0,
            };

            let is_writable =
                |acl: &zk::Acl| acl.scheme() == "world" && acl.permission() != zk::Permission::READ;
            if acls.iter().any(is_writable) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Connector with the session timeout and the identity. Its session ends with the client,
    /// unless the connector is detached.
    fn connector(&self) -> zk::Connector {
        let connector = zk::Client::connector().with_session_timeout(self.session_timeout);
        match &self.identity {
            Some(Login { user, password }) => {
                connector.with_auth("digest", format!("{user}:{password}").as_bytes())
            }
            None => connector,
        }
    }

    async fn reach(&self, connector: zk::Connector) -> Result<zk::Client, zk::Error> {
        connector.connect(&self.address.to_string()).await
    }

    /// Warns if the servers have granted another session timeout than the requested one.
    fn warn_of_other_timeout(&self, granted: Duration) {
        let advice = match granted.as_millis().cmp(&self.session_timeout.as_millis()) {
            Ordering::Equal => return,
            Ordering::Greater => {
                "a longer session timeout than requested, so a failover takes longer; lower its tickTime (100 suits 1s)"
            }
            Ordering::Less => {
                "a shorter session timeout than requested, so a shorter pause causes a failover; raise its maxSessionTimeout"
            }
        };
        let requested = HumanDuration(self.session_timeout);
        tracing::warn!(%requested, granted = %HumanDuration(granted), "ZooKeeper has granted {advice}");
    }

    /// Access rights to new znodes.
    fn acls(&self) -> zk::Acls<'static> {
        match self.identity {
            Some(_) => zk::Acls::creator_all(),
            None => zk::Acls::anyone_all(),
        }
    }

    /// Creates the chroot if it is missing.
    async fn make_root(&self, client: &zk::Client) -> Result<(), zk::Error> {
        let Some(chroot) = self.address.chroot() else {
            return Ok(());
        };
        if client.check_stat("/").await?.is_some() {
            return Ok(());
        }

        let without_chroot = client.clone().chroot("/").expect("the root is a path");
        let directory = zk::CreateMode::Persistent.with_acls(self.acls());
        without_chroot.mkdir(chroot, &directory).await
    }
}

#[async_trait]
impl Coordination for ZooKeeper {
    async fn connect(&self) -> Result<Box<dyn Session>, CoordinationError> {
        let connector = self.connector().with_detached();
        let opening = async {
            let client = self.reach(connector).await?;
            self.make_root(&client).await?;
            let is_open = self.must_be_private && Self::is_open(&client).await?;
            Ok((client, is_open))
        };
        let (client, is_open) =
            opening.await.map_err(|error| match calls::coordination_error(error) {
                CoordinationError::Forbidden => CoordinationError::Forbidden,
                _ => CoordinationError::Unreachable,
            })?;

        if is_open {
            return Err(CoordinationError::Open);
        }

        self.warn_of_other_timeout(client.session_timeout());
        Ok(Box::new(ZooKeeperSession::start(self.clone(), client)))
    }
}
