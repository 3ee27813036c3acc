//! Keeps checking the credentials of open connections and streams.
//!
//! After a reload, a connection's certificate and a stream's token are checked again before any
//! further bytes pass. A removed token ends only its streams, because a proxy may carry the
//! requests of other callers on the same connection.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use kv::admission::{AdmissionResult, Caller};
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::HeaderValue;

use super::expiry::Expiry;
use crate::security::{AllowedCallers, AuthError, CertificateProblem, Security};

/// Time for which a caller with a refused certificate stays connected, to learn the reason.
const REFUSED_SECONDS: u64 = 5;

/// What the certificates of a connection prove, and for how long.
#[derive(Debug)]
pub(super) struct ConnectionTrust {
    security: Arc<Security>,
    generation: u64,
    presented: Vec<CertificateDer<'static>>,
    pub(super) caller: Result<Caller, CertificateProblem>,
    expiry: Option<Expiry>,
}

/// Reason that a connection has to end.
pub(super) enum Distrust {
    /// Its certificate has been refused from the start.
    Refused,
    /// After a reload, its certificate proves something else.
    Changed,
    Expired,
}

impl Distrust {
    /// Result as which the end is counted, unless it has already been counted.
    pub(super) fn result(&self) -> Option<AdmissionResult> {
        match self {
            Self::Refused => None,
            Self::Changed => Some(AdmissionResult::CertificateRefused),
            Self::Expired => Some(AdmissionResult::CertificateExpired),
        }
    }
}

impl ConnectionTrust {
    /// Verifies the certificates that a caller has presented, if any.
    pub(super) fn new(security: Arc<Security>, presented: Vec<CertificateDer<'static>>) -> Self {
        let generation = security.generation();
        let caller = security.caller(&presented);
        let expires = match caller {
            Ok(_) => security.expires(&presented),
            Err(_) => Some(UnixTime::now().as_secs() + REFUSED_SECONDS),
        };
        Self { security, generation, presented, caller, expiry: expires.map(Expiry::new) }
    }

    /// Fails if the connection has to end. If not, the task is woken at its expiry.
    pub(super) fn check(&mut self, context: &mut Context<'_>) -> Result<(), Distrust> {
        // This also updates the expiry, so a connection outlives the node's old certificate.
        if self.caller.is_ok() && self.generation != self.security.generation() {
            let again = Self::new(Arc::clone(&self.security), self.presented.clone());
            if again.caller != self.caller {
                return Err(Distrust::Changed);
            }
            *self = again;
        }

        if self.expiry.as_mut().is_some_and(|expiry| expiry.poll(context)) {
            return Err(if self.caller.is_ok() { Distrust::Expired } else { Distrust::Refused });
        }
        Ok(())
    }
}

/// The credentials with which a call was admitted.
#[derive(Clone)]
pub(crate) struct Grant {
    pub(super) security: Arc<Security>,
    /// The generation of `security` before the admission.
    pub(super) generation: u64,
    pub(super) allowed: AllowedCallers,
    /// The caller that the connection's certificate identifies.
    pub(super) by_certificate: Caller,
    pub(super) authorization: Option<HeaderValue>,
    pub(super) caller: Caller,
}

impl Grant {
    /// Makes a body fail once the call's token no longer gives it the same permissions.
    pub(super) fn guard(&self, body: Body) -> Body {
        if self.authorization.is_none() {
            return body;
        }
        Body::new(GuardedBody { body, grant: self.clone() })
    }

    fn check(&mut self) -> Result<(), AuthError> {
        let generation = self.security.generation();
        if generation == self.generation {
            return Ok(());
        }

        let authorization = self.authorization.as_ref().map(HeaderValue::as_bytes);
        let caller = self.security.admit(self.allowed, self.by_certificate, authorization)?;
        if self.caller.is_operator() && !caller.is_operator() {
            return Err(AuthError::UnknownToken);
        }

        self.generation = generation;
        Ok(())
    }
}

struct GuardedBody {
    body: Body,
    grant: Grant,
}

impl http_body::Body for GuardedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        self.grant.check()?;
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
