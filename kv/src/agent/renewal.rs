//! The periodic write of a registered node. It renews the lease (R16), and updates the node's
//! report and the record of its disk (R40).
//!
//! Each part is conditional, so the write also shows whether these records are as the node left
//! them.

use std::time::Duration;

use kv_core::NodeId;

use super::disk::RegisteredDisk;
use crate::coordination::lease::{self, LeaseRecord};
use crate::coordination::{CoordinationError, Session, registry};
use crate::environment::Clock;
use crate::status::Report;

/// The records that belong to a registered node, as far as it knows them.
#[derive(Clone)]
pub(super) struct OwnRecords {
    pub(super) disk: RegisteredDisk,
    domain: String,
    /// The term of the lease, fixed for the session.
    pub(super) term: Duration,
    /// If `None`, the records have to be read first.
    written: Option<Written>,
    /// Whether the record of the failure domain is known to be right.
    is_domain_checked: bool,
}

/// The two records that each renewal writes, with their versions.
#[derive(Clone, Copy)]
struct Written {
    lease: LeaseRecord,
    lease_version: u64,
    report_version: u64,
}

/// Why the lease was not renewed.
#[derive(Debug)]
pub(super) enum RenewalError {
    /// The node's record with this path is gone, or someone else has changed it.
    Lost(String),
    Failed(CoordinationError),
}

impl From<CoordinationError> for RenewalError {
    fn from(error: CoordinationError) -> Self {
        Self::Failed(error)
    }
}

impl OwnRecords {
    pub(super) fn new(disk: RegisteredDisk, domain: String, term: Duration) -> Self {
        Self { disk, domain, term, written: None, is_domain_checked: false }
    }

    /// Forgets the versions after a write that may have happened, or may still happen.
    pub(super) fn forget_versions(&mut self) {
        self.disk.recorded = None;
        self.written = None;
    }

    /// Makes the next renewal read a record again.
    pub(super) fn doubt(&mut self, path: &str) {
        if path == registry::disk_path(self.disk.node) {
            self.disk.recorded = None;
        } else if path == registry::domain_path(self.disk.node) {
            self.is_domain_checked = false;
        }
    }

    /// Whether [`Self::doubt`] concerns this path.
    pub(super) fn is_watched(&self, path: &str) -> bool {
        [registry::disk_path, registry::domain_path].iter().any(|of| of(self.disk.node) == path)
    }

    /// Renews the lease. Returns the time at which its term has begun.
    pub(super) async fn renew(
        &mut self,
        session: &dyn Session,
        clock: &dyn Clock,
        report: Option<&Report>,
    ) -> Result<Duration, RenewalError> {
        let node = self.disk.node;
        let (written, (), disk) = futures::try_join!(
            Self::written(session, node, self.written),
            Self::check_domain(session, node, (!self.is_domain_checked).then_some(&self.domain)),
            async { Ok(self.disk.change(session).await?) },
        )?;
        self.is_domain_checked = true;
        if written.lease.term() < self.term {
            return Err(RenewalError::Lost(lease::path(node)));
        }

        let mut changes = vec![
            lease::write(node, Some(written.lease_version), &written.lease),
            registry::set_report(node, Some(written.report_version), report),
        ];
        changes.extend(disk.change);

        // Taken before the write is sent, so every other node sees the write later than this.
        let sent_at = clock.now();
        let changed = session.multi(changes).await?;

        // The write has put the record back, and shows that no other process has registered since.
        // So the next registration finds the disk intact.
        if disk.was_lost {
            return Err(RenewalError::Lost(registry::disk_path(node)));
        }

        let [lease_version, report_version] = [0, 1].map(|index| changed[index].version);
        self.written = Some(Written { lease_version, report_version, ..written });
        if let (Some(changed), Some((version, _))) = (changed.get(2), &mut self.disk.recorded) {
            *version = changed.version;
        }
        Ok(sent_at)
    }

    /// Reads the two records unless they are known, and checks that they belong to the session.
    async fn written(
        session: &dyn Session,
        node: NodeId,
        known: Option<Written>,
    ) -> Result<Written, RenewalError> {
        if let Some(known) = known {
            return Ok(known);
        }

        let (found, reporter) =
            futures::try_join!(lease::read(session, node), registry::lease_writes(session, node))?;
        let Some((_, report_version)) = reporter.filter(|(owner, _)| *owner == session.id()) else {
            return Err(RenewalError::Lost(registry::lease_path(node)));
        };

        match found.version.zip(found.value.filter(|record| record.is_held_by(session.id()))) {
            Some((lease_version, lease)) => Ok(Written { lease, lease_version, report_version }),
            None => Err(RenewalError::Lost(lease::path(node))),
        }
    }

    async fn check_domain(
        session: &dyn Session,
        node: NodeId,
        domain: Option<&String>,
    ) -> Result<(), RenewalError> {
        match domain {
            Some(domain) if registry::set_domain(session, node, domain).await?.is_some() => {
                Err(RenewalError::Lost(registry::domain_path(node)))
            }
            _ => Ok(()),
        }
    }
}
