//! The table of verdicts, `tests/verdicts/table/`.
//!
//! Goal: a program gets the right verdict, and the same one from every command.
//! Method: tiny programs, each with some flaws and without any.

use std::{fs, thread};

use serde::Deserialize;
use serde_json::Value;

use crate::program::Site;

const DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/verdicts");

/// The commands that make the run of seed 1.
const COMMANDS: [&str; 3] = ["run --seed 1", "replay --seed 1", "soak --seed 1 --runs 1"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Table {
    #[serde(default)]
    case: Vec<Case>,
    #[serde(default)]
    script: Vec<Script>,
}

/// A row that is about the input of a command, or about the files that it leaves.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Script {
    /// A shell script, which has `splitbrain` in its `PATH`.
    run: String,
    exit: i32,
    /// Parts of its output.
    #[serde(default)]
    says: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Case {
    arguments: String,
    shrinks: Option<bool>,
    /// Whether only the nightly compares the commands.
    #[serde(default)]
    costly: bool,
    rows: Vec<Row>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Row {
    flaw: String,
    exit: i32,
    outcome: String,
    #[serde(default)]
    checks: Vec<String>,
}

/// The part of a report that the table states.
#[derive(Debug, Deserialize)]
struct Verdict {
    outcome: String,
    failed_checks: Vec<String>,
}

impl Table {
    fn read(name: &str) -> Self {
        toml::from_str(&fs::read_to_string(format!("{DIR}/table/{name}.toml")).unwrap()).unwrap()
    }
}

impl Case {
    /// Describes each verdict of `run` that differs from its row.
    fn differences_of_run(&self) -> Vec<String> {
        let line = format!("{} --json {}", COMMANDS[0], self.arguments);
        let difference = |row: &Row| {
            let site = Site::new();
            install(&site, &row.flaw);
            row.difference(&site, &line)
        };
        self.rows.iter().filter_map(difference).collect()
    }

    /// Describes each broken server that no longer fails once it has a restart policy, and a
    /// service beside it lists all failures as known.
    fn differences_with_excuses(&self) -> Vec<String> {
        let mut words = self.arguments.split(' ').skip_while(|word| *word != "--system");
        let Some(system) = words.nth(1).and_then(|name| name.split(':').next()) else {
            return Vec::new();
        };

        let difference = |row: &Row| {
            let site = Site::new();
            install(&site, &row.flaw);
            let text = fs::read_to_string(site.path(system)).unwrap();
            let policy = if text.contains("\nrestart =") { "" } else { "restart = 'always'\n" };
            site.write(
                system,
                &format!("{policy}services.bystander.system = './bystander.toml'\n{text}"),
            );

            let ended = site.line(&format!("{} {}", COMMANDS[0], self.arguments));
            (ended.code != 1).then(|| format!("{} {row:?}\n{}", self.arguments, ended.text))
        };
        self.rows.iter().filter(|row| row.exit == 1).filter_map(difference).collect()
    }

    /// Compares the commands, unless that is costly.
    fn usual_differences(&self) -> Vec<String> {
        if self.costly { self.differences_of_run() } else { self.differences() }
    }

    /// Describes each verdict of a command, or of a finding, that differs from its row.
    fn differences(&self) -> Vec<String> {
        let site = Site::new();
        let finding = site.path("finding");

        let mut differences = Vec::new();
        for row in &self.rows {
            install(&site, &row.flaw);
            for command in COMMANDS {
                // Only the first finding is used.
                let is_spare = finding.exists() || self.shrinks == Some(false);
                let flags = if is_spare && command.starts_with("soak") {
                    "--json --shrink 0"
                } else {
                    "--json"
                };
                let line = format!("{command} {flags} {}", self.arguments);
                differences.extend(row.difference(&site, &line));
            }

            if row.outcome == "fail" && !finding.exists() {
                fs::rename(site.path("runs/soak/found"), &finding).expect("the soak has a finding");
            }
            if finding.exists() {
                let difference = row.difference(&site, "run --json finding");
                differences.extend(difference.map(|text| format!("{}: {text}", self.arguments)));
            }

            // The next row must not be compared with the runs of another program.
            site.shell("rm -rf runs").assert(0, &[]);
        }
        differences
    }
}

impl Script {
    fn difference(&self) -> Option<String> {
        let site = Site::new();
        install(&site, "none");
        let ended = site.shell(&format!("PATH=$PWD/bin:$PATH\n{}", self.run));

        let agrees =
            ended.code == self.exit && self.says.iter().all(|part| ended.text.contains(part));
        (!agrees).then(|| {
            let Self { run, exit, says } = self;
            format!("{run}\n  expected {exit}, {says:?}\n  got {}\n{}", ended.code, ended.text)
        })
    }
}

impl Row {
    fn difference(&self, site: &Site, line: &str) -> Option<String> {
        let output = site.command(&Vec::from_iter(line.split(' '))).output().unwrap();
        let verdict = serde_json::from_slice::<Verdict>(&output.stdout);

        let agrees = output.status.code() == Some(self.exit)
            && verdict.as_ref().is_ok_and(|verdict| {
                verdict.outcome == self.outcome && verdict.failed_checks == self.checks
            });
        (!agrees).then(|| {
            let stderr = String::from_utf8_lossy(&output.stderr);
            format!("{line}\n  expected {self:?}\n  got {}, {verdict:?}\n{stderr}", output.status)
        })
    }
}

fn read(site: &Site, file: &str) -> Value {
    serde_json::from_slice(&fs::read(site.path(file)).unwrap()).unwrap()
}

/// Copies the files of the table, with a flaw in the programs.
pub(crate) fn install(site: &Site, flaw: &str) {
    let with_flaw = |line: &str| {
        if line.starts_with("FLAW") { line.replace("none", flaw) } else { line.to_owned() }
    };

    let entries = fs::read_dir(DIR).unwrap().map(Result::unwrap);
    for file in entries.filter(|entry| entry.path().is_file()) {
        let text = fs::read_to_string(file.path()).unwrap();
        let text = String::from_iter(text.split_inclusive('\n').map(with_flaw));
        site.script(file.file_name().to_str().unwrap(), &text);
    }
    site.write("node.py", include_str!("../../../../examples/nodes/node.py"));
    site.write("example_raft.py", include_str!("../../../../course/solutions/raft/raft.py"));
}

/// Tries all cases of one file of the table at once, and then its scripts.
fn assert_no_differences(name: &str, differences: fn(&Case) -> Vec<String>) {
    let table = Table::read(name);

    let mut differences: Vec<String> = thread::scope(|scope| {
        let cases =
            Vec::from_iter(table.case.iter().map(|case| scope.spawn(move || differences(case))));
        cases.into_iter().flat_map(|case| case.join().unwrap()).collect()
    });
    differences.extend(table.script.iter().filter_map(Script::difference));
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Makes a test of each file of the table, and one that shows that no file is left out.
macro_rules! table {
    ($($name:ident: $reason:literal,)*) => {
        const FILES: &[&str] = &[$(stringify!($name)),*];

        $(
            #[test]
            #[ignore = $reason]
            fn $name() {
                assert_no_differences(stringify!($name), Case::usual_differences);
            }
        )*
    };
}

// The short size tests the rules of excuses on saved records, and has other tests of secrets.
table! {
    excuses: "long, needs virtual time",
    files: "needs virtual time",
    histories: "needs virtual time",
    models: "long, needs virtual time",
    runs: "needs virtual time",
    secrets: "long, needs virtual time",
}

#[test]
fn every_file_of_the_table_has_a_test() {
    for file in fs::read_dir(format!("{DIR}/table")).unwrap() {
        let path = file.unwrap().path();
        assert!(FILES.iter().any(|name| path.file_stem().unwrap() == *name), "{path:?}");
    }
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn every_command_gives_the_verdict_of_the_table() {
    for name in FILES {
        assert_no_differences(name, Case::differences);
    }
}

/// Tries the broken servers of some cases with excuses that are not theirs.
fn assert_no_excuse_helps(is_chosen: fn(&Case) -> bool) {
    let cases = FILES.iter().flat_map(|name| Table::read(name).case).filter(is_chosen);
    let differences = Vec::from_iter(cases.flat_map(|case| case.differences_with_excuses()));
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
#[ignore = "long, needs virtual time"]
fn broken_server_fails_with_a_restart_policy_and_beside_known_failures() {
    assert_no_excuse_helps(|case| !case.costly);
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn every_broken_server_fails_with_a_restart_policy_and_beside_known_failures() {
    assert_no_excuse_helps(|case| case.costly);
}

/// Regression: the exit code was 2, and the report had no failure.
#[test]
#[ignore = "needs virtual time"]
fn later_error_hides_no_failure() {
    let site = Site::new();
    site.write("x.sh", "[ $SPLITBRAIN_SEED = 1 ] && exit 1; exit 127");
    for command in ["run --runs 2", "soak --seed 1 --runs 2"] {
        site.line(&format!("{command} no-faults -j 1 -- sh x.sh")).fails(&["exit_code"], &[]);
    }
}

/// Regression: the replay of a failure in real time passed, since it was another run.
#[test]
#[ignore = "needs virtual time"]
fn replay_of_a_run_in_real_time_is_no_pass() {
    let site = Site::new();
    site.line("run no-faults --backend plain -- false").fails(&["exit_code"], &[]);
    site.line("replay runs/plain/no-faults.command/false/1 -- true").assert(3, &[]);
}

/// Regression: a soak passed in all these cases.
#[test]
#[ignore = "nightly, needs virtual time"]
fn soak_weighs_its_seeds_as_run_does() {
    let site = Site::new();
    let both = |last: u64, rest: &str| {
        [format!("run --runs {last} {rest}"), format!("soak --seed 1 --runs {last} {rest}")]
    };

    site.write("saved.toml", "name = 'x'\nseed = 1\norigin = 'shrunk'");
    for (last, code) in [(1, 3), (2, 0)] {
        for line in both(last, "saved.toml -- true") {
            site.line(&line).assert(code, &[]);
        }
    }

    site.write("known.toml", "name = 'x'\nexpect.exit_code = 'violated'");
    for line in both(100, "known.toml -- true") {
        site.line(&line).fails(&["exit_code"], &[]);
    }

    for start in [1, 51] {
        site.line(&format!("soak known.toml --seed {start} --runs 50 --out {start} -- true"))
            .assert(0, &[]);
    }
    site.line("check 1 51").fails(&["exit_code"], &[]);

    // The failure of a finding counts, although its scenario allows it.
    install(&site, "never-syncs");
    site.line("soak known-loss.toml --seed 1 --runs 1 --keep violated --out kept --bin ./store.py")
        .assert(1, &[]);
    site.shell("mv kept/found/* bug").assert(0, &[]);
    assert_eq!(read(&site, "bug/verdict.json")["outcome"], "fail");
    for line in both(1, "bug/scenario.toml --bin ./store.py") {
        site.line(&line).fails(&["no_lost_write"], &[]);
    }
}

/// Regression: the exit code was 2.
#[test]
#[ignore = "needs virtual time"]
fn lost_output_hides_no_failure() {
    let site = Site::new();
    for command in COMMANDS {
        let line = format!("{command} no-faults --junit /dev/full --");
        site.line(&format!("{line} true")).assert(2, &[]);
        site.line(&format!("{line} false")).fails(&["exit_code"], &[]);
    }

    site.shell("bin/splitbrain run no-faults -- false >/dev/full").assert(1, &[]);
    site.shell("bin/splitbrain run no-faults --junit /dev/full -- false 2>/dev/full")
        .assert(1, &[]);
    site.shell("bin/splitbrain run no-such-scenario 2>/dev/full").assert(2, &[]);
    site.shell("mkdir blocked; touch blocked/no-faults.command").assert(0, &[]);
    site.line("run no-faults --out blocked -- false").fails(&["exit_code"], &[]);
}

/// Regression: the index, or the page of the run, still showed a pass.
#[test]
#[ignore = "needs virtual time"]
fn pages_have_the_outcome_of_their_command() {
    let site = Site::new();
    let in_index = |row: usize| read(&site, "runs/matrix.json")["rows"][row].take();
    site.write("saved.toml", "name = 'x'\nseed = 1\norigin = 'shrunk'");

    site.write("x.sh", "exit 0");
    site.line("run saved.toml -- sh x.sh").assert(3, &[]);
    let verdict = format!("runs/{}/1/verdict.json", in_index(0)["dir"].as_str().unwrap());
    assert_eq!(read(&site, &verdict)["outcome"], "inconclusive");

    site.write("x.sh", "exit 127");
    site.line("run saved.toml -- sh x.sh").assert(2, &[]);
    assert_eq!(in_index(0)["outcome"], "error");

    site.write("x.sh", "exit 1");
    site.line("shrink saved.toml --out bug -- sh x.sh").assert(0, &[]);
    site.line("run bug").fails(&["exit_code"], &[]);
    assert_eq!(in_index(1)["outcome"], "fail");

    // The printed command keeps the flags, which may be the fix.
    let replay = site.line("replay bug -- true");
    site.line(replay.after("To test a fix: ")).assert(0, &[]);
    assert_eq!(in_index(1)["outcome"], "pass");
}
