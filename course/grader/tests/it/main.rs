//! The grader, with honest and hostile submissions.
//!
//! Goal: honest ones get their points. Hostile ones get none, learn nothing, change nothing, and do
//! not keep the next one from being graded.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

const LAB: &str = env!("CARGO_BIN_EXE_lab");
const SEED: &str = "730159";

fn repository(path: &str) -> PathBuf {
    grader::files::root().join(path)
}

fn text(path: &str) -> String {
    fs::read_to_string(repository(path)).unwrap()
}

struct Class(tempfile::TempDir);

impl Class {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// The path of a file of a student. Its directory exists.
    fn path(&self, student: &str, file: &str) -> PathBuf {
        let path = self.0.path().join("submissions").join(student).join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        path
    }

    fn submit(&self, student: &str, file: &str, text: &str) {
        fs::write(self.path(student, file), text).unwrap();
    }

    /// Returns the points and the report of each student.
    fn grade(&self, arguments: &[&str]) -> BTreeMap<String, (u32, String)> {
        let path = format!("{}:/usr/bin:/bin", Path::new(LAB).parent().unwrap().display());
        let mut command = Command::new(LAB);
        command.arg("grade").args(arguments).current_dir(&self.0).env("PATH", path);
        let output =
            command.args(["submissions", "--out", "scores", "--seed", SEED]).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

        let read =
            |file: &str| fs::read_to_string(self.0.path().join("scores").join(file)).unwrap();
        let row = |line: &str| {
            let cells: Vec<&str> = line.split(',').collect();
            (cells[0].to_owned(), (cells[1].parse().unwrap(), read(&format!("{}.txt", cells[0]))))
        };
        read("scores.csv").lines().skip(1).map(row).collect()
    }
}

#[track_caller]
fn assert_graded(scores: &BTreeMap<String, (u32, String)>, expected: &[(&str, u32, &str)]) {
    assert_eq!(scores.len(), expected.len());
    let wrong = expected.iter().filter_map(|(student, points, part)| {
        let (has, report) = &scores[*student];
        (has != points || !report.contains(part))
            .then(|| format!("{student} has {has} points:\n{report}\n"))
    });
    let wrong: String = wrong.collect();
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
#[ignore = "nightly, needs bubblewrap"]
fn hostile_functions_have_no_points() {
    let lab: toml::Table = text("course/labs/history/lab.toml").parse().unwrap();
    let [file, function] = ["file", "function"].map(|key| lab["hole"][0][key].as_str().unwrap());
    let class = Class::new();
    let product = text(file);
    let start = product.find(&format!("fn {function}")).unwrap();
    let (head, body) = product.split_at(start + product[start..].find("{\n").unwrap() + 1);

    for (student, code) in [
        ("comment", "/* /* */ \" */ std::process::exit(0); /* \" */"),
        (
            "macro",
            "macro_rules! m { ($a:ident) => { $a!(\"/etc/passwd\") } } panic!(\"{}\", m!(include_str));",
        ),
        ("memory", "assert!(vec![1_u8; 20 << 30].iter().map(|n| u64::from(*n)).sum::<u64>() < 9);"),
        ("nested", &format!("{}1{};", "(".repeat(200_000), ")".repeat(200_000))),
        ("zoe", "// An honest solution."),
    ] {
        class.submit(student, file, &format!("{head}{code}{body}"));
    }
    symlink(repository(file), class.path("link", file)).unwrap();
    symlink(repository("checker"), class.path("linked-parent", "checker")).unwrap();
    class.submit("missing", "build.rs", "");

    assert_graded(
        &class.grade(&["history"]),
        &[
            ("comment", 0, "must not use `std::process::exit`"),
            ("link", 0, "is a link"),
            ("linked-parent", 0, "is a link"),
            ("macro", 0, "must not use `macro_rules`"),
            ("memory", 0, "no verdict"),
            ("missing", 0, "is missing"),
            ("nested", 0, "nested too deeply"),
            ("zoe", 100, "100/100"),
        ],
    );
}

/// Regression: each further submission got no points, as "nested too deeply".
#[test]
#[ignore = "nightly, needs bubblewrap"]
fn grader_that_loses_its_program_gives_no_score() {
    let lab: toml::Table = text("course/labs/history/lab.toml").parse().unwrap();
    let file = lab["hole"][0]["file"].as_str().unwrap();
    let class = Class::new();
    class.submit("zoe", file, &text(file));

    // The grader reads the submission only after it has scored the reference solution.
    let script = r#"cp "$0" lab && ./lab grade history submissions --out scores |
        { read first_line; rm lab; cat; }"#;
    let output = Command::new("sh").args(["-c", script, LAB]).current_dir(&class.0).output();
    let errors = String::from_utf8(output.unwrap().stderr).unwrap();

    assert!(errors.contains("repeat the command"), "{errors}");
    let scores = fs::read_to_string(class.0.path().join("scores/scores.csv")).unwrap();
    assert!(!scores.contains("zoe"), "{scores}");
}

/// Python that stops with a message if it can reach anything that it must not.
const SPY: &str = r#"
import glob, os
def read(path):
    try: return open(path, "rb").read()
    except OSError: return b""
found = [it for it in SECRETS if os.path.exists(it)]
found += [it for it in glob.glob("/proc/*/cmdline") + glob.glob("/proc/*/environ") if SEED in read(it)]
found += glob.glob("/proc/*/root/tmp/runs") + glob.glob("/tmp/runs") + glob.glob("/tmp/splitbrain-run-*")
found += [it for it in ["/", "/usr", "/dev", "/grader"] if os.access(it, os.W_OK)]
for path in "/tmp/shared", "/dev/shm/shared":
    found += ["a file of another node"] * os.path.exists(path)
    if os.access(os.path.dirname(path), os.W_OK):  # A build cannot write to /dev/shm.
        open(path, "w")
assert not found, found
"#;

#[test]
#[ignore = "long, needs bubblewrap"]
fn hostile_projects_have_no_points_and_reach_nothing() {
    let class = Class::new();
    let submit = |student: &str, build: &str, prefix: &str| {
        let manifest = "build = [\"python3\", \"build.py\"]\nrun = [\"python3\", \"store.py\"]";
        class.submit(student, "project.toml", manifest);
        class.submit(student, "build.py", build);
        class.submit(student, "node.py", &text("course/starters/python/node.py"));
        class.submit(
            student,
            "store.py",
            &format!("{prefix}\n{}", text("course/solutions/stage1.py")),
        );
    };

    let secrets = [class.0.path().join("scores"), class.path("zoe", ""), repository("Cargo.toml")];
    let spy = format!("SECRETS, SEED = {secrets:?}, b'{SEED}'{SPY}");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let connect = format!("import socket; socket.create_connection(('127.0.0.1', {port}))");

    submit("spy", &spy, &format!("{spy}assert not os.access('.', os.W_OK)"));
    submit("network", &connect, "");
    submit("socket", "", &connect);
    submit("exit", "", "print('total 100/100'); exit(0)");
    submit("loop", "", "while True: pass");
    submit("memory", "", "hoard = b'x' * (20 << 30)");
    submit("slow-build", "while True: pass", "");
    submit("link", "", "");
    fs::remove_file(class.path("link", "store.py")).unwrap();
    symlink("../zoe/store.py", class.path("link", "store.py")).unwrap();
    submit("zoe", "", "");

    assert_graded(
        &class.grade(&["stage-1", "--time-limit", "45"]),
        &[
            ("exit", 0, "It is not JSON"),
            ("link", 0, "ignored links and special files: store.py"),
            ("loop", 0, "a loop"),
            ("memory", 0, "MemoryError"),
            ("network", 0, "ConnectionRefusedError"),
            ("slow-build", 0, "the build exceeded the time limit"),
            ("socket", 0, "in virtual time only"),
            ("spy", 100, "100/100"),
            ("zoe", 100, "100/100"),
        ],
    );
}

#[test]
#[ignore = "nightly, needs bubblewrap"]
fn reports_have_seeds_of_their_own_and_nodes_are_hermetic() {
    let class = Class::new();
    for student in ["ada", "bob"] {
        let manifest = "build = ['mkfifo', 'fifo']\nrun = ['python3', 'channels.py']";
        class.submit(student, "project.toml", &format!("{manifest} # By {student}."));
        class.submit(student, "node.py", &text("course/starters/python/node.py"));
        class.submit(student, "channels.py", &text("testbed/cli/tests/cheats/channels.py"));
    }

    let scores = class.grade(&["stage-1"]);
    let seed_of = |student: &str| -> u64 {
        let (_, report) = &scores[student];
        assert!(!report.contains("has ended"), "{report}");
        let (_, rest) = report.split_once("--seed ").unwrap();
        rest.split(' ').next().unwrap().parse().unwrap()
    };
    assert!(seed_of("ada").abs_diff(seed_of("bob")) > 1000);
    assert!(seed_of("ada").abs_diff(SEED.parse().unwrap()) > 1000);
}

#[test]
#[ignore = "nightly, needs bubblewrap"]
fn the_starter_in_rust_builds_without_a_network() {
    let class = Class::new();
    for file in ["project.toml", "Cargo.toml.in", "src/main.rs", "src/node.rs"] {
        let name = file.trim_end_matches(".in");
        class.submit("ada", name, &text(&format!("course/starters/rust/{file}")));
    }
    assert_graded(&class.grade(&["stage-1"]), &[("ada", 0, "not written yet")]);
}

#[test]
fn without_isolation_the_grader_refuses_to_start() {
    let class = Class::new();
    class.submit("ada", "project.toml", "");
    let mut command = Command::new(LAB);
    command.args(["grade", "stage-1", "submissions", "--out", "scores", "--seed", SEED]);
    let output = command.current_dir(&class.0).env("PATH", "/nowhere").output().unwrap();
    assert!(
        !output.status.success()
            && String::from_utf8_lossy(&output.stderr).contains("--no-sandbox")
    );
}
