//! A running playground, and requests to it. The client is a socket, so that it shares no code with
//! the server.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

/// The steps that lose an acknowledged write under the unfenced protocol (`docs/store/model.md`).
pub(crate) const NINE_STEPS: [&str; 9] = [
    "n2 receives from n1 (e1): Prepare after e0.o0 [], committed o0",
    "n1 receives from n2 (e1): Prepared up to o0, committed o0",
    "a client writes at n1",
    "n2 receives from n1 (e1): Prepare after e0.o0 [e1.o1=1], committed o0",
    "n1 receives from n2 (e1): Prepared up to o1, committed o0",
    "n2 receives from n1 (e1): Commit up to o1",
    "n1 receives from n2 (e1): Committed up to o1",
    "the session of n1 ends, and n3 observes it",
    "the elector n3 stops waiting for more voters",
];

pub(crate) struct Playground {
    process: Child,
    pub(crate) address: String,
}

impl Playground {
    /// Starts `cargo model` with these arguments. It finds no browser.
    pub(crate) fn start(arguments: &[&str]) -> Self {
        let mut process = Command::new(env!("CARGO_BIN_EXE_model"))
            .args(arguments)
            .env("PATH", "")
            .stdout(Stdio::piped())
            .spawn()
            .expect("the program starts");

        let output = BufReader::new(process.stdout.take().expect("it is piped"));
        let mut lines = output.lines().map_while(Result::ok);
        let address = lines.find_map(|line| {
            let (_, address) = line.split_once("The playground is at http://")?;
            Some(address.split_once('/')?.0.to_owned())
        });
        let address = address.expect("it prints its address");
        Self { process, address }
    }

    /// Opens the page in a new tab.
    pub(crate) fn tab(&self) -> Tab<'_> {
        let (status, head, _) = self.exchange("GET", "/", &self.address, None, "");
        assert_eq!(status, 303, "{head}");
        let path = head.lines().find_map(|line| line.strip_prefix("location: "));
        let path = path.expect("a new play has a page").to_owned();
        Tab { playground: self, path }
    }

    /// Sends a request with a body, and returns the reply, or the status and the message of the
    /// error.
    pub(crate) fn post(&self, path: &str, body: &str) -> Result<Value, (u16, String)> {
        match self.request("POST", path, &self.address, None, body) {
            (200, reply) => Ok(serde_json::from_str(&reply).expect("a reply is JSON")),
            refused => Err(refused),
        }
    }

    /// Sends a request, and returns the status and the body of the reply.
    pub(crate) fn request(
        &self,
        method: &str,
        path: &str,
        host: &str,
        header: Option<&str>,
        body: &str,
    ) -> (u16, String) {
        let (status, _, body) = self.exchange(method, path, host, header, body);
        (status, body)
    }

    fn exchange(
        &self,
        method: &str,
        path: &str,
        host: &str,
        header: Option<&str>,
        body: &str,
    ) -> (u16, String, String) {
        let mut stream = TcpStream::connect(&self.address).expect("it listens");
        let header = header.map_or(String::new(), |header| format!("{header}\r\n"));
        let length = body.len();
        write!(
            stream,
            "{method} {path} HTTP/1.0\r\nHost: {host}\r\n{header}Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
        )
        .expect("it reads");

        let mut reply = String::new();
        stream.read_to_string(&mut reply).expect("it replies");
        let (head, body) = reply.split_once("\r\n\r\n").expect("a reply has a head");
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
        (status.expect("a reply has a status"), head.to_lowercase(), body.to_owned())
    }
}

impl Drop for Playground {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A browser tab.
pub(crate) struct Tab<'a> {
    playground: &'a Playground,
    pub(crate) path: String,
}

impl<'a> Tab<'a> {
    pub(crate) fn new(playground: &'a Playground, id: &Value) -> Self {
        let path = format!("/play/{id}");
        Self { playground, path }
    }

    pub(crate) fn get(&self, name: &str) -> String {
        let path = format!("{}/{name}", self.path);
        let (status, body) =
            self.playground.request("GET", &path, &self.playground.address, None, "");
        assert_eq!(status, 200, "{body}");
        body
    }

    pub(crate) fn state(&self) -> Value {
        serde_json::from_str(&self.get("state")).expect("the state is JSON")
    }

    pub(crate) fn post(&self, name: &str, body: &Value) -> Result<Value, (u16, String)> {
        self.playground.post(&format!("{}/{name}", self.path), &body.to_string())
    }

    /// Makes the move with this text, and returns the new state.
    pub(crate) fn play(&self, text: &str) -> Value {
        let state = self.state();
        let moves = state["moves"].as_array().expect("a list");
        let index = moves.iter().position(|candidate| candidate["text"] == text);
        let index = index.unwrap_or_else(|| panic!("`{text}` is not possible in {state:#}"));

        let chosen = json!({ "revision": state["revision"], "index": index });
        self.post("move", &chosen).expect("a possible move is made")
    }
}
