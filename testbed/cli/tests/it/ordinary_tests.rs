//! Tests that expect every request to succeed.
//!
//! Goal: a system that recovers passes, whatever its tests leave behind, and one that stays broken
//! fails.

use crate::program::{Ended, Site};

/// Redis behind a proxy. With a flaw, that gives up for ever after one failed connection, or no
/// longer serves `GET` once a client has gone away before its reply.
const SYSTEM: &str = r#"
parameters.flaw = { default = "none", values = ["none", "gives-up", "leaks"] }
recovery_timeout = "20s"
services.db.system = "redis-single"
kinds.web.run = "exec python3 -S proxy.py {flaw}"
"#;

const PROXY: &str = r#"
import select, socket, sys, time
server, has_failed, has_leaked = socket.create_server(("", 6379)), False, False
while True:
    with server.accept()[0] as client:
        try:
            request = client.recv(999)
            if sys.argv[1] == "leaks":
                time.sleep(0.6)
                has_leaked |= bool(select.select([client], [], [], 0)[0])
            if has_leaked and b"get" in request:
                continue
            if request and not (has_failed and sys.argv[1] == "gives-up"):
                with socket.create_connection(("db", 6379), 1) as db:
                    db.sendall(request)
                    client.sendall(db.recv(999))
        except OSError:
            has_failed = True
"#;

/// A proxy for `PING`, with one connection for each host in its arguments, which it uses in turn.
/// It replaces a connection after an error, unless its flaw delays that, or prevents it.
const POOL: &str = r#"
import socket, sys, time
PING = b"ping\r\n"
server, (flaw, *hosts) = socket.create_server(("", 6379)), sys.argv[1:]
pool, rests_until = [], 0

def connect(host):
    connection = socket.socket()
    connection.connect_ex((host, 6379))
    return connection

def forward(host, connection):
    if time.time() < rests_until:
        return b"-ERR resting\r\n", connection
    connection = connection or connect(host)
    connection.sendall(PING)
    if not (reply := connection.makefile("rb").readline()):
        raise OSError
    return reply, connection

while True:
    client = server.accept()[0]
    for _ in filter(PING.__eq__, client.makefile("rb")):
        pool = pool or [(host, connect(host)) for host in hosts]
        host, connection = pool.pop(0)
        try:
            reply, connection = forward(host, connection)
        except OSError:
            reply, connection = b"-ERR failed\r\n", None
            rests_until = time.time() + {"none": 0, "rests": 25, "gives-up": 1e9}[flaw]
        pool.append((host, connection))
        client.sendall(reply)
"#;

/// Prints the result of each test that its arguments name.
const TESTS: &str = r#"
ask() { redis-cli -h web "$@" 2>&1; }
tidy() { ask set key 1; sleep 1; test "$(ask get key)" = 1; }
alive() { test "$(ask ping)" = PONG; }
untidy() { test "$(ask setnx user ann)" = 1 && sleep 1 && test "$(ask del user)" = 1; }
shy() { tidy || skip=' # SKIP'; }
unused() { skip=' # SKIP'; }

for name in "$@"; do
    number=$((number + 1)) skip=
    if $name; then echo "ok $number - $name$skip"; else echo "not ok $number - $name"; code=1; fi
done
exit $code
"#;

fn site() -> Site {
    let site = Site::new();
    site.write("system.toml", SYSTEM);
    site.write("proxy.py", PROXY);
    site.write("tests.sh", TESTS);
    site.write("outage.toml", "name = 'outage'\n[[fault]]\nat = '500ms'\nkill = 'db'\nfor = '3s'");
    site.write("reset.toml", "name = 'reset'\n[[fault]]\nat = '300ms'\nreset = 'clients'");
    site
}

fn run(flags: &str, tests: &str) -> Ended {
    let scenario = if flags.contains("leaks") { "reset.toml" } else { "outage.toml" };
    site().line(&format!("run {scenario} -s system.toml --seed 1 {flags} -- sh tests.sh {tests}"))
}

/// Runs a test of one request through [`POOL`], with its arguments. `fields` may add services.
fn run_with_pool(arguments: &str, fields: &str) -> Ended {
    let site = site();
    site.write("pool.py", POOL);
    site.write("system.toml", &(SYSTEM.replace("proxy.py {flaw}", arguments) + fields));
    site.line("run outage.toml -s system.toml --seed 1 -- sh tests.sh alive")
}

#[test]
#[ignore = "long, needs applications"]
fn errors_during_a_fault_count_only_if_the_tests_ask_for_that() {
    run("", "tidy").assert(0, &["judged after the recovery"]);
    run("--judge throughout", "tidy").fails(&["exit_code"], &["tidy fails", "judged throughout"]);
}

#[test]
#[ignore = "long, needs applications"]
fn system_that_does_not_recover_fails() {
    let ended = run("--set flaw=gives-up", "untidy tidy");
    ended.fails(&["exit_code"], &["    tidy fails"]);
    assert!(!ended.text.contains("untidy fails"), "{}", ended.text);
}

#[test]
#[ignore = "long, needs applications"]
fn what_an_interrupted_test_leaves_behind_is_no_failure() {
    run("", "untidy tidy").assert(0, &["excused: untidy fails"]);
    run("", "untidy").explains(3, &[]);
}

/// Regression: a soak did not say that it had left out a test.
#[test]
#[ignore = "long, needs applications"]
fn soak_names_the_tests_that_it_does_not_judge() {
    let flags = "-s system.toml --seed 1 --runs 3";
    let soak = site().line(&format!("soak outage.toml {flags} -- sh tests.sh untidy tidy"));
    assert!(soak.after("excused ").contains("untidy fails"), "{}", soak.text);
}

/// Regression: the only test that needed the database was excused, so a broken system passed.
#[test]
#[ignore = "long, needs applications"]
fn leftovers_do_not_excuse_a_server_that_is_no_longer_asked() {
    run("--set flaw=gives-up", "true untidy").assert(3, &["db has not replied to n1"]);
}

/// Regression: the pauses doubled, so there were too few attempts to replace all connections.
#[test]
#[ignore = "long, needs applications"]
fn pool_may_need_a_failed_request_for_each_connection() {
    run_with_pool(&format!("pool.py none {}", "db ".repeat(100)), "").assert(0, &[]);
}

/// Regression: the one request after the faults went to the replica that had recovered.
#[test]
#[ignore = "long, needs applications"]
fn each_replica_must_recover() {
    let with_other = |flaw: &str| {
        let replicas = format!(
            "services.sound.run = 'exec python3 -S pool.py none db'\n\
             services.other.run = 'exec python3 -S pool.py {flaw} db'"
        );
        run_with_pool("pool.py none other sound", &replicas)
    };
    with_other("none").assert(0, &[]);
    with_other("gives-up").fails(&["exit_code"], &["attempts since the last fault"]);
}

/// Regression: the last pause ended long after `recovery_timeout`.
#[test]
#[ignore = "long, needs applications"]
fn no_attempt_begins_after_the_deadline() {
    run_with_pool("pool.py rests db", "").fails(&["exit_code"], &[]);
}

/// Regression: the interruptions of the control caused the same leak, so it was excused.
#[test]
#[ignore = "long, needs applications"]
fn server_that_a_lost_client_has_broken_does_not_pass() {
    run("--set flaw=leaks", "tidy alive").assert(3, &["until the servers are restarted"]);
}

/// Regression: a test that skipped itself while the system stayed broken counted as a pass.
#[test]
#[ignore = "long, needs applications"]
fn test_that_is_skipped_only_after_the_faults_is_no_pass() {
    for backend in ["--backend virtual", "--backend local"] {
        run(backend, "true unused shy").assert(0, &[]);
        run(&format!("{backend} --set flaw=gives-up"), "true unused shy")
            .assert(3, &["skips 1 test "]);
    }
}
