//! A broadcast node: it sends new values to one random peer at a time, until each has acknowledged
//! them. With the argument `tokio` it uses tasks, and otherwise threads.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};

#[derive(Default)]
struct Node {
    name: Value,
    values: BTreeSet<u64>,
    /// What each peer is known to have.
    known: BTreeMap<String, BTreeSet<u64>>,
}

fn random(end: usize) -> usize {
    RandomState::new().hash_one(0) as usize % end.max(1)
}

fn pause() -> Duration {
    Duration::from_millis(100 + random(200) as u64)
}

impl Node {
    fn send(&self, dest: &str, body: &Value) {
        println!("{}", json!({ "src": self.name, "dest": dest, "body": body }));
    }

    fn handle(&mut self, line: &str) {
        let message: Value = serde_json::from_str(line).expect("input is JSON");
        let src = message["src"].as_str().expect("it has a sender");
        let body = &message["body"];
        let kind = body["type"].as_str().expect("it has a type");

        let mut reply = json!({ "type": format!("{kind}_ok"), "in_reply_to": body["msg_id"] });
        let list = |name: &str| body[name].as_array().into_iter().flatten();
        match kind {
            "init" => {
                self.name = body["node_id"].clone();
                let peers =
                    list("node_ids").filter(|id| **id != self.name).filter_map(Value::as_str);
                self.known = peers.map(|peer| (peer.to_owned(), BTreeSet::new())).collect();
            }
            "broadcast" => self.values.extend(body["message"].as_u64()),
            "read" => reply["messages"] = json!(self.values),
            "gossip" | "gossip_ok" => {
                self.values.extend(list("values").filter_map(Value::as_u64));
                self.known
                    .entry(src.to_owned())
                    .or_default()
                    .extend(list("values").filter_map(Value::as_u64));
                reply["values"] = body["values"].clone();
            }
            _ => {}
        }

        if kind != "gossip_ok" {
            self.send(src, &reply);
        }
    }

    fn gossip(&self) {
        if let Some((peer, known)) = self.known.iter().nth(random(self.known.len())) {
            let values = Vec::from_iter(self.values.difference(known));
            if !values.is_empty() {
                self.send(peer, &json!({ "type": "gossip", "values": values }));
            }
        }
    }
}

fn lock(node: &Mutex<Node>) -> std::sync::MutexGuard<'_, Node> {
    node.lock().expect("no thread panics")
}

#[expect(clippy::disallowed_methods, reason = "it is an ordinary program")]
fn with_threads(node: &Mutex<Node>) {
    std::thread::scope(|scope| {
        scope.spawn(|| {
            loop {
                std::thread::sleep(pause());
                lock(node).gossip();
            }
        });

        for line in std::io::stdin().lines().map_while(Result::ok) {
            lock(node).handle(&line);
        }
        std::process::exit(0);
    })
}

async fn with_tasks(node: Arc<Mutex<Node>>) {
    let gossiping = node.clone();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(pause()).await;
            lock(&gossiping).gossip();
        }
    });

    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let node = node.clone();
        tokio::spawn(async move { lock(&node).handle(&line) });
    }
}

fn main() {
    match std::env::args().nth(1).as_deref() {
        Some("tokio") => tokio::runtime::Runtime::new()
            .expect("threads start")
            .block_on(with_tasks(Arc::default())),
        _ => with_threads(&Mutex::default()),
    }
}
