//! HTTP server of the playground. It listens on loopback only, and keeps one play for each browser
//! tab.
//!
//! | request | result |
//! |---|---|
//! | `GET /` | starts a play, and redirects to its page `/play/ID` |
//! | `GET /play/ID/state` | the play, as JSON (`view.rs`) |
//! | `POST /play/ID/move`, `/run`, `/go`, `/start` | changes the play, and returns it |
//! | `POST /play/ID/suggest` | the shortest path to a violation |
//! | `GET /play/ID/trace.json`, `/scenario.toml`, `/diagram.svg` | the play as a file |
//! | `POST /open` | starts a play with the trace in the body |
//! | `GET /protocol` | the rules |
//!
//! Other web pages cannot drive the playground: a request must name a loopback host, and come from
//! the playground's own page or from the address bar. A link or an image sends no `Origin`, so
//! `Sec-Fetch-Site` and `Referer` are checked, too.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::sync::Arc;

use axum::extract::{DefaultBodyLimit, Path, Request, State};
use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, ORIGIN, REFERER};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::middleware::{self, Next};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt as _, SeedableRng};
use serde::Deserialize;
use serde_json::{Value, json};

use super::challenges::Challenge;
use super::view::{challenges, is_variant, view};
use super::{Move, Play, bounds, rules, suggest};
use crate::bounds::fencing_named;
use crate::diagram;
use crate::error::Error;
use crate::scenario_export;
use crate::trace_file::TraceFile;

/// Maximum number of plays. Starting another one evicts the least recently used.
const PLAYS_MAX: usize = 64;

/// Maximum size of a trace file in bytes.
const FILE_BYTES_MAX: usize = 4 << 20;

/// The page may load only from this server.
const POLICY: &str = "default-src 'self'; img-src 'self' data:; style-src 'self' 'unsafe-inline'; frame-ancestors 'none'";

/// Header in which a browser states who caused a request; `none` is the user.
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The playground's server, bound to a port but not yet serving.
#[derive(Debug)]
pub struct Server {
    listener: TcpListener,
    address: SocketAddr,
    /// The play with which every tab starts.
    first: Play,
}

impl Server {
    /// Listens on a port of 127.0.0.1; 0 picks a free port.
    ///
    /// # Errors
    /// If the port is in use, or cannot be bound.
    pub fn bind(port: u16, first: Play) -> Result<Self, Error> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let listen = || {
            let listener = TcpListener::bind(address)?;
            listener.set_nonblocking(true)?;
            let address = listener.local_addr()?;
            Ok((listener, address))
        };
        let refused = |source: io::Error| match source.kind() {
            io::ErrorKind::AddrInUse => Error::PortTaken { port },
            _ => Error::Listen { address, source },
        };

        let (listener, address) = listen().map_err(refused)?;
        Ok(Self { listener, address, first })
    }

    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}/", self.address)
    }

    /// Serves until the process ends.
    ///
    /// # Errors
    /// If the runtime or the listener fails.
    pub fn serve(self) -> Result<(), Error> {
        let address = self.address;
        let failed = |source: io::Error| Error::Listen { address, source };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.map_err(failed)?.block_on(async {
            let listener = tokio::net::TcpListener::from_std(self.listener).map_err(failed)?;
            let shared = Arc::new(Shared {
                plays: Mutex::default(),
                searching: tokio::sync::Mutex::default(),
                first: self.first,
            });
            axum::serve(listener, routes(shared)).await.map_err(failed)
        })
    }
}

/// Opens the page in the user's browser.
///
/// # Errors
/// If no browser can be started.
pub fn open_browser(url: &str) -> Result<(), Error> {
    open::that_detached(url).map_err(|source| Error::NoBrowser { url: url.to_owned(), source })
}

#[derive(Debug)]
struct Shared {
    plays: Mutex<Plays>,
    /// Held during a search, which uses a whole core.
    searching: tokio::sync::Mutex<()>,
    first: Play,
}

/// The plays with their ids, the most recently used one last.
#[derive(Debug, Default)]
struct Plays {
    started: u64,
    known: VecDeque<(u64, Play)>,
}

impl Plays {
    fn add(&mut self, play: Play) -> u64 {
        if self.known.len() >= PLAYS_MAX {
            self.known.pop_front();
        }
        self.started += 1;
        self.known.push_back((self.started, play));
        self.started
    }

    fn find(&mut self, id: u64) -> Result<&mut Play, Error> {
        // Move the play to the end, as the most recently used one.
        let index = self.known.iter().position(|(known, _)| *known == id);
        let used = index.and_then(|index| self.known.remove(index));
        self.known.extend(used);

        let last = self.known.back_mut().filter(|(known, _)| *known == id);
        let (_, play) = last.ok_or(Error::PlayEnded { most: PLAYS_MAX })?;
        Ok(play)
    }
}

impl Shared {
    /// Changes a play, and returns its new view.
    fn change(
        &self,
        id: u64,
        change: impl FnOnce(&mut Play) -> Result<(), Error>,
    ) -> Result<Json<Value>, Error> {
        let mut plays = self.plays.lock();
        let play = plays.find(id)?;
        change(play)?;
        Ok(Json(view(play)))
    }
}

fn routes(shared: Arc<Shared>) -> Router {
    Router::new()
        .route("/", get(start))
        .route("/open", post(open_trace))
        .route("/play/{id}", get(async || Html(include_str!("page/index.html"))))
        .route("/play/{id}/state", get(state))
        .route("/play/{id}/move", post(make_move))
        .route("/play/{id}/run", post(run))
        .route("/play/{id}/go", post(go))
        .route("/play/{id}/start", post(start_again))
        .route("/play/{id}/suggest", post(suggestion))
        .route("/play/{id}/trace.json", get(trace))
        .route("/play/{id}/scenario.toml", get(scenario))
        .route("/play/{id}/diagram.svg", get(drawing))
        .route("/protocol", get(async || Html(rules::page())))
        .route("/challenges", get(async || Json(challenges())))
        .route("/page/{name}", get(asset))
        .layer(DefaultBodyLimit::max(FILE_BYTES_MAX))
        .layer(middleware::from_fn(check_origin))
        .with_state(shared)
}

/// Refuses requests that another web page has sent, or that name another host (DNS rebinding).
async fn check_origin(request: Request, next: Next) -> Response {
    if !is_own(request.headers()) {
        let message = "cross-site request refused; enter the playground's loopback address in the address bar";
        return (StatusCode::FORBIDDEN, Json(json!({ "error": message }))).into_response();
    }

    let mut response = next.run(request).await;
    let policy = HeaderValue::from_static(POLICY);
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, policy);
    response
}

fn is_own(headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or(""));
    let host = text(HOST).unwrap_or_default();
    let is_loopback = host.parse::<Authority>().is_ok_and(|authority| {
        let name = authority.host().trim_matches(['[', ']']);
        let address = name.parse::<IpAddr>();
        name == "localhost" || address.is_ok_and(|address| address.is_loopback())
    });

    let own = format!("http://{host}");
    is_loopback
        && text(ORIGIN).is_none_or(|origin| origin == own)
        && text(REFERER).is_none_or(|page| page.starts_with(&format!("{own}/")))
        && text(FETCH_SITE).is_none_or(|site| matches!(site, "same-origin" | "none"))
}

type Reply = Result<Json<Value>, Error>;

async fn start(State(shared): State<Arc<Shared>>) -> Redirect {
    let id = shared.plays.lock().add(shared.first.clone());
    Redirect::to(&format!("/play/{id}"))
}

async fn open_trace(State(shared): State<Arc<Shared>>, body: String) -> Reply {
    let play = Play::open(&TraceFile::parse(&body)?)?;
    Ok(Json(json!({ "id": shared.plays.lock().add(play) })))
}

async fn state(State(shared): State<Arc<Shared>>, Path(id): Path<u64>) -> Reply {
    shared.change(id, |_| Ok(()))
}

/// A move by its index among the possible ones in a revision of the play.
#[derive(Deserialize)]
struct ChosenMove {
    revision: u64,
    index: usize,
}

async fn make_move(
    State(shared): State<Arc<Shared>>,
    Path(id): Path<u64>,
    Json(chosen): Json<ChosenMove>,
) -> Reply {
    shared.change(id, |play| {
        play.check_revision(chosen.revision)?;
        let moves = play.moves();
        play.play(*moves.get(chosen.index).ok_or(Error::LateMove)?)
    })
}

#[derive(Deserialize)]
struct RandomMove {
    revision: u64,
    seed: u64,
}

/// Makes a random move. The seed and the position determine it.
async fn run(
    State(shared): State<Arc<Shared>>,
    Path(id): Path<u64>,
    Json(random): Json<RandomMove>,
) -> Reply {
    shared.change(id, |play| {
        play.check_revision(random.revision)?;
        let chosen = random_move(play, random.seed).ok_or(Error::NoMove)?;
        play.play(chosen)
    })
}

/// Picks a random move: a message delivery with probability 3/4. Otherwise nearly all moves would
/// be crashes and timeouts.
fn random_move(play: &Play, seed: u64) -> Option<Move> {
    let mut rng = StdRng::seed_from_u64(seed ^ (play.position as u64) << 32);
    let usual = play
        .moves()
        .into_iter()
        .filter(|candidate| matches!(candidate, Move::Action(action) if !is_variant(action)));
    let arrives = |candidate: &Move| match candidate {
        Move::Action(action) => action.event.arriving().is_some(),
        Move::Loss(_) => false,
    };
    let (messages, others): (Vec<_>, Vec<_>) = usual.partition(arrives);

    let is_message = others.is_empty() || !messages.is_empty() && rng.random_bool(0.75);
    let among = if is_message { messages } else { others };
    among.choose(&mut rng).copied()
}

#[derive(Deserialize)]
struct Position {
    position: usize,
}

async fn go(
    State(shared): State<Arc<Shared>>,
    Path(id): Path<u64>,
    Json(wanted): Json<Position>,
) -> Reply {
    shared.change(id, |play| {
        play.go_to(wanted.position);
        Ok(())
    })
}

/// The rules of a new play: those of a challenge, or a fencing mode.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Start {
    Challenge(String),
    Fencing(String),
}

async fn start_again(
    State(shared): State<Arc<Shared>>,
    Path(id): Path<u64>,
    Json(wanted): Json<Start>,
) -> Reply {
    shared.change(id, |play| {
        let current = &play.system.bounds;
        let (bounds, name) = match wanted {
            Start::Challenge(name) => (Challenge::named(&name).map(Challenge::bounds), name),
            Start::Fencing(name) => {
                let fencing = fencing_named(&name);
                let bounds = fencing.map(|fencing| bounds(fencing, current.voters, current.quorum));
                (bounds, name)
            }
        };

        let revision = play.revision + 1;
        *play = Play::new(bounds.ok_or(Error::UnknownStart { name })?)?;
        play.revision = revision;
        Ok(())
    })
}

async fn suggestion(State(shared): State<Arc<Shared>>, Path(id): Path<u64>) -> Reply {
    let (system, state) = {
        let mut plays = shared.plays.lock();
        let play = plays.find(id)?;
        (play.system.clone(), play.state().clone())
    };

    let _searching = shared.searching.lock().await;
    let search = tokio::task::spawn_blocking(move || suggest::suggest(&system, &state));
    let found = search.await.map_err(|_| Error::SearchFailed)?;
    Ok(Json(json!(found?)))
}

/// Reply with a text of this media type.
fn file(kind: &'static str, text: String) -> Response {
    ([(CONTENT_TYPE, kind)], text).into_response()
}

async fn trace(State(shared): State<Arc<Shared>>, Path(id): Path<u64>) -> Result<Response, Error> {
    let text = shared.plays.lock().find(id)?.as_file();
    Ok(file("application/json", text))
}

async fn scenario(
    State(shared): State<Arc<Shared>>,
    Path(id): Path<u64>,
) -> Result<Response, Error> {
    let mut plays = shared.plays.lock();
    let play = plays.find(id)?;
    let bounds = &play.system.bounds;
    scenario_export::check(bounds)?;
    let text = scenario_export::scenario(bounds, &play.trace(), play.violation());
    Ok(file("application/toml", text))
}

async fn drawing(
    State(shared): State<Arc<Shared>>,
    Path(id): Path<u64>,
) -> Result<Response, Error> {
    let text = diagram::draw(&shared.plays.lock().find(id)?.trace());
    Ok(file("image/svg+xml", text))
}

async fn asset(Path(name): Path<String>) -> Response {
    let (kind, text) = match name.as_str() {
        "colours.css" => ("text/css", ::report::COLOURS),
        "play.css" => ("text/css", include_str!("page/play.css")),
        "play.js" => ("text/javascript", include_str!("page/play.js")),
        "draw.js" => ("text/javascript", include_str!("page/draw.js")),
        _ => return StatusCode::NOT_FOUND.into_response(),
    };
    file(kind, text.to_owned())
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let status = match self {
            Self::PlayEnded { .. } => StatusCode::NOT_FOUND,
            Self::LateMove => StatusCode::CONFLICT,
            Self::SearchFailed => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::BAD_REQUEST,
        };
        (status, Json(json!({ "error": self.to_string() }))).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_page_is_served() {
        let own = |host: &str, origin: Option<&str>| {
            let mut headers = HeaderMap::new();
            headers.insert(HOST, host.parse().unwrap());
            if let Some(origin) = origin {
                headers.insert(ORIGIN, origin.parse().unwrap());
            }
            is_own(&headers)
        };

        assert!(own("127.0.0.1:3000", None));
        assert!(own("localhost:3000", Some("http://localhost:3000")));
        assert!(own("[::1]:3000", None));
        assert!(!own("evil.example:3000", None));
        assert!(!own("localhost.evil.example", None));
        assert!(!own("127.0.0.1:3000", Some("http://evil.example")));
        assert!(!own("127.0.0.1:3000", Some("http://127.0.0.1:8000")));
        assert!(!own("127.0.0.1:3000", Some("null")));
        assert!(!is_own(&HeaderMap::new()));
    }
}
