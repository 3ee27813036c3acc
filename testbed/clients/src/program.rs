//! A built-in client as a client program: one request on each line of stdin, one reply on each line
//! of stdout. `docs/testbed/systems.md` describes the protocol.

use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::time::Duration;

use anyhow::Context as _;
use checker::EventKind;
use serde::Deserialize;
use serde_json::json;
use testbed::builtin_client::code_of;
use testbed::spec::system::Builtin;
use testbed::workload::protocol::MALFORMED;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::unix::pipe::Receiver;

use super::{Config, Options, ReconnectingClient, Request};

/// Arguments of the command `client`.
#[derive(Clone, Debug, clap::Args)]
pub struct Flags {
    /// The kind of server
    builtin: Builtin,
    /// Its address
    #[arg(value_name = "HOST:PORT")]
    address: String,
    #[command(flatten)]
    options: Options,
}

/// The first request.
#[derive(Deserialize)]
struct Init {
    node_ids: Vec<String>,
    timeout_ms: u64,
    value_bytes: usize,
}

/// Answers requests until stdin ends.
///
/// # Errors
/// If stdin is not a pipe or cannot be read, or stdout cannot be written.
pub fn serve(flags: &Flags) -> io::Result<()> {
    // One thread waits for requests and keeps the connection alive: in virtual time, each switch
    // between threads is costly.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;

    // Between two tasks the runtime switches without a system call, unlike to its main future.
    let flags = flags.clone();
    let serving = runtime.spawn(async move {
        let stdin = Receiver::from_owned_fd(io::stdin().as_fd().try_clone_to_owned()?)?;
        let mut lines = BufReader::new(stdin).lines();
        let mut client = None;

        while let Some(line) = lines.next_line().await? {
            let reply = answer(&flags, &mut client, &line).await;
            let reply = reply.unwrap_or_else(|why| error(MALFORMED, &why.to_string()));
            io::stdout().write_all(format!("{reply}\n").as_bytes())?;
        }
        Ok(())
    });
    runtime.block_on(serving)?
}

/// The reply to a line. `init` creates the client. An error means that the request is malformed.
async fn answer(
    flags: &Flags,
    client: &mut Option<ReconnectingClient>,
    line: &str,
) -> anyhow::Result<serde_json::Value> {
    let body: serde_json::Value = serde_json::from_str(line)?;
    let mut reply = json!({ "type": format!("{}_ok", body["type"].as_str().unwrap_or_default()) });

    if body["type"] == "init" {
        let Init { node_ids, timeout_ms, value_bytes } = serde_json::from_value(body)?;
        let config = Config {
            address: flags.address.clone(),
            nodes: node_ids.len(),
            options: flags.options.clone(),
            deadline: Duration::from_millis(timeout_ms),
            value_bytes,
        };
        *client = Some(ReconnectingClient::new(flags.builtin, config));
        return Ok(reply);
    }

    let request = Request::parse(body)?;
    let completion = client.as_mut().context("send `init` first")?.perform(&request).await?;
    if completion.kind != EventKind::Ok {
        return Ok(error(code_of(&completion), completion.error.as_deref().unwrap_or_default()));
    }

    if let Some(field) = request.result_field() {
        reply[field] = json!(completion.value);
    }
    Ok(reply)
}

fn error(code: u32, text: &str) -> serde_json::Value {
    json!({ "type": "error", "code": code, "text": text })
}
