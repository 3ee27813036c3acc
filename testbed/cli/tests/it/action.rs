//! The script of the GitHub Action, with the variables and files that a runner provides.

use std::fs;

use crate::program::{Ended, Site};

/// A runner on which the action is checked out, in version 1.2.3.
fn runner() -> Site {
    let site = Site::new();
    site.write("action.sh", include_str!("../../../../.github/action.sh"));
    site.write("Cargo.toml", "version = \"1.2.3\"\n");
    site
}

/// Runs a step. `prefix` has its inputs, as assignments of the shell.
fn step(site: &Site, prefix: &str, name: &str) -> Ended {
    site.shell(&format!(
        "rm -f path output summary
        export RUNNER_TEMP=$PWD GITHUB_ACTION_PATH=$PWD GITHUB_SERVER_URL=$PWD PATH=$PWD/bin:$PATH
        export GITHUB_PATH=path GITHUB_OUTPUT=output GITHUB_STEP_SUMMARY=summary
        {prefix} bash action.sh {name}"
    ))
}

#[test]
#[ignore = "needs Python"]
fn packages_are_installed_only_with_the_right_checksum() {
    // The packages hold a launcher, since compressing the program would take seconds.
    let site = runner();
    site.script("launcher", "#!/bin/sh\nexec bin/splitbrain \"$@\"\n");
    let pack = "set -e
        install -D launcher top/bin/splitbrain
        install -D launcher x.data/scripts/splitbrain
        python3 -m zipfile -c x.whl x.data
        mkdir -p repo/releases/download/v1.2.3
        archive=repo/releases/download/v1.2.3/splitbrain-1.2.3-$(uname -m)-unknown-linux-gnu.tar.gz
        tar -czf $archive top
        sha256sum $archive > $archive.sha256";
    site.shell(pack).assert(0, &[]);

    let release = "ACTION_REPOSITORY=repo ACTION_REF=v1.2.3";
    for inputs in [release, "INPUT_PACKAGE=x.whl INPUT_SHA256=$(sha256sum x.whl | head -c 64)"] {
        step(&site, inputs, "install").assert(0, &[]);
        site.shell("$(cat path)/splitbrain --version").assert(0, &[env!("CARGO_PKG_VERSION")]);
    }

    for inputs in [&format!("{release} INPUT_SHA256=0"), "INPUT_PACKAGE=x.whl"] {
        step(&site, inputs, "install").assert(2, &["sha256"]);
        assert!(!site.path("path").exists());
    }
}

#[test]
#[ignore = "needs virtual time"]
fn soak_fails_with_its_pages_and_the_finding_passes_after_a_fix() {
    let site = runner();
    site.write("test.sh", "exit 1");

    let soak = "soak no-faults --runs 1 --commit \"$(touch injected)\" -- sh test.sh";
    step(&site, &format!("INPUT_COMMAND='{soak}'"), "run").assert(1, &[]);
    assert!(!site.path("injected").exists());
    site.shell("cat output summary").assert(0, &["exit-code=1", "found a failure"]);

    let keep = "mv $(sed -n s/^results=//p output) kept && ls kept/junit.xml kept/soak/index.html";
    site.shell(keep).assert(0, &[]);

    site.write("test.sh", "exit 0");
    step(&site, "INPUT_COMMAND='run kept/soak'", "run").assert(0, &["passed"]);
}

#[test]
#[ignore = "needs virtual time"]
fn missing_virtual_time_is_an_error() {
    let site = runner();
    site.write("deny.py", include_str!("../files/deny.py"));

    let prefix = "INPUT_COMMAND='run no-faults -- true --backend real' python3 deny.py errno";
    step(&site, prefix, "run").assert(2, &["ptrace"]);
    let summary = fs::read_to_string(site.path("summary")).unwrap();
    assert!(summary.contains("seccomp") && summary.contains("pass --backend real"), "{summary}");
}

#[test]
#[ignore = "needs virtual time"]
fn unusable_commands_are_refused() {
    let site = runner();
    for (command, remedy) in [
        ("soak -s etcd", "--for"),
        ("run \"a", "quotes"),
        ("run --out=a", "output results"),
        ("up", "must begin"),
        // Regression: these passed.
        ("run -- true\nrun -- false", "one command"),
        ("run -- true && false", "one command"),
        ("run --help", "no test"),
    ] {
        step(&site, &format!("INPUT_COMMAND='{command}'"), "run").assert(2, &[remedy]);
    }
}
