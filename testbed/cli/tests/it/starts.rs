//! Clusters that do not start, or take for ever, say why.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use crate::program::Site;

const RUN: &str = "run short.toml --system x.toml";

/// A system of two nodes. `{server}` is a program that does what its arguments say.
fn site(run: &str, fields: &str) -> Site {
    let site = Site::new();
    site.write("starts.py", include_str!("../nodes/starts.py"));
    site.write("short.toml", "name = 'x'\nworkload = { duration = '2s', min_ok = 1 }");
    site.write(
        "x.toml",
        &format!(
            "nodes = 2\nparameters.server = 'python3 starts.py'\nclient.builtin = 'redis'\n\
             {fields}\n[[process]]\nrun = '{run}'"
        ),
    );
    site
}

#[test]
#[ignore = "needs virtual time"]
fn exit_shows_the_logs_the_denied_calls_and_the_addresses() {
    let site = site("echo too old > {dir}/error.log; {server} uring listen={ip} fail=oops", "");
    site.line(RUN).assert(2, &["| oops", "| too old", "io_uring_setup", "10.77.0.1:7000"]);
}

#[test]
#[ignore = "needs virtual time"]
fn mistake_right_after_a_denied_call_is_not_blamed_on_that_call() {
    let site = site("{server} uring fail=bad-flag", "");
    let parts = ["| bad-flag", "io_uring_setup"];
    site.line(RUN).assert(2, &parts);
    site.line("test -w echo --seed 1 --bin python3 -- starts.py uring fail=bad-flag")
        .assert(2, &parts);
}

#[test]
#[ignore = "needs virtual time"]
fn server_that_names_the_error_of_a_denied_call_needs_real_time() {
    site("{server} uring fail=ENOSYS", "").line(RUN).explains(2, &["| ENOSYS"]);
}

#[test]
#[ignore = "long, needs servers"]
fn silent_cluster_shows_the_node_that_cannot_be_reached() {
    let run = "[ {id} = 1 ] && ip={ip}; {server} listen=${ip:-127.0.0.1}";
    let site = site(run, "start_timeout = '3s'\nprobe.ready = 'false'");

    let parts = ["n2 listens on 127.0.0.1:7000", "| serving 127.", "n1 listens on 10.77.0.1:7000"];
    site.line(RUN).assert(2, &parts);
    site.line(&format!("{RUN} --backend local")).assert(2, &parts);
}

#[test]
#[ignore = "needs virtual time"]
fn failed_setup_shows_both_streams_and_the_denied_calls() {
    let site = site("{server}", "setup = 'echo usage; {server} uring fail=oops'");
    site.line(RUN).assert(2, &["`setup` of n1", "| usage", "| oops", "io_uring_setup"]);
}

#[test]
#[ignore = "needs virtual time"]
fn wrong_address_of_the_client_is_a_mistake() {
    site("sleep 99", "client.address = '192.0.2.1:80'").line(RUN).assert(2, &["192.0.2.1:80"]);
}

#[test]
#[ignore = "long, needs servers"]
fn restart_that_never_serves_is_explained() {
    let run =
        "mkdir {dir}/once && exec redis-server --protected-mode no; {server} listen=127.0.0.1";
    let site = site(run, "");
    site.write(
        "short.toml",
        "name = 'x'\ncluster.nodes = 1\nfault = [{ at = '1s', restart = 'all' }]\n\
         workload = { duration = '2s', clients = 2, min_ok = 1, recovery_timeout = '2s' }",
    );
    site.line(RUN)
        .fails(&["answers_again"], &["restart of n1", "listens on 127.0.0.1:7000", "| serving"]);
}

#[test]
#[ignore = "needs virtual time"]
fn soak_whose_first_run_never_ends_stops_in_time_and_is_inconclusive() {
    let endless = "while sleep 0.001; do :; done";
    for setup in ["true", endless, "while :; do n=$((n + 1)); done"] {
        site(endless, &format!("start_timeout = '1h'\nsetup = '{setup}'"))
            .line("soak --system x.toml --for 1s")
            .explains(3, &[]);
    }
}

#[test]
#[ignore = "long, needs virtual time"]
fn messages_that_go_back_and_forth_are_named_while_the_run_goes_on() {
    let site = site("{server} echo={name}", "start_timeout = '1h'");
    let mut soak = site.command(&["soak", "--system=x.toml", "--for=1m"]);
    let mut soak = soak.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();

    let mut lines = BufReader::new(soak.stderr.take().unwrap()).lines().map(Result::unwrap);
    let line = lines.find(|line| line.contains("a storm of messages"));
    soak.kill().unwrap();
    soak.wait().unwrap();
    assert!(line.unwrap().contains("from n1 to n2"));
}

/// Regression: if its probe succeeded at once, this mistake counted as a crash, with exit code 1.
#[test]
#[ignore = "needs virtual time"]
fn server_in_the_background_is_a_failed_start() {
    site("sleep 100 &", "probe.ready = 'sleep 1'").line(RUN).explains(2, &[]);
}
