//! Sends the request of a route, and follows its redirects (RFC 9110, section 15.4).

use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, COOKIE, HOST, HeaderValue, LOCATION};
use hyper::{Method, Request, StatusCode, Uri};
use serde_json::Value;
use testbed::spec::system::http::Route;

use super::connection::{NoReply, Reply};
use super::request::Placeholders;
use super::{HttpClient, Mistake, address, resolve};

const REDIRECTS_MAX: usize = 10;

/// How a request has ended.
pub(super) struct Sent {
    /// The last reply.
    pub(super) reply: Result<Reply, NoReply>,
    /// Whether a server has taken the request, and has then sent the client on to read a page. What
    /// happens to that page does not undo the request.
    pub(super) was_taken: bool,
}

impl HttpClient {
    /// Sends a request with the fields of an operation, and adds it to the transcript. A step of a
    /// login follows redirects as a browser does.
    pub(super) async fn send(
        &mut self,
        route: &Route,
        fields: Value,
        creates: bool,
        is_step: bool,
    ) -> Result<Sent, Mistake> {
        let layout = self.hosts.layout().clone();
        let (mut host, mut peer) = address(&layout, self.node)?;
        let uuid = self.alarm.http.next_uuid(layout.seed());
        let placeholders = Placeholders {
            fields,
            creates,
            uuid,
            layout: &layout,
            node: self.node,
            memory: &self.memory,
        };
        let mut request = placeholders.request(route, &host)?;

        let name = self.transcript.clone();
        let mut sent_lines = Vec::new();
        let mut was_taken = false;
        loop {
            sent_lines.push(format!("{} {}", request.method(), request.uri()));
            let lines = sent_lines.join(", then ");

            let reply = self.exchange(peer, self.with_cookies(request.clone())).await;
            let reply = match reply {
                Ok(reply) => reply,
                Err(error) => {
                    self.transcript = format!("{name}: {lines} gets {error}");
                    return Ok(Sent { reply: Err(error), was_taken });
                }
            };
            self.transcript = format!("{name}: {lines} gets {reply}");
            self.status = Some(reply.status);
            self.memory.take_cookies(request.uri().path(), &reply);

            let goes_on = sent_lines.len() <= REDIRECTS_MAX
                && (is_step || !self.asks_for_login(route, &reply))
                && self.is_followed(route, request.method(), reply.status, is_step);
            let target = location(request.uri(), &reply).filter(|_| goes_on).and_then(|target| {
                let host = target.authority().map_or(host.clone(), ToString::to_string);
                let peer = target
                    .authority()
                    .map_or(Some(peer), |_| resolve(&layout, self.node, &host))?;
                Some((Uri::from(target.path_and_query()?.clone()), host, peer))
            });
            let Some(target) = target else { return Ok(Sent { reply: Ok(reply), was_taken }) };

            (*request.uri_mut(), host, peer) = target;
            if let Ok(host) = HeaderValue::try_from(&host) {
                request.headers_mut().insert(HOST, host);
            }
            if !keeps_method(reply.status) && request.method() != Method::GET {
                was_taken = true;
                turn_into_get(&mut request);
            }
        }
    }

    /// Whether a redirect is followed. A 302 may come in place of a write, and the page that it
    /// names would then look like a success. So only `expect` can tell.
    fn is_followed(
        &self,
        route: &Route,
        method: &Method,
        status: StatusCode,
        is_step: bool,
    ) -> bool {
        let code = status.as_u16();
        let of_client = self.hosts.layout().system().client().statuses.get(code);
        if route.statuses.get(code).or(of_client.filter(|_| !is_step)).is_some() {
            return false;
        }

        match status {
            StatusCode::MOVED_PERMANENTLY => method == Method::GET,
            StatusCode::FOUND => method == Method::GET || is_step || route.expect.is_some(),
            _ => status == StatusCode::SEE_OTHER || keeps_method(status),
        }
    }

    /// Adds the cookies of the session, unless the file states that header itself.
    fn with_cookies(&self, mut request: Request<String>) -> Request<String> {
        let cookies = self.memory.cookies_for(request.uri().path());
        if let Some(cookies) = cookies.and_then(|text| HeaderValue::try_from(text).ok()) {
            request.headers_mut().entry(COOKIE).or_insert(cookies);
        }
        request
    }
}

fn keeps_method(status: StatusCode) -> bool {
    matches!(status, StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT)
}

/// Where a reply sends the client, unless that needs TLS.
fn location(asked: &Uri, reply: &Reply) -> Option<Uri> {
    let text = reply.headers.get(LOCATION)?.to_str().ok()?;
    let target: Uri = if text.starts_with('/') || text.contains("://") {
        text.parse().ok()?
    } else {
        format!("{}/{text}", asked.path().rsplit_once('/')?.0).parse().ok()?
    };
    target.scheme_str().is_none_or(|scheme| scheme == "http").then_some(target)
}

fn turn_into_get(request: &mut Request<String>) {
    *request.method_mut() = Method::GET;
    request.body_mut().clear();
    request.headers_mut().remove(CONTENT_TYPE);
    request.headers_mut().remove(CONTENT_LENGTH);
}
