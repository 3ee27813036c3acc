//! Measures both sides of the default timeouts: how soon writes resume after a fault of the writer,
//! beside etcd, and whether a writer keeps its role under full load.
//!
//! The test bed injects the faults. An outage lasts from the start of a fault to the first
//! acknowledged write that was invoked after it had taken effect.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::Parser;
use hosts::servers::Servers;
use serde_json::Value;

/// Time from one fault to the next. It is no multiple of a heartbeat, so the faults hit all phases.
const PERIOD_MS: u64 = 8_037;

/// Time that a fault may need to take effect.
const GRACE_NS: u64 = 200_000_000;

/// The faults, each with its line in a scenario.
const FAULTS: [(&str, &str); 2] =
    [("kill", r#"kill = "leader""#), ("partition", r#"partition = { isolate = "leader" }"#)];

/// Compare the failover of three nodes of the store and of etcd, both with default timeouts.
#[derive(Parser)]
struct Options {
    /// Run this `kv` program; build it in release mode.
    #[arg(long, value_name = "FILE")]
    kv: PathBuf,
    /// Inject the faults with this `splitbrain` program.
    #[arg(long, value_name = "FILE")]
    splitbrain: PathBuf,
    /// Keep the runs, and the data under load, in this directory.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Inject each kind of fault this often; 0 leaves that out.
    #[arg(long, value_name = "NUMBER", default_value_t = 11)]
    faults: u64,
    /// Run the store under full load for this long; 0 leaves that out.
    #[arg(long, value_name = "MINUTES", default_value_t = 10)]
    load_minutes: u64,
}

fn main() -> anyhow::Result<()> {
    let mut options = Options::parse();
    options.kv = std::path::absolute(&options.kv)?;
    fs::create_dir_all(&options.dir)?;

    if options.faults > 0 {
        println!("fault      system  shortest    median   longest");
        for (name, fault) in FAULTS {
            options.compare(name, fault)?;
        }
    }
    if options.load_minutes > 0 {
        options.run_load()?;
    }
    Ok(())
}

impl Options {
    /// Prints the outages of both stores under one kind of fault.
    fn compare(&self, name: &str, fault: &str) -> anyhow::Result<()> {
        let work = tempfile::tempdir()?;
        let scenario = work.path().join(format!("{name}.toml"));
        fs::write(&scenario, self.scenario(fault)?)?;

        let program = format!("program={}", self.kv.display());
        let ours = ["--set", &program, "--set", "shards=1", "--set", "engine=redb"];
        let mut medians = Vec::new();
        for (system, variant, settings) in
            [("kv", "epoch", &ours[..]), ("etcd", "linearizable", &[])]
        {
            let runs = self.dir.join("runs");
            let mut run = Command::new(&self.splitbrain);
            run.arg("run").arg(&scenario).args(["--system", &format!("{system}:{variant}")]);
            run.args(["--backend", "local"]);
            output(run.args(settings).args(["--seed", "1", "--keep=all", "--out"]).arg(&runs))?;

            let times = outages(&runs.join(format!("local/{name}/{system}-{variant}/1")))?;
            let [shortest, median, longest] =
                [0, times.len() / 2, times.len() - 1].map(|index| times[index].as_secs_f64());
            println!("{name:<10} {system:<6} {shortest:>7.2} s {median:>7.2} s {longest:>7.2} s");
            medians.push(median);
        }
        println!("{name:<10} kv / etcd {:>14.2}", medians[0] / medians[1]);
        Ok(())
    }

    /// Clients write often and give up soon, so that their own timeouts hardly count.
    fn scenario(&self, fault: &str) -> anyhow::Result<String> {
        let duration = 2000 + self.faults * PERIOD_MS;
        let mut text = format!(
            "name = 'failover'\n[workload]\nclients = 9\nmix = {{ get = 5, set = 95 }}\n\
             deadline = '300ms'\nduration = '{duration}ms'\n"
        );
        for number in 0..self.faults {
            let at = 2000 + number * PERIOD_MS;
            writeln!(text, "[[fault]]\nat = '{at}ms'\n{fault}\nfor = '4s'")?;
        }
        Ok(text)
    }

    /// Prints the result of a full load, and the epochs that began during it. Each failover and
    /// each rollback begins one.
    fn run_load(&self) -> anyhow::Result<()> {
        let program = self.kv.display().to_string();
        let settings = [
            ("program", &*program),
            ("shards", "1"),
            ("engine", "redb"),
            ("recording", ""),
            ("preallocation", ""),
        ];
        let servers = Servers::start("kv", &settings, Some(&self.dir))?;
        let node = format!("{}:7001", servers.ip(1));
        let kv = |arguments: &str| {
            output(Command::new(&self.kv).args(arguments.split(' ')).args(["--node", &node]))
        };
        let epoch = || {
            let info: Value = serde_json::from_str(&kv("info --json")?)?;
            info["shards"][0]["epoch"].as_u64().context("`kv info` shows no shard")
        };

        let before = epoch()?;
        let load = "load --clients 256 --keys 100000 --mix get=20,set=80";
        println!("{}", kv(&format!("{load} --duration {}m", self.load_minutes))?);
        println!("new epochs under load: {}", epoch()? - before);
        Ok(())
    }
}

/// The outage after each fault of a run, shortest first.
fn outages(run: &Path) -> anyhow::Result<Vec<Duration>> {
    let history = json_lines(&run.join("history.jsonl"))?;
    let events = json_lines(&run.join("events.jsonl"))?;
    let time = |event: &Value| event["time"].as_u64().unwrap_or_default();

    let mut outages = Vec::new();
    for fault in
        events.iter().filter(|event| event["event"] == "fault" && event["phase"] == "begin")
    {
        let mut later = history
            .iter()
            .filter(|event| event["f"] == "write" && time(event) > time(fault) + GRACE_NS);
        let mut invokers = Vec::new();
        let first_ok = later.find(|event| {
            if event["type"] == "invoke" {
                invokers.push(event["process"].clone());
            }
            event["type"] == "ok" && invokers.contains(&event["process"])
        });
        let first_ok = first_ok.context("no write has succeeded after a fault")?;
        outages.push(Duration::from_nanos(time(first_ok) - time(fault)));
    }
    outages.sort();
    Ok(outages)
}

fn json_lines(path: &Path) -> anyhow::Result<Vec<Value>> {
    let text =
        fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    text.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
}

/// Runs a command that must succeed, and returns its standard output.
fn output(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output().with_context(|| format!("cannot start {command:?}"))?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(
        output.status.success(),
        "{command:?} failed\n{printed}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(printed)
}
