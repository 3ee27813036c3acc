//! `restart`, shutdowns, and the cache of a first start.
//!
//! Goal: a supervisor hides no failure that lasts, and a cache changes no verdict.

use crate::program::{Ended, Site};

/// A store, and a worker that exits whenever it cannot reach that.
const SYSTEM: &str = r#"
services.db.system = "redis-single"

[kinds.web]
run = "exec redis-server --protected-mode no --save ''"

[kinds.worker]
run = "while test $(redis-cli -h db exists poison) = 0; do sleep 1; done; exit 3"
restart = "POLICY"
"#;

const OUTAGE: &str = "name = 'outage'\n[[fault]]\nat = '1s'\nkill = 'db'\nfor = '5s'";

#[test]
#[ignore = "long, needs applications"]
fn worker_is_started_again_until_its_policy_or_the_patience_ends() {
    let site = Site::new();
    site.write("outage.toml", OUTAGE);
    let run = |policy: &str, test: &str| {
        site.write("system.toml", &SYSTEM.replace("POLICY", policy));
        let words = "run outage.toml -s system.toml --seed 1 -- sh -c".split(' ');
        site.run(&Vec::from_iter(words.chain([test])))
    };

    let test = "sleep 2; redis-cli -h web ping";
    run("always", test).assert(0, &["`restart` has started it"]);
    run("on-failure", test).assert(0, &[]);
    run("on-failure:1", test).fails(&["node_stopped"], &[]);
    run("no", test).fails(&["node_stopped"], &[]);

    let poisons = format!("redis-cli -h db set poison 1; {test}");
    run("always", &poisons).fails(&["node_stopped"], &["after each restart"]);
}

#[test]
#[ignore = "long, needs applications"]
fn result_of_init_is_cached_by_its_inputs() {
    let site = Site::new();
    let describe = |flags: &str| {
        let system = format!(
            "kinds.web.run = 'exec redis-server --save \"\"'\n\
             [services.db]\nrun = 'exec redis-server --protected-mode no --dir {{dir}}/data {flags}'\n\
             ready.tcp = '{{ip}}:6379'\ninit = 'sh migrate.sh'\n\
             [actions.poke]\ntitle = 'a poke'\nrun = 'echo {{seed}}'"
        );
        site.write("system.toml", &system);
    };
    let migrate_to = |version: &str| {
        site.write("migrate.sh", &format!("redis-cli -h db set version {version}"));
        site.write("test.sh", &format!("test \"$(redis-cli -h db get version)\" = {version}"));
    };
    let has_migrated = || {
        let replay = "replay no-faults -s system.toml --seed 1 --calls calls -- sh test.sh";
        site.line(replay).assert(0, &[]);
        site.shell("grep migrate.sh calls").code == 0
    };

    describe("--appendonly yes");
    for version in ["1", "2"] {
        migrate_to(version);
        assert!(!has_migrated());
    }

    // This store keeps nothing, so a second start would lack the migration.
    describe("--save \"\"");
    assert!(has_migrated());
    site.line("run no-faults -s system.toml --seed 1 -- sh test.sh")
        .assert(0, &["each run repeats the first start"]);
}

/// Regression: the run ended before the worker did.
#[test]
#[ignore = "long, needs applications"]
fn worker_that_gives_up_soon_after_its_restart_fails_the_run() {
    let site = Site::new();
    site.write("kill.toml", "name = 'x'\nfault = [{ at = '500ms', kill = 'worker', for = '1s' }]");
    site.write("test.sh", "redis-cli -h n1 ping && sleep 1");

    for restart in ["no", "always"] {
        let system = format!(
            "nodes = 1\nrecovery_timeout = '20s'\nprocess = [{{ run = 'exec {REDIS}' }}]\n\
             [services.worker]\nrestart = '{restart}'\n\
             run = 'mkdir {{dir}}/data/lock && exec sleep 999; sleep 3; exit 1'"
        );
        site.write("system.toml", &system);
        site.line("run kill.toml -s system.toml --seed 1 -- sh test.sh")
            .fails(&["node_stopped"], &["worker"]);
    }
}

const REDIS: &str = "redis-server --protected-mode no >/dev/null";

/// Runs a server that `fault` takes down once. It first runs the commands of `prelude`.
fn with_prelude(fault: &str, prelude: &str) -> Ended {
    let script = format!("{prelude}; {REDIS} & wait");
    taken_down(fault, "log_failures = ['^panic: ']", &script, "")
}

/// Runs a server that `fault` takes down once, with further fields of its system and further flags.
fn taken_down(fault: &str, fields: &str, script: &str, flags: &str) -> Ended {
    let site = site_with_one_fault(fault, fields, script);
    site.line(&format!("run down.toml -s system.toml --seed 1 {flags} -- sh test.sh"))
}

/// The files that [`taken_down`] runs.
fn site_with_one_fault(fault: &str, fields: &str, script: &str) -> Site {
    let site = Site::new();
    site.write("system.toml", &format!("nodes = 1\n{fields}\n[[process]]\nrun = '''{script}'''"));
    site.write(
        "down.toml",
        &format!("name = 'x'\n[[fault]]\nat = '1s'\n{fault} = 'all'\nfor = '1s'"),
    );
    site.write("test.sh", "for i in $(seq 20); do redis-cli -h n1 ping; sleep 0.3; done");
    site
}

/// Regression: every end of a server was excused by the fault `stop`.
#[test]
#[ignore = "long, needs applications"]
fn crash_in_a_shutdown_fails_the_run() {
    with_prelude("stop", "trap 'exit 1' TERM").assert(0, &[]);
    with_prelude("stop", "trap 'kill -SEGV $$' TERM").fails(&["node_stopped"], &["SIGSEGV"]);
}

/// Regression: without `exec`, the shell of the command died first, and nobody saw the crash.
#[test]
#[ignore = "long, needs applications"]
fn crash_in_a_shutdown_is_seen_behind_a_shell() {
    for flags in ["--backend virtual", "--backend local"] {
        let ending_with = |last: &str| {
            let script = format!(r#"sh -c "trap 'sleep 0.2; {last}' TERM; {REDIS} & wait""#);
            taken_down("stop", "", &script, flags)
        };
        ending_with("exit 1").assert(0, &[]);
        ending_with(r"kill -ABRT \$\$").fails(&["node_stopped"], &["shutting down"]);
    }
}

/// Before Linux 6.15, only the tracer and the parent of a process learn how it has ended.
fn backends_that_see_every_end() -> &'static [&'static str] {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let version = Vec::from_iter(release.split(['.', '-']).map_while(|part| part.parse().ok()));
    if version >= vec![6_u32, 15] { &["virtual", "local"] } else { &["virtual"] }
}

/// Regression: only the first process of a host counted, and `restart` excused a crash.
#[test]
#[ignore = "long, needs applications"]
fn crash_of_a_worker_or_under_a_restart_policy_fails_the_run() {
    for backend in backends_that_see_every_end() {
        let script = format!("sh -c 'sleep 4; kill -SEGV $$' & {REDIS}");
        taken_down("pause", "", &script, &format!("--backend {backend}"))
            .fails(&["node_stopped"], &["one of its processes", "SIGSEGV"]);
    }

    let script = format!("trap 'kill -SEGV $$' TERM; {REDIS} & wait");
    taken_down("stop", "restart = 'always'", &script, "")
        .fails(&["node_stopped"], &["shutting down"]);
}

/// Regression: in real time, a script between that shell and the server still hid the crash.
#[test]
#[ignore = "long, needs applications"]
fn crash_in_a_shutdown_is_seen_behind_a_script() {
    for backend in backends_that_see_every_end() {
        let ending_with = |last: &str| {
            let server = format!("trap 'sleep 0.2; {last}' TERM; {REDIS} & wait");
            let script = format!(r#"sh -c 'sh -c "$0"; sleep 1' "{server}""#);
            taken_down("stop", "", &script, &format!("--backend {backend}"))
        };
        ending_with("exit 1").assert(0, &[]);
        ending_with(r"kill -ABRT \$\$").fails(&["node_stopped"], &["shutting down"]);
    }
}

/// A library that refuses `PIDFD_GET_INFO`, as older kernels do.
const OLD_KERNEL: &str = r"
#include <errno.h>
#include <sys/syscall.h>
#include <unistd.h>

int ioctl(int fd, unsigned long request, void *argument) {
    if ((request & 0xffff) != 0xff0b)
        return syscall(SYS_ioctl, fd, request, argument);
    errno = ENOTTY;
    return -1;
}";

/// Regression: before Linux 6.15, a run with a crash behind a script passed.
#[test]
#[ignore = "long, needs applications"]
fn shutdown_whose_exit_status_is_lost_is_inconclusive() {
    let on_old_kernel = |script: &str| {
        let site = site_with_one_fault("stop", "", script);
        site.write("old.c", OLD_KERNEL);
        site.privileged_shell("cc -shared -fPIC -o old.so old.c").assert(0, &[]);
        site.shell(
            "LD_PRELOAD=$PWD/old.so bin/splitbrain run down.toml -s system.toml --seed 1 \
             --backend local -- sh test.sh",
        )
    };
    let server = |last: &str| format!("trap '{last}' TERM; {REDIS} & wait");
    let behind = |script: &str, last: &str| {
        on_old_kernel(&format!(r#"sh -c '{script}' "{}""#, server(last)))
    };

    // The script dies of the signal, or its handler does not wait for the server.
    let advice = ["may have crashed in its shutdown", "`exec`"];
    behind(r#"sh -c "$0"; sleep 1"#, r"kill -ABRT \$\$").assert(3, &advice);
    behind(r#"trap exit TERM; sh -c "$0" & wait"#, r"sleep 1; kill -ABRT \$\$").assert(3, &advice);

    // The advice works. Like a JVM, this server ends with the code of a death by SIGTERM.
    for script in [r#"exec sh -c "$0""#, r#"trap exit TERM; sh -c "$0""#] {
        behind(script, "wait; exit 143").assert(0, &[]);
        behind(script, r"kill -ABRT \$\$").assert(1, &["exit code 134", "shutting down"]);
    }
}

/// Regression: the backend `docker` did not look at the exit code of a container.
#[test]
#[ignore = "nightly, needs Docker and Redis"]
fn crash_in_a_shutdown_is_seen_in_a_container() {
    let site = Site::new();
    let import = "programs=\"/bin/sh $(command -v redis-server)\"
        tar -ch $programs $(ldd $programs | grep -o '/lib[^ ]*' | sort -u) |
        docker import - localhost/splitbrain-shutdown";
    site.privileged_shell(import).assert(0, &[]);

    site.write(
        "system.toml",
        "nodes = 1\nprocess = [{ run = 'exec redis-server' }]\nclient.builtin = 'redis'\n\
         docker = { compose = 'compose.yml', node.service = 'node' }",
    );
    site.write(
        "down.toml",
        "name = 'x'\nworkload = { duration = '5s', min_ok = 10 }\n\
         [[fault]]\nat = '1s'\nstop = 'all'\nfor = '1s'",
    );
    let ending_with = |code: u8| {
        let server = "redis-server --protected-mode no --appendonly yes --appendfsync always";
        let service = serde_json::json!({
            "image": "localhost/splitbrain-shutdown",
            "command": ["/bin/sh", "-c", format!("trap 'exit {code}' TERM; {server} & wait")],
        });
        site.write("compose.yml", &format!("services:\n  node: {service}"));
        site.privileged_shell("bin/splitbrain run down.toml -s system.toml --backend docker")
    };

    ending_with(1).assert(0, &[]);
    ending_with(134).assert(1, &["exit code 134", "shutting down"]);
}

/// Regression: the server was killed after 10 s, although it does not claim to survive that.
#[test]
#[ignore = "long, needs applications"]
fn slow_shutdown_is_awaited_unless_a_kill_is_tolerated() {
    let script = format!(
        "set -e; mkdir {{dir}}/busy; trap 'sleep 20; rmdir {{dir}}/busy; exit' TERM; {REDIS} & wait"
    );
    let with = |fields: &str| taken_down("stop", fields, &script, "");

    with("tolerates = ['stop']").assert(0, &[]);
    with("tolerates = ['stop', 'kill']").assert(1, &["File exists"]);

    let deaf = format!("trap '' TERM; {REDIS}; sleep 999");
    taken_down("stop", "tolerates = ['stop']\nstart_timeout = '15s'", &deaf, "")
        .assert(2, &["has not shut down 15s after SIGTERM"]);
}

/// Regression: an unfinished line of the last program, or a colour, hid the start of a line.
#[test]
#[ignore = "long, needs applications"]
fn log_failure_is_found_at_the_start_of_a_line_as_a_reader_sees_it() {
    let second_start = "test -e {dir}/seen && echo 'panic: x'; touch {dir}/seen; printf starting";
    for prelude in [second_start, r"printf '\033[31mpanic: x\033[0m\n'"] {
        with_prelude("kill", prelude).assert(1, &["panic: x"]);
    }
}
