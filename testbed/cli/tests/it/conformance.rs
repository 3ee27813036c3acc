//! One suite for all backends that run programs.
//!
//! Goal: every fault that a backend accepts reaches the node, and the suite notices if it does not.
//! Method: one run for each backend, in which each fault has nodes of its own. The nodes print what
//! they notice (`tests/nodes/observer.py`). Nothing that the test bed records counts as evidence.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use hosts::real::RealBackend;
use hosts::stdio::Stdio;
use hosts::traced::Virtual;
use testbed::run::backend::Backend;
use testbed::spec::scenario::{Fault, FaultKind};

use crate::program::Site;
use crate::sut;

/// A fault, and what must be observed of each of its nodes.
struct Case {
    /// Its field in a scenario. `T` stands for its nodes.
    fault: &'static str,
    nodes: usize,
    observation: &'static str,
}

const fn case(fault: &'static str, nodes: usize, observation: &'static str) -> Case {
    Case { fault, nodes, observation }
}

/// Signals to several nodes take another path than those to one, so some cases have two nodes.
const CASES: [Case; 24] = [
    case("partition = { isolate = T }", 1, "outage"),
    case("network = { from = T, loss = 0.5 }", 1, "loss"),
    case("network = { from = T, duplicate = 0.5 }", 1, "duplicate"),
    case("network = { from = T, reorder = 0.5 }", 1, "reordering"),
    case("network = { from = T, delay = '4s' }", 1, "lag"),
    case("network = { from = T, bandwidth = '4kbit', queue = '4s' }", 1, "lag"),
    case("kill = T", 2, "downtime"),
    case("restart = T", 1, "restart"),
    case("stop = T", 2, "sigterm"),
    case("pause = T", 1, "standstill"),
    case("pause = T", 2, "standstill"),
    case("suspend = T", 1, "lag"),
    case("clock = { node = T, offset = '1m' }", 1, "clock ahead"),
    case("clock = { node = T, offset = '-1m' }", 1, "lag"),
    case("power_loss = T", 2, "loss of unsynced data"),
    case("slow_threads = { node = T, one_in = 10, delay = '1s' }", 1, "slow write"),
    case("slow_disk = { node = T, delay = '1s' }", 1, "slow sync"),
    case("disk = { node = T, fault = 'failed-fsync' }", 1, "failed sync"),
    case("disk = { node = T, fault = 'torn-tail' }", 1, "torn write"),
    case("disk = { node = T, fault = 'lost-writes' }", 1, "old disk"),
    case("disk = { node = T, fault = 'bit-flip', files = 'const*' }", 1, "flipped bit"),
    case("disk = { node = T, fault = 'full' }", 1, "failed write"),
    case("disk = { node = T, fault = 'replaced' }", 1, "empty disk"),
    case("disk = { node = T, fault = 'old-copy', age = '2s' }", 1, "old disk"),
];

const SYSTEM: &str = "
promises = ['linearizable']
[[process]]
run = 'exec python3 observer.py {name} {dir} {ip} {first_ip}'
[probe]
ready = 'test -s {dir}/ticks'
[disk]
size = '4MiB'
scratch = ['{dir}/ticks', '{shared}']
[actions.nothing]
run = 'true'
heal = 'true'
[client]
run = 'python3 sqlite.py {shared}/db none {ip}'
";

/// The clients are paused, and then killed.
const CLIENT_FAULTS: &str = "
[[fault]]
at = '2s'
pause = 'clients'
until = '4s'
[[fault]]
at = '5s'
kill = 'clients'
";

impl Case {
    fn parse(&self) -> Fault {
        let field = self.fault.replace('T', "'node(2)'");
        let text = format!("name = 'x'\n[[fault]]\nat = '1s'\n{field}\n");
        sut("etcd").parse("x", "x.toml", &text).unwrap().scenario.faults.remove(0).fault
    }

    fn tears_a_write(&self) -> bool {
        self.fault.contains("torn-tail")
    }

    fn is_supported_by(&self, backend: &dyn Backend) -> bool {
        self.parse().unmet_need(&backend.capabilities()).is_none()
    }
}

/// The cases that a backend supports, as one scenario.
struct Suite {
    scenario: String,
    /// The lines that the nodes must print.
    wanted: BTreeSet<String>,
}

impl Suite {
    /// With a `substitute`, that fault takes the place of each case's own.
    fn new(backend: &dyn Backend, workload: &str, substitute: Option<&str>) -> Self {
        let is_wanted = |case: &&Case| case.is_supported_by(backend) && !case.tears_a_write();
        Self::of(CASES.iter().filter(is_wanted), workload, substitute)
    }

    /// A torn write has a scenario of its own, since other crash states may leave nothing of it.
    fn torn_write(workload: &str) -> Self {
        let mut suite = Self::of(CASES.iter().filter(|case| case.tears_a_write()), workload, None);
        suite.scenario.insert_str(0, "crash_state = 'torn'\n");
        suite
    }

    fn of<'a>(
        cases: impl Iterator<Item = &'a Case>,
        workload: &str,
        substitute: Option<&str>,
    ) -> Self {
        let mut faults = String::new();
        let mut wanted = BTreeSet::new();
        let mut last_node = 1; // The first node watches the others.

        for case in cases {
            let ids = last_node + 1..=last_node + case.nodes;
            last_node += case.nodes;
            wanted.extend(ids.clone().map(|id| format!("observed n{id} {}.", case.observation)));

            let targets: Vec<_> = ids.map(|id| format!("node({id})")).collect();
            let field = substitute.unwrap_or(case.fault).replace('T', &format!("{targets:?}"));
            let end = if case.parse().is_instantaneous() { "" } else { "for = '3s'" };
            faults += &format!("[[fault]]\nat = '1s'\n{field}\n{end}\n");
        }

        let scenario = format!(
            "name = 'conformance'\n[cluster]\nnodes = {last_node}\n[workload]\nkind = '{workload}'\n\
             duration = '9s'\nclients = 1\nops_per_second = 10.0\nmin_ok = 1\n{faults}"
        );
        Self { scenario, wanted }
    }

    /// Runs the scenario, and returns the observations that are missing.
    fn missing(&self, flags: &str) -> BTreeSet<String> {
        let site = Site::new();
        site.script("observer.py", include_str!("../nodes/observer.py"));
        site.write("sqlite.py", include_str!("../files/sqlite.py"));
        site.write("system.toml", SYSTEM);
        site.write("conformance.toml", &format!("{}{CLIENT_FAULTS}", self.scenario));
        site.line(&format!("run conformance.toml --seed 1 {flags}")).assert(0, &[]);

        let output = all_text(&site.path("runs"));
        assert!(output.contains("the client was killed"));
        self.wanted.iter().filter(|line| !output.contains(*line)).cloned().collect()
    }
}

/// The content of all files in a directory and below it.
fn all_text(dir: &Path) -> String {
    let text = |path: &Path| match fs::read(path) {
        Ok(bytes) => String::from_utf8_lossy_owned(bytes),
        Err(_) => all_text(path),
    };
    fs::read_dir(dir).unwrap().map(|entry| text(&entry.unwrap().path())).collect()
}

fn stdio(is_virtual: bool) -> Stdio {
    Stdio { is_virtual, ..Stdio::default() }
}

#[test]
fn every_supported_fault_has_a_case() {
    let backends: [&dyn Backend; 5] = [
        &Virtual::default(),
        &RealBackend::Local,
        &RealBackend::Plain,
        &stdio(true),
        &stdio(false),
    ];

    // These nodes have no TCP connections. `connections.rs` observes the faults of those.
    let elsewhere = [FaultKind::Reset, FaultKind::Hold];
    for kind in FaultKind::COMMON.into_iter().filter(|kind| !elsewhere.contains(kind)) {
        let is_supported =
            backends.iter().any(|backend| kind.unmet_need(&backend.capabilities()).is_none());
        assert_eq!(CASES.iter().any(|case| case.parse().kind() == kind), is_supported, "{kind}");
    }
}

#[test]
#[ignore = "long, needs servers"]
fn local_injects_its_faults() {
    let suite = Suite::new(&RealBackend::Local, "register", None);
    assert_eq!(suite.missing("--system system.toml --backend local"), [].into());
}

#[test]
#[ignore = "long, needs virtual time"]
fn virtual_injects_its_faults() {
    for suite in [Suite::new(&Virtual::default(), "register", None), Suite::torn_write("register")]
    {
        assert_eq!(suite.missing("--system system.toml --backend virtual --keep all"), [].into());
    }
}

#[test]
#[ignore = "long, needs Python"]
fn plain_injects_its_faults() {
    let suite = Suite::new(&RealBackend::Plain, "register", None);
    assert_eq!(suite.missing("--system system.toml --backend plain"), [].into());
}

#[test]
#[ignore = "long, needs virtual time"]
fn stdio_injects_its_faults_in_virtual_time() {
    for suite in [Suite::new(&stdio(true), "echo", None), Suite::torn_write("echo")] {
        assert_eq!(suite.missing("--bin ./observer.py --keep all"), [].into());
    }
}

#[test]
#[ignore = "long, needs Python"]
fn stdio_injects_its_faults_in_real_time() {
    let suite = Suite::new(&stdio(false), "echo", None);
    assert_eq!(suite.missing("--bin ./observer.py --backend real"), [].into());
}

#[test]
#[ignore = "long, needs servers"]
fn faults_that_do_nothing_fail_every_case() {
    let suite = Suite::new(&RealBackend::Local, "register", Some("nothing = T"));
    assert_eq!(suite.missing("--system system.toml --backend local"), suite.wanted);
}
