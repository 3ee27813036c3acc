//! A command as the workload, alone and against a system.

use std::process::Command;

use crate::program::{Ended, Site};

/// A Redis without a client, which syncs each write only if `durable` says so.
const STORE: &str = r#"
nodes = 1
parameters.durable = { default = "yes", values = ["yes", "no"] }
command.env.STORE = "{ip}"

[[process]]
run = """exec redis-server --bind {ip} --protected-mode no --dir {dir}/data --save '' \
    --appendonly {durable} --appendfsync always"""
"#;

/// A test of a few milliseconds that retries its requests.
const STORE_TEST: &str = r#"#!/bin/sh
ask() { until timeout 2 redis-cli -e -h "$STORE" "$@" 2>/dev/null; do sleep 1; done; }
test "$STORE" = "$SPLITBRAIN_N1_IP" || exit 9
for element in a b c; do ask sadd elements $element; done
test "$(ask scard elements)" = 3 || { echo "an element is lost"; exit 1; }
"#;

fn store() -> Site {
    let site = Site::new();
    site.write("store.toml", STORE);
    site.script("test.sh", STORE_TEST);
    site
}

/// Runs one seed of a script alone.
fn shell(site: &Site, flags: &str, script: &str) -> Ended {
    let words = ["run", "--seed", "1"].into_iter().chain(flags.split_whitespace());
    site.run(&Vec::from_iter(words.chain(["--", "sh", "-c", script])))
}

/// Soaks until the first failure, and checks its finding. With the flags of `fix`, that must pass.
fn find_and_fix(site: &Site, flags: &str, parts: &[&str], fix: &str) {
    let soak = site.line(&format!("soak -j 1 --seed 1 --runs 60 --fail-fast {flags}"));
    soak.fails(&["exit_code"], parts);

    let finding = soak.after("test a fix: splitbrain run ");
    let page = std::fs::read_to_string(site.path(finding).join("report.html")).unwrap();
    assert!(parts.iter().all(|part| page.contains(part)));

    site.line(&format!("replay {finding}")).fails(&["exit_code"], &["has the same operations"]);
    site.line(&format!("run {finding}")).fails(&["exit_code"], parts);
    site.line(&format!("run {finding} {fix}")).assert(0, &[]);
}

/// A site with a file of `examples/flaky`, after a script has built it.
fn example(file: &str, build: &str) -> Site {
    let site = Site::new();
    let source = format!("{}/../../examples/flaky/{file}", env!("CARGO_MANIFEST_DIR"));
    site.write(file, &std::fs::read_to_string(source).unwrap());

    let built = Command::new("sh").args(["-c", build]).current_dir(site.path("")).status();
    assert!(built.unwrap().success());
    site
}

#[test]
#[ignore = "long, needs virtual time"]
fn exit_code_and_assertions_are_the_verdict() {
    let site = Site::new();
    shell(&site, "--env WORD=yes", "sleep 30; test $WORD = yes").assert(0, &["exit_code"]);
    shell(&site, "", "echo why; exit 7")
        .fails(&["exit_code"], &["exit code 7", "| why", "without any fault"]);

    let assertion = r#"{"antithesis_assert": {"message": "sums agree", "assert_type": "always",
        "hit": true, "must_hit": true, "condition": false}}"#;
    site.write("assertion", &assertion.replace('\n', ""));
    shell(&site, "", "cat assertion > $ANTITHESIS_SDK_LOCAL_OUTPUT")
        .fails(&["assertions"], &["sums agree"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn hang_fails_with_stacks() {
    let mut site = Site::new();
    site.gdb = "gdb";
    let ended = shell(&site, "--timeout 5s", "exec sleep 30");
    ended.fails(&["exit_code"], &["hangs", "--timeout 5s -- sh"]);

    let stacks = std::fs::read_to_string(site.path(ended.after("stacks: "))).unwrap();
    assert!(stacks.contains("clients: sleep"), "{stacks}");
}

#[test]
#[ignore = "long, needs virtual time"]
fn working_directory_is_the_same_in_every_run() {
    let site = Site::new();
    for _ in 0..2 {
        shell(&site, "", "test ! -e runs && mkdir cache && date > cache/last").assert(0, &[]);
    }
    assert!(!site.path("cache").exists());
}

#[test]
#[ignore = "long, needs virtual time"]
fn mistakes_are_usage_errors() {
    let site = store();
    site.line("run -- no-such-program").explains(2, &[]);
    site.line("run no-faults -s store.toml").explains(2, &[]);
    shell(&site, "", "no-such-program").explains(2, &[]);

    // Text is no evidence of a mistake.
    shell(&site, "", "getent hosts example.com; echo wrong sum; false")
        .fails(&["exit_code"], &["wrong sum"]);
    shell(&site, "", "python3 -c 'import fast'; echo wrong sum; false")
        .fails(&["exit_code"], &["wrong sum"]);

    site.write("saved.toml", "name = 'x'\nworkload.kind = 'command'");
    site.line("run saved.toml -s store.toml").explains(2, &[]);
}

#[test]
#[ignore = "long, needs applications"]
fn command_that_meets_no_fault_is_inconclusive() {
    let site = store();
    site.write("late.toml", "name = 'x'\n[[fault]]\nat = '5s'\nkill = 'all'");
    site.line("run late.toml -s store.toml --judge throughout -- ./test.sh").explains(3, &[]);
    // As the load, it is repeated until the fault comes.
    site.line("run late.toml -s store.toml -- ./test.sh").assert(0, &[]);
    site.line("run late.toml -s store.toml -- sleep 6").explains(3, &[]);
    site.line("soak -s store.toml --runs 3 --seed 1 -- true").explains(3, &[]);

    // A pid file, a log and a request to the wrong address are no use of the system.
    let noise = "echo $$ > pid; redis-cli ping 2>&1 | tee log; sleep 6";
    shell(&site, "late.toml -s store.toml", noise).explains(3, &[]);
}

#[test]
#[ignore = "long, needs applications"]
fn faults_meet_a_short_test() {
    let site = store();
    let flags = "-s store.toml --set durable=no --judge throughout -- ./test.sh";
    find_and_fix(&site, flags, &["an element is lost"], "--set durable=yes");
    site.line("soak -s store.toml --runs 8 --seed 1 --judge throughout -- ./test.sh")
        .assert(0, &[]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn race_of_rust_test_gets_a_seed() {
    let build = "sed 's/, write_in_place/, write_and_rename/' port_file.rs > fixed.rs
                 for name in port_file fixed; do rustc --edition 2021 --test $name.rs; done";
    let site = example("port_file.rs", build);
    let parts = ["racy fails", "the file has a port"];
    find_and_fix(&site, "-- ./port_file", &parts, "-- ./fixed");
}

#[test]
#[ignore = "long, needs Go and Node.js and Java"]
fn race_of_go_test_gets_a_seed() {
    let build = "echo module flaky > go.mod; mkdir .fixed
                 sed 's/TestRacy/testOld/; s/TestFixed/TestRacy/' *.go > .fixed/cache_test.go";
    let site = example("cache_test.go", build);
    let parts = ["TestRacy fails", "want 12"];
    find_and_fix(&site, "-- go test ./...", &parts, "-- go test .fixed/cache_test.go");

    site.line("run --seed 1 -- go test -run Nothing").assert(3, &[]);
    site.write("broken.go", "package");
    site.line("run -- go test").assert(2, &["broken.go"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn cargo_builds_outside_the_run_and_tests_within_it() {
    let site = Site::new();
    let library = r#"
        //! ```should_panic
        //! assert!(!tiny::works("panic"));
        //! ```
        //! ```
        //! assert!(tiny::works("doc"));
        //! ```
        pub fn works(part: &str) -> bool {
            std::fs::copy("Cargo.toml", std::env::var("CARGO_PKG_NAME").unwrap()).unwrap();
            std::thread::sleep(std::time::Duration::from_secs(100));
            std::env::var("BROKEN").unwrap() != part
        }

        #[test]
        fn unit() {
            assert!(works("unit"));
        }"#;
    site.write("lib.rs", library);

    // From 2024 on, doc tests share one program. The toolchain may be in the home of root.
    for edition in [2021, 2024] {
        let package = format!("package = {{ name = 'tiny', edition = '{edition}' }}");
        site.write("Cargo.toml", &format!("{package}\nlib.path = 'lib.rs'"));

        for (broken, code) in [("none", 0), ("unit", 1), ("doc", 1), ("panic", 1)] {
            site.privileged_shell(&format!(
                "unset CARGO_TARGET_DIR; PATH=$(dirname '{}'):$PATH
                 bin/splitbrain run --seed 1 --env BROKEN={broken} -- cargo test -q",
                env!("CARGO")
            ))
            .assert(code, &[]);
        }
    }
    assert!(!site.path("tiny").exists());
}

/// Regression: a thread that was alone was never held back.
#[test]
#[ignore = "long, needs virtual time"]
fn race_with_a_timer_gets_a_seed() {
    let site = Site::new();
    let test = "from time import *\nend = time() + 0.03\nfor _ in range(3): sleep(0.005)\n";
    site.write("test.py", &format!("{test}assert time() < end"));

    site.line("run no-faults --seed 1 -- python3 -S test.py").assert(0, &[]);
    site.line("soak --seed 1 --runs 60 --fail-fast --shrink 0 -- python3 -S test.py")
        .fails(&["exit_code"], &[]);
}

/// Regression: no hold came after a call that wakes a thread.
#[test]
#[ignore = "long, needs virtual time"]
fn thread_is_overtaken_by_one_that_it_wakes() {
    let site = Site::new();
    let program = "
        #include <pthread.h>
        #include <semaphore.h>
        #include <stdlib.h>
        #include <unistd.h>

        sem_t started;
        _Atomic int is_ready;

        void *work(void *none) { sem_post(&started); is_ready = 1; return none; }

        int main(int count, char **words) {
            pthread_t worker;
            pthread_create(&worker, 0, work, 0);
            sem_wait(&started);
            usleep(1000 * atoi(words[1]));
            return !is_ready;
        }";
    site.write("x.c", program);
    site.privileged_shell("cc x.c").assert(0, &[]);

    let soak = "soak --seed 1 --fail-fast --shrink 0";
    site.line(&format!("{soak} --runs 100 -- ./a.out 1")).fails(&["exit_code"], &[]);
    site.line(&format!("{soak} --runs 20 --out fixed -- ./a.out 500")).assert(0, &[]);
}

#[test]
#[ignore = "needs virtual time"]
fn failure_names_an_outside_address() {
    shell(&Site::new(), "", "bash -c 'echo > /dev/tcp/192.0.2.1/80'")
        .fails(&["exit_code"], &["192.0.2.1:80, which is outside the run"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn leak_check_is_refused_and_not_dropped() {
    let site = Site::new();
    site.line("run --seed 1 --env ASAN_OPTIONS=detect_leaks=1 -- true").assert(2, &["leak check"]);

    site.write("test.sh", "ASAN_OPTIONS=verbosity=0:detect_leaks=$1 /bin/true");
    site.line("run --seed 1 -- sh test.sh true").assert(2, &["leak check"]);
    site.line("run --seed 1 -- sh test.sh 0").assert(0, &[]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn endless_loop_leaves_its_stack_and_its_log() {
    let mut site = Site::new();
    site.gdb = "gdb";
    site.write("x.c", "int main() { for (long i = 0;; i++) __builtin_ia32_pause(); }");
    site.privileged_shell("cc x.c").assert(0, &[]);

    let ended = shell(&site, "", "echo started; ./a.out");
    ended.assert(2, &["| started"]);
    let stacks = site.path(ended.after("the logs are in ")).join("stacks.txt");
    assert!(std::fs::read_to_string(stacks).unwrap().contains("main"));
}

/// Regression: it computed for hours, and was then said to hang.
#[test]
#[ignore = "nightly, needs virtual time"]
fn endless_work_between_yields_ends_its_run() {
    let site = Site::new();
    site.write("x.py", "import os\nwhile True: sum(range(10**6)); os.sched_yield()");
    shell(&site, "", "python3 x.py").assert(2, &["has computed for"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn address_sanitizer_finds_only_what_is_there() {
    let site = Site::new();
    site.write("x.c", "int main(int count) { char all[2] = {0}; return all[count]; }");
    site.privileged_shell("cc -fsanitize=address x.c").assert(0, &[]);

    shell(&site, "", "./a.out").assert(0, &[]);
    shell(&site, "", "./a.out beyond").fails(&["exit_code"], &[]);
}

#[test]
#[ignore = "nightly, needs applications"]
fn race_of_pytest_gets_a_seed() {
    let site = example(
        "test_orders.py",
        "mkdir .fixed; sed 's/order(Racy)/order(Fixed)/' *.py > .fixed/test_orders.py",
    );
    let parts = ["test_racy fails", "assert 0 == 1"];
    find_and_fix(
        &site,
        "-- python3 -m pytest",
        &parts,
        "-- python3 -m pytest --rootdir .fixed .fixed",
    );
}

#[test]
#[ignore = "long, needs virtual time"]
fn each_failed_test_is_a_finding() {
    let site = Site::new();
    site.script("tap.sh", "#!/bin/sh\necho not ok 1 - adds; echo not ok 2 - removes; exit 1");
    let soak = site.line("soak -j 1 --runs 3 -- ./tap.sh");
    soak.fails(
        &["exit_code"],
        &["FAILURE 1: adds fails", "FAILURE 2: removes fails", "without any fault"],
    );
}
