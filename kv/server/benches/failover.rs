//! Time without a writer after the writer's process is killed. Three real nodes run over a real
//! ZooKeeper, and the writer is killed repeatedly. Each time is measured from SIGKILL to the next
//! acknowledged write of the clients, which write continuously. At the end, the checker checks the
//! clients' history.
//!
//! `cargo bench -p kv-server --bench failover`, or
//! `-- --kills 5 --session-timeout 2s --tick-ms 500`. ZooKeeper keeps a silent session up to one
//! tick longer than its timeout, and grants no timeout below two ticks. The default is Debian's
//! configuration, with ticks of 2 s.
#![allow(clippy::unwrap_used, reason = "a benchmark fails by panicking")]
#![allow(clippy::disallowed_methods, reason = "real processes take real time")]

#[allow(dead_code, reason = "the benchmark uses a part")]
#[path = "../tests/it/support"]
mod support {
    pub(crate) mod clients;
    pub(crate) mod ports;
    pub(crate) mod served;
    pub(crate) mod zookeeper;
    pub(crate) mod zookeeper_cluster;
}

use std::time::Duration;

use clap::Parser;

/// Measure how long a shard is without a writer after a kill
#[derive(Parser)]
struct Options {
    /// Number of times to kill the writer
    #[arg(long, default_value_t = 20)]
    kills: usize,
    /// Session timeout of the nodes
    #[arg(long, default_value = "4s")]
    session_timeout: String,
    /// Tick of ZooKeeper, in milliseconds
    #[arg(long, default_value_t = 2000)]
    tick_ms: u64,
    /// Ignored; `cargo bench` passes it
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() {
    let options = Options::parse();
    let tick = Duration::from_millis(options.tick_ms);
    let timeout = &options.session_timeout;
    println!("session timeout {timeout}, tick {tick:?}, 3 nodes, N = 3, Q = 2, 4 clients");
    let zookeeper = support::zookeeper::Server::start_in(None, tick);
    let mut cluster = support::zookeeper_cluster::Cluster::start(zookeeper, timeout, 1);
    let mut times = Vec::new();
    for kill in 1..=options.kills {
        let (node, took) = cluster.kill_writer();
        println!("kill {kill:2}: n{} was the writer, {:.2} s", node + 1, took.as_secs_f64());
        times.push(took);
        cluster.revive(node);
        cluster.wait_until_caught_up(node);
    }
    let writes = cluster.acknowledged();
    cluster.judge();
    times.sort();
    let at = |part: usize| times[(times.len() - 1) * part / 100].as_secs_f64();
    println!(
        "median {:.2} s, shortest {:.2} s, longest {:.2} s; {writes} writes were acknowledged, and the checker found every guarantee kept",
        at(50),
        at(0),
        at(100),
    );
}
