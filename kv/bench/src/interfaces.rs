//! The interfaces beside reads and writes, with etcd's counterparts: polls and scans of a prefix,
//! restores, and the hand-over of the writer's role. Each starts servers of its own.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use hosts::servers::Servers;
use kv::client::Client;
use kv::scan::Scan;
use procfs_core::FromRead as _;
use procfs_core::process::{Stat, Status};

use crate::etcd::{Etcd, EtcdClient};
use crate::store::SplitbrainCluster;
use crate::{CLIENTS, NODES, cpu_time, median};

/// Time for which a read is repeated.
const READING: Duration = Duration::from_secs(1);
/// Time for which the memory of a local cluster is watched after its start.
const SETTLING: Duration = Duration::from_secs(10);
/// Number of hand-overs. After ten elections in quick succession, the nodes delay the next one.
const HAND_OVERS: usize = 9;
const VALUE: Bytes = Bytes::from_static(&[b'v'; 100]);

/// A store with keys under prefixes.
trait Prefixes {
    /// Sets a key, or deletes it.
    async fn write(&mut self, key: Bytes, value: Option<Bytes>) -> anyhow::Result<()>;
    /// Reads up to `limit` keys and values. Returns their number.
    async fn list(&mut self, prefix: &'static str, limit: usize) -> anyhow::Result<usize>;
}

impl Prefixes for Client {
    async fn write(&mut self, key: Bytes, value: Option<Bytes>) -> anyhow::Result<()> {
        let outcome = match value {
            Some(value) => self.set(key, value).await,
            None => self.delete(key).await,
        };
        outcome.ok().map(drop).context("a write has failed")
    }

    async fn list(&mut self, prefix: &'static str, limit: usize) -> anyhow::Result<usize> {
        let mut scan = Scan { prefix: prefix.into(), values: true, ..Scan::default() };
        let mut count = 0;
        loop {
            scan.limit = u32::try_from(limit - count)?.min(kv::scan::LIMIT_MAX);
            let page = self.scan_joined(&scan).await?;
            count += page.rows.len();
            scan.cursor = page.cursor;
            if count == limit || scan.cursor.is_none() {
                return Ok(count);
            }
        }
    }
}

impl Prefixes for EtcdClient {
    async fn write(&mut self, key: Bytes, value: Option<Bytes>) -> anyhow::Result<()> {
        Ok(match value {
            Some(value) => self.put(key, value).await,
            None => self.delete(key).await,
        }?)
    }

    async fn list(&mut self, prefix: &'static str, limit: usize) -> anyhow::Result<usize> {
        Ok(self.count_under(prefix, limit).await?)
    }
}

/// Measures the interfaces with this many keys, and prints a table.
pub(crate) async fn compare(program: &Path, dir: &Path, keys: usize) -> anyhow::Result<()> {
    let kv = SplitbrainCluster::start(program, dir, 1)?;
    let etcd = Etcd::start(dir).await?;
    let ours = prefixes(kv.clients(CLIENTS, 1, false).await?, &kv.nodes, keys).await?;
    let theirs = prefixes(etcd.clients(CLIENTS, 1).await?, &etcd.members, keys).await?;

    println!("{:<48}{:>12}{:>12}{:>8}", format!("{keys} keys; cpu us"), "kv", "etcd", "ratio");
    let row = |name: &str, ours: f64, theirs: f64| {
        println!("{name:<48}{ours:>12.1}{theirs:>12.1}{:>8.2}", ours / theirs);
    };
    for ((name, ours), (_, theirs)) in ours.into_iter().zip(theirs) {
        row(name, ours, theirs);
    }

    // The files of the restores keep the disk busy for a while, so this comes first.
    let mut pauses = hand_overs(&kv).await?;

    let files = tempfile::tempdir_in(dir)?;
    let per_key = |time: Duration| micros(time) / keys as f64;
    let ours = restore(program, &kv, files.path())?;
    let theirs = restore_etcd(&etcd, files.path())?;
    row("restore of three members, for a key", per_key(ours), per_key(theirs));

    pauses.sort_by(f64::total_cmp);
    let longest = pauses.last().copied().unwrap_or_default();
    println!("pause of a hand-over: median {:.1} ms, longest {longest:.1} ms\n", median(&pauses));
    Ok(())
}

/// Starts `kv cluster` with this many shards, and prints its time until it is up, and its memory.
pub(crate) async fn start_local_cluster(
    program: &Path,
    dir: &Path,
    shards: u16,
) -> anyhow::Result<()> {
    let data = tempfile::tempdir_in(dir)?;
    let mut command = Command::new(program);
    command.args(["cluster", "--base-port", "21001", "--shards", &shards.to_string(), "--data"]);

    let began = Instant::now();
    let mut cluster = command.arg(data.path()).stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(cluster.stdout.take().context("it is piped")?).lines();
    let is_up = lines.any(|line| line.is_ok_and(|line| line.starts_with("the cluster is up")));
    let seconds = began.elapsed().as_secs_f64();

    tokio::time::sleep(SETTLING).await;
    let status = Status::from_file(format!("/proc/{}/status", cluster.id()));
    cluster.kill()?;
    cluster.wait()?;
    ensure!(is_up, "`kv cluster` has ended");

    let megabytes = status?.vmhwm.context("it has ended")? * 1024 / 1_000_000;
    println!("kv cluster --shards {shards}: up after {seconds:.1} s, at most {megabytes} MB");
    Ok(())
}

fn micros(time: Duration) -> f64 {
    time.as_secs_f64() * 1e6
}

/// The servers' processor time for each kind of read, in microseconds.
async fn prefixes<S: Prefixes>(
    mut clients: Vec<S>,
    servers: &Servers,
    keys: usize,
) -> anyhow::Result<[(&'static str, f64); 4]> {
    let new = cost(&mut clients[0], servers, "job/", 1, 0).await?;
    write_all(&mut clients, "job/", keys, Some(VALUE)).await?;
    write_all(&mut clients, "job/", keys, None).await?;
    let emptied = cost(&mut clients[0], servers, "job/", 1, 0).await?;

    write_all(&mut clients, "few/", 10, Some(VALUE)).await?;
    write_all(&mut clients, "all/", keys, Some(VALUE)).await?;
    let few = cost(&mut clients[0], servers, "few/", 1000, 10).await?;
    let all = cost(&mut clients[0], servers, "all/", keys, keys).await?;
    Ok([
        ("poll of an empty prefix, in a new store", new),
        ("the same after its keys were set and deleted", emptied),
        ("scan of a prefix with 10 keys", few),
        ("scan of all values, for a key", all / keys as f64),
    ])
}

async fn write_all<S: Prefixes>(
    clients: &mut [S],
    prefix: &str,
    keys: usize,
    value: Option<Bytes>,
) -> anyhow::Result<()> {
    let step = clients.len();
    let write = async |(first, client): (usize, &mut S)| {
        for number in (first..keys).step_by(step) {
            client.write(format!("{prefix}{number:08}").into(), value.clone()).await?;
        }
        anyhow::Ok(())
    };
    try_join_all(clients.iter_mut().enumerate().map(write)).await.map(drop)
}

/// The servers' processor time for a read that must find `expected` keys, in microseconds.
async fn cost(
    client: &mut impl Prefixes,
    servers: &Servers,
    prefix: &'static str,
    limit: usize,
    expected: usize,
) -> anyhow::Result<f64> {
    let before = cpu_time(servers)?;
    let began = Instant::now();
    let mut reads = 0;
    while began.elapsed() < READING {
        let found = client.list(prefix, limit).await?;
        ensure!(found == expected, "{prefix} has {found} keys instead of {expected}");
        reads += 1;
    }
    Ok(micros(cpu_time(servers)? - before) / f64::from(reads))
}

/// Runs a command, and returns its processor time.
fn run(command: &mut Command) -> anyhow::Result<Duration> {
    let ticks = || Stat::from_file("/proc/self/stat").map(|stat| stat.cutime + stat.cstime);
    let before = ticks()?;
    let output = command.output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(Duration::from_millis(10 * (ticks()? - before).unsigned_abs()))
}

/// The processor time of the command and the servers to restore a backup into a new cluster.
fn restore(program: &Path, from: &SplitbrainCluster, dir: &Path) -> anyhow::Result<Duration> {
    let backup = |action: &str, cluster: &SplitbrainCluster| {
        let mut command = Command::new(program);
        command.args(["backup", action]).arg(dir.join("backup"));
        run(command.args(["--node", &cluster.addresses[0]]))
    };
    backup("create", from)?;

    let new = SplitbrainCluster::start(program, dir, 1)?;
    let before = cpu_time(&new.nodes)?;
    Ok(backup("restore", &new)? + cpu_time(&new.nodes)? - before)
}

/// The same for etcd, whose command writes the directory of each member. The history of the deleted
/// keys is dropped first.
fn restore_etcd(etcd: &Etcd, dir: &Path) -> anyhow::Result<Duration> {
    let etcdctl = |line: &str| {
        let mut command = Command::new("sh");
        let endpoint = format!("{}:2379", etcd.members.ip(etcd.leader_node));
        command.env("ETCDCTL_ENDPOINTS", endpoint).env("ETCDCTL_COMMAND_TIMEOUT", "10m");
        run(command.args(["-c", line]).current_dir(dir))
    };
    etcdctl(
        "etcdctl compact --physical $(etcdctl get x -w fields | sed -n 's/\"Revision\" : //p') && \
         etcdctl defrag && etcdctl snapshot save snapshot",
    )?;

    let member =
        |node| etcdctl(&format!("etcdctl snapshot restore snapshot --data-dir member-{node}"));
    (1..=NODES).map(member).sum()
}

/// The longest write of a busy client during each hand-over, in milliseconds. No write may fail.
async fn hand_overs(kv: &SplitbrainCluster) -> anyhow::Result<Vec<f64>> {
    let mut clients = kv.clients(2, 2, false).await?;
    let [operator, writer] = &mut clients[..] else { unreachable!("there are two") };

    let mut pauses = Vec::new();
    for _ in 0..HAND_OVERS {
        let writing = async {
            let began = Instant::now();
            let mut longest = Duration::ZERO;
            while began.elapsed() < READING / 4 {
                let sent = Instant::now();
                writer.write("busy".into(), Some(VALUE)).await?;
                longest = longest.max(sent.elapsed());
            }
            anyhow::Ok(longest)
        };

        let (longest, handed) = tokio::join!(writing, operator.hand_over(None, None));
        handed?;
        pauses.push(longest?.as_secs_f64() * 1e3);
    }
    Ok(pauses)
}
