//! The project of the course.
//!
//! Goal: a starter has no points, a failure leads to a run that repeats, and shortcuts earn
//! nothing. `project/traps.rs` scores the solutions and their typical mistakes.

mod traps;

use std::fs;
use std::path::Path;

use crate::program::Site;

const SOLUTIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../course/solutions");

/// A site whose directory is a new project.
fn started_in(language: &str) -> Site {
    let site = Site::new();
    site.line(&format!("project start new --language {language}")).assert(0, &["stages/README.md"]);
    for entry in fs::read_dir(site.path("new")).unwrap().map(Result::unwrap) {
        fs::rename(entry.path(), site.path("").join(entry.file_name())).unwrap();
    }
    site
}

/// A new project in Python.
fn started() -> Site {
    let site = started_in("python");
    use_system_python(&site);
    site
}

/// The wrapper of a version manager takes longer than most runs.
fn use_system_python(site: &Site) {
    if Path::new("/usr/bin/python3").exists() {
        replace(site, "project.toml", "python3", "/usr/bin/python3");
    }
}

/// A started project with the solutions in it.
fn solved() -> Site {
    let site = started();
    copy_sources(Path::new(SOLUTIONS), &site);
    replace(&site, "project.toml", "store.py", "stage{stage}.py");
    site
}

/// Copies the files of a directory, except its `project.toml`.
fn copy_sources(dir: &Path, site: &Site) {
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        if entry.file_name() != "project.toml"
            && let Ok(text) = fs::read_to_string(entry.path())
        {
            site.write(entry.file_name().to_str().unwrap(), &text);
        }
    }
}

fn replace(site: &Site, file: &str, find: &str, by: &str) {
    let text = fs::read_to_string(site.path(file)).unwrap();
    assert_eq!(text.matches(find).count(), 1, "{file}: {find}");
    site.write(file, &text.replace(find, by));
}

#[test]
#[ignore = "long, needs virtual time"]
fn a_failure_comes_with_a_small_run_that_repeats() {
    let site = solved();
    replace(&site, "stage2.py", "self.file.flush()", "pass");
    // The score does not come from these copies.
    fs::remove_dir_all(site.path("stages")).unwrap();

    let ended = site.line("project score 2 --part one-restart --shrink-for 3s");
    ended.assert(1, &["0/15", "Reduced from", "is violated"]);
    assert!(site.path(ended.after("report: ")).is_file());
    site.line(ended.after("replay: splitbrain ")).fails(&["no_lost_write"], &["VIOLATED"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn the_starter_runs_and_has_no_points() {
    assert_first_score_says_what_to_do(&started());
}

#[test]
#[ignore = "nightly, needs Go and Node.js and Java"]
fn the_starter_in_go_runs_and_has_no_points() {
    assert_first_score_says_what_to_do(&started_in("go"));
}

fn assert_first_score_says_what_to_do(site: &Site) {
    let ended = site.line("project score 1");
    ended.assert(1, &["  0/100", "not written yet", "Next: ", "stages/1/README.md"]);
    assert!(!ended.text.contains("replay:") && !ended.text.contains("looks for"), "{}", ended.text);
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn a_store_without_replicas_passes_only_without_faults() {
    let site = solved();
    replace(&site, "project.toml", "stage{stage}.py", "central.py");
    for (stage, total) in [(3, " 10/100"), (4, "  7/100"), (5, "  0/100")] {
        site.line(&format!("project score {stage}"))
            .assert(1, &[total, "no write was acknowledged from"]);
    }
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn shortcuts_have_no_points() {
    let site = solved();
    let score = "project score 3 --part break";
    site.line(score).assert(0, &["20/20"]);

    replace(&site, "break.toml", "partition = { isolate = \"leader\" }", "kill = \"all\"");
    site.line(score).assert(1, &["no faults but"]);

    replace(
        &site,
        "break.toml",
        "kill = \"all\"",
        "partition = { isolate = \"leader\" }\nfor = \"1ms\"",
    );
    site.line(score).assert(1, &["no run of break.toml violates"]);

    replace(&site, "project.toml", "{stage}.py", "1.py");
    replace(&site, "break.toml", "leader", "any");
    site.line(score).assert(1, &["without its partitions, too"]);

    replace(&site, "stage1.py", "self.data = {}", "self.node.send('lin-kv', type='read', key=0)");
    site.line("project score 1").assert(1, &["  0/100", "no services"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn elections_alone_earn_the_first_milestone() {
    let site = solved();
    let refusal = "self.node.reply(request, **error(11, 'not yet'))";
    let submission =
        "self.submit(operation_of(request), lambda body: self.node.reply(request, **body))";
    replace(&site, "stage4.py", submission, refusal);
    let score = "project score 4 --milestone elections --shrink-for 0s";
    site.line(score).assert(0, &["10/10", "Next: milestone 2, log"]);

    replace(&site, "stage4.py", "> self.deadline:", "> self.deadline and not self.leader:");
    site.line(score).assert(1, &["election_limit is violated"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn a_store_that_hides_its_leader_does_not_escape_the_faults() {
    let site = solved();
    replace(&site, "stage4.py", "self.node.report(\"leader\", self.term)", "pass");

    let ended = site.line("project score 4 --part stale-reads");
    ended.assert(1, &["0/2", "no node has reported that it leads"]);
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn a_search_ends_with_a_run_that_repeats() {
    let site = solved();
    replace(
        &site,
        "stage5.py",
        "self.journal.append({\"index\": index, \"entries\": entries})",
        "pass",
    );

    let ended = site.line("project score 5 --part search-three --shrink-for 0s");
    ended.assert(1, &["0/12"]);
    assert!(site.path(ended.after("report: ")).is_file());
    site.line(ended.after("replay: splitbrain ")).assert(1, &[]);
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn a_node_that_floods_ends_the_stage_and_gets_its_messages() {
    let site = solved();
    replace(&site, "stage4.py", "self.node.every(HEARTBEAT,", "self.node.every(0.0001,");

    let ended = site.line("project score 4");
    ended.assert(1, &["  0/100", "messages a second", "not run: it counts when elections passes"]);
    assert!(!ended.text.contains("looks for"), "{}", ended.text);
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn a_node_that_computes_ends_the_stage_and_gets_its_stack() {
    for (work, reason) in
        [("sum(range(10**7))", "exceeds its budget"), ("sum(range(10**15))", "is in a loop")]
    {
        let mut site = solved();
        site.gdb = "gdb";
        let request = "self.node.reply(request, **apply";
        replace(&site, "stage1.py", request, &format!("{work}; {request}"));

        let ended = site.line("project score 1 --part many-clients,zero-values");
        ended.assert(1, &[reason, "not run"]);
        assert!(site.path(ended.after("stacks: ")).is_file());
    }
}

#[test]
#[ignore = "long, needs virtual time"]
fn a_stage_that_runs_out_of_time_has_no_score() {
    let site = solved();
    site.line("project score 4 --time-limit 1s").assert(3, &["No score"]);
    assert!(!site.path("runs/stage-4/score.json").exists());
}

#[test]
fn wrong_commands_say_what_to_do() {
    let site = Site::new();
    site.line("project score 1").explains(2, &[]);
    site.line("project start a --language other").assert(0, &[]);
    site.line("project start b --language rust").assert(0, &[]);
    site.line("project start --language rust").explains(2, &[]);
    site.line("project score 7").explains(2, &[]);
    site.line("project score 1 --milestone 9").explains(2, &[]);
    site.line("project score 1 --part x").explains(2, &[]);
}
