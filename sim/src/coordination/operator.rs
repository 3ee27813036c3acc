//! Session of an operator with the simulated service. Its calls take no time and never fail.

use std::time::Duration;

use async_trait::async_trait;
use kv::coordination::{Change, Changed, CoordinationError, Session, SessionEvent, Znode};
use kv_core::SessionId;

use super::CoordinationService;

/// Session of an operator.
pub struct OperatorSession {
    service: CoordinationService,
    id: SessionId,
}

impl CoordinationService {
    /// Opens a session for an operator. No fault affects it.
    pub fn operator(&self) -> OperatorSession {
        OperatorSession { service: self.clone(), id: self.open_direct_session() }
    }
}

#[async_trait]
impl Session for OperatorSession {
    fn id(&self) -> SessionId {
        self.id
    }

    fn timeout(&self) -> Duration {
        Duration::MAX
    }

    async fn read(&self, path: &str) -> Result<Option<Znode>, CoordinationError> {
        self.service.on_tree(|tree| tree.read(self.id, path))
    }

    async fn children(&self, path: &str) -> Result<Vec<String>, CoordinationError> {
        self.service.on_tree(|tree| tree.children(self.id, path))
    }

    async fn multi(&self, changes: Vec<Change>) -> Result<Vec<Changed>, CoordinationError> {
        self.service.on_tree(|tree| tree.multi(self.id, changes))
    }

    async fn event(&self) -> SessionEvent {
        std::future::pending().await
    }

    async fn close(&self) {
        self.service.on_tree(|tree| tree.end_session(self.id));
    }
}

impl Drop for OperatorSession {
    fn drop(&mut self) {
        self.service.on_tree(|tree| tree.end_session(self.id));
    }
}
