//! A client that makes every kind of request, with every kind of condition.
//!
//! A history of a register cannot express most conditions. So this client has keys of its own,
//! whose state it knows, and compares each reply with what the API documents. It sends two requests
//! at once, so that they meet in a batch or in the uncommitted log; one of their two orders must
//! explain both replies. After an unknown outcome it takes a new key.

use std::time::Duration;

use bytes::Bytes;
use kv::client::Client;
use kv::error::{ClientError, Outcome};
use kv::request::{Reply, Request};
use kv::scan::{Row, Scan};
use kv_core::{Condition, Epoch, Etag, Level, Version, slot_of};
use kv_testbed::data::PRIVATE_PREFIX;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use testbed::run::result::{Failure, Kind};
use testbed::seed::stream;
use tokio::time::{Instant, sleep};

use super::SimCluster;
use crate::system::Settings;

/// Pause between two pairs of requests.
const PAUSE: Duration = Duration::from_millis(200);
/// Number of pairs of requests for one key.
const PAIRS_PER_KEY: usize = 12;
/// Values repeat, so that a condition on the value differs from one on the version.
const VALUES: [&[u8]; 3] = [b"", b"a", b"ab"];

impl SimCluster {
    /// Runs the client during the workload, if the scenario has `every_request`.
    pub(super) async fn make_every_request(&self) -> Option<Failure> {
        if !Settings::of(&self.scenario).every_request {
            return None;
        }

        let mut rng = stream(self.config.seed, "every request", 0);
        let deadline = self.scenario.workload.deadline;
        let end = Instant::now() + self.scenario.workload.duration.saturating_sub(deadline);

        let work = move |mut client: Client| async move {
            client.set_timeout(deadline);
            let mut clients = [client.new_session(1), client];
            while Instant::now() < end {
                use_new_key(&mut clients, &mut rng, end).await?;
            }
            Ok(())
        };
        self.with_client(work).await.err()
    }
}

/// Makes requests for a new key while its state is known. The error describes a wrong reply.
async fn use_new_key(
    [left, right]: &mut [Client; 2],
    rng: &mut StdRng,
    end: Instant,
) -> Result<(), Failure> {
    let key = Bytes::from([PRIVATE_PREFIX, &rng.random::<[u8; 8]>()].concat());
    let mut state = KeyState::default();

    for _ in (0..PAIRS_PER_KEY).take_while(|_| Instant::now() < end) {
        sleep(PAUSE).await;

        let first = state.draw_request(&key, rng);
        let second = state.draw_request(&key, rng);
        let (first, second) =
            futures::join!(Exchange::perform(left, first), Exchange::perform(right, second));
        if [&first, &second].iter().any(|exchange| matches!(exchange.outcome, Outcome::Info(_))) {
            break;
        }

        let in_order = |one, other| state.clone().after(one)?.after(other);
        let next = in_order(&first, &second).or_else(|| in_order(&second, &first));
        state = next.ok_or_else(|| {
            Failure::new(
                Kind::Invariant,
                format!(
                    "a key has {:?}, and no order explains {first:?} and {second:?}",
                    state.present
                ),
            )
        })?;
    }
    Ok(())
}

/// A request with its outcome.
#[derive(Debug)]
struct Exchange {
    request: Request,
    outcome: Outcome<Reply>,
}

impl Exchange {
    /// Performs a request. A scan continues up to the page that has the slot of its key.
    async fn perform(client: &mut Client, mut request: Request) -> Self {
        loop {
            let outcome = client.perform(request.clone()).await;
            let page = outcome.clone().ok().and_then(Reply::into_page);

            if let (Request::Scan(scan), Some(page)) = (&mut request, page) {
                scan.cursor = page.cursor;
                if page.rows.is_empty()
                    && scan.cursor.is_some()
                    && scan.slot() <= slot_of(&scan.prefix)
                {
                    continue;
                }
            }
            return Self { request, outcome };
        }
    }
}

/// What the client knows about a key.
#[derive(Clone, Default)]
struct KeyState {
    present: Option<(Etag, Bytes)>,
    /// The version of the last write or delete.
    written: Option<Version>,
    /// The versions of all its values so far.
    etags: Vec<Etag>,
}

impl KeyState {
    fn draw_request(&self, key: &Bytes, rng: &mut StdRng) -> Request {
        let key = key.clone();
        let level = if rng.random() { Level::Lease } else { Level::Quorum };

        match rng.random_range(0..10) {
            0 => Request::Get { key, level, token: None, since: Epoch(0) },
            1 => Request::Scan(Box::new(Scan {
                prefix: key,
                values: rng.random(),
                level,
                ..Scan::default()
            })),
            2 => Request::Set { key, value: draw_value(rng) },
            3 => Request::Delete { key },
            4 | 5 => Request::WriteIf { key, value: None, condition: self.draw_condition(rng) },
            _ => Request::WriteIf {
                key,
                value: Some(draw_value(rng)),
                condition: self.draw_condition(rng),
            },
        }
    }

    fn draw_condition(&self, rng: &mut StdRng) -> Condition {
        let mut conditions = vec![
            Condition::Absent,
            Condition::Unwritten,
            Condition::Exists,
            Condition::Value(draw_value(rng)),
        ];

        if let (Some(&last), Some(&any)) = (self.etags.last(), self.etags.choose(rng)) {
            let of_other_cluster = Etag { cluster: !last.cluster, ..last };
            let etag = *[last, last, any, of_other_cluster].choose(rng).expect("there are some");
            conditions.extend([Condition::Version(etag), Condition::OtherVersion(etag)]);
        }

        conditions.swap_remove(rng.random_range(0..conditions.len()))
    }

    /// The state after an exchange; `None` if its outcome is not possible in this state.
    fn after(mut self, Exchange { request, outcome }: &Exchange) -> Option<Self> {
        let (etag, value) = self.present.clone().unzip();
        let reply = match outcome {
            Outcome::Ok(reply) => reply,
            Outcome::Fail(ClientError::Mismatch(reply)) => {
                return (!self.allows(request) && reply.etag == etag).then_some(self);
            }
            Outcome::Fail(_) | Outcome::Info(_) => return Some(self),
        };

        let is_possible = match request {
            Request::Get { .. } => reply.etag == etag && reply.value == value,
            Request::Scan(scan) => {
                let value = value.filter(|_| scan.values);
                let row = etag.map(|etag| Row { key: scan.prefix.clone(), value, etag });
                reply.clone().into_page()?.rows == row.as_slice()
            }
            Request::Set { .. } | Request::Delete { .. } | Request::WriteIf { .. } => {
                // The versions of a key only rise, so none of them names two values.
                let is_possible = self.allows(request) && reply.version > self.written;
                self.present = reply.etag.zip(request.value().cloned());
                self.written = reply.version;
                self.etags.extend(reply.etag);
                is_possible
            }
        };
        is_possible.then_some(self)
    }

    /// Whether the condition of a request holds. The store's own function is under test.
    fn allows(&self, request: &Request) -> bool {
        let Request::WriteIf { condition, .. } = request else { return true };
        let (etag, value) = self.present.clone().unzip();
        match condition {
            Condition::Absent => value.is_none(),
            Condition::Unwritten => self.written.is_none(),
            Condition::Exists => value.is_some(),
            Condition::Version(expected) => etag == Some(*expected),
            Condition::OtherVersion(other) => etag != Some(*other),
            Condition::Value(expected) => value.as_ref() == Some(expected),
        }
    }
}

fn draw_value(rng: &mut StdRng) -> Bytes {
    Bytes::from_static(VALUES.choose(rng).expect("there are values"))
}
