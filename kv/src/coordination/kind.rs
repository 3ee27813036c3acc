//! Kinds of coordination services: their names, and what they are told about a cluster.

use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::Coordination;
use crate::credentials::Credentials;

/// An implementation of [`Coordination`] that runs on servers of its own. Any crate can define one.
#[derive(Clone, Copy, Debug)]
pub struct CoordinationKind {
    /// The name in a config file, and in `--coordination NAME://SERVERS`.
    pub name: &'static str,
    /// The name in messages.
    pub title: &'static str,
    /// A list of servers, for messages that show how to write one.
    pub example: &'static str,
    /// Prepares the service, without connecting. It must refuse a setting that it cannot obey.
    pub open: fn(ServiceConfig) -> Result<Arc<dyn Coordination>, OpenError>,
}

/// Why a service cannot be used with a config.
pub type OpenError = Box<dyn Error + Send + Sync>;

/// Where a service runs, and how a node connects to it.
#[derive(Clone, Debug, Default)]
pub struct ServiceConfig {
    /// `HOST:PORT` of at least one server.
    pub servers: Vec<String>,
    /// The path below which the cluster keeps its records, with a leading slash.
    pub chroot: Option<String>,
    /// The session timeout to ask for.
    pub session_timeout: Duration,
    pub login: Option<Login>,
    /// The node's TLS settings for the service. Without a connector, it uses no TLS.
    pub access: Credentials,
    /// Whether `connect` must fail with `Open` if anyone may change the records.
    pub must_be_private: bool,
    /// `access` without the node's certificate, to find that out.
    pub anonymous_access: Credentials,
}

/// A user of the service. The password is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    pub user: String,
    pub password: String,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("user", &self.user).finish_non_exhaustive()
    }
}
