//! Simulated coordination service, modelled on ZooKeeper. One simulated machine represents the
//! whole ensemble, and nodes reach it over the simulated network.
//!
//! Faults:
//! - Messages are lost, delayed or reordered by the network. A call without a reply returns
//!   `Unknown`: it may have taken effect. A late reply is never matched to another request.
//! - A client that has received nothing for half of the session timeout is `Disconnected`. Its
//!   calls in flight return `Unknown`, new ones `Unreachable`. The service ends the session when it
//!   has received nothing for the whole timeout. The client learns of this (`Expired`) when it
//!   reaches the service again, or never.
//! - A one-way partition also ends a session. As with TCP, a client that receives no replies
//!   abandons the connection. Its later requests count only on a new connection, and opening one
//!   requires a reply.
//! - A busy service delays some replies and events, and occasionally breaks a connection
//!   ([`CoordinationService::make_busy`]). A slow one delays all of them
//!   ([`CoordinationService::set_delay`]).
//! - The service is killed and restarted. Acknowledged state survives, requests in flight get no
//!   reply, and every session's timeout starts over, as in ZooKeeper. While paused, the service
//!   receives nothing. When it resumes, it ends the sessions that have timed out.
//! - A session may end earlier than one timeout after its last message. A client talks to a
//!   follower. The follower reports to the leader, which ends sessions, within a quarter of the
//!   timeout. Follower and client may fail before that report. So a message extends the session
//!   only once another one arrives a quarter of the timeout later. The leader learns at once that a
//!   session is opened or moved to a new connection.
//! - A test ends a session on purpose. [`CoordinationService::ignore_session`] drops its messages,
//!   so that it expires like that of a disconnected client. [`CoordinationService::expire_session`]
//!   ends it immediately, as only an administrator can.
//! - An operator deletes one znode, or writes an older content back
//!   ([`CoordinationService::tamper`]).
//!
//! Apart from that and [`CoordinationService::lose_data`], the service never loses acknowledged
//! state, and never shows two sessions different histories. Unless a test requests it, the service
//! never ends a session that the leader has heard from within the timeout.
//!
//! ```text
//! client                                   service
//!    │ Open ──────────────────────────────────► │   opens a session, on connection 1
//!    │ Poll { acknowledged: 7 } ──────────────► │   held until an event occurs, at most a quarter of the timeout
//!    │ ◄───────────────── Events [(8, "nodes")] │   repeated until acknowledged
//!    │ Read, Children, Multi, Close ──────────► │   any message of the current connection extends the session, later
//!    │ Reconnect { connection: 2 } ───────────► │   if the session is alive, connection 2 becomes the current one;
//!    │                                          │   it extends the session once it is used
//! ```

mod client;
mod operator;
mod service;

use std::time::Duration;

use kv::coordination::{Change, Changed, CoordinationError, Znode};
use kv_core::SessionId;

pub use client::SimCoordination;
pub use operator::OperatorSession;
pub use service::CoordinationService;

/// Mailbox of requests at the service's endpoint. Replies go to the mailbox that the request names.
const REQUESTS: u64 = 0;
/// Number of replies to idle polls within a session timeout.
const POLLS_PER_TIMEOUT: u32 = 4;
/// Minimum number of reports from a follower to the leader within a session timeout. A report lists
/// the sessions with new messages.
const REPORTS_PER_TIMEOUT: u32 = 4;

/// Message of a client.
#[derive(Debug)]
struct Envelope {
    /// Mailbox for the reply: a number that is never used twice.
    reply_to: u64,
    request: Request,
}

/// Request of a client.
#[derive(Debug)]
enum Request {
    /// Opens a session.
    Open,
    /// Call of a session on one of its connections.
    Session { session: SessionId, connection: u64, call: Call },
}

#[derive(Clone, Debug)]
enum Call {
    Reconnect,
    /// Acknowledges the last event that arrived, and waits for the next. Polls are numbered, since
    /// one may overtake another.
    Poll {
        number: u64,
        acknowledged: u64,
        /// Requests an immediate reply, since the last poll got none.
        is_urgent: bool,
    },
    Read(String),
    Children(String),
    Multi(Vec<Change>),
    Close,
}

/// Reply of the service.
#[derive(Debug)]
enum Reply {
    Opened {
        session: SessionId,
        timeout: Duration,
    },
    Reconnected,
    Events(Vec<(u64, String)>),
    Read(Option<Znode>),
    Children(Vec<String>),
    Multi(Vec<Changed>),
    Closed,
    Failed(CoordinationError),
    /// The connection has broken. The call may have taken effect.
    Broken,
}
