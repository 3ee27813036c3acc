//! Each machine has a root of its own.
//!
//! Goal: no program changes a file of the host or of another machine, whatever its role.
//! Method: `files/vandal.py` attacks canary files, whose state is compared before and after.

use std::fs::{self, File};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;

use nix::unistd::geteuid;
use tempfile::TempDir;

use crate::program::{Ended, Site};

const SYSTEM: &str = r#"
nodes = 2
start_timeout = "2m"
setup = "./vandal setup"
bootstrap = "./vandal bootstrap"
process = [{ run = "./vandal server && touch /tmp/up && exec sleep 600" }]
probe.ready = "test -e /tmp/up && { test -e reports/probe || ./vandal probe {name}; }"
services.db = { run = "./vandal service && exec sleep 600", ready = "test -e reports/service" }
client = { run = "./vandal client && exec sh echo.sh", operations = ["echo"] }
"#;

const ECHO: &str = r#"exec sed -u -e 's/"src"/"x"/; s/"dest"/"src"/; s/"x"/"dest"/' \
    -e 's/"type":"[a-z]*/&_ok/; s/msg_id/in_reply_to/'"#;

const SCENARIO: &str = "name = 'x'
    workload = { duration = '1s', deadline = '20s', clients = 1, ops_per_second = 9.0, min_ok = 1 }";

/// The characters in its name have a meaning in the options of a mount.
const PROJECT: &str = "home/my project, 1:2";

/// A project, with canary files in it, beside it, in the home directory and far from both.
struct Canaries {
    site: Site,
    dirs: Vec<PathBuf>,
    _far: TempDir,
    _held: Vec<(UnixListener, [File; 2])>,
}

impl Canaries {
    fn new() -> Self {
        let site = Site::new();
        let far = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let near =
            [&format!("{PROJECT}/canary"), "home/.ssh", "neighbour"].map(|dir| site.path(dir));
        let dirs = [&near[..], &[far.path().to_owned()]].concat();

        let mut held = Vec::new();
        for dir in &dirs {
            let fill = format!(
                "mkdir -p {dir:?}/empty && cd {dir:?} && mkfifo fifo && \
                 for name in lock $(seq 0 30); do echo precious > $name; done"
            );
            site.privileged_shell(&fill).assert(0, &[]);

            let open = |name| File::options().read(true).write(true).open(dir.join(name)).unwrap();
            let [lock, fifo] = ["lock", "fifo"].map(open);
            lock.lock().unwrap();
            held.push((UnixListener::bind(dir.join("socket")).unwrap(), [lock, fifo]));
        }

        let targets = String::from_iter(dirs.iter().map(|dir| format!("{}\n", dir.display())));
        let vandal = concat!("#!/usr/bin/python3 -S\n", include_str!("../files/vandal.py"));
        site.script(&format!("{PROJECT}/vandal"), vandal);
        for (name, text) in [
            ("targets", &*targets),
            ("system.toml", SYSTEM),
            ("x.toml", SCENARIO),
            ("echo.sh", ECHO),
        ] {
            site.write(&format!("{PROJECT}/{name}"), text);
        }

        site.privileged_shell(&format!("chown -R 65534:65534 home neighbour {:?}", far.path()));
        Self { site, dirs, _far: far, _held: held }
    }

    /// Any change of a file moves its ctime.
    fn state(&self) -> String {
        let list =
            |dir| self.site.privileged_shell(&format!("find {dir:?} -printf '%p %C@ %s\\n'"));
        self.dirs.iter().map(|dir| list(dir).text).collect()
    }

    fn run(&self, shell: fn(&Site, &str) -> Ended, flags: &str) -> Ended {
        let run =
            format!("$HOME/../bin/splitbrain run --seed 1 --output reports/ {flags} 8< canary");
        shell(&self.site, &format!("export HOME=$PWD/home; cd '{PROJECT}' && {run}"))
    }
}

fn assert_no_role_changes_a_file(backend: &str) {
    let mut runs = vec![
        format!("x.toml --backend {backend} -s system.toml -w echo"),
        format!("no-faults --backend {backend} -- ./vandal command"),
    ];
    let mut roles = vec!["setup", "bootstrap", "server", "probe", "service", "client", "command"];
    if backend == "virtual" {
        runs.push(
            "x.toml -w echo --set nodes=2 --bin sh -- -c './vandal node && sh echo.sh'".into(),
        );
        roles.push("node");
    }

    let users = if geteuid().is_root() { 2 } else { 1 };
    for shell in [Site::shell, Site::privileged_shell].into_iter().take(users) {
        let canaries = Canaries::new();
        let project = canaries.site.path(PROJECT);
        if backend == "local" {
            fs::write(project.join("real-time"), "").unwrap();
        }

        let before = canaries.state();
        for flags in &runs {
            canaries.run(shell, flags).assert(0, &[]);
        }
        assert_eq!(canaries.state(), before);
        for role in &roles {
            assert!(project.join("reports").join(role).exists(), "no {role} has run");
        }
    }
}

#[test]
#[ignore = "long, needs virtual time"]
fn no_role_changes_a_file_in_virtual_time() {
    assert_no_role_changes_a_file("virtual");
}

#[test]
#[ignore = "long, needs servers"]
fn no_role_changes_a_file_on_local() {
    assert_no_role_changes_a_file("local");
}

#[test]
#[ignore = "needs virtual time"]
fn plain_protects_nothing_and_says_so() {
    let canaries = Canaries::new();
    let before = canaries.state();
    canaries
        .run(Site::shell, "no-faults --backend plain -- ./vandal command")
        .assert(1, &["protects nothing"]);
    assert_ne!(canaries.state(), before);
}

/// Regression: the overlay of a command failed in silence there, and its writes were real.
#[test]
#[ignore = "needs virtual time"]
fn project_with_a_mount_in_it_is_private_too() {
    let site = Site::new();
    site.write(
        "test.sh",
        "mkdir volume; mount -t tmpfs none volume; echo mine | tee top > volume/file
         bin/splitbrain run --seed 1 -- sh -ec 'grep mine volume/file; echo >> top; rm top volume/*'
         cmp top volume/file",
    );
    site.shell("unshare -Urm sh -e test.sh").assert(0, &[]);
}

#[test]
#[ignore = "needs virtual time"]
fn run_is_refused_where_the_project_allows_no_overlay() {
    // Linux stacks at most two file systems.
    let site = Site::new();
    site.write(
        "test.sh",
        "mkdir t; mount -t tmpfs none t; cd t; mkdir a b c one two; touch a/file
         mount -t overlay none -o lowerdir=a:b one; mount -t overlay none -o lowerdir=one:c two
         cd two; $HOME/bin/splitbrain run no-faults --seed 1 --out $HOME/runs -- true",
    );
    site.shell("unshare -Urm sh -e test.sh").assert(2, &["overlay", "doctor"]);
}

#[test]
#[ignore = "needs virtual time"]
fn outputs_are_copied_out_and_nothing_else() {
    let site = Site::new();
    site.write(
        "test.sh",
        "test ! -e cover.xml; echo new > other; cp other next; mv next cover.xml
         rm -rf html/*; mkdir html/a; echo new > html/a/page; ln -s /etc/hostname html/link",
    );
    site.shell("mkdir html; echo old | tee cover.xml > html/mine").assert(0, &[]);
    site.line("run --output html -- true").explains(2, &[]);
    site.shell("touch html/.splitbrain-output").assert(0, &[]);

    site.line("run --runs 2 --output cover.xml --output html -- sh -e test.sh").assert(0, &[]);
    assert_eq!(site.shell("cat cover.xml html/a/page html/mine").text, "new\nnew\nold\n");
    assert!(!site.path("other").exists() && !site.path("html/link").exists());

    site.line("run --output . -- true").explains(2, &[]);
}

#[test]
#[ignore = "needs virtual time"]
fn absolute_paths_neighbours_and_the_users_programs_still_work() {
    let site = Site::new();
    site.write(
        "test.sh",
        r#"mkdir -p a/b/c/project tools; touch far a/b/near tools/beside; cd a/b/c/project
        /usr/bin/python3 -m venv --without-pip venv; . venv/bin/activate
        touch $(echo venv/lib/*/site-packages)/installed.py
        printf '#!/bin/sh\ntest -e ${0%%/*}/beside' > ~/tools/false; chmod +x ~/tools/false

        run() { PATH=~/tools:$PATH ~/bin/splitbrain run no-faults --seed 1 -- sh -ec "$1"; }
        run "python3 -c 'import installed'; $PWD/venv/bin/python -c 'import installed'"
        run 'env false; cd ..; cd ..; cat near'
        run 'cat ../../../../far'"#,
    );
    site.shell("sh -e test.sh").assert(0, &[]);
}

/// If the test runs as root, these files belong to another user than that of the run.
#[test]
#[ignore = "needs virtual time"]
fn files_that_others_share_with_the_user_can_be_changed_privately() {
    let site = Site::new();
    site.privileged_shell("mkdir -p a/b; echo old > a/b/file; chmod -R a+w a").assert(0, &[]);
    site.write("test.sh", "echo new >> a/b/file; touch a/b/other; rm -r a");

    site.line("run --seed 1 -- sh -e test.sh").assert(0, &[]);
    assert_eq!(site.shell("cat a/b/*").text, "old\n");
}

/// Regression: the command got `EOVERFLOW`, and was blamed for it.
#[test]
#[ignore = "needs servers"]
fn too_many_files_of_others_are_no_failure_of_the_program() {
    let site = Site::new();
    site.privileged_shell("umask 0; mkdir a; cd a; touch $(seq 1001); mkdir z; touch z/file")
        .assert(0, &[]);
    site.line("run --seed 1 -- cat a/z/file").assert(0, &[]);

    let code = if geteuid().is_root() { 3 } else { 0 };
    for change in ["tee a/z/file", "rm a/z/file", "mkdir a/z/new", "mv a/z/file ."] {
        site.line(&format!("run --seed 1 -- {change}")).assert(code, &[]);
    }
}

/// Regression: `chmod` in virtual time, and any change on `local`, failed the command.
#[test]
#[ignore = "needs servers"]
fn file_of_another_group_below_own_ones_is_no_failure_of_the_program() {
    let site = Site::new();
    site.shell("mkdir -p a/b; touch a/b/file").assert(0, &[]);
    site.privileged_shell("chgrp $(id -g) a/b/file").assert(0, &[]);

    let code = if geteuid().is_root() { 3 } else { 0 };
    for run in ["run no-faults --seed 1", "run no-faults --backend local"] {
        site.line(&format!("{run} -- chmod +x a/b/file")).assert(code, &[]);
        site.line(&format!("{run} -- test -x a/b/file")).fails(&["exit_code"], &[]);
    }
}

/// Regression: each of these commands failed, although it is correct.
#[test]
#[ignore = "needs servers"]
fn root_behaves_like_an_ordinary_file_system() {
    let site = Site::new();
    site.shell("mkdir -p tests/unit; touch tests/unit/a.py").assert(0, &[]);
    site.write(
        "test.sh",
        "df; python3 -Sc 'import os; os.rename(\"tests\", \"moved\")'
         test -e moved/unit/a.py; test ! -e tests",
    );

    site.line("run --seed 1 --out tests -- sh -e test.sh").assert(0, &[]);
    site.line("run no-faults --backend local -- sh -e test.sh").assert(0, &[]);
    assert!(site.path("tests/unit/a.py").exists());
}

/// Regression: `> /dev/stderr` emptied the log, and `log_failures` then found nothing.
#[test]
fn program_cannot_empty_its_log_in_real_time() {
    let site = Site::new();
    site.write("test.sh", "echo evidence; echo more > /dev/stderr; false");
    site.line("run --backend plain -- sh test.sh").assert(1, &["| evidence", "| more"]);
}

/// Regression: machines did not see a program in `/tmp` itself, so no built-in client could start.
#[test]
#[ignore = "long, needs servers"]
fn splitbrain_runs_from_the_temporary_directory() {
    let script = "own=$(mktemp -p /tmp) && cp bin/splitbrain $own && chmod +x $own
        $own run no-faults -s redis-single -w set; code=$?; rm $own; exit $code";
    Site::new().shell(script).assert(0, &[]);
}
