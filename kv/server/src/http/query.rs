//! The parameters of a request: its query, and the headers that stand for them.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::Bytes;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use kv::server::{DEADLINE_DEFAULT, DEADLINE_MAX};
use kv::units::HumanDuration;
use kv_core::Level;
use percent_encoding::percent_decode_str;

use super::refused;

/// Reason that a request is invalid. It had no effect.
pub(super) struct BadRequest(pub(super) String);

impl<E: std::error::Error> From<E> for BadRequest {
    fn from(error: E) -> Self {
        Self(error.to_string())
    }
}

impl IntoResponse for BadRequest {
    fn into_response(self) -> Response {
        refused(StatusCode::BAD_REQUEST, "bad-request", &self.0)
    }
}

/// Decodes the escapes in a part of a URL.
pub(super) fn decoded(encoded: &str) -> Result<Bytes, BadRequest> {
    // `percent_decode_str` would pass a malformed escape on unchanged.
    let is_escape = |text: &str| {
        let digits = text.as_bytes().get(..2);
        digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    if !encoded.split('%').skip(1).all(is_escape) {
        let message = "the URL has a `%` without two hexadecimal digits after it; write `%25` for a percent sign";
        return Err(BadRequest(message.to_owned()));
    }

    Ok(percent_decode_str(encoded).collect::<Vec<u8>>().into())
}

/// Parameters by name. Their values are any bytes.
pub(super) struct Parameters(BTreeMap<&'static str, Bytes>);

impl Parameters {
    /// Reads the parameters with these names. `level`, `token` and `timeout` may also be headers,
    /// such as `Kv-Level`; the query takes precedence.
    pub(super) fn of(request: &Parts, names: &[&'static str]) -> Result<Self, BadRequest> {
        let mut found = BTreeMap::new();
        let query = request.uri.query().unwrap_or_default();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let Some(known) = names.iter().find(|known| **known == name) else {
                let names = names.join(", ");
                return Err(BadRequest(format!("unknown parameter `{name}`; allowed: {names}")));
            };
            if found.insert(*known, decoded(&value.replace('+', " "))?).is_some() {
                return Err(BadRequest(format!("the parameter `{name}` occurs twice")));
            }
        }

        for name in ["level", "token", "timeout"] {
            if let Some(value) = request.headers.get(format!("kv-{name}")) {
                found.entry(name).or_insert_with(|| Bytes::copy_from_slice(value.as_bytes()));
            }
        }
        Ok(Self(found))
    }

    pub(super) fn bytes(&self, name: &str) -> Option<Bytes> {
        self.0.get(name).cloned()
    }

    pub(super) fn text(&self, name: &str) -> Option<String> {
        self.0.get(name).map(|bytes| String::from_utf8_lossy(bytes).into_owned())
    }

    pub(super) fn level(&self) -> Result<Level, BadRequest> {
        match self.text("level").as_deref() {
            None | Some("writer" | "lease") => Ok(Level::Lease),
            Some("quorum") => Ok(Level::Quorum),
            Some("local") => Ok(Level::Local),
            Some("replica") => Ok(Level::Replica),
            Some(other) => Err(BadRequest(format!(
                "unknown level `{other}`; use writer (or lease), quorum, local or replica"
            ))),
        }
    }

    pub(super) fn deadline(&self) -> Result<Duration, BadRequest> {
        let Some(text) = self.text("timeout") else { return Ok(DEADLINE_DEFAULT) };

        let allowed = Duration::from_millis(1)..=DEADLINE_MAX;
        match text.parse() {
            Ok(HumanDuration(time)) if allowed.contains(&time) => Ok(time),
            _ => Err(BadRequest(format!(
                "the timeout `{text}` is invalid; expected 1ms to {} s, such as 500ms or 2s",
                DEADLINE_MAX.as_secs()
            ))),
        }
    }
}
