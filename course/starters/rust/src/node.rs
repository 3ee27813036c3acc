//! Messages and timers of a node. `stages/README.md` describes the messages.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use serde_json::{json, Value};

/// A message that has arrived.
#[derive(Clone, Debug)]
pub struct Message {
    pub src: String,
    pub body: Value,
}

impl Message {
    /// The field `type` of its body.
    pub fn kind(&self) -> &str {
        self.body["type"].as_str().unwrap_or_default()
    }
}

pub enum Event {
    Message(Message),
    /// The timer of this name has expired.
    Timer(&'static str),
}

pub struct Node {
    pub id: String,
    /// The names of the other nodes.
    pub peers: Vec<String>,
    /// A directory that outlasts a restart.
    pub dir: PathBuf,
    inbox: Receiver<Message>,
    timers: BTreeSet<(Instant, &'static str)>,
}

impl Node {
    /// Waits for `init`, and answers it.
    pub fn start() -> Self {
        let (sender, inbox) = mpsc::channel();
        std::thread::spawn(move || {
            for line in std::io::stdin().lines().map_while(Result::ok) {
                let mut message: Value = serde_json::from_str(&line).expect("a line is JSON");
                let (src, body) = (text(&message["src"]), message["body"].take());
                let _ = sender.send(Message { src, body });
            }
        });
        let init = inbox.recv().expect("the first message is init");
        let id = text(&init.body["node_id"]);
        let all = init.body["node_ids"].as_array().into_iter().flatten().map(text);
        let peers = all.filter(|name| *name != id).collect();
        let dir = std::env::var_os("SPLITBRAIN_DATA_DIR").unwrap_or_default().into();
        let node = Self { id, peers, dir, inbox, timers: BTreeSet::new() };
        node.reply(&init, json!({ "type": "init_ok" }));
        node
    }

    /// Waits for the next message or timer. `None` means that stdin is closed.
    pub fn next(&mut self) -> Option<Event> {
        loop {
            let Some(&(due, name)) = self.timers.first() else {
                return self.inbox.recv().ok().map(Event::Message);
            };
            let left = due.saturating_duration_since(Instant::now());
            if left.is_zero() {
                self.timers.pop_first();
                return Some(Event::Timer(name));
            }
            match self.inbox.recv_timeout(left) {
                Ok(message) => return Some(Event::Message(message)),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return None,
            }
        }
    }

    /// Sets a timer, which expires once. It replaces one of the same name.
    pub fn after(&mut self, delay: Duration, name: &'static str) {
        self.timers.retain(|(_, other)| *other != name);
        self.timers.insert((Instant::now() + delay, name));
    }

    pub fn send(&self, dest: &str, body: Value) {
        let line = json!({ "src": self.id, "dest": dest, "body": body }).to_string();
        println!("{line}");
    }

    pub fn reply(&self, request: &Message, mut body: Value) {
        body["in_reply_to"] = request.body["msg_id"].clone();
        self.send(&request.src, body);
    }

    /// Tells Splitbrain that this node is the "leader" or a "follower".
    pub fn report(&self, role: &str, term: u64) {
        self.send("splitbrain", json!({ "type": role, "term": term }));
    }
}

/// A random number below a limit. The seed of the run determines it.
pub fn random_below(limit: u64) -> u64 {
    use std::hash::{BuildHasher, Hasher};
    std::collections::hash_map::RandomState::new().build_hasher().finish() % limit
}

fn text(value: &Value) -> String {
    value.as_str().expect("it is a string").to_owned()
}
