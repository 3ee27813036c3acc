//! What a client remembers of its replies: cookies, and the values that it saves.
//!
//! All hosts of a system count as one site, and cookies that ask for TLS are sent without it.

use std::collections::BTreeMap;

use cookie::Cookie;
use hyper::header::SET_COOKIE;
use serde_json::Value;
use testbed::spec::system::http::{Place, Route, Saved};

use super::Mistake;
use super::connection::Reply;

#[derive(Clone, Default)]
pub(super) struct Session {
    /// The values of the cookies, by their paths and names.
    cookies: BTreeMap<(String, String), String>,
    saved: BTreeMap<String, Memory>,
}

#[derive(Clone)]
enum Memory {
    Value(Value),
    /// The present value of the cookie with this name.
    Cookie(String),
}

/// How far `setup` has come. No request of it is repeated once it has succeeded.
#[derive(Default)]
pub(super) struct Setup {
    pub(super) done: usize,
    pub(super) session: Session,
}

impl Session {
    /// A session with the saved values of this one, but without its cookies.
    pub(super) fn without_cookies(&self) -> Self {
        let values = self.saved.keys().filter_map(|name| Some((name.clone(), self.value(name)?)));
        let saved = values.map(|(name, value)| (name, Memory::Value(value)));
        Self { cookies: BTreeMap::new(), saved: saved.collect() }
    }

    /// Takes the cookies of a reply to a request for a path (RFC 6265, section 5.3).
    pub(super) fn take_cookies(&mut self, path: &str, reply: &Reply) {
        let texts = reply.headers.get_all(SET_COOKIE).into_iter().flat_map(|text| text.to_str());
        for cookie in texts.flat_map(Cookie::parse) {
            let above = path.rsplit_once('/').map_or("", |(above, _)| above);
            let scope = cookie.path().unwrap_or(above).trim_end_matches('/');
            let key = (scope.to_owned(), cookie.name().to_owned());

            // No cookie runs out during a run, but a server removes one by a date long ago.
            let is_removed = match cookie.max_age() {
                Some(age) => !age.is_positive(),
                None => cookie.expires_datetime().is_some_and(|date| date.year() <= 2000),
            };
            if is_removed {
                self.cookies.remove(&key);
            } else {
                self.cookies.insert(key, cookie.value().to_owned());
            }
        }
    }

    /// The header `Cookie` for a path, if there are any.
    pub(super) fn cookies_for(&self, path: &str) -> Option<String> {
        let applies = |scope: &str| {
            path.strip_prefix(scope).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let fitting = self.cookies.iter().rev().filter(|((scope, _), _)| applies(scope));
        let pairs = Vec::from_iter(fitting.map(|((_, name), value)| format!("{name}={value}")));
        (!pairs.is_empty()).then(|| pairs.join("; "))
    }

    /// The value of a placeholder that a reply has given.
    pub(super) fn value(&self, name: &str) -> Option<Value> {
        match self.saved.get(name)? {
            Memory::Value(value) => Some(value.clone()),
            Memory::Cookie(wanted) => self.cookie(wanted).map(Value::from),
        }
    }

    fn cookie(&self, wanted: &str) -> Option<&str> {
        self.cookies.iter().find(|((_, name), _)| name == wanted).map(|(_, value)| &**value)
    }

    /// Saves what a request asks for from its reply.
    pub(super) fn save(&mut self, route: &Route, reply: &Reply) -> Result<(), Mistake> {
        for (name, Saved(place)) in &route.save {
            let text = |text: &str| Memory::Value(text.into());
            let found = match place {
                Place::At(pointer) => {
                    let body =
                        serde_json::from_str(&reply.body).unwrap_or(reply.body.trim().into());
                    Value::pointer(&body, pointer).cloned().map(Memory::Value)
                }
                Place::Header(header) => {
                    reply.headers.get(header).and_then(|value| value.to_str().ok()).map(text)
                }
                Place::Cookie(cookie) => {
                    self.cookie(cookie).map(|_| Memory::Cookie(cookie.clone()))
                }
                Place::Pattern(pattern) => pattern.captured(&reply.body).first().copied().map(text),
            };
            self.saved.insert(name.clone(), found.ok_or_else(|| Mistake::NotSaved(name.clone()))?);
        }
        Ok(())
    }
}
