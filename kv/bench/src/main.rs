//! Benchmarks Splitbrain and other stores. All stores are measured in one run, in many alternating
//! rounds, so that other load on the machine affects them equally.

mod etcd;
mod interfaces;
mod load;
mod machine;
mod overload;
mod redis;
mod store;

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use hdrhistogram::Histogram;
use hosts::servers::Servers;
use procfs_core::FromRead as _;
use procfs_core::process::Stat;

use etcd::Etcd;
use load::{Load, Operation};
use store::SplitbrainCluster;

/// Number of servers of each store, or of each shard.
const NODES: u64 = 3;

/// Number of clients that fill the stores, and that measure the cost of shards.
const CLIENTS: usize = 64;

/// The same allocator as in Splitbrain's own program.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

#[derive(Parser)]
enum Benchmark {
    /// Compare three Splitbrain nodes, over streams and by unary calls, with three members of etcd
    /// and three servers of Redis.
    Compare(Compare),
    /// Overload the links, the disks and the processors of the store and of etcd.
    Overload(overload::Overload),
}

#[derive(clap::Args)]
struct Compare {
    /// Run this `kv` program, built with the profile `dist`.
    #[arg(long, value_name = "FILE")]
    kv: PathBuf,
    /// Also run this `kv` program, built with the profile `release`.
    #[arg(long, value_name = "FILE")]
    kv_release: PathBuf,
    /// Create the stores' directories in this one, which determines the measured disk.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Set the number of concurrent clients.
    #[arg(long, value_name = "NUMBER", value_delimiter = ',', default_values_t = [1, 64, 256])]
    clients: Vec<usize>,
    /// Set the number of rounds for each store.
    #[arg(long, value_name = "NUMBER", default_value_t = 5)]
    rounds: usize,
    /// Set the length of a round, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 3.0)]
    seconds: f64,
    /// Set the number of connections that the clients of one store share.
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    connections: usize,
    /// Set the size of a value, in bytes.
    #[arg(long, value_name = "BYTES", default_value_t = 128)]
    value_bytes: usize,
    /// Compare a cluster of this many shards with one shard, in the end; 1 leaves that out.
    #[arg(long, value_name = "NUMBER", default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..=32))]
    shards: u64,
    /// Measure polls, scans, restores and hand-overs with these numbers of keys.
    #[arg(long, value_name = "NUMBER", value_delimiter = ',', default_values_t = [20_000, 200_000])]
    keys: Vec<usize>,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    match Benchmark::parse() {
        Benchmark::Compare(compare) => compare.run().await,
        Benchmark::Overload(overload) => overload.run().await,
    }
}

/// A store, and the way in which its clients talk to it.
#[derive(Clone, Copy)]
enum Subject<'a> {
    Streams(&'a SplitbrainCluster),
    Calls(&'a SplitbrainCluster),
    Etcd(&'a Etcd),
    Redis(&'a Servers),
}

/// A row of the table: its name, and what it measures.
type Row<'a> = (&'a str, Subject<'a>, Operation);

impl Compare {
    async fn run(self) -> anyhow::Result<()> {
        use Operation::{Read, Write, WriteIf};
        std::fs::create_dir_all(&self.dir)?;
        let kv = SplitbrainCluster::start(&self.kv, &self.dir, 1)?;
        let release = SplitbrainCluster::start(&self.kv_release, &self.dir, 1)?;
        let etcd = Etcd::start(&self.dir).await?;
        let redis = redis::start(&self.dir)?;
        println!("{}", machine::describe(&etcd.members.data(1))?);
        println!(
            "three processes each: kv serve (N = 3, Q = 2), etcd {}, Redis (appendfsync always, WAIT 1); {} bytes per value, {} rounds of {} s in turn, {} connection(s)\n",
            etcd.version, self.value_bytes, self.rounds, self.seconds, self.connections
        );

        load::fill(kv.clients(CLIENTS, 1, false).await?, self.value_bytes).await?;
        load::fill(release.clients(CLIENTS, 1, false).await?, self.value_bytes).await?;
        load::fill(etcd.clients(CLIENTS, 1).await?, self.value_bytes).await?;

        println!("clients{:<32}    per second    p50 ms    p99 ms   cpu us", "");
        let rows = [
            ("kv write", Subject::Streams(&kv), Write),
            ("kv write, release", Subject::Streams(&release), Write),
            ("kv write, calls", Subject::Calls(&kv), Write),
            ("kv write if", Subject::Streams(&kv), WriteIf),
            ("etcd write", Subject::Etcd(&etcd), Write),
            ("Redis write", Subject::Redis(&redis), Write),
            ("kv read", Subject::Streams(&kv), Read),
            ("kv read, release", Subject::Streams(&release), Read),
            ("kv read, calls", Subject::Calls(&kv), Read),
            ("etcd read", Subject::Etcd(&etcd), Read),
        ];
        let ratios = [
            ("kv write", "Redis write"),
            ("kv write, release", "Redis write"),
            ("kv write, release", "kv write"),
            ("kv write", "etcd write"),
            ("kv write, calls", "etcd write"),
            ("kv write if", "kv write"),
            ("kv read, release", "kv read"),
            ("kv read", "etcd read"),
            ("kv read, calls", "etcd read"),
        ];
        for &clients in &self.clients {
            self.table(clients, &rows, &ratios).await?;
        }

        drop((release, etcd, redis));
        for &keys in &self.keys {
            interfaces::compare(&std::path::absolute(&self.kv)?, &self.dir, keys).await?;
        }
        for shards in [2, 32] {
            interfaces::start_local_cluster(&self.kv_release, &self.dir, shards).await?;
        }
        if self.shards > 1 {
            let sharded = SplitbrainCluster::start(&self.kv, &self.dir, self.shards)?;
            let name = format!("{} shards", self.shards);
            let rows = [
                ("1 shard", Subject::Streams(&kv), Write),
                (&name, Subject::Streams(&sharded), Write),
            ];
            self.table(CLIENTS, &rows, &[(&name, "1 shard")]).await?;
        }
        Ok(())
    }

    /// Measures rows in turn, and prints them with the ratios between the rows of these names.
    async fn table(
        &self,
        clients: usize,
        rows: &[Row<'_>],
        ratios: &[(&str, &str)],
    ) -> anyhow::Result<()> {
        let mut all = rows.iter().map(|_| Rounds::new()).collect::<Result<Vec<_>, _>>()?;
        for _ in 0..self.rounds {
            for (rounds, &(_, subject, operation)) in all.iter_mut().zip(rows) {
                rounds.add(self.round(subject, operation, clients).await?)?;
            }
        }

        for (rounds, (name, ..)) in all.iter().zip(rows) {
            println!("{clients:>7}  {name:<32}{}", rounds.row());
        }

        let rounds_of = |wanted: &str| {
            let index = rows.iter().position(|(name, ..)| *name == wanted);
            &all[index.expect("a ratio names two rows")]
        };
        for &(mine, other) in ratios {
            let name = format!("{mine} / {other}");
            println!("{clients:>7}  {name:<32}{}", rounds_of(mine).over(rounds_of(other)));
        }
        println!();
        Ok(())
    }

    async fn round(
        &self,
        subject: Subject<'_>,
        operation: Operation,
        count: usize,
    ) -> anyhow::Result<Measured> {
        match subject {
            Subject::Streams(kv) | Subject::Calls(kv) => {
                let unary = matches!(subject, Subject::Calls(_));
                let clients = kv.clients(count, self.connections, unary).await?;
                self.measure(clients, operation, &kv.nodes).await
            }
            Subject::Etcd(etcd) => {
                let clients = etcd.clients(count, self.connections).await?;
                self.measure(clients, operation, &etcd.members).await
            }
            Subject::Redis(servers) => {
                self.measure(redis::clients(servers, count).await?, operation, servers).await
            }
        }
    }

    async fn measure<S: load::Store>(
        &self,
        clients: Vec<S>,
        operation: Operation,
        servers: &Servers,
    ) -> anyhow::Result<Measured> {
        let duration = Duration::from_secs_f64(self.seconds);
        let before = cpu_time(servers)?;
        let load = load::run(clients, operation, duration / 4, duration, self.value_bytes).await?;
        let cpu_micros = (cpu_time(servers)? - before).as_micros() as f64 / load.operations as f64;
        Ok(Measured { load, cpu_micros })
    }
}

/// Result of one round.
struct Measured {
    load: Load,
    /// Processor time of all servers per operation, in microseconds.
    cpu_micros: f64,
}

/// Processor time that the nodes have used so far. The kernel counts it in hundredths of a second.
fn cpu_time(servers: &Servers) -> anyhow::Result<Duration> {
    let mut ticks = 0;
    for id in (1..).map_while(|node| servers.process_id(node)) {
        let stat = Stat::from_file(format!("/proc/{id}/stat"))?;
        ticks += stat.utime + stat.stime;
    }
    Ok(Duration::from_millis(10 * ticks))
}

/// Results of all rounds of one store.
struct Rounds {
    rates: Vec<f64>,
    cpu_micros: Vec<f64>,
    latencies: Histogram<u64>,
}

impl Rounds {
    fn new() -> anyhow::Result<Self> {
        Ok(Self { rates: Vec::new(), cpu_micros: Vec::new(), latencies: Histogram::new(3)? })
    }

    fn add(&mut self, measured: Measured) -> anyhow::Result<()> {
        self.rates.push(measured.load.rate);
        self.cpu_micros.push(measured.cpu_micros);
        Ok(self.latencies.add(measured.load.latencies)?)
    }

    /// Formats the median rate, and the latencies of all rounds.
    fn row(&self) -> String {
        let millis = |quantile| self.latencies.value_at_quantile(quantile) as f64 / 1000.0;
        let (rate, p50, p99) = (median(&self.rates), millis(0.5), millis(0.99));
        let cpu = median(&self.cpu_micros);
        format!("{rate:>12.0}  {p50:>8.2}  {p99:>8.2}  {cpu:>7.0}")
    }

    /// Formats the ratios to another store: median and range of the rates over the rounds, and the
    /// latencies.
    fn over(&self, other: &Self) -> String {
        let ratios: Vec<_> =
            self.rates.iter().zip(&other.rates).map(|(mine, others)| mine / others).collect();
        let least = ratios.iter().copied().fold(f64::INFINITY, f64::min);
        let most = ratios.iter().copied().fold(0.0, f64::max);
        let latency = |quantile| {
            let mine = self.latencies.value_at_quantile(quantile) as f64;
            mine / other.latencies.value_at_quantile(quantile) as f64
        };
        let (middle, p50, p99) = (median(&ratios), latency(0.5), latency(0.99));
        let cpu = median(&self.cpu_micros) / median(&other.cpu_micros);
        format!(
            "{middle:>12.2}  {p50:>8.2}  {p99:>8.2}  {cpu:>7.2}   (rate: {least:.2} to {most:.2})"
        )
    }
}

fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len() / 2).copied().unwrap_or(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_is_taken_within_each_round() {
        let rounds = |rates: &[f64]| {
            let mut rounds = Rounds::new().unwrap();
            for &rate in rates {
                let mut latencies = Histogram::new(3).unwrap();
                latencies.record(rate as u64).unwrap();
                let load = Load { rate, operations: rate as u64, latencies };
                rounds.add(Measured { load, cpu_micros: 50.0 }).unwrap();
            }
            rounds
        };
        // In the second round, other load slowed both stores.
        let (mine, others) = (rounds(&[400.0, 40.0, 300.0]), rounds(&[200.0, 20.0, 100.0]));
        assert!(mine.over(&others).trim_start().starts_with("2.00"));
        assert!(mine.over(&others).ends_with("(rate: 2.00 to 3.00)"));
        assert!(mine.row().trim_start().starts_with("300"));
    }
}
