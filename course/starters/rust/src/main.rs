//! Your store. So far it only echoes; `stages/1/README.md` has the first task.

#[allow(dead_code)] // The later stages need the rest.
mod node;

use node::{Event, Node};
use serde_json::json;

fn main() {
    let mut node = Node::start();
    while let Some(event) = node.next() {
        let Event::Message(message) = event else { continue };
        let body = match message.kind() {
            "echo" => json!({ "type": "echo_ok", "echo": message.body["echo"] }),
            _ => json!({ "type": "error", "code": 10, "text": "not written yet" }),
        };
        node.reply(&message, body);
    }
}
