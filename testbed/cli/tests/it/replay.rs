//! The commands that repeat runs of servers, and the choice between virtual and real time.
//!
//! Goal: a printed command gives the same run, and none is printed for a run that does not repeat.
//! Method: servers and clients of one line of shell.

use std::fs;

use crate::program::Site;

/// A server that writes a line to its log and to its data in each second.
const TICKS: &str = "while sleep 1; do echo {word}; echo {word} >> {dir}/data/ticks; done";

/// A system whose client acknowledges everything, and finds no key.
const FORGETFUL: &str = r#"
nodes = 2
start_timeout = "2s"
variant_parameter = "mode"
probe.ready = "sleep 0.1"
parameters.word = "tick"
client.run = """sed -u 's/.*"type":"\\([a-z]*\\)".*/{"type":"\\1_ok","value":null}/'"""
[variant.one]
[variant.two]
"#;

const SHORT: &str = "name = 'short'\n[workload]\nduration = '3s'\nclients = 3\n\
                     recovery_timeout = '1s'\n";

fn site(server: &str) -> Site {
    let site = Site::new();
    site.write("mine.toml", &format!("{FORGETFUL}[[process]]\nrun = '{server}'"));
    site.write("short.toml", SHORT);
    site
}

#[test]
#[ignore = "needs virtual time"]
fn printed_commands_replay_and_shrink_the_same_run() {
    let site = site(TICKS);
    let flags = "--system mine.toml:two --set word=tock --rate-factor 2 -w register";
    let found = site.line(&format!("run short.toml {flags} --runs 2 --out elsewhere"));
    found.fails(&["no_lost_write"], &["2 seeds in virtual time"]);

    let replayed = site.line(found.after("replay: "));
    replayed.fails(&["no_lost_write"], &["has the same operations as the run in elsewhere"]);
    assert!(!replayed.text.contains("inputs differ"), "{replayed:?}");

    let shrunk = site.line(&format!("shrink short.toml {flags} --seed 1"));
    shrunk.assert(0, &["no_lost_write", " 0 faults, 1 operation,"]);
    // The file fails for as long as the promise is broken.
    site.line(&format!("run{}", shrunk.after("# splitbrain run"))).fails(&["no_lost_write"], &[]);
}

#[test]
#[ignore = "needs virtual time"]
fn stopped_replay_keeps_files_and_logs_and_gives_no_verdict() {
    let site = site(TICKS);
    let ticks_until = |time: &str| {
        let flags = format!("--until {time} --report --calls calls.log --pcap run.pcap");
        let ended = site.line(&format!("replay short.toml --system mine.toml --seed 1 {flags}"));
        ended.assert(3, &["Stopped at"]);
        assert!(!ended.text.contains("holds") && !ended.text.contains("VIOLATED"), "{ended:?}");

        let page = fs::read_to_string(site.path(ended.after("Report: "))).unwrap();
        assert!(page.contains(r#""text":"tick""#) && !page.contains(r#"id="verdicts""#));
        let ticks = site.path(ended.after("Files of n2: ")).join("ticks");
        fs::read_to_string(ticks).unwrap().lines().count()
    };

    assert_eq!(ticks_until("1.5s") + 1, ticks_until("2.5s"));
    assert!(fs::read_to_string(site.path("calls.log")).unwrap().contains("data/ticks"));
    assert!(site.path("run.pcap").metadata().unwrap().len() > 0);
}

/// Regression: each of these flags replaced any file.
#[test]
#[ignore = "needs virtual time"]
fn outputs_replace_only_their_own_kind_of_file() {
    let site = site(TICKS);
    for (command, file) in
        [("replay --calls", "a"), ("replay --pcap", "b"), ("shrink --runs 1 --out", "c.toml")]
    {
        let write = || site.line(&format!("{command} {file} short.toml -s mine.toml --seed 1"));
        write();
        assert_ne!(write().code, 2, "{command} refuses its own output");

        site.write(file, "1.5 (mine)");
        write().assert(2, &["exists and is not"]);
        assert_eq!(fs::read_to_string(site.path(file)).unwrap(), "1.5 (mine)");
    }
}

#[test]
#[ignore = "needs virtual time"]
fn system_that_differs_only_in_its_log_gets_no_replay_but_a_cause() {
    site(TICKS).line("repeats short.toml --system mine.toml --seed 1").assert(0, &["repeats on"]);

    for (reads, cause) in [
        // By this detour, the real file is read.
        ("echo $(cat /proc/self/root/proc/softirqs)", "/proc/softirqs"),
        ("wc -l count", "count changed"),
    ] {
        let site = site(&format!("{reads}; sleep 600"));
        site.count_runs("register");
        let ended = site.line("run short.toml --system mine.toml -w counting.toml");
        ended.fails(&["no_lost_write"], &["no replay"]);
        assert!(!ended.text.contains("splitbrain replay"), "{ended:?}");

        let explained = site.line(ended.after("that differs: "));
        explained.assert(1, &["first: ", "does not repeat"]);
        assert!(explained.after("Likely cause: ").contains(cause), "{explained:?}");
    }
}

#[test]
#[ignore = "long, needs virtual time"]
fn soaks_of_two_systems_merge_and_their_findings_replay() {
    let site = site(TICKS);
    fs::copy(site.path("mine.toml"), site.path("yours.toml")).unwrap();
    for name in ["mine", "yours"] {
        let flags = format!("--system {name}.toml --seed 1 --runs 1 --out {name}");
        site.line(&format!("soak short.toml {flags}")).fails(&["no_lost_write"], &["1 found"]);
    }

    let merged = site.line("check mine yours");
    merged.assert(1, &["mine:one", "yours:one"]);
    let finding = format!("mine/found/{}/scenario.toml", merged.after(" mine/found/"));
    site.line(&format!("replay {finding} --system mine.toml"))
        .fails(&["no_lost_write"], &["VIOLATED"]);
}

#[test]
#[ignore = "long, needs servers"]
fn system_that_starts_only_in_real_time_needs_the_flag() {
    let site = site("test -d /sys/module || exec unshare --user true; sleep 600");
    site.line("run short.toml --system mine.toml --backend real").fails(&["no_lost_write"], &[]);

    for command in [
        "run short.toml",
        "replay short.toml --seed 1",
        "shrink short.toml",
        "soak short.toml",
        "repeats short.toml",
    ] {
        let ended = site.line(&format!("{command} --system mine.toml"));
        ended.assert(2, &["unshare", "--backend real"]);
    }
}

#[test]
#[ignore = "needs servers"]
fn flags_that_exclude_virtual_time_are_refused() {
    for line in [
        "replay no-faults --seed 1 --system etcd --backend local",
        "shrink random --system etcd --backend real",
        "soak --system etcd --backend real --crash-points",
        "shrink random --system etcd,redis",
        "cluster up --system etcd --backend virtual",
    ] {
        Site::new().line(line).explains(2, &[]);
    }
}

#[test]
fn only_commands_that_obey_real_time_list_it() {
    for command in ["run", "test", "soak", "replay", "shrink", "repeats"] {
        let help = Site::new().line(&format!("{command} --help"));
        help.assert(0, &[]);

        let obeys = ["run", "test", "soak"].contains(&command);
        assert_eq!(help.text.contains("--backend <"), obeys, "{command}");
    }
}

#[test]
fn only_a_default_min_ok_follows_the_rate() {
    let read = |text: &str| crate::sut("etcd").parse("x", "x", text).unwrap().scenario.workload;
    let default = read(SHORT).min_ok();

    for (line, follows) in [(String::new(), true), (format!("min_ok = {default}"), false)] {
        let mut workload = read(&format!("{SHORT}{line}"));
        workload.ops_per_second *= 8.0;
        assert_eq!(workload.min_ok() > default, follows);
    }
}

#[test]
#[ignore = "nightly, needs servers"]
fn lost_write_of_sentinel_shrinks_to_one_fault_and_few_operations() {
    let shrunk = Site::new().line("shrink leader-isolated --system redis --seed 3");
    shrunk.assert(0, &["no_lost_write"]);

    let operations = shrunk.after("After:  1 fault, ").split(' ').next().unwrap();
    assert!(operations.parse::<u32>().unwrap() < 10, "{shrunk:?}");
}

/// Regression: the probe asked `INFO` for the primary. If a Sentinel had promoted its own node, and
/// was then paused, no node counted as the leader for 30 s.
#[test]
#[ignore = "nightly, needs servers"]
fn redis_has_a_leader_after_a_pause_of_its_failover() {
    let scenario = "
        name = 'x'
        workload = { duration = '8s', clients = 1, min_ok = 0, recovery_timeout = '15s' }
        [[fault]]
        at = '1s'
        partition = { isolate = 'leader' }
        until = '7s'
        [[fault]]
        at = '1s'
        point = { after = 'log', matching = 'failover-state-reconf-slaves', node = 'all' }
        start_by = '6s'
        pause = 'caller'
        for = '3s'";
    let site = Site::new();
    site.write("x.toml", scenario);

    site.line("run x.toml --system redis:plain --runs 8").assert(0, &[]);
}
