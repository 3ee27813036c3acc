//! `point = { before = "sync", nth = 3 }`: a fault waits for one system call of a node.
//!
//! Calls count from the start of the fault. When the call comes, all nodes are paused until the
//! fault is injected, so it hits exactly between two instructions of the caller.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::target::{Group, Target};
use crate::spec::pattern::Pattern;

/// A moment in the execution of a node.
#[derive(Clone, Debug, PartialEq)]
pub struct Point {
    /// Whether the call has had its effect.
    pub side: Side,
    /// The calls that count.
    pub call: Call,
    /// If set, only calls count whose message, path or line matches.
    pub matching: Option<Pattern>,
    /// The number of the call, from 1.
    pub nth: u32,
    /// The nodes and services whose calls count, together.
    pub node: Group,
    /// If set, only messages count that go to one of these over TCP.
    pub to: Option<Group>,
    /// If set, only a message counts before which its sender has read something from the same
    /// connection that matches, and has not answered yet.
    pub reply_to: Option<Pattern>,
}

impl Point {
    /// A point at a call of some hosts, whatever its subject is.
    pub fn new(side: Side, call: Call, nth: u32, node: Group) -> Self {
        Self { side, call, matching: None, nth, node, to: None, reply_to: None }
    }

    /// The callers and the receivers that it names.
    pub fn targets(&self) -> impl Iterator<Item = Target> {
        self.node.0.iter().chain(self.to.iter().flat_map(|to| &to.0)).copied()
    }

    /// Whether it selects messages by their connection.
    pub fn needs_connection(&self) -> bool {
        self.to.is_some() || self.reply_to.is_some()
    }
}

/// The two points of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Side {
    /// The call has had no effect.
    Before,
    /// It has had its effect, and the program does not know that yet.
    After,
}

/// The system calls that have points.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Call {
    /// Sends bytes to a node, a service or a client.
    Send,
    /// Changes the content or the size of a file.
    Write,
    /// Changes only the size of a file, as a truncation does. It also counts as a `write`.
    Resize,
    /// Makes a file or a directory durable.
    Sync,
    /// Renames a file.
    Rename,
    /// Removes a file.
    Unlink,
    /// Ends a line of the log.
    Log,
}

/// Calls that are alike, such as the messages of one type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CallKind {
    /// The call.
    pub call: Call,
    /// A regular expression for its subject. It is empty if nothing tells such calls apart.
    pub pattern: String,
}

/// Number of words that tell two paths or two lines apart.
const WORDS_MAX: usize = 14;

impl CallKind {
    /// The kind of a call with this message, path or line. Numbers and ids are not part of it.
    #[must_use]
    pub fn of(call: Call, subject: &str) -> Self {
        let pattern = match call {
            Call::Send => type_in_json(subject)
                .or_else(|| http_request(subject))
                .or_else(|| first_word(subject))
                .unwrap_or_default(),
            _ => {
                let tokens = subject.split(|letter: char| !letter.is_ascii_alphanumeric());
                let words: Vec<&str> =
                    tokens.filter(|token| is_word(token)).take(WORDS_MAX).collect();
                words.join(".*")
            }
        };
        Self { call, pattern }
    }

    /// A point at such a call of any node.
    pub fn point(&self, side: Side, nth: u32) -> Point {
        let Self { call, pattern } = self;
        let matching = if pattern.is_empty() { None } else { pattern.clone().try_into().ok() };
        Point { matching, ..Point::new(side, *call, nth, Target::ALL.into()) }
    }
}

/// Whether a token is unlikely to be a number or an id. `beef` may be a hexadecimal one.
fn is_word(token: &str) -> bool {
    (2..40).contains(&token.len())
        && token.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_')
        && !token.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The usual names of the field that tells messages apart, the most telling first.
const TYPE_FIELDS: [&str; 6] = ["type", "kind", "method", "rpc", "cmd", "op"];

/// That field of a message in JSON. Of several, it is the outermost: the others belong to what the
/// message carries.
fn type_in_json(message: &str) -> Option<String> {
    let mut depth = 0;
    let mut offset = 0;
    let mut fields = Vec::new();
    for piece in message.split_inclusive(':') {
        depth += piece.bytes().filter(|byte| *byte == b'{').count() as i64;
        depth -= piece.bytes().filter(|byte| *byte == b'}').count() as i64;
        offset += piece.len();

        if let Some((_, name)) = piece.strip_suffix("\":").and_then(|rest| rest.rsplit_once('"'))
            && let Some(rank) =
                TYPE_FIELDS.iter().position(|usual| name.eq_ignore_ascii_case(usual))
        {
            fields.push((depth, rank, offset - name.len() - r#""":"#.len()));
        }
    }

    let (_, _, start) = fields.into_iter().min()?;
    let field = &message[start..start + message[start..].find([',', '}'])?];
    let end = if field.ends_with(|last: char| last.is_ascii_digit()) { r"\b" } else { "" };
    Some(regex_lite::escape(field) + end)
}

/// The method of a request in HTTP, and the first words of its path.
fn http_request(message: &str) -> Option<String> {
    let (method, rest) = message.split_once(' ').filter(|(method, _)| is_word(method))?;
    let (path, _) = rest.strip_prefix('/')?.split_once([' ', '?'])?;
    let words = Vec::from_iter(path.split(['/', '-']).filter(|token| is_word(token)).take(3));
    Some(format!("^{method} .*{}", words.join(".*")))
}

/// The verb of a text protocol, such as `GET` or `+OK`.
fn first_word(message: &str) -> Option<String> {
    let (word, _) = message.split_once([' ', '\r', '\n'])?;
    is_word(word.trim_start_matches(['+', '-'])).then(|| format!("^{}", regex_lite::escape(word)))
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_matches_calls_that_differ_only_in_numbers() {
        let carried = r#"{"log": [{"type": "cas"}], "type": "append", "term": 1}"#;
        for (call, one, alike, other) in [
            (Call::Send, carried, r#"{"type": "append"}"#, r#"{"type": "appended"}"#),
            (Call::Send, "+OK 1\r\n", "+OK\r\n", "-ERR not OK"),
            (Call::Send, r#"{"Kind":1,"To":2}"#, r#"{"Kind":1,"To":3}"#, r#"{"Kind":12}"#),
            (
                Call::Send,
                "PUT /v1/kv/7 HTTP/1.1",
                "PUT /v1/kv/8?a HTTP/1.1",
                "PUT /v1/vote HTTP/1.1",
            ),
            (Call::Sync, "wal/0001.log", "wal/00af.log", "snapshot"),
            (Call::Log, "12:00 n1 leads (term 3)", "12:01 n2 leads (term 44)", "n1 votes (term 3)"),
        ] {
            let kind = CallKind::of(call, one);
            assert_eq!(kind, CallKind::of(call, alike));

            let pattern = Pattern::try_from(kind.pattern).unwrap();
            assert!(pattern.matches(one) && pattern.matches(alike), "{pattern}");
            assert!(!pattern.matches(other), "{pattern}");
        }
    }
}
