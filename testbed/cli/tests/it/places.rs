//! A run depends neither on where it is, nor on the day of its replay.
//!
//! `examples/places.py` shows the same for real programs, and in a container.

use std::fs;
use std::process::Command;

use crate::program::Site;

/// Prints all that could tell two places apart.
const SURVEY: &str = r#"exec > seen
env; id; pwd; umask; ulimit -s; date; command -v tool; ls -f files; cat /proc/mounts /etc/passwd
stat -c '%n %i %d %u %g' . files/* /bin/sh; stat -f -c %T .; realpath "$1"; cat /proc/self/maps
mkdir -p /tmp/unsearchable/a; chmod 600 /tmp/unsearchable; ls /tmp/unsearchable"#;

#[test]
#[ignore = "needs virtual time"]
fn programs_see_the_same_in_another_directory_and_as_another_user() {
    let site = Site::new();
    site.write("survey.sh", SURVEY);
    let script = |dir: &str, names: &str, surroundings: &str| {
        format!(
            "top=$PWD; mkdir -p {dir}/files {dir}/tools; cd {dir}; cp $top/survey.sh .
             (cd files; touch {names}); cp /bin/true tools/tool; PATH=$PWD/tools:$PATH; {surroundings}
             $top/bin/splitbrain run --seed 1 --out $PWD/runs --output seen -- sh survey.sh $PWD/files"
        )
    };

    site.shell(&script("a", "x y z", "export CI=true GOROOT_1_22=/opt/go")).assert(0, &[]);
    let other =
        "umask 077; ulimit -Ss 4000; export HOME=/ TZ=Asia/Tokyo LANG=de_DE PATH=$PATH:/opt";
    site.privileged_shell(&script("far/away/checkout", "z y x", other)).assert(0, &[]);
    site.privileged_shell("diff a/seen far/away/checkout/seen").assert(0, &[]);
}

/// Regression: a certificate that was made today was not yet valid.
#[test]
#[ignore = "needs virtual time"]
fn command_runs_later_today() {
    let run = "unset SPLITBRAIN_TODAY; now=$(date +%s); bin/splitbrain run --seed 1 -- sh -c \
               'ahead=$(($(date +%s) - $0)); test $ahead -ge 0 -a $ahead -le 86400' $now";
    Site::new().shell(run).assert(0, &[]);
}

#[test]
#[ignore = "needs virtual time"]
fn failure_replays_next_year() {
    let site = Site::new();
    site.write("test.sh", "test $(date +%Y) != 2030");
    let in_year =
        |year, line: &str| site.shell(&format!("SPLITBRAIN_TODAY={year}-05-06 bin/{line}"));

    in_year(2030, "splitbrain shrink --seed 1 --out bug -- sh test.sh").assert(0, &[]);
    let failed = in_year(2030, "splitbrain run --seed 1 -- sh test.sh");
    in_year(2031, "splitbrain replay --seed 1 -- sh test.sh").assert(1, &[]);

    fs::remove_dir_all(site.path("runs")).unwrap();
    in_year(2031, failed.after("replay: ")).assert(1, &[]);
    in_year(2031, "splitbrain replay bug").assert(1, &[]);
    in_year(2031, "splitbrain run bug --date today").assert(0, &[]);
    in_year(2031, "splitbrain run --seed 1 -- sh test.sh").assert(0, &[]);
}

#[test]
#[ignore = "needs virtual time"]
fn nodes_on_pipes_keep_their_date() {
    let site = Site::new();
    site.script("node.sh", "#!/bin/sh\ndate +%F >&2");
    assert!(site.line("test -w echo --seed 1 --bin ./node.sh").text.contains("2026-01-01"));
}

#[test]
#[ignore = "needs virtual time"]
fn diverged_replay_names_the_features_of_the_processor() {
    let site = Site::new();
    site.write("test.sh", "false");
    let failed = site.line("run --seed 1 -- sh test.sh");
    site.shell("sed -i 's/ sse2 / sse2 avx9000 /' runs/*/*/1/inputs.json").assert(0, &[]);
    assert!(!site.line(failed.after("replay: ")).text.contains("avx9000"));

    site.write("test.sh", "true");
    site.line(failed.after("replay: ")).assert(3, &["\"avx9000\""]);
}

#[test]
#[ignore = "nightly, needs Docker"]
fn failures_of_real_programs_replay_in_other_places() {
    let mut places = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/places.py"));
    assert!(places.arg(env!("CARGO_BIN_EXE_splitbrain")).status().unwrap().success());
}
