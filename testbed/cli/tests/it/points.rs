//! Faults at a point hit exactly there, for nodes and for servers.
//!
//! Method: a program changes its files step by step, and says after its restart what it finds.

use std::fs;

use crate::program::Site;
use crate::sut;

const SERVER: &str = "
promises = ['linearizable']
probe.ready = 'true'
disk.scratch = ['{shared}']
client.run = 'python3 sqlite.py {shared}/db none {ip}'
[[process]]
run = 'exec python3 steps.py {dir}/data {ip}'
";

/// A fault, its point, and the files afterwards. A power loss keeps their names and sizes.
const CASES: [(&str, &str, &str); 9] = [
    ("kill", "before = 'write', nth = 2", "['old=a']"),
    ("kill", "after = 'write', nth = 2", "['old=ab']"),
    ("power_loss", "before = 'sync'", "['old=']"),
    ("power_loss", "after = 'sync', matching = '^(data/)?old$'", "['old=ab']"),
    ("kill", "after = 'log', matching = 'half done'", "['old=abc']"),
    ("kill", "after = 'send', matching = 'marker'", "['old=abcd']"),
    ("kill", "before = 'rename'", "['old=abcd']"),
    ("power_loss", "after = 'rename'", r"['new=ab\x00\x00']"),
    ("kill", "after = 'unlink'", "[]"),
];

fn hits_each_point(workload: &str, flags: &str, label: &str) {
    let site = Site::new();
    site.script("steps.py", include_str!("../nodes/steps.py"));
    site.write("sqlite.py", include_str!("../files/sqlite.py"));
    site.write("server.toml", SERVER);

    let run = |fault: &str, point: &str| {
        let scenario = format!(
            "name = 'x'\ncrash_state = 'sizes'\ncluster.nodes = 1\n\
             [workload]\nkind = '{workload}'\nduration = '3s'\n\
             clients = 1\nmin_ok = 1\n[[fault]]\npoint = {{ {point} }}\n{fault} = 'caller'\n\
             for = '10ms'"
        );
        site.write("x.toml", &scenario);
        site.line(&format!("run x.toml --seed 1 {flags}"))
    };

    for (fault, point, files) in CASES {
        run(fault, point).assert(0, &[]);
        let log = fs::read_to_string(site.path(&format!("runs/x/{label}/1/logs/n1.log"))).unwrap();
        assert!(log.contains(&format!("found {files}")), "{fault} {point}: {log}");
    }
    run("kill", "after = 'sync', nth = 2").explains(3, &["2nd sync"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn faults_of_nodes_hit_their_points() {
    hits_each_point("echo", "--bin ./steps.py", "steps.py");
}

#[test]
#[ignore = "long, needs virtual time"]
fn faults_of_servers_hit_their_points() {
    hits_each_point("register", "--system server.toml", "server");
}

#[test]
fn wrong_points_are_refused() {
    for (fields, remedy) in [
        ("at = '1s'\nkill = 'caller'", "add `point`"),
        ("kill = 'any'\npoint = { nth = 1 }", "before, after"),
        ("kill = 'any'\npoint = { after = 'fsync' }", "`sync`"),
        ("kill = 'any'\npoint = { after = 'sync', nth = 0 }", "1 or more"),
        ("kill = 'any'\npoint = { after = 'log', matching = '(' }", "backslash"),
        ("kill = 'any'\npoint = { after = 'log', node = 'node(9)' }", "cannot exist"),
        ("kill = 'any'\npoint = { after = 'log' }\nuntil = '2s'", "`for`"),
        ("kill = 'clients'\npoint = { after = 'send' }", "name some"),
    ] {
        let text = format!("name = 'x'\n[[fault]]\n{fields}");
        let error = sut("etcd").parse("x", "x.toml", &text).unwrap_err().to_string();
        assert!(error.contains(remedy), "{error}");
    }
}
