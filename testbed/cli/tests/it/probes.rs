//! Probes and roles that are requests, and the end of the quiet period.
//!
//! Goal: each kind of request finds the right node, also during faults, and says why it fails.
//! Method: a server on which n2 leads, and an action that writes down its targets.

use std::fs;

use crate::program::{Ended, Site};

/// The client acknowledges everything, and names its node.
const SYSTEM: &str = r#"
promises = []
process = [{ run = "exec python3 -S status.py {ip} {name}" }]
client.run = '''sed -u 's/.*"type":"\([a-z]*\)".*/{"type":"\1_ok","value":null,"at": "{name}"}/' '''
actions.mark.run = "echo {name} >> marks"
"#;

/// Ways to find n2, which all run on the nodes.
const ROLES: [&str; 5] = [
    r#"{ tcp = "{ip}:7000", send = "status\n", expect = "role=leader$" }"#,
    r#"{ tcp = "{ip}:7000", send = "status\n", until = '\n', expect = "primary={name} " }"#,
    r#"{ http = "{ip}:7000/status", expect = "role=leader" }"#,
    r#"{ http = "http://{ip}:7000", send = "{name}", headers = { Asked = "{name}" } }"#,
    r#"{ client = { type = "who" }, expect = '"at":"n2"' }"#,
];

fn site(system: &str, scenario: &str) -> Site {
    let site = Site::new();
    site.write("status.py", include_str!("../files/status.py"));
    site.write("x.toml", &format!("{SYSTEM}{system}"));
    site.write("s.toml", &format!("name = 's'\n[workload]\nclients = 3\nmin_ok = 1\n{scenario}"));
    site
}

fn run(site: &Site, backend: &str) -> Ended {
    site.line(&format!("run s.toml --system x.toml --seed 1 --backend {backend} --output marks"))
}

fn finds_the_isolated_node(backend: &str) {
    let mut system = "probe.ready = { tcp = '{ip}:7000' }\n\
                      probe.settled = { http = '{ip}:7000/status' }\n"
        .to_owned();
    let mut scenario = "duration = '4s'\n\
                        [[fault]]\nat = '0.1s'\npause = 'node(3)'\n\
                        [[fault]]\nat = '0.1s'\n\
                        partition = { isolate = 'node(2)', from = 'clients' }\n"
        .to_owned();

    let by_name = r"{ http = '{first_ip}:7000/status', expect = 'primary=(\w+)' }";
    for (number, role) in ROLES.into_iter().chain([by_name]).enumerate() {
        system += &format!("roles.role{number} = {role}\n");
        scenario += &format!("[[fault]]\nat = '1s'\nmark = 'role{number}'\n");
    }

    let site = site(&system, &scenario);
    run(&site, backend).assert(0, &[]);
    let marks = fs::read_to_string(site.path("marks")).unwrap();
    assert!(marks.lines().count() > ROLES.len(), "{marks}");
    assert!(marks.lines().all(|node| node == "n2"), "{marks}");
}

#[test]
#[ignore = "needs virtual time"]
fn every_request_finds_an_isolated_node_in_virtual_time() {
    finds_the_isolated_node("virtual");
}

#[test]
#[ignore = "long, needs servers"]
fn every_request_finds_an_isolated_node_in_real_time() {
    finds_the_isolated_node("local");
}

#[test]
#[ignore = "needs virtual time"]
fn client_answers_again_after_a_power_loss_and_the_run_repeats() {
    let site = site(
        &format!("probe.ready = {{ http = '{{ip}}:7000/status' }}\nroles.leader = {}", ROLES[4]),
        "duration = '3s'\n[[fault]]\nat = '1s'\npower_loss = 'leader'\nfor = '1s'",
    );
    run(&site, "virtual").assert(0, &[]);
    site.line("repeats s.toml --system x.toml --seed 1").assert(0, &[]);
}

#[test]
#[ignore = "needs virtual time"]
fn request_that_fails_says_why() {
    for ready in [
        "tcp = '{ip}:1'",
        "tcp = '{ip}'",
        "tcp = '{ip}:7000', expect = 'hello'",
        "http = '{ip}:7000/other'",
        "http = '{ip}:7000/status', expect = 'up'",
    ] {
        let system = format!("nodes = 1\nstart_timeout = '1s'\nprobe.ready = {{ {ready} }}");
        run(&site(&system, ""), "virtual").explains(2, &["`ready`", "n1"]);
    }
}

#[test]
fn invalid_request_is_refused_with_its_line() {
    for role in [
        "tcp = '{ip}:1', http = '{ip}:1'",
        "tcp = '{ip}:1', pattern = 'x'",
        "tcp = '{ip}:1', send = 'x'",
        "tcp = '{ip}:1', expect = '('",
        "tcp = '{ip}:{port}'",
        "http = 'https://{ip}:1'",
        "http = '{ip}:1', until = 'x'",
        "http = '{first_ip}:1', expect = 'leader'",
        "client = 'leader'",
    ] {
        let site = site(&format!("roles.leader = {{ {role} }}"), "");
        run(&site, "plain").explains(2, &["x.toml:6"]);
    }
}

#[test]
#[ignore = "needs virtual time"]
fn summary_names_only_costly_commands() {
    for (ready, is_costly) in [("dd if=/dev/zero of=/dev/null count=3000", true), ("true", false)] {
        let site = site(&format!("nodes = 1\nprobe.ready = '{ready}'"), "duration = '2s'");
        let ended = run(&site, "virtual");
        assert_eq!(ended.text.contains("commands of probes and roles"), is_costly, "{ended:?}");
    }
}

#[test]
#[ignore = "needs virtual time"]
fn quiet_period_ends_early_only_on_request_and_after_a_recovery() {
    let ends_early = |setting: &str, fault: &str| {
        let scenario = format!(
            "duration = '30s'\nops_per_second = 3.0\n{setting}\n[[fault]]\nat = '1s'\n{fault}"
        );

        // After the action, the client refuses every write.
        let client = r#"while read -r line; do case $line in
            *init*) echo '{"type":"init_ok"}';;
            *'"read"'*) echo '{"type":"read_ok","value":null}';;
            *) [ -e marks ] && echo '{"type":"error","code":11}' || echo '{"type":"write_ok"}';;
            esac; done"#;
        let site = site(&format!("nodes = 1\n[variant.v]\nclient.run = '''{client}'''"), &scenario);

        let ended = site.line("run s.toml --system x.toml --seed 1 --keep all");
        let events = fs::read_to_string(site.path("runs/s/x-v/1/events.jsonl")).unwrap();
        let healed = events.lines().find(|line| line.contains("\"healed\"")).expect(&ended.text);
        let healed: serde_json::Value = serde_json::from_str(healed).unwrap();
        healed["time"].as_u64().unwrap() < 30_000_000_000
    };

    assert!(ends_early("min_duration = '24s'", "pause = 'node(1)'\nfor = '1s'"));
    assert!(!ends_early("", "pause = 'node(1)'\nfor = '1s'"));
    assert!(!ends_early("min_duration = '24s'", "pause = 'node(1)'\nfor = '28s'"));
    assert!(!ends_early("min_duration = '24s'", "mark = 'node(1)'"));
}
