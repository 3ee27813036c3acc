//! Latencies of clients while a caller attacks the node, compared with those without the attack in
//! the same run.
//!
//! `cargo bench --profile dist -p kv-server --bench attacks`, or `-- --seconds 10 flood`. The node
//! runs in its own process and requires a token. Clients send 200 requests a second over open
//! connections. New connections pass through a proxy that adds 25 ms in each direction.
#![allow(clippy::unwrap_used, reason = "a benchmark fails by panicking")]
#![allow(clippy::disallowed_methods, reason = "real processes take real time")]

#[allow(dead_code, reason = "the benchmark uses a part")]
#[path = "../tests/it/support"]
mod support {
    pub(crate) mod distance;
    pub(crate) mod ports;
    pub(crate) mod process;
    pub(crate) mod served;
    pub(crate) mod streams;
    pub(crate) mod watched;
}

use std::collections::VecDeque;
use std::pin::Pin;
use std::time::{Duration, Instant};

use clap::Parser;
use hdrhistogram::Histogram;
use kv::client::Client;
use kv::wire::proto;
use prost::Message as _;
use tokio::net::TcpStream;

use support::distance::far_away;
use support::streams::Connection;
use support::watched::{TOKEN, Watched};

const REQUEST_INTERVAL: Duration = Duration::from_millis(5);
const CONNECT_INTERVAL: Duration = Duration::from_millis(50);
const MIB: usize = 1 << 20;

/// Measure client latencies under attack
#[derive(Parser)]
struct Options {
    /// Attacks to run [default: all]
    attacks: Vec<String>,
    /// Seconds to measure, each with and without the attack
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Ignored; `cargo bench` passes it
    #[arg(long, hide = true)]
    bench: bool,
}

type Attack = fn(String) -> Pin<Box<dyn Future<Output = ()> + Send>>;

/// Name and function of each attack.
const ATTACKS: [(&str, Attack); 6] = [
    ("health", |node| Box::pin(unfinished_health_checks(node))),
    ("idle", |node| Box::pin(idle_strangers(node))),
    ("flood", |node| Box::pin(silent_flood(node))),
    ("digest", |node| Box::pin(digests(node))),
    ("uploads", |node| Box::pin(unfinished_writes(node))),
    ("unread", |node| Box::pin(unread_replies(node))),
];

/// Opens calls of the health service that never end, each with as much data as the node accepts.
async fn unfinished_health_checks(node: String) {
    let mut calls = Vec::new();
    loop {
        let mut connection = Connection::open(&node).await;
        for _ in 0..100 {
            let call = connection.call("/grpc.health.v1.Health/Check", None);
            let Some(mut call) = call.await else { break };
            let sent = call.send(4 * MIB as u32, 4 * MIB);
            let _ = tokio::time::timeout(Duration::from_millis(10), sent).await;
            calls.push(call);
        }
        calls.truncate(10_000);
    }
}

/// Keeps 512 connections that have completed the handshake and send no requests.
async fn idle_strangers(node: String) {
    let mut idle = VecDeque::new();
    loop {
        idle.push_back(Connection::open(&node).await);
        if idle.len() > 512 {
            idle.pop_front();
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}

/// Opens 2,000 connections a second that send nothing.
async fn silent_flood(node: String) {
    let mut pace = tokio::time::interval(Duration::from_micros(500));
    let mut silent = VecDeque::new();
    loop {
        silent.extend(TcpStream::connect(&node).await);
        if silent.len() > 3000 {
            silent.pop_front();
        }
        pace.tick().await;
    }
}

/// Requests digests as a client, 16 at a time.
async fn digests(node: String) {
    let send = async |_| {
        let mut connection = Connection::open(&node).await;
        loop {
            let Some(mut call) = connection.call("/kv.Kv/Info", Some(TOKEN)).await else {
                return;
            };
            call.finish(
                &proto::InfoRequest { digest: true, digest_at: None, node: None }.encode_to_vec(),
            );
            call.reply().await;
        }
    };
    futures::future::join_all((0..16).map(send)).await;
}

/// Keeps 60 writes open that lack their last byte.
async fn unfinished_writes(node: String) {
    let mut calls = VecDeque::new();
    loop {
        let mut connection = Connection::open(&node).await;
        if let Some(mut call) = connection.call("/kv.Kv/Set", Some(TOKEN)).await {
            let sent = call.send(MIB as u32, MIB - 1);
            let _ = tokio::time::timeout(Duration::from_secs(1), sent).await;
            calls.push_back((connection, call));
        }
        if calls.len() > 60 {
            calls.pop_front();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Keeps 190 replies of 1 MiB open without reading them.
async fn unread_replies(node: String) {
    let request = proto::GetRequest {
        key: "large".into(),
        level: proto::Level::Local.into(),
        token: None,
        deadline_ms: 0,
        since: 0,
    };
    let request = request.encode_to_vec();
    let mut unread = VecDeque::new();
    loop {
        let mut connection = Connection::open(&node).await;
        for _ in 0..10 {
            let call = connection.call("/kv.Kv/Get", Some(TOKEN)).await;
            let Some(mut call) = call else { break };
            call.finish(&request);
            unread.push_back(tokio::spawn(call.reply()));
        }
        while unread.len() > 190 {
            unread.pop_front();
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Latencies in microseconds.
struct Latencies {
    requests: Histogram<u64>,
    connects: Histogram<u64>,
    failed: u64,
}

async fn timed(times: &mut Histogram<u64>, failed: &mut u64, work: impl Future<Output = bool>) {
    let started = Instant::now();
    if work.await {
        times.saturating_record(started.elapsed().as_micros() as u64)
    } else {
        *failed += 1
    }
}

async fn measure(node: &Watched, far: &str, time: Duration) -> Latencies {
    let (timeout, until) = (Duration::from_secs(5), Instant::now() + time);
    let histogram = || Histogram::new_with_bounds(1, 60_000_000, 3).unwrap();
    let (mut requests, mut connects) = (histogram(), histogram());
    let (mut failed, mut not_connected) = (0, 0);
    let over_open_connections = async {
        let mut client: Client = node.client(&node.address, timeout);
        let mut ticks = tokio::time::interval(REQUEST_INTERVAL);
        while Instant::now() < until {
            ticks.tick().await;
            let written = async { client.set("small".into(), "x".into()).await.ok().is_some() };
            timed(&mut requests, &mut failed, written).await;
        }
    };
    let over_new_connections = async {
        let mut ticks = tokio::time::interval(CONNECT_INTERVAL);
        while Instant::now() < until {
            ticks.tick().await;
            let access = node.access();
            let asked = async { Client::info(far, timeout, false, &access).await.is_ok() };
            timed(&mut connects, &mut not_connected, asked).await;
        }
    };
    tokio::join!(over_open_connections, over_new_connections);
    Latencies { requests, connects, failed: failed + not_connected }
}

fn shown(times: &Histogram<u64>) -> String {
    let at = |quantile| times.value_at_quantile(quantile) as f64 / 1000.0;
    format!("{:7.2} {:7.2}", at(0.5), at(0.99))
}

#[tokio::main]
async fn main() {
    let options = Options::parse();
    let time = Duration::from_secs(options.seconds);
    println!("latencies in ms, p50 and p99:");
    println!(
        "attack    requests without    with              connects without    with              failed  MiB"
    );
    for (name, attack) in ATTACKS {
        if !options.attacks.is_empty() && !options.attacks.iter().any(|wanted| wanted == name) {
            continue;
        }
        let node =
            Watched::start("auth.client_tokens_file = \"token\"\nlimits.request_bytes = \"2MiB\"");
        let mut client = node.client(&node.address, Duration::from_secs(20));
        for number in 0..80 {
            let key = format!("large-{number}").into();
            client.set(key, vec![b'v'; MIB - 100].into()).await.ok().unwrap();
        }
        let large = client.set("large".into(), vec![b'v'; MIB].into()).await;
        assert!(large.ok().is_some());
        let far = far_away(node.address.clone(), Duration::from_millis(25)).await;
        let without = measure(&node, &far, time).await;
        let before = node.memory_mib();
        let attacker = tokio::spawn(attack(node.address.clone()));
        // Until the attack has reached its full load.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let with = measure(&node, &far, time).await;
        attacker.abort();
        println!(
            "{name:8} {}     {}   {}     {}   {:4}   {:4}",
            shown(&without.requests),
            shown(&with.requests),
            shown(&without.connects),
            shown(&with.connects),
            with.failed,
            node.memory_mib().saturating_sub(before),
        );
        node.still_serves();
    }
}
