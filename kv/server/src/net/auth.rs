//! Admission of requests to a service: authentication, the connection's class, and limits on time
//! and size.
//!
//! The decision is based on the request headers, before any of the body is read.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use kv::admission::{AdmissionResult, Caller, ClientAddress, ReplyPermit};
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;

use super::body::{PartialMessage, ReplyBody, RequestBody};
use super::connection::ConnectionInfo;
use super::trust::Grant;
use crate::admission::Admission;
use crate::admission::connections::ConnectionClass;
use crate::admission::log_limit::LogLimit;
use crate::security::{AllowedCallers, AuthError};

/// The status `OUT_OF_RANGE`, by which `tonic` refuses a message that is too large.
const TOO_LARGE: &str = "11";

/// Error for a caller that has not authenticated, and has too many requests in flight.
pub(crate) const TOO_MANY_REQUESTS: &str =
    "too many requests are in flight on this connection; wait for their replies";

/// Admits a request, and notes its caller among its extensions.
///
/// # Errors
/// Fails if the caller has no permission, or if its class has reached its connection limit.
pub(crate) fn admit(
    admission: &Admission,
    allowed: AllowedCallers,
    request: &mut http::request::Parts,
) -> Result<Grant, AuthError> {
    // It is read before the decision, so that a concurrent reload causes another check.
    let generation = admission.security.generation();

    let info = request.extensions.get::<ConnectionInfo>();
    let authorization = request.headers.get(http::header::AUTHORIZATION).cloned();
    let token = authorization.as_ref().map(http::HeaderValue::as_bytes);

    let (by_certificate, admitted) = match info.map_or(Ok(Caller::Anyone), |info| info.caller) {
        Ok(by_certificate) => {
            (by_certificate, admission.security.admit(allowed, by_certificate, token))
        }
        Err(problem) => (Caller::Anyone, Err(AuthError::Certificate(problem))),
    };

    let admitted = admitted.and_then(|caller| {
        let class = match (allowed, caller) {
            (AllowedCallers::Anyone, _) => ConnectionClass::Unauthenticated,
            (AllowedCallers::Peers, _) | (_, Caller::Peer(_)) => ConnectionClass::Peer,
            (AllowedCallers::Clients, _) => ConnectionClass::Client,
        };
        if info.is_none_or(|info| info.permit.request(class)) {
            Ok(caller)
        } else {
            Err(AuthError::TooManyConnections)
        }
    });

    let caller = admitted.inspect_err(|denied| {
        if let Some(result) = denied.result() {
            admission.requests.count(result);
        }
    })?;

    let client = ClientAddress(info.map(|info| info.address));
    request.extensions.insert(client);

    // Handlers see a caller as an operator if the node does not restrict that role.
    request.extensions.insert(match caller {
        Caller::Peer(_) => caller,
        _ if admission.security.is_operator(caller) => Caller::Operator,
        _ => caller,
    });

    let security = Arc::clone(&admission.security);
    Ok(Grant { security, generation, allowed, by_certificate, authorization, caller })
}

/// Counts the bytes of a reply until its connection has sent them.
pub(crate) fn count_reply<B>(
    mut reply: http::Response<B>,
    admission: &Admission,
    info: Option<&ConnectionInfo>,
    body_of: impl FnOnce(ReplyBody<B>) -> B,
) -> http::Response<B> {
    let permit = reply.extensions_mut().remove::<ReplyPermit>();
    let Some(info) = info else { return reply };
    let connection = Arc::clone(&info.permit.stop);
    reply.map(|body| body_of(ReplyBody::new(body, permit, &admission.requests, connection)))
}

/// A service that only the allowed callers can use.
#[derive(Clone, Debug)]
pub struct AuthService<S> {
    service: S,
    admission: Arc<Admission>,
    allowed: AllowedCallers,
    /// Maximum time from the head of a request to the head of its reply, or to its end if the
    /// service is open to anyone.
    timeout: Option<Duration>,
    denied_peers: Arc<LogLimit>,
}

impl<S> AuthService<S> {
    /// A service whose requests end within the timeout. Without one, a request may last as long as
    /// its connection.
    pub fn new(
        service: S,
        admission: &Admission,
        allowed: AllowedCallers,
        timeout: Option<Duration>,
    ) -> Self {
        Self {
            service,
            admission: Arc::new(admission.clone()),
            allowed,
            timeout,
            denied_peers: Arc::default(),
        }
    }

    fn log_denied(&self, info: Option<&ConnectionInfo>, denied: AuthError) {
        if self.allowed == AllowedCallers::Peers
            && let Some(suppressed) = self.denied_peers.check()
        {
            let from = info.map(|info| info.address.to_string()).unwrap_or_default();
            tracing::warn!(%from, %denied, suppressed, "refused a caller that is not a member");
        }
    }
}

impl<S: NamedService> NamedService for AuthService<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<http::Request<Body>> for AuthService<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = !>,
    S::Future: Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = !;
    type Future = BoxFuture<'static, Result<Self::Response, !>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), !>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let (mut parts, body) = request.into_parts();
        let info = parts.extensions.get::<ConnectionInfo>().cloned();
        let grant = match admit(&self.admission, self.allowed, &mut parts) {
            Ok(grant) => grant,
            Err(denied) => {
                self.log_denied(info.as_ref(), denied);
                return std::future::ready(Ok(Status::from(denied).into_http())).boxed();
            }
        };
        let body = grant.guard(body);

        let Some(timeout) = self.timeout else {
            // A snapshot is sent long after its request has ended.
            let reply = self.service.call(http::Request::from_parts(parts, body));
            return async move { Ok(reply.await?.map(|body| grant.guard(body))) }.boxed();
        };

        // A caller that has not authenticated gets few requests at a time.
        let is_open_service = self.allowed == AllowedCallers::Anyone;
        let limited = info.as_ref().filter(|_| is_open_service);
        let Ok(open) = limited.map(|info| info.permit.open_request()).transpose() else {
            self.admission.requests.count(AdmissionResult::Busy);
            let busy = Status::resource_exhausted(TOO_MANY_REQUESTS);
            return std::future::ready(Ok(busy.into_http())).boxed();
        };

        let body = RequestBody::new(body, PartialMessage::grpc(), &self.admission.requests);
        let request = http::Request::from_parts(parts, Body::new(body));
        let reply = self.service.call(request);
        let admission = Arc::clone(&self.admission);
        let deadline = is_open_service.then(|| Instant::now() + timeout);

        async move {
            let Ok(Ok(reply)) = tokio::time::timeout(timeout, reply).await else {
                admission.requests.count(AdmissionResult::Timeout);
                let late = Status::deadline_exceeded("timed out reading the request");
                return Ok(late.into_http());
            };

            let status = reply.headers().get(Status::GRPC_STATUS);
            if status.is_some_and(|status| status == TOO_LARGE) {
                admission.requests.count(AdmissionResult::TooLarge);
            }

            // A stream such as `Health/Watch` is in flight until its reply ends.
            Ok(count_reply(reply, &admission, info.as_ref(), |body| {
                Body::new(body.holding(open).until(deadline))
            }))
        }
        .boxed()
    }
}

impl From<AuthError> for Status {
    fn from(denied: AuthError) -> Self {
        match denied.result() {
            Some(AdmissionResult::Forbidden) => Self::permission_denied(denied.to_string()),
            Some(_) => Self::unauthenticated(denied.to_string()),
            None => kv::server::busy(&denied.to_string()),
        }
    }
}
