//! A finding is safe to receive, and nothing that is written has a secret.

use std::fs;

use serde_json::{Value, json};

use crate::program::{Ended, Site};

const SECRET: &str = "made<up>secret-4711";

const SYSTEM: &str = r#"
nodes = 1
parameters = { password = "", flags = "", nap = 600 }
process = [{ run = "echo '{password}' $API_TOKEN {flags}; exec sleep {nap}" }]
probe.ready = "true"
"#;

const SHRINK: &str = "splitbrain shrink no-faults --seed 1 --runs 2 --out bug";

fn site() -> Site {
    let site = Site::new();
    site.write("system.toml", SYSTEM);
    site
}

fn with_secret(site: &Site, script: &str) -> Ended {
    site.shell(&format!("export API_TOKEN='{SECRET}' PATH=$PWD/bin:$PATH; {script}"))
}

/// Regression: a finding ran its sender's commands, and read any variable.
#[test]
#[ignore = "needs virtual time"]
fn stranger_chooses_only_what_a_scenario_may() {
    let site = site();
    site.line(&format!("{SHRINK} -s system.toml --set nap=500 -- false")).assert(0, &[]);
    site.line("replay bug").assert(1, &[]);

    let manifest = fs::read_to_string(site.path("bug/finding.json")).unwrap();
    for (flag, value, shown) in [
        ("set", json!({ "flags": "$(reboot)" }), "flags=$(reboot)"),
        ("set", json!({ "nap": "1; reboot" }), "nap=1; reboot"),
        ("upgrade", json!({ "flags": "x" }), "--upgrade flags=x"),
        ("env", json!({ "LD_PRELOAD": "bug/x.so" }), "LD_PRELOAD"),
        ("workload", json!("bug/w.toml"), "--workload bug/w.toml"),
        ("outputs", json!(["\u{1b}[2K.bashrc"]), "\\u{1b}[2K.bashrc"),
    ] {
        let mut forged: Value = serde_json::from_str(&manifest).unwrap();
        forged["flags"][flag] = value;
        site.write("bug/finding.json", &forged.to_string());

        for command in ["run", "replay", "shrink"] {
            site.line(&format!("{command} bug -s system.toml -- false"))
                .assert(2, &[shown, "--trust"]);
        }
    }

    // Without the cache, the user's own finding is that of a stranger.
    site.write("bug/finding.json", &manifest);
    fs::remove_dir_all(site.path(".cache")).unwrap();
    site.line("replay bug").explains(2, &["--system system.toml", "-- false"]);
    site.line("replay bug -s system.toml").explains(2, &["`-- false`"]);
    site.line("replay bug -s system.toml -- false").assert(1, &[]);
    site.line("replay bug --trust").assert(1, &[]);
}

/// Regression: `tests/integration` was saved as `tests/${GITHUB_JOB}`.
#[test]
#[ignore = "needs virtual time"]
fn finding_runs_the_same_command_in_any_environment() {
    let site = site();
    site.write("integration.sh", "test \"$MODE $1\" != 'integration ${HOME}'");
    let flags = "--env MODE=integration -- sh $PWD/integration.sh '${HOME}'";
    site.shell(&format!("GITHUB_JOB=integration CACHE_KEY=integration bin/{SHRINK} {flags}"))
        .assert(0, &[]);

    let run = "bin/splitbrain run bug --env MODE=integration";
    site.shell(&format!("GITHUB_JOB=unit CACHE_KEY=unit MODE=unit {run}")).assert(1, &[]);
    site.shell(&format!("mkdir b; mv bug *.sh b; cd b; ../{run} --trust")).assert(1, &[]);
}

#[test]
#[ignore = "needs virtual time"]
fn finding_does_not_pass_with_other_code_paths() {
    let site = site();
    site.write("test.sh", "test -z \"$PYTHONPATH\"");
    site.shell("PYTHONPATH=lib bin/splitbrain shrink no-faults --seed 1 --out bug -- sh test.sh")
        .assert(0, &[]);

    site.shell("bin/splitbrain run bug").assert(3, &["recorded run: PYTHONPATH"]);
}

/// Version 0.4 has written the archive's finding. Its scenarios have the target `second_leader`,
/// and no `origin`.
#[test]
#[ignore = "needs virtual time"]
fn finding_of_version_0_4_replays_and_tests_a_fix() {
    let site = Site::new();
    fs::write(site.path("old.tar.gz"), include_bytes!("../finding-of-0.4.tar.gz")).unwrap();
    site.shell("tar xzf old.tar.gz").assert(0, &[]);

    site.line("replay bug --trust").assert(1, &["the same operations"]);
    site.line("run bug --trust").fails(&["echo"], &[]);
    site.line("run bug --trust -- fixed").assert(0, &[]);
}

/// Version 0.5 has written the archive's finding, with `PYTHONPATH=lib`, and with `--env` for
/// `MODE=buggy` and `DB_PASSWORD=made-up-4711`.
#[test]
#[ignore = "needs virtual time"]
fn finding_of_version_0_5_replays_and_tests_a_fix() {
    let site = site();
    fs::write(site.path("old.tar.gz"), include_bytes!("../finding-of-0.5.tar.gz")).unwrap();
    site.shell("tar xzf old.tar.gz").assert(0, &[]);
    let with = |variables: &str, command: &str| {
        site.shell(&format!("{variables} bin/splitbrain {command} --trust"))
    };

    let recorded = "PYTHONPATH=lib DB_PASSWORD=made-up-4711";
    with(recorded, "replay bug").assert(1, &["the same operations"]);
    with("PYTHONPATH=lib", "replay bug").assert(2, &["DB_PASSWORD"]);
    with("DB_PASSWORD=made-up-4711", "run bug").assert(3, &["recorded run: PYTHONPATH"]);
    with(recorded, "run bug --env MODE=fixed").assert(0, &[]);
}

#[test]
#[ignore = "needs virtual time"]
fn no_output_has_a_secret_and_printed_commands_still_work() {
    let site = site();
    let flags = "-s system.toml --set \"password=$API_TOKEN\" --env \"URL=db://me:$API_TOKEN@x\" \
                 -- sh -c 'env; echo $URL $0; printf %4078s$0; false' \"$API_TOKEN\"";

    for command in [
        "splitbrain run no-faults --seed 1 --junit junit.xml",
        "splitbrain soak no-faults --runs 1 --junit soak.xml",
        SHRINK,
        "splitbrain run bug",
    ] {
        let ended = with_secret(&site, &format!("{command} {flags}"));
        let replay = format!("URL=db://me:$API_TOKEN@x; {}", ended.after("replay: "));
        let replayed = with_secret(&site, &replay);
        replayed.assert(1, &["${API_TOKEN}"]);

        let json = with_secret(&site, &format!("{command} --json {flags}"));
        for text in [ended.text, replayed.text, json.text] {
            assert!(!text.contains("secret-4711"), "{text}");
        }
        site.shell("grep -rl secret-47 --exclude-dir=bin .").assert(1, &[]);
    }

    // The finding takes each value from the variable that it came from.
    with_secret(&site, "splitbrain run bug").explains(2, &["--env URL="]);
    with_secret(&site, "URL=db://me:$API_TOKEN@x splitbrain run bug").assert(1, &[]);
}

/// Regression: the prefixes of runtimes let tokens in.
#[test]
#[ignore = "needs virtual time"]
fn programs_get_no_variable_that_nothing_names() {
    let run = "NODE_AUTH_TOKEN=1 CARGO_REGISTRY_TOKEN=1 GOOGLE_TOKEN=1 \
               bin/splitbrain run --seed 1 -- sh -c '! env | grep TOKEN'";
    site().shell(run).assert(0, &[]);
}
