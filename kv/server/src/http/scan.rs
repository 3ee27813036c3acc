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

use std::time::Instant;

use axum::extract::State;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::Response;
use kv::scan::{LIMIT_DEFAULT, LIMIT_MAX, Page, Scan};
use serde_json::json;

use super::keys::failed;
use super::query::{BadRequest, Parameters};
use super::{HttpState, as_json};

/// A reply joins the pages of nodes until it has this many pages or bytes. So a small store with a
/// few shards fits into one.
const JOINED_PAGES_MAX: usize = 16;
const JOINED_BYTES: usize = 128 * 1024;

pub(super) async fn page(
    State(state): State<HttpState>,
    request: Parts,
) -> Result<Response, BadRequest> {
    let names = ["prefix", "cursor", "values", "limit", "level", "timeout"];
    let parameters = Parameters::of(&request, &names)?;
    let (mut scan, deadline) = (scan_of(&parameters)?, parameters.deadline()?);
    scan.check(state.node.cluster_id())?;
    let began = Instant::now();
    let mut client = match state.session(deadline).await {
        Ok(client) => client,
        Err(error) => return Ok(failed(&error)),
    };

    let mut joined = Page::default();
    for pages in 0..JOINED_PAGES_MAX {
        client.set_timeout(deadline.saturating_sub(began.elapsed()));
        let page = match client.scan(&scan).await {
            Ok(page) => page,
            Err(error) if pages == 0 => return Ok(failed(&error)),
            Err(_) => break, // The cursor leads to the page that has failed.
        };
        scan.limit = scan.limit.saturating_sub(page.rows.len() as u32);
        scan.cursor = page.cursor;
        joined.rows.extend(page.rows);
        if scan.cursor.is_none() || scan.limit == 0 || joined.bytes() >= JOINED_BYTES {
            break;
        }
    }
    let rows: Vec<_> = joined.rows.iter().map(crate::json::row).collect();
    let cursor = scan.cursor.map(|cursor| cursor.to_string());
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
    })
}
