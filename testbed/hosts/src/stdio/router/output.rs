//! What the router does with the lines that a node prints.

use checker::Value;
use testbed::workload::protocol::field;

use super::Router;
use crate::stdio::fatal::Fatal;
use crate::stdio::network::Address;
use crate::stdio::routing::{self, LineError, Message, Reply};

/// Maximum bytes of a line on stdout.
const LINE_MAX: usize = 32 << 20;
/// Maximum bytes of a line on stderr. A longer one is broken.
const STDERR_LINE_MAX: usize = 64 << 10;

/// Maximum bytes of all replies to clients. The history keeps them in memory.
const REPLY_BYTES_MAX: usize = 1 << 30;

/// The Antithesis SDK for Python prints this on stdout, which its user cannot prevent.
const SDK_GREETING: &[u8] = b"Assertion output will be sent to: ";

impl Router {
    /// Routes the lines that these bytes on a node's stdout complete.
    pub(in crate::stdio) fn take_stdout(&mut self, id: u64, new: &[u8]) {
        let Some(port) = self.ports.get_mut(&id).filter(|_| !new.is_empty()) else { return };
        let lines = complete_lines(&mut port.stdout, new);
        let too_long = (port.stdout.len() > LINE_MAX).then(|| Fatal::unterminated(&port.stdout));

        for line in lines.split(|byte| *byte == b'\n') {
            if !self.failure.initialized()
                && let Err(error) = self.route(id, line)
            {
                self.fail(id, Fatal::WrongMessage { line: routing::shown(line), error });
            }
        }

        if let Some(fatal) = too_long {
            self.fail(id, fatal);
        }
    }

    /// Acts on a line that a node has printed.
    fn route(&mut self, id: u64, line: &[u8]) -> Result<(), LineError> {
        if line.trim_ascii().is_empty() || line.starts_with(SDK_GREETING) {
            return Ok(());
        }

        match routing::interpret(id, line, &self.scenario, &self.clients)? {
            Message::Leader { term } => {
                if self.groups.claim(id, term, self.now) {
                    self.note_role(id, "leader", term);
                }
            }
            Message::Follower => self.step_down(id),
            Message::ToClient { client, body } => self.reply(id, client, body)?,
            Message::ToServer(packet) => {
                if let Some(port) = self.ports.get_mut(&id) {
                    port.has_spoken |= matches!(packet.dest, Address::Node(_));
                }
                self.send(packet);
            }
        }
        Ok(())
    }

    /// Gives a client the reply of a node. A late reply, and a second one, are dropped.
    fn reply(&mut self, id: u64, client: u64, body: &str) -> Result<(), LineError> {
        if self.backend.log.sent {
            self.log(format_args!("sent n{id} -> c{client}: {body}"));
        }
        if self.backend.log.received {
            self.log(format_args!("received n{id} -> c{client}: {body}"));
        }

        self.reply_bytes += body.len();
        if self.reply_bytes > REPLY_BYTES_MAX {
            return Err(LineError::RepliesTooLarge);
        }
        if self.network.link(Address::Node(id), Address::Client(client)).is_cut {
            return Ok(());
        }

        let reply = Reply::parse(id, body)?;
        let requests = self.clients.get_mut(&client).expect("the client exists");
        let answered = reply.answered(client, requests)?;

        // The only client without a node of its own is the one that sets the nodes up.
        if requests.node.is_none() {
            return self.continue_setup(&reply, answered);
        }
        if let Some(waiting) = requests.reply.take_if(|_| answered == requests.last) {
            let _ = waiting.send(reply); // The client may have given up.
        }
        Ok(())
    }

    /// Takes a reply to the request of a setup that has this `msg_id`.
    fn continue_setup(&mut self, reply: &Reply, answered: u64) -> Result<(), LineError> {
        let Some(port) = self.ports.get_mut(&reply.node) else { return Ok(()) };
        let Some(request) = port.setup.pop_front_if(|open| open["msg_id"] == answered) else {
            return Ok(());
        };

        let kind = request["type"].as_str().unwrap_or_default();
        if field(&reply.body, "type").and_then(Value::as_str) != Some(&format!("{kind}_ok")) {
            return Err(LineError::SetupRefused { request: kind.to_owned() });
        }
        self.set_up(reply.node);
        Ok(())
    }

    /// Records the lines that these bytes on a node's stderr complete.
    pub(in crate::stdio) fn take_stderr(&mut self, id: u64, new: &[u8]) {
        let Some(port) = self.ports.get_mut(&id).filter(|_| !new.is_empty()) else { return };
        let mut lines = complete_lines(&mut port.stderr, new);
        if port.stderr.len() > STDERR_LINE_MAX {
            lines.append(&mut port.stderr);
        }

        for part in lines.split(|byte| *byte == b'\n').flat_map(|line| line.chunks(STDERR_LINE_MAX))
        {
            let line = String::from_utf8_lossy(part).trim_end().to_owned();
            if self.backend.log.stderr {
                self.log(format_args!("n{id}: {line}"));
            }
            self.transcript.print(id, line, self.now);
        }
    }

    /// Records the last line of a node that has ended. It needs no newline.
    pub(in crate::stdio) fn flush_stderr(&mut self, id: u64) {
        self.take_stderr(id, b"\n");
    }
}

/// Continues an unfinished line. Returns the lines that are complete now, and keeps the rest.
fn complete_lines(unfinished: &mut Vec<u8>, new: &[u8]) -> Vec<u8> {
    let Some(newline) = memchr::memrchr(b'\n', new) else {
        unfinished.extend_from_slice(new);
        return Vec::new();
    };

    let (ends, rest) = new.split_at(newline + 1);
    unfinished.extend_from_slice(ends);
    std::mem::replace(unfinished, rest.to_vec())
}
