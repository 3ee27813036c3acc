//! The services that nodes can use, as in Maelstrom: three key-value stores and a source of
//! timestamps. No fault affects them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use testbed::seed::stream;
use testbed::workload::protocol::{MALFORMED, MISMATCH, NO_SUCH_KEY, NOT_SUPPORTED};

pub(super) const NAMES: [&str; 4] = ["lin-kv", "seq-kv", "lww-kv", "lin-tso"];

/// Number of states of `seq-kv` that a request may see, the newest included.
const STATES: usize = 32;

/// Bytes that an entry needs besides its key and its value.
const ENTRY_BYTES: usize = 100;

/// A key or a value, as JSON with sorted fields.
type Json = Arc<str>;

/// A replica of `lww-kv`: its Lamport clock, and the values with their timestamps.
type Replica = (u64, BTreeMap<Json, (u64, Json)>);

pub(super) struct Services {
    linearizable: BTreeMap<Json, Json>,
    sequential: Sequential,
    replicas: [Replica; 2],
    timestamp: u64,
    rng: StdRng,
    /// About the memory that the stores need.
    pub(super) bytes: usize,
}

#[derive(Default)]
struct Sequential {
    newest: BTreeMap<Json, Json>,
    /// Number of the newest state.
    version: usize,
    /// For each of the last changes, its key and the value before.
    undo: VecDeque<(Json, Option<Json>)>,
    /// The state that each node has seen last.
    seen: BTreeMap<u64, usize>,
}

fn error(code: u32, text: &str) -> Value {
    json!({ "type": "error", "code": code, "text": text })
}

fn canonical(value: &Value) -> Json {
    let mut value = value.clone();
    value.sort_all_objects();
    value.to_string().into()
}

/// The reply to a request for a key with this value, and the value that it writes.
fn apply(request: &Value, value: Option<&Json>, may_create: bool) -> (Value, Option<Json>) {
    let creates = may_create && request["create_if_not_exists"] == true;
    let cas = || (json!({ "type": "cas_ok" }), Some(canonical(&request["to"])));
    match (request["type"].as_str(), value) {
        (Some("write"), _) => (json!({ "type": "write_ok" }), Some(canonical(&request["value"]))),
        (Some("cas"), None) if creates => cas(),
        (_, None) => (error(NO_SUCH_KEY, "key does not exist"), None),
        (Some("cas"), Some(value)) => match canonical(&request["from"]) {
            from if from == *value => cas(),
            from => (error(MISMATCH, &format!("current value {value} is not {from}")), None),
        },
        (_, Some(value)) => {
            let value: Value = serde_json::from_str(value).unwrap_or_default();
            (json!({ "type": "read_ok", "value": value }), None)
        }
    }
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

    /// The body of the reply to a request of a node, without `in_reply_to`.
    pub(super) fn serve(&mut self, service: &str, node: u64, request: &Value) -> Value {
        let kinds: &[&str] = if service == "lin-tso" { &["ts"] } else { &["read", "write", "cas"] };
        if !kinds.iter().any(|kind| request["type"] == *kind) {
            return error(NOT_SUPPORTED, &format!("{service} knows only {}", kinds.join(", ")));
        }
        if service == "lin-tso" {
            self.timestamp += 1;
            return json!({ "type": "ts_ok", "ts": self.timestamp - 1 });
        }
        let Some(key) = request.get("key").map(canonical) else {
            return error(MALFORMED, "the request needs the field `key`");
        };
        let (reply, old, new) = match service {
            "lin-kv" => {
                let (reply, new) = apply(request, self.linearizable.get(&key), true);
                (reply, new.clone().and_then(|new| self.linearizable.insert(key.clone(), new)), new)
            }
            "seq-kv" => self.sequential.serve(node, &key, request, &mut self.rng),
            _ => self.serve_replica(&key, request),
        };
        let bytes = |value: Option<Json>| value.map_or(0, |it| ENTRY_BYTES + key.len() + it.len());
        self.bytes = (self.bytes + bytes(new)).saturating_sub(bytes(old));
        reply
    }

    /// A random replica serves the request. Before that, one may learn the key from the other.
    fn serve_replica(
        &mut self,
        key: &Json,
        request: &Value,
    ) -> (Value, Option<Json>, Option<Json>) {
        let [from, to, serving] = [(); 3].map(|()| usize::from(self.rng.random_bool(0.5)));
        if let Some(entry) = self.replicas[from].1.get(key).cloned() {
            let (clock, values) = &mut self.replicas[to];
            *clock = entry.0.max(*clock);
            values
                .entry(key.clone())
                .and_modify(|it| *it = entry.clone().max(it.clone()))
                .or_insert(entry);
        }
        let (clock, values) = &mut self.replicas[serving];
        let (reply, new) = apply(request, values.get(key).map(|it| &it.1), false);
        *clock += u64::from(new.is_some());
        let old = new.clone().and_then(|new| values.insert(key.clone(), (*clock, new)));
        (reply, old.map(|it| it.1), new)
    }
}

impl Sequential {
    /// A request is tried on a random state that is no older than the node's last one. If it
    /// changes nothing there, that is the answer, even for a write. Otherwise it runs on the newest
    /// state. Returns the reply, and the old and the new value if there is a change.
    fn serve(
        &mut self,
        node: u64,
        key: &Json,
        request: &Value,
        rng: &mut StdRng,
    ) -> (Value, Option<Json>, Option<Json>) {
        let seen = self.seen.entry(node).or_default();
        *seen = rng.random_range((*seen).max(self.version - self.undo.len())..=self.version);
        let mut later = self.undo.iter().skip(self.undo.len() - (self.version - *seen));
        let value = later.find(|it| it.0 == *key).map_or(self.newest.get(key), |it| it.1.as_ref());
        let (reply, new) = apply(request, value, true);
        if new.is_none() || new.as_ref() == value {
            return (reply, None, None);
        }
        let (reply, new) = apply(request, self.newest.get(key), true);
        self.undo.push_back((key.clone(), self.newest.get(key).cloned()));
        self.undo.drain(..self.undo.len().saturating_sub(STATES - 1));
        self.version += 1;
        *seen = self.version;
        (reply, new.clone().and_then(|new| self.newest.insert(key.clone(), new)), new)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn write(services: &mut Services, service: &str, node: u64, key: &str, value: u64) {
        services.serve(service, node, &json!({ "type": "write", "key": key, "value": value }));
    }

    fn read(services: &mut Services, service: &str, node: u64) -> Option<u64> {
        services.serve(service, node, &json!({ "type": "read", "key": "k" }))["value"].as_u64()
    }

    #[test]
    fn cas_compares_values_and_creates_only_if_asked() {
        let mut services = Services::new(1);
        let mut cas = |from, to, creates| {
            let request = json!({ "type": "cas", "key": 1, "from": from, "to": to, "create_if_not_exists": creates });
            services.serve("lin-kv", 1, &request)["code"].as_u64()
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
            assert!(reads[100..].iter().all(|it| *it == reads[100] && it.is_some()));
            firsts.insert(reads[0]);
        }
        assert_eq!(firsts.len(), 3);
    }
}
