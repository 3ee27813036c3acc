//! Data that the fault of a disk cannot reach makes a run inconclusive, and nothing else does.
//!
//! Regression: a log or a pid file within reach turned each of these into a pass.

use std::os::unix::fs::PermissionsExt;

use crate::program::{Ended, Site};

const POWER_LOSS: &str = "power_loss = 'all'";
const REPLACED: &str = "disk = { node = 'all', fault = 'replaced' }";
const OLD_COPY: &str = "disk = { node = 'all', fault = 'old-copy', age = '100ms' }";

/// A pid file, and a log that is synced now and then.
const NOISE: &str =
    "cd {dir}/data; echo $$ > pid; while sleep 0.3; do seq 300 >> log; sync log; done";
const QUIET: &str = "exec sleep 600";

const ECHO: &str = r#"exec sed -u 's/"type":"\([a-z]*\)"/"type":"\1_ok"/; s/msg_id/in_reply_to/'"#;

/// A system whose client answers by itself, so that only the guard decides.
#[derive(Clone, Copy)]
struct Case<'a> {
    /// What the server does at each start, and from then on.
    start: &'a str,
    then: &'a str,
    /// What the client does at its start.
    client: &'a str,
    scratch: &'a str,
    fault: &'a str,
    /// When the fault ends.
    end: &'a str,
    command: &'a str,
}

const CASE: Case = Case {
    start: "",
    then: NOISE,
    client: "",
    scratch: "",
    fault: POWER_LOSS,
    end: "until = '1500ms'",
    command: "run --seed 1 --backend virtual",
};

impl Case<'_> {
    fn run(self) -> Ended {
        let Self { start, then, client, scratch, fault, end, command } = self;
        let site = Site::new();
        site.write("echo.sh", ECHO);
        site.write(
            "system.toml",
            &format!(
                "nodes = 1\nsetup = 'echo x | tee {{shared}}/given > {{dir}}/given'\n\
                 files.config = 'x'\ndisk.scratch = [{scratch}]\n\
                 [[process]]\nrun = '''{start}\n{then}'''\n\
                 [client]\nrun = '''{client}\nexec sh echo.sh'''\noperations = ['echo']"
            ),
        );
        site.write(
            "x.toml",
            &format!(
                "name = 'x'\nworkload = {{ duration = '2s', clients = 1, ops_per_second = 20.0 }}\n\
                 [[fault]]\nat = '500ms'\n{end}\n{fault}"
            ),
        );
        site.line(&format!("{command} x.toml -s system.toml -w echo"))
    }

    /// The run names the file, with and without noise, and passes once that name is declared.
    #[track_caller]
    fn assert_misses(self, file: &str) {
        for then in [QUIET, NOISE] {
            Self { then, scratch: "'*.pid'", ..self }.run().assert(3, &[&format!("reach {file};")]);
        }
        Case { scratch: &format!("'{file}'"), ..self }.run().assert(0, &[]);
    }
}

#[test]
#[ignore = "long, needs virtual time"]
fn power_loss_misses_files_and_names_outside_the_disk() {
    for (start, file) in [
        ("echo x >> {shared}/wal.log", "{shared}/wal.log"),
        ("mkdir -p db; : > db/voted", "./db/voted"),
        ("echo x >> {dir}/n1.log; read x < {dir}/n1.log", "{dir}/n1.log"),
    ] {
        Case { start, ..CASE }.assert_misses(file);
    }
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn power_loss_misses_every_other_way_around_the_disk() {
    let map = "python3 -c 'import mmap; mmap.mmap(0, 1)[0] = 1' <> {shared}/given";
    let attribute = "python3 -c \"import os; os.setxattr('{dir}/given', 'user.vote', b'n2')\"";
    for (start, file) in [
        (map, "{shared}/given"),
        (attribute, "{dir}/given"),
        ("rm -f {shared}/given", "{shared}/given"),
        ("mkdir -p voted", "./voted"),
        ("ln -sf n2 vote", "./vote"),
        ("ln -f {shared}/given {shared}/vote", "{shared}/vote"),
        ("echo x > a.pid; mv a.pid state", "./state"),
        ("ln -sf {shared}/given {dir}/data/wal; echo x >> {dir}/data/wal", "{shared}/given"),
    ] {
        Case { start, ..CASE }.assert_misses(file);
    }
    Case { client: "echo x >> {dir}/data/db", ..CASE }.assert_misses("{dir}/data/db");
}

#[test]
#[ignore = "long, needs virtual time"]
fn fault_that_only_the_noise_meets_is_no_pass_nor_is_its_soak() {
    let outside = Case { start: "echo x >> {shared}/db", ..CASE };
    for fault in ["torn-tail", "failed-fsync", "lost-writes", "replaced"] {
        let fault = &format!("disk = {{ node = 'all', fault = '{fault}' }}");
        Case { fault, ..outside }.run().explains(3, &[]);
    }

    Case { command: "soak --runs 2 --jobs 1", ..outside }.run().assert(3, &["reach {shared}/db"]);
    Case { fault: "kill = 'all'", ..outside }.run().assert(0, &[]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn noise_does_not_stand_in_for_what_a_fault_aims_at() {
    for fault in [
        "disk = { node = 'all', fault = 'bit-flip', files = '*.wal' }",
        "kill = 'all'\npoint = { after = 'sync', matching = 'wal' }",
        "kill = 'all'\npoint.after = 'send'",
    ] {
        let start = ": > {dir}/data/empty.wal";
        Case { start, fault, end: "for = '1s'", ..CASE }.run().explains(3, &[]);
    }
}

#[test]
#[ignore = "long, needs virtual time"]
fn machine_without_data_is_normal() {
    let start = "cat {shared}/given | tee /dev/null /dev/stderr /tmp/$$ /dev/shm/$$ /proc/self/comm
                 mkdir work; echo x > work/a; mv work/a work/b; mv work done; rm -r done
                 mkdir -p __pycache__; echo x > __pycache__/a.pyc
                 mkfifo {shared}/pipe {dir}/pipe; echo x >> {dir}/n1.log";
    for fault in [POWER_LOSS, REPLACED] {
        Case { start, fault, then: QUIET, ..CASE }.run().assert(0, &[]);
    }
}

#[test]
#[ignore = "long, needs virtual time"]
fn power_loss_misses_a_temporary_file_of_the_host() {
    let file = tempfile::NamedTempFile::new_in("/tmp").unwrap();
    file.as_file().set_permissions(PermissionsExt::from_mode(0o666)).unwrap();

    let start = &format!("echo x > {}", file.path().display());
    Case { start, ..CASE }.assert_misses(&format!("/splitbrain/host{}", file.path().display()));
}

#[test]
#[ignore = "long, needs virtual time"]
fn power_loss_reaches_shared_memory() {
    let start = "ipcs -m | grep -q 0x && exit 1; ipcmk -M 4096";
    Case { start, ..CASE }.run().assert(0, &[]);
    Case { start, fault: "kill = 'all'", ..CASE }.run().fails(&["node_stopped"], &[]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn replacement_misses_what_is_beside_the_data_whatever_its_name() {
    Case { start: "echo x >> {dir}/wal.log", fault: REPLACED, ..CASE }
        .assert_misses("{dir}/wal.log");
    Case { start: "echo x >> {dir}/given", fault: OLD_COPY, ..CASE }.assert_misses("{dir}/given");
}

#[test]
#[ignore = "nightly"]
fn replacement_has_its_guard_in_real_time() {
    let command = "run --seed 1 --backend plain";
    for file in ["{dir}/wal.log", "{shared}/db"] {
        let start = &format!("echo x >> {file}");
        Case { start, command, fault: REPLACED, ..CASE }.assert_misses(file);
    }
}

/// Regression: data in `/tmp` survived the replacement of the disk.
#[test]
#[ignore = "long, needs servers"]
fn private_files_never_survive_a_replacement_unnoticed() {
    for command in [CASE.command, "run --seed 1 --backend local"] {
        let case = Case { command, fault: REPLACED, ..CASE };
        Case { start: "echo x >> /var/lib/db", ..case }.run().assert(3, &["/var/lib/db"]);
        Case { start: "mkdir /tmp/my-server || exit 1", ..case }.run().assert(0, &[]);
    }
}
