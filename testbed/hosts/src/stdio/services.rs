//! The services that nodes can use, as in Maelstrom: three key-value stores and a source of
//! timestamps. No fault affects them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use checker::Value;
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use testbed::seed::stream;
use testbed::workload::protocol::{MALFORMED, MISMATCH, NO_SUCH_KEY, NOT_SUPPORTED};

use super::json;

pub(super) const NAMES: [&str; 4] = ["lin-kv", "seq-kv", "lww-kv", "lin-tso"];

/// Number of states of `seq-kv` that a request may see, the newest included.
const STATES: usize = 32;

/// Bytes that an entry needs besides its key and its value.
const ENTRY_BYTES: usize = 100;

/// A key or a value. Two are equal whatever their spacing and the order of their fields.
#[derive(Clone)]
struct Json {
    /// Without spaces, and with sorted fields.
    canonical: Arc<str>,
    /// As the node wrote it. A read returns this.
    written: Arc<RawValue>,
}

impl Json {
    fn new(written: &RawValue) -> Self {
        let parsed = json::parse(written.get());
        let canonical = parsed.as_ref().map_or_else(|_| written.to_string(), Value::to_string);
        Self { canonical: canonical.into(), written: written.to_owned().into() }
    }
}

impl PartialEq for Json {
    fn eq(&self, other: &Self) -> bool {
        self.canonical == other.canonical
    }
}

/// The canonical text of a key.
type Key = Arc<str>;

/// The fields of a request, as the node wrote them.
struct Request<'b>(BTreeMap<String, &'b RawValue>);

impl Request<'_> {
    /// A field. A missing one is `null`.
    fn json(&self, name: &str) -> Json {
        Json::new(self.0.get(name).copied().unwrap_or(RawValue::NULL))
    }

    /// A field, if it has this type.
    fn get<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        serde_json::from_str(self.0.get(name)?.get()).ok()
    }
}

/// The body of a reply.
#[derive(Default, Serialize)]
struct Reply {
    #[serde(rename = "type")]
    kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ts: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    in_reply_to: Option<Box<RawValue>>,
}

/// The result of a request to a store.
struct StoreResult {
    reply: Reply,
    /// The value that the request has written, if any.
    new: Option<Json>,
    /// The value that the new one has replaced.
    old: Option<Json>,
}

/// The state of all services.
pub(super) struct Services {
    linearizable: BTreeMap<Key, Json>,
    sequential: Sequential,
    replicas: [Replica; 2],
    timestamp: u64,
    rng: StdRng,
    /// About the memory that the stores need.
    pub(super) bytes: usize,
}

/// A replica of `lww-kv`.
#[derive(Default)]
struct Replica {
    /// Its Lamport clock.
    clock: u64,
    values: BTreeMap<Key, TimestampedValue>,
}

/// A value with the timestamp of its write.
#[derive(Clone)]
struct TimestampedValue {
    timestamp: u64,
    value: Json,
}

/// The store `seq-kv`: its newest state, and the way back to the states before.
#[derive(Default)]
struct Sequential {
    newest: BTreeMap<Key, Json>,
    /// Number of the newest state.
    version: usize,
    /// The last changes, the oldest first.
    undo: VecDeque<Undo>,
    /// The state that each node has seen last.
    seen: BTreeMap<u64, usize>,
}

/// A key that has changed, with its value before.
struct Undo {
    key: Key,
    before: Option<Json>,
}

fn ok(kind: &'static str) -> Reply {
    Reply { kind, ..Reply::default() }
}

fn error(code: u32, text: &str) -> Reply {
    Reply { kind: "error", code: Some(code), text: Some(text.to_owned()), ..Reply::default() }
}

/// The reply to a request for a key with this value, and the value that it writes.
fn apply(request: &Request<'_>, value: Option<&Json>, may_create: bool) -> (Reply, Option<Json>) {
    let creates = may_create && request.get("create_if_not_exists") == Some(true);
    let cas = || (ok("cas_ok"), Some(request.json("to")));

    match (request.get::<String>("type").as_deref(), value) {
        (Some("write"), _) => (ok("write_ok"), Some(request.json("value"))),
        (Some("cas"), None) if creates => cas(),
        (_, None) => (error(NO_SUCH_KEY, "key does not exist"), None),
        (Some("cas"), Some(value)) => match request.json("from") {
            from if from == *value => cas(),
            from => {
                let text = format!("current value {} is not {}", value.canonical, from.canonical);
                (error(MISMATCH, &text), None)
            }
        },
        (_, Some(value)) => {
            (Reply { value: Some((*value.written).to_owned()), ..ok("read_ok") }, None)
        }
    }
}

/// Performs a request on the present state of a store.
fn serve_newest(store: &mut BTreeMap<Key, Json>, key: &Key, request: &Request<'_>) -> StoreResult {
    let (reply, new) = apply(request, store.get(key), true);
    let old = new.clone().and_then(|new| store.insert(key.clone(), new));
    StoreResult { reply, new, old }
}

impl Services {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            linearizable: BTreeMap::new(),
            sequential: Sequential::default(),
            replicas: Default::default(),
            timestamp: 0,
            rng: stream(seed, "services", 0),
            bytes: 0,
        }
    }

    /// Changes to another random stream.
    pub(super) fn reseed(&mut self, salt: u64) {
        self.rng = stream(salt, "services", 0);
    }

    /// The body of the reply to a message of a node, if it gets one.
    pub(super) fn serve(&mut self, service: &str, node: u64, body: &str) -> Option<String> {
        let request = Request(serde_json::from_str(body).unwrap_or_default());
        let is_reply = request.get::<u64>("in_reply_to").is_some_and(|id| id > 0);
        if is_reply && &*request.json("key").canonical == "null" {
            return None; // An answer to it might go back and forth for ever.
        }

        let in_reply_to = request.0.get("msg_id").map(|id| (*id).to_owned());
        let reply = Reply { in_reply_to, ..self.perform(service, node, &request) };
        serde_json::to_string(&reply).ok()
    }

    fn perform(&mut self, service: &str, node: u64, request: &Request<'_>) -> Reply {
        let kinds: &[&str] = if service == "lin-tso" { &["ts"] } else { &["read", "write", "cas"] };
        if !kinds.contains(&&*request.get::<String>("type").unwrap_or_default()) {
            return error(NOT_SUPPORTED, &format!("{service} knows only {}", kinds.join(", ")));
        }

        if service == "lin-tso" {
            self.timestamp += 1;
            return Reply { ts: Some(self.timestamp - 1), ..ok("ts_ok") };
        }

        let Some(key) = request.0.get("key").map(|key| Json::new(key).canonical) else {
            return error(MALFORMED, "the request needs the field `key`");
        };
        let StoreResult { reply, new, old } = match service {
            "lin-kv" => serve_newest(&mut self.linearizable, &key, request),
            "seq-kv" => self.sequential.serve(node, &key, request, &mut self.rng),
            _ => self.serve_replica(&key, request),
        };

        let bytes = |value: Option<Json>| {
            value.map_or(0, |value| ENTRY_BYTES + key.len() + value.written.get().len())
        };
        self.bytes = (self.bytes + bytes(new)).saturating_sub(bytes(old));
        reply
    }

    /// A random replica serves the request. Before that, one may learn the key from the other.
    fn serve_replica(&mut self, key: &Key, request: &Request<'_>) -> StoreResult {
        let mut draw_replica = || usize::from(self.rng.random_bool(0.5));
        let from = draw_replica();
        let to = draw_replica();
        let serving = draw_replica();

        if let Some(entry) = self.replicas[from].values.get(key).cloned() {
            self.replicas[to].learn(key, entry);
        }
        self.replicas[serving].serve(key, request)
    }
}

impl Replica {
    /// Merges an entry of a replica: the last write wins.
    fn learn(&mut self, key: &Key, entry: TimestampedValue) {
        self.clock = self.clock.max(entry.timestamp);

        // The value breaks a tie, so that both replicas choose the same write.
        let is_later = self.values.get(key).is_none_or(|known| {
            (entry.timestamp, &entry.value.canonical) > (known.timestamp, &known.value.canonical)
        });
        if is_later {
            self.values.insert(key.clone(), entry);
        }
    }

    fn serve(&mut self, key: &Key, request: &Request<'_>) -> StoreResult {
        let (reply, new) = apply(request, self.values.get(key).map(|entry| &entry.value), false);
        let Some(value) = new.clone() else { return StoreResult { reply, new: None, old: None } };

        self.clock += 1;
        let old =
            self.values.insert(key.clone(), TimestampedValue { timestamp: self.clock, value });
        StoreResult { reply, new, old: old.map(|entry| entry.value) }
    }
}

impl Sequential {
    /// A request is tried on a random state that is no older than the node's last one. If it
    /// changes nothing there, that is the answer, even for a write. Otherwise it runs on the newest
    /// state.
    fn serve(
        &mut self,
        node: u64,
        key: &Key,
        request: &Request<'_>,
        rng: &mut StdRng,
    ) -> StoreResult {
        let oldest = self.version - self.undo.len();
        let seen = self.seen.entry(node).or_default();
        *seen = rng.random_range((*seen).max(oldest)..=self.version);

        // The first later change of the key has the value that it had in that state.
        let value = match self.undo.iter().skip(*seen - oldest).find(|undo| undo.key == *key) {
            Some(undo) => undo.before.as_ref(),
            None => self.newest.get(key),
        };
        let (reply, new) = apply(request, value, true);
        if new.is_none() || new.as_ref() == value {
            return StoreResult { reply, new: None, old: None };
        }

        self.undo.push_back(Undo { key: key.clone(), before: self.newest.get(key).cloned() });
        self.undo.drain(..self.undo.len().saturating_sub(STATES - 1));
        self.version += 1;
        *seen = self.version;
        serve_newest(&mut self.newest, key, request)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::{Value, json};

    use super::*;

    fn ask(services: &mut Services, service: &str, node: u64, request: &Value) -> Value {
        serde_json::from_str(&services.serve(service, node, &request.to_string()).unwrap()).unwrap()
    }

    fn write(services: &mut Services, service: &str, node: u64, key: &str, value: u64) {
        ask(services, service, node, &json!({ "type": "write", "key": key, "value": value }));
    }

    fn read(services: &mut Services, service: &str, node: u64) -> Option<u64> {
        ask(services, service, node, &json!({ "type": "read", "key": "k" }))["value"].as_u64()
    }

    #[test]
    fn cas_compares_values_and_creates_only_if_asked() {
        let mut services = Services::new(1);
        let mut cas = |from, to, creates| {
            let request = json!({
                "type": "cas", "key": 1, "from": from, "to": to, "create_if_not_exists": creates,
            });
            ask(&mut services, "lin-kv", 1, &request)["code"].as_u64()
        };

        assert_eq!(cas(json!(0), json!(1), false), Some(20));
        assert_eq!(cas(json!(0), json!({ "a": 1, "b": 2 }), true), None);
        assert_eq!(cas(json!(0), json!(1), true), Some(22));
        assert_eq!(cas(json!({ "b": 2, "a": 1 }), json!(1), false), None);
    }

    #[test]
    fn seq_kv_is_stale_but_never_goes_back_and_a_write_catches_up() {
        let mut firsts = BTreeSet::new();
        for seed in 0..300 {
            let services = &mut Services::new(seed);
            (1..=100).for_each(|value| write(services, "seq-kv", 1, "k", value));
            let reads: Vec<_> = (0..5).map(|_| read(services, "seq-kv", 2)).collect();
            assert!(reads.is_sorted());
            firsts.extend(reads[0]);
            write(services, "seq-kv", 3, "other", 1);
            assert_eq!([1, 3].map(|node| read(services, "seq-kv", node)), [Some(100); 2]);
        }
        assert_eq!(firsts, (69..=100).collect());
    }

    #[test]
    fn lww_kv_may_miss_a_write_and_converges() {
        let mut firsts = BTreeSet::new();
        for seed in 0..50 {
            let services = &mut Services::new(seed);
            (1..=2).for_each(|value| write(services, "lww-kv", 1, "k", value));
            let reads: Vec<_> = (0..200).map(|_| read(services, "lww-kv", 1)).collect();
            assert!(reads[100..].iter().all(|value| *value == reads[100] && value.is_some()));
            firsts.insert(reads[0]);
        }
        assert_eq!(firsts.len(), 3);
    }
}
