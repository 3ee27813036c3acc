//! Validation of authentication and limits. A node must not be open to other machines by accident.

use std::time::Duration;

use anyhow::bail;
use kv::credentials::is_loopback;
use kv::units::{ByteSize, HumanDuration};

use super::ConfigFile;
use super::check::check_range;

const HANDSHAKE_MIN: HumanDuration = HumanDuration(Duration::from_millis(100));
const HANDSHAKE_MAX: HumanDuration = HumanDuration(Duration::from_secs(60));
const IDLE_MIN: HumanDuration = HumanDuration(Duration::from_secs(1));
const IDLE_MAX: HumanDuration = HumanDuration(Duration::from_secs(3600));
const COUNT_MAX: usize = 1_000_000;
/// Enough for one request of the largest size.
const REQUEST_BYTES_MIN: ByteSize = ByteSize(2 * 1024 * 1024);
const REQUEST_BYTES_MAX: ByteSize = ByteSize(1024 * 1024 * 1024 * 1024);

impl ConfigFile {
    /// Whether the node runs without other nodes.
    pub(in crate::cli) fn is_alone(&self) -> bool {
        self.coordination.kind.is_none()
    }

    /// Whether clients must authenticate.
    fn authenticates_clients(&self) -> bool {
        self.tls.client_ca.is_some() || self.auth.client_tokens_file.is_some()
    }

    /// Whether only members of the cluster can act as such.
    fn authenticates_peers(&self) -> bool {
        self.tls.peer_ca.is_some() || self.auth.peer_token_file.is_some() || self.is_alone()
    }

    /// Whether the node refuses world-writable records, which would let anyone bypass
    /// the operator role.
    pub(in crate::cli) fn needs_private_records(&self) -> bool {
        let authenticates = self.authenticates_clients() || self.authenticates_peers();
        authenticates && !self.is_alone() && !self.coordination.allow_open
    }

    pub(super) fn check_security(&self) -> anyhow::Result<()> {
        let tls = &self.tls;
        match (&tls.cert, &tls.key) {
            (Some(_), None) => bail!("tls.key is not set; set it to the private key of tls.cert"),
            (None, Some(_)) => bail!("tls.cert is not set; set it to the certificate of tls.key"),
            (None, None) if tls.client_ca.is_some() || tls.peer_ca.is_some() => bail!(
                "tls.cert is not set; client and peer certificates require a server certificate"
            ),
            _ => {}
        }
        if tls.cert.is_some() && tls.peer_ca.is_none() && !self.is_alone() {
            bail!("tls.peer_ca is not set; set it to the CA of the nodes' certificates");
        }

        if self.authenticates_clients() && !self.authenticates_peers() {
            bail!(
                "auth.peer_token_file is not set; clients must authenticate, but any caller could act as a member of the cluster; \
                 set it, or tls.peer_ca"
            );
        }
        let service = &self.coordination;
        let has_identity = service.auth_file.is_some() || service.tls_cert.is_some();
        if let Some(kind) = service.kind.filter(|_| self.needs_private_records() && !has_identity) {
            bail!(
                "coordination.auth_file is not set; callers must authenticate, but anyone who reaches {} could change the \
                 cluster's records; set it, or allow this with coordination.allow_open = true (--allow-open-coordination)",
                kind.title
            );
        }

        self.check_open("node.listen", &self.node.listen)?;
        match &self.http.listen {
            Some(listen) => self.check_open("http.listen", listen),
            None => Ok(()),
        }
    }

    /// Refuses an address that other machines can reach without TLS or authentication, unless
    /// `auth.insecure` is set.
    fn check_open(&self, key: &str, address: &str) -> anyhow::Result<()> {
        if self.auth.insecure || is_loopback(address) {
            return Ok(());
        }

        let risk = if self.tls.cert.is_none() {
            "connections would be in plain text; set tls.cert and tls.key"
        } else if !self.authenticates_clients() {
            "clients would not authenticate; set tls.client_ca or auth.client_tokens_file"
        } else {
            return Ok(());
        };
        bail!(
            "{key} is {address}, which other machines can reach, and {risk}, or allow this with auth.insecure = true (--insecure)"
        )
    }

    pub(super) fn check_limits(&self) -> anyhow::Result<()> {
        let limits = &self.limits;
        let requests_per_connection = limits.requests_per_connection as usize;
        for (key, count) in [
            ("limits.connections", limits.connections),
            ("limits.peer_connections", limits.peer_connections),
            ("limits.unauthenticated_connections", limits.unauthenticated_connections),
            ("limits.handshakes", limits.handshakes),
            ("limits.requests_per_connection", requests_per_connection),
            ("limits.requests", limits.requests),
        ] {
            check_range(key, count, 1, COUNT_MAX)?;
        }

        let timeout = limits.handshake_timeout;
        check_range("limits.handshake_timeout", timeout, HANDSHAKE_MIN, HANDSHAKE_MAX)?;
        check_range("limits.http_idle_timeout", limits.http_idle_timeout, IDLE_MIN, IDLE_MAX)?;
        let bytes = limits.request_bytes;
        check_range("limits.request_bytes", bytes, REQUEST_BYTES_MIN, REQUEST_BYTES_MAX)
    }
}
