//! Eight clients increment one key by compare-and-set. Start a cluster, and run this next to it:
//!
//! ```text
//! cargo kv cluster
//! cargo run -p kv --example counter -- 127.0.0.1:7001 127.0.0.1:7002
//! ```
//!
//! Meanwhile, stop a writer (`kv kill`) or move the key's slot (`kv admin move`). The counter grows
//! by at least the acknowledged increments, and at most by those plus the indeterminate ones.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use kv::client::{Client, ClientConfig};
use kv::error::Outcome;
use kv::request::Reply;
use kv_core::{Condition, Level};
use tokio::time::Instant;

const KEY: Bytes = Bytes::from_static(b"counter");
const CLIENTS: u64 = 8;
const DURATION: Duration = Duration::from_secs(20);

/// Reads the counter. Returns its value, and a condition that holds while it is unchanged.
async fn read(client: &mut Client) -> Result<(u64, Condition), Box<dyn Error>> {
    match client.get(KEY, Level::Lease).await {
        Outcome::Ok(Reply { value: Some(value), etag: Some(etag), .. }) => {
            Ok((str::from_utf8(&value)?.parse()?, Condition::Version(etag)))
        }
        Outcome::Ok(_) => Ok((0, Condition::Absent)),
        Outcome::Fail(error) => Err(error.into()),
        Outcome::Info(reason) => Err(reason.into()),
    }
}

/// Increments until `end`. Returns the numbers of acknowledged and of indeterminate increments.
async fn increment(mut client: Client, end: Instant) -> (u64, u64) {
    let (mut acknowledged, mut unknown) = (0, 0);
    while Instant::now() < end {
        let Ok((count, unchanged)) = read(&mut client).await else { continue };
        match client.set_if(KEY, (count + 1).to_string().into(), unchanged).await {
            Outcome::Ok(_) => acknowledged += 1,
            // The write did not happen. Usually another client was faster: `ClientError::Mismatch`.
            Outcome::Fail(_) => {}
            // The write may have happened. Reading again cannot tell whose increment is visible.
            Outcome::Info(_) => unknown += 1,
        }
    }
    (acknowledged, unknown)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let nodes: Vec<String> = std::env::args().skip(1).collect();
    let nodes = if nodes.is_empty() { vec!["127.0.0.1:7001".to_owned()] } else { nodes };
    let config = ClientConfig { timeout: Duration::from_secs(10), ..ClientConfig::default() };
    let mut client = Client::connect(nodes, config).await.map_err(|error| error.to_string())?;
    let (before, _) = read(&mut client).await?;
    let end = Instant::now() + DURATION;
    let counts = join_all((0..CLIENTS).map(|seed| increment(client.new_session(seed), end))).await;
    let (acknowledged, unknown) =
        counts.iter().fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
    let added = read(&mut client).await?.0 - before;
    println!("{acknowledged} acknowledged, {unknown} unknown; the counter has grown by {added}");
    assert!((acknowledged..=acknowledged + unknown).contains(&added));
    Ok(())
}
