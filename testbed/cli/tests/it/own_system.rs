//! A user's own system file, through the program.
//!
//! Goal: every workload works with a client process and finds a planted bug. What is wrong with a
//! file, a server, a probe or a client gives one clear message, and never the verdict `holds`.
//! Method: servers and clients of a few lines, on the backend `plain`.

use crate::program::Site;

const SERVER: &str = "[[process]]\nrun = 'sleep 600'\n";
/// A client that acknowledges everything, and finds no key.
const CLIENT: &str = r#"
[client]
run = """sed -u 's/.*"type":"\\([a-z]*\\)".*/{"type":"\\1_ok","value":null}/'"""
"#;
const SHORT: &str = "name = 'short'\n[workload]\nduration = '2s'\nclients = 3\nmin_ok = 1\n";

fn site(system: &str, faults: &str) -> Site {
    let site = Site::new();
    site.write("my system.toml", system);
    site.write("short.toml", &format!("{SHORT}{faults}"));
    site
}

const RUN: [&str; 6] = ["run", "short.toml", "--system", "my system.toml", "--backend", "plain"];

#[track_caller]
fn is_not_tested(system: &str, parts: &[&str]) {
    let ended = site(system, "").run(&RUN);
    ended.assert(2, parts);
    assert!(!ended.text.contains("holds"), "{}", ended.text);
}

#[test]
#[ignore = "nightly, needs Python"]
fn every_workload_holds_with_a_right_client_and_finds_lost_writes() {
    let system = format!(
        "promises = ['linearizable', 'set', 'serializable']\n[parameters]\nbug = 'none'\n{SERVER}\
         [client]\nrun = 'python3 sqlite.py {{shared}}/db {{bug}}'\n\
         operations = ['read', 'write', 'delete', 'cas', 'add', 'txn']\n"
    );
    let site = site(&system, "");
    // On a busy machine, Python takes seconds to start.
    site.write(
        "short.toml",
        &(SHORT.replace("2s", "8s") + "ops_per_second = 10.0\nrecovery_timeout = '8s'"),
    );
    site.write("sqlite.py", include_str!("../files/sqlite.py"));

    for workload in ["register", "set", "txn-list-append", "txn-rw-register"] {
        let run = |bug| site.run(&[&RUN[..], &["--workload", workload, "--set", bug]].concat());
        run("bug=none").assert(0, &[]);
        run("bug=loses-writes").fails(&["no_lost_write"], &[]);
    }
}

#[test]
fn violation_names_a_command_and_a_page_that_work_with_odd_file_names() {
    let site = site(&format!("{SERVER}{CLIENT}"), "");
    let ended = site.run(&[&RUN[..], &["--out", "a #1"]].concat());
    ended.fails(&["no_lost_write"], &[]);

    let command = ended.after("evidence: ");
    let mut shell = std::process::Command::new("sh");
    let checked = shell.args(["-c", &format!("bin/{command}")]).current_dir(site.path("")).output();
    assert_eq!(checked.unwrap().status.code(), Some(1), "{command}");

    let index = std::fs::read_to_string(site.path("a #1/index.html")).unwrap();
    assert!(index.contains("href=\"plain/short/my%20system/1/report.html\""), "{index}");
}

/// Regression: the exit code was 0.
#[test]
fn output_that_cannot_be_written_is_an_error() {
    for arguments in [&["explain", "etcd"][..], &["explain", "systems"], &["explain"]] {
        let site = Site::new();
        let full = std::fs::File::create("/dev/full").unwrap();
        let output = site.command(arguments).stdout(full).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        let errors = String::from_utf8(output.stderr).unwrap();
        assert_eq!(errors.matches("cannot write to stdout").count(), 1, "{errors}");
    }
}

#[test]
fn junit_report_agrees_with_exit_code_and_is_never_stale() {
    let site = site(&format!("{SERVER}{CLIENT}"), "");
    let report = || std::fs::read_to_string(site.path("results/junit.xml")).unwrap();
    let junit = ["--junit", "results/junit.xml"];
    site.run(&[&RUN[..], &junit].concat()).fails(&["no_lost_write"], &[]);
    assert!(report().contains(r#"tests="1" failures="1" errors="0""#), "{}", report());
    let message = report().split("<failure message=\"").nth(1).unwrap().to_owned();
    assert_eq!(message.split(' ').nth(1), Some("violated:"), "{message}");
    assert!(report().contains("no_lost_write"), "{}", report());

    site.run(&[&["run", "--system", "unknown"], &junit[..]].concat()).assert(2, &[]);
    assert!(report().contains(r#"tests="1" failures="0" errors="1""#), "{}", report());

    let history = "{:process 0 :type :invoke :f :write :value 1}\n\
                   {:process 0 :type :ok :f :write :value 1}\n\
                   {:process 0 :type :invoke :f :read :value nil}\n\
                   {:process 0 :type :ok :f :read :value 1}\n";
    site.write("a<\u{1}&.edn", history);
    site.run(&[&["check", "a<\u{1}&.edn", "missing.edn"], &junit[..]].concat()).assert(2, &[]);
    assert!(report().contains(r#"tests="2" failures="0" errors="1""#), "{}", report());
    assert!(report().contains(r#"name="a&lt;\u{1}&amp;.edn""#), "{}", report());

    // Regression: a node that had failed to build left the earlier report.
    site.line("test -w echo --bin ./missing --junit results/junit.xml").assert(2, &[]);
    assert!(report().contains("did not finish"), "{}", report());

    // A forgotten file name must not cost a history.
    site.run(&["check", "--junit", "a<\u{1}&.edn", "missing.edn"]).explains(2, &[]);
    assert_eq!(std::fs::read_to_string(site.path("a<\u{1}&.edn")).unwrap(), history);
}

#[test]
fn json_report_replaces_an_earlier_one_but_no_file_of_the_user() {
    let site = Site::new();
    let report_after = |system: &str| {
        site.line(&format!("run --system {system} --out .")).assert(2, &[]);
        std::fs::read_to_string(site.path("report.json")).unwrap()
    };
    assert_ne!(report_after("unknown"), report_after("missing"));

    site.write("report.json", "{}");
    assert_eq!(report_after("unknown"), "{}");
}

#[test]
fn wrong_file_is_refused_with_its_line() {
    for (text, parts) in [
        ("nodes = 0\n", &["toml:1: ", "nodes"][..]),
        ("node = 3\n", &["toml:1: ", "`nodes`"]),
        ("promises = ['linear']\n", &["toml:1: ", "linearizable"]),
        ("promises = ['linearisable']\n", &["toml:1: ", "linearizable"]),
        ("[observer]\nrun = 'x'\n", &["toml:1: ", "[[observer]]"]),
        ("[[disk]]\nsize = '1MiB'\n", &["toml:1: ", "[disk]"]),
        ("tolerates = ['fire']\n", &["toml:1: ", "fire", "partition"]),
        ("setup = 'echo {port}'\n", &["toml:1: ", "{port}", "first_ip"]),
        ("lists.a = { each = '', join = '', of_shard = true }\n", &["toml:1: ", "`sharding`"]),
        ("[files]\n'../x' = ''\n", &["toml:2: ", "../x"]),
    ] {
        site(&format!("{text}{SERVER}{CLIENT}"), "").run(&RUN).explains(2, parts);
    }

    is_not_tested(SERVER, &["client"]);
    Site::new().run(&["run", "--system", "etc"]).explains(2, &[]);
}

#[test]
fn server_that_does_not_work_is_reported_with_its_log() {
    let with = |run: &str| format!("[[process]]\nrun = '{run}'\n{CLIENT}");
    is_not_tested(
        &(with("no-such-server") + "[probe]\nready = 'false'"),
        &["a program is missing", "no-such-server"],
    );
    is_not_tested(
        &(with("echo the port is taken; exit 3") + "[probe]\nready = 'false'"),
        &["exit code 3", "| the port is taken"],
    );
    is_not_tested(
        &format!(
            "start_timeout = '1s'\n{}[probe]\nready = 'false'",
            with("echo loading; sleep 600")
        ),
        &["never became ready", "start_timeout", "| loading"],
    );

    // An exit during the workload is a finding about the system.
    let ended = site(&with("sleep 1.5; echo out of memory; exit 1"), "").run(&RUN);
    ended.fails(&["node_stopped"], &["| out of memory"]);
}

#[test]
fn crash_shows_its_message_and_the_run_keeps_system_file_and_data() {
    let crash = "echo {name} > {dir}/data/x; echo panic: no term; seq 100; exit 2";
    let system =
        format!("nodes = 1\n[[process]]\nrun = '{crash}'\n{CLIENT}[probe]\nready = 'false'");
    let site = site(&system, "");
    let kept = |name| std::fs::read_to_string(site.path("runs/plain/short/my system/1").join(name));

    site.run(&RUN).assert(2, &["| panic: no term", "| 100"]);
    assert_eq!(kept("system.toml").unwrap(), system);
    assert!(kept("data/n1/x").is_err());

    site.run(&[&RUN[..], &["--keep=data"]].concat()).assert(2, &[]);
    assert_eq!(kept("data/n1/x").unwrap(), "n1\n");
}

/// A probe that ends a run as soon as the cluster has started.
const ENDS_AT_ONCE: &str = "[probe]\nready = 'echo ready >> log; exit 127'";

#[test]
fn bootstrap_is_retried_until_it_succeeds_and_precedes_the_probe() {
    let bootstrap = "bootstrap = 'echo {nodes} >> log; test $(wc -l < log) = 2'";
    let site = site(&format!("{bootstrap}\n{SERVER}{CLIENT}{ENDS_AT_ONCE}"), "");
    site.run(&RUN).assert(2, &["`ready`"]);
    assert_eq!(std::fs::read_to_string(site.path("log")).unwrap(), "3\n3\nready\n");

    is_not_tested(
        &format!("start_timeout = '1s'\nbootstrap = 'echo no quorum; false'\n{SERVER}{CLIENT}"),
        &["start_timeout", "`bootstrap` fails", "| no quorum"],
    );
}

#[test]
fn each_shard_has_its_placeholders_and_its_leader() {
    let system = format!(
        "sharding = {{ shards = 'shards', members = 'members' }}\n\
         parameters = {{ shards = 2, members = 2 }}\n\
         bootstrap = 'echo {{shard}} {{peers}} >> log; touch {{name}}.leads'\n\
         [lists]\npeers = {{ each = '{{name}}', join = '+', of_shard = true }}\n\
         [roles]\nleader = 'test -e {{name}}.leads'\n\
         [actions.depose]\nrun = 'rm {{name}}.leads'\n{SERVER}{CLIENT}"
    );
    let depose =
        |target| format!("recovery_timeout = '1s'\n[[fault]]\nat = '1s'\ndepose = '{target}'");

    let deposed = site(&system, &depose("leader(1)"));
    let ended = deposed.run(&RUN);
    ended.fails(&["answers_again"], &["no node of shard 1 has the role leader"]);
    assert!(deposed.path("n1.leads").exists() && !deposed.path("n3.leads").exists());
    assert_eq!(std::fs::read_to_string(deposed.path("log")).unwrap(), "0 n1+n2\n1 n3+n4\n");

    let refused = site(&system, &depose("leader(2)"));
    refused.run(&RUN).explains(2, &["0 to 1"]);

    let with = |setting| [&RUN[..], &["--set", setting]].concat();
    site(&system, "").run(&with("nodes=5")).explains(2, &[]);
    site(&system, &depose("follower(1)")).run(&with("members=1")).explains(2, &[]);
}

#[test]
fn server_never_runs_as_root_if_the_file_names_a_user() {
    let system = format!(
        "nodes = 1\nuser = 'nobody'\nsetup = 'id -u >> {{dir}}/data/ids'\n\
         [files]\n'data/ids' = ''\n\
         [[process]]\nrun = 'id -u >> {{dir}}/data/ids; cat {{dir}}/data/ids; exit 1'\n\
         {CLIENT}[probe]\nready = 'false'"
    );
    let site = site(&system, "");

    // Unlike `Site::run`, this keeps the user of the tests, who may be root.
    let mut run = std::process::Command::new(site.path("bin/splitbrain"));
    let output = run.args(RUN).current_dir(site.path("")).output().unwrap();
    let log = std::fs::read_to_string(site.path("runs/plain/short/my system/1/logs/n1.log"));

    let own = nix::unistd::getuid();
    let nobody = nix::unistd::User::from_name("nobody").unwrap().unwrap().uid;
    let expected = if own.is_root() { nobody } else { own };
    assert_eq!(log.ok(), Some(format!("{expected}\n{expected}\n")), "{output:?}");
}

#[test]
fn probe_that_hangs_is_reported() {
    let probe = "[probe]\nready = 'echo waiting >&2; sleep 600'";
    is_not_tested(
        &format!("start_timeout = '1s'\n{SERVER}{CLIENT}{probe}"),
        &["`ready`", "did not finish within 1s", "| waiting"],
    );
}

#[test]
fn client_that_does_not_work_is_reported_with_its_log() {
    for (run, parts) in [
        ("no-such-client", &["a program is missing"][..]),
        ("echo oops >&2; exit 7", &["exit code 7", "| oops"]),
        ("echo hello; sleep 600", &["`hello`", "print only replies on stdout"]),
        (r#"while read _; do echo {\"type\":\"init_ok\"}; done"#, &["write_ok, or error"]),
    ] {
        is_not_tested(&format!("{SERVER}[client]\nrun = '{run}'"), parts);
    }
}

#[test]
fn fault_without_a_target_is_never_a_success() {
    let kill = |target| format!("[[fault]]\nat = '1s'\nkill = '{target}'\n");
    let system = format!("promises = []\n{SERVER}{CLIENT}[roles]\nspare = 'echo none >&2; false'");
    site(&system, &kill("leader")).run(&RUN).assert(2, &["leader", "[roles]"]);
    let ended = site(&system, &kill("spare")).run(&RUN);
    ended.assert(3, &["| none"]);
}

#[test]
fn scenario_that_needs_too_much_memory_is_refused() {
    let site = site(&format!("{SERVER}{CLIENT}"), "");
    site.write(
        "short.toml",
        "name = 'x'\n[workload]\nduration = '1h'\nclients = 1000\nops_per_second = 1000.0",
    );
    site.run(&RUN).assert(2, &["memory", "--memory-limit"]);
}

/// Regression: the server under `timeout` or `setsid` kept running, and the fault counted as done.
#[test]
fn kill_and_pause_reach_a_server_that_has_left_its_process_group() {
    for (wrapper, fault) in [("timeout 600", "kill"), ("setsid -w", "pause")] {
        let tick = "while sleep 0.02; do date +%s%N >> {name}.ticks; done";
        let server = format!("[[process]]\nrun = \"{wrapper} sh -c '{tick}'; sleep 600\"\n");
        let fault = format!("[[fault]]\nat = '500ms'\n{fault} = 'node(1)'\nfor = '1400ms'");
        let site = site(&format!("promises = []\n{server}{CLIENT}"), &fault);
        site.run(&RUN).assert(0, &["promises nothing"]);

        let ticks = std::fs::read_to_string(site.path("n1.ticks")).unwrap();
        let ticks: Vec<u64> = ticks.lines().map(|line| line.parse().unwrap()).collect();
        // The run may end before the first tick after the fault.
        let gap = ticks.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap();
        assert!(
            gap > 1_000_000_000 || ticks.last().unwrap() - ticks[0] < 1_400_000_000,
            "{wrapper}"
        );
    }
}

/// Regression: a system that promised `linearizable` lost elements of a set, and exited with 0.
#[test]
fn strong_promise_covers_other_workloads() {
    for (promise, workload) in [("linearizable", "set"), ("strict-serializable", "register")] {
        let site = site(&format!("promises = ['{promise}']\n{SERVER}{CLIENT}"), "");
        site.run(&[&RUN[..], &["--workload", workload]].concat()).fails(&["no_lost_write"], &[]);
    }
}

/// Regression: every guarantee held, although no `cas` had ever worked.
#[test]
fn operation_that_never_works_is_reported() {
    let client = CLIENT.replace(
        "sed -u '",
        r#"sed -u '/"cas"/{s/.*/{"type":"error","code":0,"text":"typo"}/;b};"#,
    );
    let site =
        site(&format!("promises = []\n{SERVER}{client}operations = ['read', 'write', 'cas']"), "");
    site.run(&[&RUN[..], &["--rate-factor", "100"]].concat())
        .fails(&["progress"], &["no cas", "typo"]);
}

#[test]
fn earlier_run_is_kept_and_two_commands_do_not_share_a_directory() {
    let site = site(&format!("{SERVER}{CLIENT}"), "");
    site.run(&RUN).fails(&["no_lost_write"], &[]);
    site.run(&RUN).fails(&["no_lost_write"], &[]);
    assert!(site.path("runs/plain/short/my system/1.1/history.jsonl").exists());

    let other = std::fs::File::open(site.path("runs/plain/short/my system")).unwrap();
    other.lock().unwrap();
    site.run(&RUN).explains(2, &[]);
}
