//! The HTTP client, and systems with several workloads.
//!
//! Goal: a wrong mapping is never a verdict, and no workload goes untested in silence.

use crate::program::{Ended, Site};

const SYSTEM: &str = include_str!("../files/api.toml");
const BRIEF: &str = "name = 'brief'\n\
    workload = { duration = '2s', clients = 3, ops_per_second = 10.0, min_ok = 5 }\n";

fn site() -> Site {
    let site = Site::new();
    site.write("api.py", include_str!("../files/api.py"));
    site.write("api.toml", SYSTEM);
    site.write("brief.toml", BRIEF);
    site
}

/// Runs the system with one change to its file.
fn run_with(site: &Site, old: &str, new: &str, flags: &str) -> Ended {
    assert!(SYSTEM.contains(old), "{old}");
    site.write("changed.toml", &SYSTEM.replacen(old, new, 1));
    site.line(&format!("run brief.toml -s changed.toml {flags}"))
}

#[test]
#[ignore = "long, needs virtual time"]
fn each_workload_runs_with_its_own_promises() {
    let site = site();
    site.line("run brief.toml -s api.toml")
        .assert(0, &["brief.register", "brief.set", "brief.g-counter"]);

    let promising = |promises| {
        let header = format!("nodes = 1\npromises.{promises} = ['no_phantom']");
        run_with(&site, "nodes = 1", &header, "-w set --set flaw=loses")
    };
    promising("register").fails(&["no_lost_write"], &[]);
    promising("set").assert(0, &[]);

    site.write("one.toml", &BRIEF.replace("{ ", "{ kind = 'set', "));
    site.line("run one.toml -s api.toml").assert(0, &["not tested: register, g-counter"]);
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn soak_takes_turns_and_passes_only_with_all_workloads() {
    let site = site();
    let soak = |flags| site.line(&format!("soak brief.toml -s api.toml -j 1 --seed 1 {flags}"));
    soak("--runs 2").explains(3, &["g-counter"]);
    soak("--runs 3").assert(0, &["set, in 1 run"]);

    let failed = soak("--runs 3 --set flaw=loses");
    failed.assert(1, &["no_lost_write (workload set)"]);
    site.line(failed.after("replay: ")).fails(&["no_lost_write"], &[]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn writes_that_stop_working_fail_a_run_without_faults() {
    let site = site();
    site.write("api.py", include_str!("../files/worn_out.py"));
    site.write(
        "api.toml",
        "nodes = 1\nprocess = [{ run = 'python3 api.py' }]\n\
         [client]\nbuiltin = 'http'\naddress = '{ip}:8000'\n\
         requests.g-counter = { add.post = '/{delta}', read.get = '/' }",
    );
    site.line("run brief.toml -s api.toml").fails(&["answers_again"], &["no add succeeded"]);
}

/// Regression: such a reply counted as a failed read, so a server that damaged its data passed.
#[test]
#[ignore = "long, needs virtual time"]
fn success_without_a_result_after_a_fault_is_no_pass() {
    let site = site();
    site.write("api.py", include_str!("../files/garbling.py"));
    site.write("brief.toml", &format!("{BRIEF}[[fault]]\nat = '1s'\nrestart = 'all'"));
    let run = |command: &str, field: &str| {
        let system = format!(
            "nodes = 1\nprocess = [{{ run = 'cd {{dir}}/data && exec python3 $OLDPWD/api.py' }}]\n\
             [client]\nbuiltin = 'http'\naddress = '{{ip}}:8000'\n\
             [client.requests.g-counter]\nadd.post = '/{{delta}}'\n\
             read = {{ get = '/', reply.value = '/sum'{field} }}"
        );
        site.write("api.toml", &system);
        site.line(&format!("{command} brief.toml -s api.toml --seed 1 --runs 1"))
    };

    run("run", "").assert(3, &["lacks a valid result"]);
    run("soak", "").assert(3, &["lacks a valid result"]);
    run("run", ", expect = 'sum'").assert(0, &[]);
}

/// The server commits some charges, and then answers 503. By default that passes.
#[test]
#[ignore = "long, needs virtual time"]
fn status_that_claims_a_failure_is_believed() {
    let site = site();
    site.write("api.py", &include_str!("../files/api.py").replace("\"4\": None", "\"4\": 500"));
    run_with(&site, "412 =", "5xx = 'fail', 412 =", "-w g-counter").fails(&["final_count"], &[]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn mapping_that_does_not_fit_the_server_is_an_error() {
    let site = site();
    for (workload, old, new) in [
        ("register", "get = \"/items", "get = \"/itemz"),
        ("register", "/price", "/version"),
        ("register", "/price", "/cost"),
        ("register", "reply.value = \"/price\",", ""),
        ("set", "post = \"/orders", "post = \"/order"),
        ("set", "post = \"/orders", "post = \"/home"),
        ("set", "post = \"/orders", "post = \"/moved"),
        ("set", "get = \"/orders", "statuses.404 = 'missing', get = \"/order"),
        ("set", "{ id =", "{ order ="),
        ("set", "/open", "/opem"),
    ] {
        run_with(&site, old, new, &format!("-w {workload}")).explains(2, &[]);
    }

    site.write("brief.toml", &format!("{BRIEF}[[fault]]\nat = '0s'\npause = 'all'\nfor = '1s'"));
    run_with(&site, "{ id =", "{ order =", "-w set").explains(2, &[]);
}

#[test]
fn invalid_mapping_is_refused_with_its_line() {
    let site = site();
    for (old, new) in [
        ("register.cas", "regster.cas"),
        ("register.write", "register.wirte"),
        ("{value}", "{valeu}"),
        ("reply.value = \"/", "reply.price = \"/"),
        ("\"/price\"", "'price'"),
        ("{element}", "7"),
        ("set.add", "# set.add"),
        ("set.add", "sets.add"),
        ("412", "41x"),
        ("method", "get = '/', method"),
        ("nodes = 1", "promises.lokc = []"),
        ("nodes = 1", "workload = ['set', 'set']"),
    ] {
        run_with(&site, old, new, "").explains(2, &["changed.toml:"]);
    }
}

#[test]
#[ignore = "long, needs virtual time"]
fn own_workload_gets_its_fields_and_replies() {
    let site = site();
    site.write(
        "mine.toml",
        r#"checks.seen = '''grep -q '"ids":."a b&c"' && echo '{"verdict":"holds"}' '''
        [generator]
        run = '''sed -u 's/.*final.*/[]/; t; s/.*/{"type":"order","id":"a b\&c"}/' '''
        writes = ['order']
        reads = ['list']
        ready.type = 'list'"#,
    );
    let requests = "mine.order = { post = '/orders', form.id = '{id}' }\n\
                    mine.list = { get = '/orders', reply.ids = '/orders/*/id' }\nset.add";
    run_with(&site, "set.add", requests, "-w mine.toml").assert(0, &["seen"]);

    run_with(&site, "nodes = 1", "workload = ['set', 'mine.toml']", "").explains(2, &[]);
}

#[test]
#[ignore = "nightly, needs servers"]
fn gateway_of_etcd_is_linearizable_across_a_power_loss() {
    let site = site();
    site.write("etcd.toml", include_str!("../files/etcd-gateway.toml"));
    let fault = "[[fault]]\nat = '2s'\npower_loss = 'all'\nfor = '1s'";
    site.write("loss.toml", &(BRIEF.replace("2s", "8s") + fault));
    site.line("run loss.toml -s etcd.toml").assert(0, &["linearizable", "truthful_errors"]);
}
