//! What the scheduler does with the lines that a node prints.

use checker::Value;
use testbed::workload::protocol::field;

use super::Scheduler;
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

impl Scheduler {
    /// Routes the complete lines of a node's stdout, and removes them from the buffer. Its first
    /// `known` bytes are left from earlier turns, and have no newline.
    pub(super) fn take_stdout(&mut self, id: u64, bytes: &mut Vec<u8>, known: usize) {
        let complete =
            memchr::memrchr(b'\n', &bytes[known..]).map_or(0, |newline| known + newline + 1);
        for line in bytes[..complete].split(|byte| *byte == b'\n') {
            if self.failure.is_none()
                && let Err(error) = self.route(id, line)
            {
                self.fail(id, Fatal::WrongMessage { line: routing::shown(line), error });
            }
        }

        bytes.drain(..complete);
        if bytes.len() > LINE_MAX {
            self.fail(id, Fatal::unterminated(bytes));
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
                if let Some(running) = &mut self.node(id).process {
                    running.has_spoken |= matches!(packet.dest, Address::Node(_));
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
        let Some(running) = &mut self.node(reply.node).process else { return Ok(()) };
        let Some(request) = running.setup.pop_front_if(|open| open["msg_id"] == answered) else {
            return Ok(());
        };

        let kind = request["type"].as_str().unwrap_or_default();
        if field(&reply.body, "type").and_then(Value::as_str) != Some(&format!("{kind}_ok")) {
            return Err(LineError::SetupRefused { request: kind.to_owned() });
        }
        self.set_up(reply.node);
        Ok(())
    }

    /// Records the complete lines of a node's stderr, and removes them from the buffer.
    pub(super) fn take_stderr(&mut self, id: u64, bytes: &mut Vec<u8>) {
        let complete = memchr::memrchr(b'\n', bytes).map_or(0, |newline| newline + 1);
        let complete =
            if bytes.len() - complete > STDERR_LINE_MAX { bytes.len() } else { complete };

        for part in bytes[..complete]
            .split(|byte| *byte == b'\n')
            .flat_map(|line| line.chunks(STDERR_LINE_MAX))
        {
            let line = String::from_utf8_lossy(part).trim_end().to_owned();
            if self.backend.log.stderr {
                self.log(format_args!("n{id}: {line}"));
            }
            self.transcript.print(id, line, self.now);
        }
        bytes.drain(..complete);
    }

    /// The same for a node that has ended. Its last line needs no newline.
    pub(super) fn flush_stderr(&mut self, id: u64, bytes: &mut Vec<u8>) {
        if !bytes.is_empty() {
            bytes.push(b'\n');
        }
        self.take_stderr(id, bytes);
    }
}
