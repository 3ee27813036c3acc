//! Shrinking, soaking and merging, through the program itself.
//!
//! Goal: a written scenario fails again from its file alone, findings are kept, and directories of
//! another version are refused.
//! Method: the unfenced protocol in one scenario that it cannot survive. The tests create the
//! directories that only merging needs.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use search::soak::{self, Finding};
use sim::system::store;

fn sim(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
    command.args(arguments).output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Creates the directory of a soak with findings in those seeds, each with its form if it was
/// shrunk.
fn soaked(dir: &Path, found: &[(u64, &str)]) {
    soaked_at("abc", dir, found);
}

fn soaked_at(commit: &str, dir: &Path, found: &[(u64, &str)]) {
    soak::open(dir).unwrap();
    for (seed, form) in found {
        let finding = Finding {
            scenario: "calm".to_owned(),
            variant: "epoch".to_owned(),
            seed: *seed,
            crash_point: None,
            disk_model: None,
            commit: commit.to_owned(),
            what: "linearizable".to_owned(),
            why: "because".to_owned(),
            form: (!form.is_empty()).then(|| (*form).to_owned()),
        };

        let of_seed = dir.join("found").join(finding.dir_name());
        fs::create_dir_all(&of_seed).unwrap();
        let finding = serde_json::to_string(&finding).unwrap();
        fs::write(of_seed.join("finding.json"), finding).unwrap();
    }
}

#[test]
fn merging_joins_failures_of_one_form() {
    let out = tempfile::tempdir().unwrap();
    let (one, two) = (out.path().join("one"), out.path().join("two"));
    soaked(&one, &[(1, "c0 set k0"), (2, "c0 get k0")]);
    soaked(&two, &[(9, "c0 set k0")]);
    let dirs = [one.to_str().unwrap(), two.to_str().unwrap()];

    assert_eq!(counts(&[&one, &two], None), [2, 1]);
    let kinds = soak::merge(&[one.clone(), two.clone()]).unwrap();
    assert_eq!(serde_json::json!(kinds[0].example)["form"], "c0 set k0");

    let table = sim(&["check", dirs[0], dirs[1]]);
    assert_eq!(
        text(&table.stdout).lines().count(),
        8,
        "the table, the outcome, and the path of the page"
    );
}

/// Merges the directories, and returns the number of findings of each kind. Writes the result to
/// `out`, if given.
fn counts(dirs: &[&Path], out: Option<&Path>) -> Vec<u64> {
    let mut arguments = vec!["check", "--json"];
    arguments.extend(dirs.iter().map(|dir| dir.to_str().unwrap()));
    if let Some(out) = out {
        arguments.extend(["--out", out.to_str().unwrap()]);
    }

    let merged = sim(&arguments);
    let stderr = text(&merged.stderr);
    let report: serde_json::Value = serde_json::from_slice(&merged.stdout).expect(&stderr);
    let cases = report["cases"].as_array().unwrap();
    let kinds = Vec::from_iter(cases.iter().filter(|case| case["outcome"] == "fail"));

    // These directories have no tallies, so without a finding they are inconclusive.
    assert_eq!(merged.status.code(), Some(if kinds.is_empty() { 3 } else { 1 }), "{stderr}");
    kinds.iter().map(|kind| kind["runs"].as_u64().unwrap()).collect()
}

#[test]
fn a_joined_dir_counts_each_run_once_and_can_be_joined_again() {
    let out = tempfile::tempdir().unwrap();
    let at = |name: &str| out.path().join(name);
    let (one, two, later) = (at("one"), at("two"), at("later"));
    soaked(&one, &[(1, "set"), (2, "set"), (3, "get"), (4, "")]);
    soaked(&two, &[(2, "set"), (4, "get"), (5, "set")]);

    // The same seed of another program version is another run.
    soaked_at("def", &later, &[(1, "set")]);
    let (joined, again) = (at("joined"), at("again"));
    // Seeds 1, 2 and 5 have one form; seeds 3 and 4 another, of which one soak has a shrunk
    // scenario.
    assert_eq!(counts(&[&one, &two], Some(&joined)), [3, 2]);
    assert_eq!(counts(&[&joined], None), [3, 2]);
    assert_eq!(counts(&[&joined, &later, &one], Some(&again)), [4, 2]);
    assert_eq!(counts(&[&again, &joined, &two, &again], None), [4, 2]);

    let names = fs::read_dir(again.join("found")).unwrap();
    assert_eq!(names.count(), 6);
}

#[test]
fn merging_writes_only_to_a_new_dir() {
    let out = tempfile::tempdir().unwrap();
    let (one, joined) = (out.path().join("one"), out.path().join("joined"));
    soaked(&one, &[]);
    assert_eq!(counts(&[&one], Some(&joined)), [0; 0]);
    assert!(joined.join("version.json").exists(), "nothing was found");

    let [from, into] = [&one, &joined].map(|path| path.to_str().unwrap());
    let taken = sim(&["check", from, "--out", into]);
    assert_eq!(taken.status.code(), Some(2));
    assert_eq!(
        text(&taken.stderr),
        format!(
            "error: {into} already exists, and the merged findings would mix with its contents; name a new directory with --out\n"
        )
    );

    // A damaged directory is refused as a whole, and no output directory is created.
    let nowhere = out.path().join("nowhere");
    let damaged = one.join("found/x/finding.json");
    fs::create_dir_all(damaged.parent().unwrap()).unwrap();
    fs::write(damaged, "{").unwrap();
    let refused = sim(&["check", from, "--out", nowhere.to_str().unwrap()]);
    assert_eq!(refused.status.code(), Some(2));
    assert_eq!(fs::read_dir(out.path()).unwrap().count(), 2, "{nowhere:?}");
}

#[test]
fn merging_refuses_dirs_of_other_versions() {
    let out = tempfile::tempdir().unwrap();
    let dir = out.path().join("old");
    soaked(&dir, &[(1, "c0 set k0")]);

    let refusal = |why: &str| {
        let refused = sim(&["check", dir.to_str().unwrap()]);
        let message = text(&refused.stderr);
        assert_eq!(refused.status.code(), Some(2), "{message}");
        assert_eq!(message.lines().count(), 1, "{message}");
        assert!(message.contains(why), "{message}");
    };

    let damaged = dir.join("found/calm-epoch-1-abc/finding.json");
    fs::write(damaged, "{").unwrap();
    refusal("finding.json: EOF while parsing");

    let version = dir.join("version.json");
    fs::write(&version, "{\"format\": 7, \"program\": \"9.9.9\"}").unwrap();
    refusal("was written by version 9.9.9 (format 7), and this is ");
    fs::remove_file(&version).unwrap();
    refusal("is not a soak directory: it has no version.json");
}

#[test]
fn script_round_trips_and_its_errors_are_one_line() {
    let file =
        |script: &str| format!("name = \"x\"\n[workload]\nduration = \"9s\"\nscript = {script}\n");
    let good = file(
        "[{ at = \"2s\", client = 1, get = \"k0\", level = \"quorum\" }, { at = \"1s\", client = 0, set = \"k15\" }]",
    );

    let scenario = store().parse("x", "x.toml", &good).unwrap().scenario;
    assert_eq!(scenario.workload.script[0].operation(), "set k15");
    assert_eq!(scenario.workload.min_ok(), 0);
    let again = store().parse("x", "x.toml", &scenario.to_toml()).unwrap().scenario;
    assert_eq!(scenario, again);

    for (script, why) in [
        ("[]", "script is 0 operations long; allowed: 1 to"),
        (
            "[{ at = \"9s\", client = 0, get = \"k0\" }]",
            "at is not before the end of the workload (9s)",
        ),
        ("[{ at = \"1s\", client = 8, get = \"k0\" }]", "client is 8; allowed: 0 to 7"),
        (
            "[{ at = \"1s\", client = 0, get = \"k16\" }]",
            "the key is \"k16\"; allowed: \"k0\" to \"k15\"",
        ),
        (
            "[{ at = \"1s\", client = 0 }]",
            "a step of the script needs exactly one of get, set, delete; it has none",
        ),
        (
            "[{ at = \"1s\", client = 0, set = \"k0\", level = \"lease\" }]",
            "level applies only to reads",
        ),
        (
            "[{ at = \"1s\", client = 0, get = \"k0\", level = \"best\" }]",
            "allowed: lease, quorum, local, replica",
        ),
        (
            "[{ at = \"1s\", client = 0, get = \"k0\" }]\nops_per_second = 1.0",
            "ops_per_second is not allowed with script",
        ),
    ] {
        let refused = store().parse("x", "x.toml", &file(script)).unwrap_err();
        let message = refused.to_string();
        assert!(message.contains(why) && !message.contains('\n'), "{message}");
        assert!(message.starts_with("x.toml:"), "{message}");
    }
}

#[test]
#[ignore = "long"]
fn a_shrunk_file_fails_by_itself() {
    let out = tempfile::tempdir().unwrap();
    let file = out.path().join("small.toml");
    let name = file.to_str().unwrap();
    let shrunk = sim(&["shrink", "pause-past-lease", "--out", name]);
    assert_eq!(shrunk.status.code(), Some(0), "{}", text(&shrunk.stderr));

    let small = store().load(&file).unwrap().scenario;
    let operations = small.workload.script.len();
    assert!((1..10).contains(&operations) && small.faults.len() <= 2, "{}", text(&shrunk.stdout));
    let seed = small.seed.unwrap().to_string();

    // The file expects the violation, so exit code 0 means that it occurred.
    let runs = out.path().join("runs");
    let runs = runs.to_str().unwrap();
    let again = sim(&["run", name, "--seed", &seed, "--fencing", "none", "--out", runs]);
    assert_eq!(again.status.code(), Some(0), "{}", text(&again.stderr));

    let timeline = sim(&["replay", name, "--around", "verdict"]);
    assert_eq!(timeline.status.code(), Some(0));
    let timeline = text(&timeline.stdout);
    assert!(timeline.contains("KNOWN FAILURE"), "{timeline}");
    assert!(timeline.contains("\n>>") && !timeline.contains('\u{1b}'), "{timeline}");

    for nothing in [
        &["shrink", "calm", "--seed", "1"][..],
        &["replay", "calm", "--seed", "1", "--around", "verdict"],
    ] {
        let refused = sim(nothing);
        assert_eq!(refused.status.code(), Some(2));
        assert_eq!(text(&refused.stderr).lines().count(), 1);
    }
}

#[test]
fn soak_keeps_failures_and_resumes_only_in_its_own_dir() {
    let out = tempfile::tempdir().unwrap();
    let file = out.path().join("broken.toml");
    let broken = "name = \"x\"\n[workload]\nduration = \"20s\"\nmin_ok = 0\n[[fault]]\nat = \"4s\"\npause = \"writer(0)\"\n\
                  for = \"4700ms\"\n[expect.none]\nlinearizable = \"holds\"\n";
    fs::write(&file, broken).unwrap();

    let dir = out.path().join("soak");
    let seed =
        &crate::suite::violating_seed(file.to_str().unwrap(), checker::Guarantee::Linearizable);
    let soak = |scenario: &str| {
        let flags =
            ["--fencing", "none", "--seed", seed, "--runs", "1", "--out", dir.to_str().unwrap()];
        sim(&[&["soak", scenario], &flags[..]].concat())
    };

    let soaked = soak(file.to_str().unwrap());
    assert_eq!(soaked.status.code(), Some(1), "{}", text(&soaked.stderr));
    let stdout = text(&soaked.stdout);
    assert!(stdout.starts_with(&format!("soak: seeds from {seed}, into")), "{stdout}");
    assert!(stdout.contains("\n1 run in 00:0"), "{stdout}");
    assert!(stdout.contains(&format!(" 1 found, seed {seed}\n")), "{stdout}");
    assert!(stdout.contains(&format!("kept in {}/found\n", dir.display())));

    let first = fs::read_dir(dir.join("found")).unwrap().next().unwrap();
    let first = first.unwrap().path();
    for file in ["scenario.toml", "shrunk.toml"] {
        assert!(store().load(&first.join(file)).unwrap().scenario.seed.is_some());
    }

    let merged = sim(&["check", dir.to_str().unwrap()]);
    assert_eq!(merged.status.code(), Some(1));

    fs::write(dir.join("version.json"), "{\"format\": 0, \"program\": \"0\"}").unwrap();
    let refused = soak("calm");
    assert_eq!(refused.status.code(), Some(2));
    assert_eq!(text(&refused.stdout), "");
    assert_eq!(text(&refused.stderr).lines().count(), 1);
}

/// The signal may arrive between two runs, during one, or during shrinking.
#[cfg(unix)]
#[test]
fn interrupted_soak_prints_its_summary() {
    use std::io::{BufRead, BufReader, Read};
    use std::process::Stdio;

    let unfenced = &["pause-past-lease", "--fencing", "none", "--keep", "violated"];
    for (signal, flags, code, found) in
        [("-INT", &["calm"][..], 0, "No failure was found"), ("-TERM", unfenced, 1, "kept in ")]
    {
        let out = tempfile::tempdir().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
        command.arg("soak").args(flags).args(["--seed", "1", "--out"]);
        command.arg(out.path()).stdout(Stdio::piped());
        let mut soak = command.spawn().unwrap();
        let mut printed = BufReader::new(soak.stdout.take().unwrap());

        let mut first = String::new();
        printed.read_line(&mut first).unwrap();
        assert!(first.starts_with("soak: seeds from 1"), "{first}");

        // A soak that is interrupted before its first run has ended is inconclusive.
        let has_result = || match code {
            0 => soak::tallies(out.path()).unwrap_or_default().iter().any(|tally| tally.runs > 0),
            _ => out.path().join("found").exists(),
        };
        while !has_result() {
            std::thread::yield_now();
        }

        let kill = format!("kill {signal} {}", soak.id());
        let sent = Command::new("sh").args(["-c", &kill]).status();
        assert!(sent.unwrap().success());

        let mut rest = String::new();
        printed.read_to_string(&mut rest).unwrap();
        assert_eq!(soak.wait().unwrap().code(), Some(code), "{rest}");
        let has_summary = rest.contains(" runs in 00:00:") || rest.contains("\n1 run in 00:00:");
        assert!(has_summary && rest.contains(found), "{rest}");
    }
}
