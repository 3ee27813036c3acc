//! `doctor` under real restrictions: it agrees with a run, and its remedies work.

use serde_json::Value;

use crate::program::Site;

/// With one system, `doctor` does not start the JVMs of the built-in ones.
const DOCTOR: &str = "bin/splitbrain doctor --system mine.toml";
const RUN: &str = "bin/splitbrain run no-faults -- true";

const SYSTEM: &str = r#"
nodes = 1
promises = ["linearizable"]
parameters.program = "echo"
process = [{ run = "{program}" }]
client = { builtin = "redis" }
"#;
const INSTALL: &str = "install = { version = '{program} 1.2.3', hint = 'run make' }";

fn site() -> Site {
    let site = Site::new();
    site.write("mine.toml", &format!("{SYSTEM}{INSTALL}"));
    site
}

#[test]
fn exit_code_tells_a_missing_program_from_an_unchecked_one() {
    let site = site();
    site.write("unchecked.toml", SYSTEM);
    let doctor = |flags| site.line(&format!("doctor --require real-time --system {flags}"));

    doctor("mine.toml").assert(0, &["1.2.3", "Ready for real-time, mine."]);
    doctor("mine.toml --set program=absent").assert(1, &["`program`", "Not ready for mine."]);
    doctor("unchecked.toml").assert(3, &["[install]"]);
    doctor("absent.toml").assert(2, &["absent.toml"]);
}

#[test]
fn empty_path_leaves_only_histories_and_names_the_packages() {
    let ended = Site::new().shell("PATH= SPLITBRAIN_GDB=gdb bin/splitbrain doctor --json");
    ended.assert(1, &["to PATH", "sudo apt-get install etcd-server", "sudo apt-get install gdb"]);

    let report: Value = serde_json::from_str(&ended.text).unwrap();
    for feature in report["features"].as_array().unwrap() {
        assert_eq!(feature["status"] == "ok", feature["name"] == "histories", "{feature}");
    }
}

#[test]
#[ignore = "needs servers"]
fn local_works_until_the_tun_device_is_hidden() {
    let site = site();
    let doctor = format!("{DOCTOR} --require network-faults");
    site.shell(&doctor).assert(0, &[]);

    site.shell(&format!("unshare -cm --keep-caps sh -c 'mount -t tmpfs none /dev/net; {doctor}'"))
        .assert(1, &["cannot use /dev/net/tun"]);
}

/// `doctor` once passed there while a run failed: the program had lost its own path.
#[test]
#[ignore = "needs servers"]
fn local_starts_as_the_only_process_of_a_container() {
    let run = "exec bin/splitbrain run no-faults --backend local -- true";
    Site::new()
        .shell(&format!("unshare -cm --keep-caps sh -c 'mount --bind bin bin && {run}'"))
        .assert(0, &[]);
}

#[test]
#[ignore = "needs virtual time"]
fn printed_sysctl_cures_a_limit_of_user_namespaces() {
    // The limit belongs to the new namespace. The script may change it, and the program may not.
    let site = site();
    let script = format!(
        r#"as_user() {{ setpriv --inh-caps=-all --ambient-caps=-all "$@"; }}
        both() {{ as_user {DOCTOR} > report; code=$?; as_user {RUN}; echo "$1: $code $?"; }}

        echo 0 > /proc/sys/user/max_user_namespaces
        both before
        setting=$(sed -n 's/^ *sudo sysctl -w user\.//p' report)
        echo "${{setting#*=}}" > "/proc/sys/user/${{setting%=*}}"
        both after"#
    );
    site.write("limit.sh", &script);

    site.shell("unshare -c --keep-caps sh limit.sh")
        .assert(0, &["before: 1 2", "run `splitbrain doctor`", "after: 0 0"]);
}

#[test]
#[ignore = "needs virtual time"]
fn seccomp_filter_is_named_even_if_it_kills() {
    let site = site();
    site.write("deny.py", include_str!("../files/deny.py"));

    site.shell(&format!("python3 deny.py errno {RUN}")).explains(2, &[]);
    site.shell(&format!("python3 deny.py errno {DOCTOR}")).assert(1, &["ptrace", "seccomp"]);
    site.shell(&format!("python3 deny.py kill {DOCTOR}")).assert(1, &["SIGSYS", "seccomp"]);
}

/// Regression: `doctor` passed or had no remedy, while a run hung or failed.
#[test]
#[ignore = "needs virtual time"]
fn odd_surroundings_are_refused_with_a_remedy() {
    let site = site();
    for (wrapper, remedy) in [
        ("unshare -rpf", "--mount-proc"),
        ("prlimit --nofile=64", "-Hn"),
        ("unshare -U", "--map-current-user"),
    ] {
        site.shell(&format!("{wrapper} {DOCTOR}")).assert(1, &[remedy]);
        site.shell(&format!("timeout -s KILL 60 {wrapper} {RUN}")).assert(2, &["doctor"]);
    }
}
