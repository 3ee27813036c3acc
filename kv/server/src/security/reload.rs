//! Reloads certificates, keys and tokens when their files change, and on SIGHUP.
//!
//! The files are polled and compared by content. Unlike notifications and modification times, that
//! works on every file system, and with the symbolic links by which Kubernetes replaces secrets. A
//! refused file is checked again each time, since it may become good: its CA arrives, or its
//! validity begins.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_core::NodeId;
use tokio::signal::unix::Signal;
use tracing::{error, info, warn};

use super::connector::TlsConnector;
use super::contents::Contents;
use super::monitoring::ExpiryWarnings;
use super::{ActiveCredentials, Security, SecurityFiles};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the certificates and tokens of a node up to date with their files.
pub struct Reloader {
    security: Arc<Security>,
    connector: Option<Arc<TlsConnector>>,
    files: SecurityFiles,
    node: NodeId,
    last_reading: Option<Reading>,
    /// Errors of the files that are refused. Polling logs each of them once.
    errors: Vec<String>,
}

/// Result of reading all files.
#[derive(Clone, PartialEq, Eq)]
struct Reading {
    contents: Contents,
    errors: Vec<String>,
    warnings: Vec<String>,
}

impl fmt::Debug for Reloader {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Reloader").field("files", &self.files).finish_non_exhaustive()
    }
}

impl Reloader {
    pub(super) fn new(
        security: Arc<Security>,
        connector: Option<Arc<TlsConnector>>,
        files: SecurityFiles,
        node: NodeId,
    ) -> Self {
        Self { security, connector, files, node, last_reading: None, errors: Vec::new() }
    }

    /// Follows the files, and warns of expiring certificates, as long as the runtime exists.
    pub async fn run(mut self, mut hangups: Signal) {
        let has_files = self.security.current().contents != Contents::default();
        let mut expiry = ExpiryWarnings::default();
        loop {
            expiry.log(&self.security.current().contents);

            let is_requested = tokio::select! {
                Some(()) = hangups.recv() => true,
                () = tokio::time::sleep(POLL_INTERVAL), if has_files => false,
                else => return,
            };

            // A slow disk must not stall the thread that serves requests.
            let step = tokio::task::spawn_blocking(move || {
                if is_requested {
                    info!("received SIGHUP; reading certificates and tokens again");
                    self.reload();
                } else {
                    self.poll();
                }
                self
            });
            let Ok(reloader) = step.await else { return };
            self = reloader;
        }
    }

    /// Puts the files into use at once. Logs and returns the errors of those that are refused.
    pub fn reload(&mut self) -> &[String] {
        self.errors.clear();
        self.apply(self.read());
        &self.errors
    }

    /// Puts the files into use if they are the same as at the last poll. Until then, one may be
    /// half-written, or a certificate may lack its new key.
    pub fn poll(&mut self) {
        let reading = self.read();
        if self.last_reading.as_ref() == Some(&reading) {
            self.apply(reading);
        } else {
            self.last_reading = Some(reading);
        }
    }

    fn read(&self) -> Reading {
        let mut contents = self.security.current().contents.clone();
        let mut warnings = Vec::new();
        let errors = contents.update(&self.files, self.node, &mut warnings);
        let errors = errors.iter().map(|error| format!("{error:#}")).collect();
        Reading { contents, errors, warnings }
    }

    fn apply(&mut self, reading: Reading) {
        let Reading { contents, mut errors, warnings } = reading;
        if contents != self.security.current().contents {
            match ActiveCredentials::new(contents) {
                Ok(new) => {
                    self.replace(&new);
                    info!("reloaded certificates and tokens");
                    for warning in warnings {
                        warn!("{warning}");
                    }
                }
                Err(error) => errors.push(format!("{error:#}")),
            }
        }

        for error in errors.iter().filter(|error| !self.errors.contains(error)) {
            error!(%error, "cannot reload a file; its old content stays in use");
        }
        self.security.refused_files.store(errors.len() as u64, Ordering::Relaxed);
        self.errors = errors;
    }

    fn replace(&self, new: &Arc<ActiveCredentials>) {
        let old = std::mem::replace(&mut *self.security.current.write(), Arc::clone(new));
        self.security.generation.fetch_add(1, Ordering::SeqCst);

        // Links to the other nodes reconnect, but not for a change that only concerns clients.
        let old = &old.contents;
        let new = &new.contents;
        if old.identity != new.identity
            || old.peer_ca != new.peer_ca
            || old.peer_token() != new.peer_token()
        {
            if let (Some(connector), Some(config)) = (&self.connector, new.client()) {
                connector.replace(config);
            }
            self.security.access.renew(new.peer_token());
        }
    }
}
