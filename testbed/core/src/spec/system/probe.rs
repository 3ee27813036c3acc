//! Probes and roles in a system file: a command, or a request that needs no new process.

use std::collections::BTreeMap;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use toml::Spanned;

use super::Template;
use crate::problem::{Problem, Span};
use crate::spec::pattern::Pattern;

/// A way to ask a host or the cluster a question.
#[derive(Debug)]
pub enum Probe {
    /// A command, which answers with its exit code.
    Command(Template),
    /// A request of the runner.
    Request {
        /// What is sent.
        request: Box<Request>,
        /// A regular expression that the reply must match.
        expect: Option<Template>,
    },
}

/// The request of a probe.
#[derive(Debug)]
pub enum Request {
    /// Text on a new TCP connection.
    Tcp {
        /// `IP:PORT`.
        address: Template,
        /// The text.
        send: Option<Template>,
        /// A regular expression that matches once the reply is complete.
        until: Option<Template>,
    },
    /// `GET`, or `POST` if it has a body.
    Http {
        /// `IP:PORT/PATH`.
        url: Template,
        /// The headers by their names.
        headers: BTreeMap<String, Template>,
        /// The body.
        body: Option<Template>,
    },
    /// A JSON object for the client of a node.
    Client(Template),
}

/// An entry of `[roles]`.
#[derive(Debug)]
pub enum Role {
    /// A probe says which nodes have the role.
    Probe(Probe),
    /// The last event of this kind names them, in its field `nodes`.
    Event(String),
}

impl Probe {
    /// All its texts. The first is the command, the address, or the request to the client.
    #[must_use]
    pub fn templates(&self) -> Vec<&Template> {
        let (request, expect) = match self {
            Self::Command(command) => return vec![command],
            Self::Request { request, expect } => (&**request, expect),
        };

        let mut templates: Vec<_> = match request {
            Request::Tcp { address, send, until } => {
                [address].into_iter().chain(send).chain(until).collect()
            }
            Request::Http { url, headers, body } => {
                [url].into_iter().chain(headers.values()).chain(body).collect()
            }
            Request::Client(body) => vec![body],
        };
        templates.extend(expect);
        templates
    }

    /// Whether it starts a process each time.
    #[must_use]
    pub fn is_command(&self) -> bool {
        matches!(self, Self::Command(_))
    }

    /// Whether it is about each node, and not about the cluster. `placeholders` are a node's.
    #[must_use]
    pub fn is_of_nodes(&self, placeholders: &[String]) -> bool {
        let names_node = |text: &Template| placeholders.iter().any(|name| text.uses(name));
        self.asks_client() || self.templates().into_iter().any(names_node)
    }

    pub(super) fn asks_client(&self) -> bool {
        matches!(self, Self::Request { request, .. } if matches!(**request, Request::Client(_)))
    }

    /// Whether its output can be the names of nodes.
    pub(super) fn can_name_nodes(&self) -> bool {
        let Self::Request { expect, .. } = self else { return true };
        expect.iter().flat_map(sample_pattern).any(|pattern| pattern.has_group())
    }

    pub(super) fn span(&self) -> Span {
        self.templates()[0].span()
    }

    fn read(written: Spanned<toml::Value>) -> Result<Self, Problem> {
        let span = written.span();
        match written.into_inner() {
            toml::Value::String(command) => Ok(Self::Command(Template::new(span, &command))),
            toml::Value::Table(table) => {
                let fields = Fields::deserialize(table);
                fields.map_err(|error| Problem::invalid(error.message()))?.into_probe(&span)
            }
            _ => Err(Problem::invalid("a probe is a command, or a table with tcp, http or client")),
        }
    }
}

/// A pattern with some value for its placeholders. Values are escaped, so any other is valid, too.
fn sample_pattern(pattern: &Template) -> Result<Pattern, Problem> {
    let text = pattern.render(|name| Some(name.to_owned()));
    Pattern::try_from(text).map_err(|error| Problem::Invalid(error.to_string()))
}

/// A request as it is written.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct Fields {
    /// `IP:PORT` to connect to.
    tcp: Option<String>,
    /// `IP:PORT/PATH` to ask. The status must be 2xx.
    http: Option<String>,
    /// A request to the client.
    client: Option<serde_json::Value>,
    /// The text for `tcp`, or the body for `http`.
    send: Option<String>,
    /// The headers for `http`.
    #[serde(default)]
    headers: BTreeMap<String, String>,
    /// A regular expression that must match a part of the reply.
    expect: Option<String>,
    /// For `tcp`, a regular expression that matches once the reply is complete.
    until: Option<String>,
}

impl Fields {
    fn into_probe(self, span: &Span) -> Result<Probe, Problem> {
        let template = |text: &str| Template::new(span.clone(), text);
        let send = self.send.as_deref().map(template);
        let expect = self.expect.as_deref().map(template);
        let until = self.until.as_deref().map(template);
        for pattern in expect.iter().chain(&until) {
            sample_pattern(pattern)?;
        }

        let request = match (&self.tcp, &self.http, &self.client) {
            (Some(address), None, None) => Request::Tcp { address: template(address), send, until },
            (None, Some(url), None) => {
                let url = template(url.trim_start_matches("http://"));
                let headers =
                    self.headers.iter().map(|(name, text)| (name.clone(), template(text)));
                Request::Http { url, headers: headers.collect(), body: send }
            }
            (None, None, Some(body)) => Request::Client(template(&body.to_string())),
            (tcp, http, client) => {
                let kinds = [
                    ("tcp", tcp.is_some()),
                    ("http", http.is_some()),
                    ("client", client.is_some()),
                ];
                return Err(Problem::exactly_one("a request", &kinds, "tcp, http, client"));
            }
        };

        match self.mistake() {
            Some(mistake) => Err(Problem::invalid(mistake)),
            None => Ok(Probe::Request { request: Box::new(request), expect }),
        }
    }

    /// What does not fit the kind of the request.
    fn mistake(&self) -> Option<&'static str> {
        let has_reply = self.send.is_some() || self.until.is_some();

        Some(if self.until.is_some() && self.tcp.is_none() {
            "until applies only to tcp; remove it"
        } else if !self.headers.is_empty() && self.http.is_none() {
            "headers applies only to http; remove it"
        } else if self.send.is_some() && self.client.is_some() {
            "send does not apply to a client; write the whole request in `client`"
        } else if self.tcp.is_some() && has_reply && self.expect.is_none() {
            "nothing says which reply is a success; add expect = \"PATTERN\""
        } else if self.http.as_ref().is_some_and(|url| url.starts_with("https://")) {
            "a request cannot use TLS; ask the client, or use a command"
        } else if self.client.as_ref().is_some_and(|body| !body["type"].is_string()) {
            "a request to the client needs a type, as in client = { type = \"leader\" }"
        } else {
            return None;
        })
    }
}

impl<'de> Deserialize<'de> for Probe {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::read(Spanned::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

impl<'de> Deserialize<'de> for Role {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let written = Spanned::<toml::Value>::deserialize(deserializer)?;

        match (written.get_ref(), written.get_ref().get("event")) {
            (toml::Value::Table(table), Some(toml::Value::String(kind))) if table.len() == 1 => {
                Ok(Self::Event(kind.clone()))
            }
            (toml::Value::String(_) | toml::Value::Table(_), None) => {
                Probe::read(written).map(Self::Probe).map_err(D::Error::custom)
            }
            // TOML puts a top-level field into [roles] if it is written below that header.
            _ => Err(D::Error::custom(
                "a role is a command, a table with tcp, http or client, or { event = \"KIND\" }; \
                 if this is not a role, move it above the first table",
            )),
        }
    }
}
