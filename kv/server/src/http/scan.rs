//! `GET /kv`: one page of keys, as `{"rows": [{"key", "value", "etag"}], "cursor"}`. The cursor is
//! null after the last page.
//!
//! | query parameter | meaning |
//! |---|---|
//! | `prefix` | only keys that begin with these bytes |
//! | `cursor` | the cursor of the page before |
//! | `values` | `true`: the rows have values |
//! | `limit` | the most rows; 1,000 by default |
//! | `level`, `timeout` | as for a key; the level is `lease` or `quorum` |

use axum::extract::State;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::Response;
use kv::admission::ClientAddress;
use kv::error::Outcome;
use kv::request::Request;
use kv::scan::{LIMIT_DEFAULT, LIMIT_MAX, Scan};
use kv_core::Refusal;
use serde_json::json;

use super::keys::failed;
use super::query::{BadRequest, Parameters};
use super::{HttpState, as_json};

pub(super) async fn page(
    State(state): State<HttpState>,
    request: Parts,
) -> Result<Response, BadRequest> {
    let names = ["prefix", "cursor", "values", "limit", "level", "timeout"];
    let parameters = Parameters::of(&request, &names)?;
    let scan = scan_of(&parameters)?;
    let deadline = parameters.deadline()?;
    scan.check(state.node.cluster_id())?;

    // Pages have a queue of their own, in which connections do not matter.
    let request = Request::Scan(Box::new(scan));
    let (outcome, _) = state.forwarder.perform(ClientAddress::default(), request, deadline).await;
    let page = match outcome {
        Outcome::Ok(reply) => reply.into_page().expect("a scan returns a page"),
        Outcome::Fail(error) => return Ok(failed(&error)),
        Outcome::Info(_) => return Ok(failed(&Refusal::NotReady.into())), // A read has no effect.
    };

    let rows: Vec<_> = page.rows.iter().map(crate::json::row).collect();
    let cursor = page.cursor.map(|cursor| cursor.to_string());
    Ok(as_json(StatusCode::OK, &json!({ "outcome": "ok", "rows": rows, "cursor": cursor })))
}

fn scan_of(parameters: &Parameters) -> Result<Scan, BadRequest> {
    let limit = parameters.text("limit").map_or(Ok(LIMIT_DEFAULT), |text| {
        let wrong = |_| BadRequest(format!("the limit is `{text}`; allowed: 1 to {LIMIT_MAX}"));
        text.parse().map_err(wrong)
    });
    let values = match parameters.text("values").as_deref() {
        None | Some("false") => false,
        Some("" | "true") => true,
        Some(other) => return Err(BadRequest(format!("values is `{other}`; use true or false"))),
    };
    let cursor = parameters.text("cursor").filter(|text| !text.is_empty());

    Ok(Scan {
        prefix: parameters.bytes("prefix").unwrap_or_default(),
        cursor: cursor.map(|text| text.parse()).transpose()?,
        values,
        limit: limit?,
        level: parameters.level()?,
        ..Scan::default()
    })
}
