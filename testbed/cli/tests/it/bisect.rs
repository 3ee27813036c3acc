//! `replay --bisect`.
//!
//! Goal: the rise lies at the step that dooms a run, and not at its symptom.
//! Method: a server of one line of shell, which logs that step and exits a while later.

use std::fs;

use crate::program::{Ended, Site};

const SYSTEM: &str = r#"
nodes = 1
probe.ready = "sleep 0.1"
client.operations = ["echo"]
client.run = """sed -u 's/"type":"\\([a-z]*\\)"/"type":"\\1_ok"/'"""
"#;

const SCENARIO: &str = "name = 'short'\n[workload]\nkind = 'echo'\nduration = '4s'\nclients = 1\n\
                        ops_per_second = 3\nmin_ok = 0\nrecovery_timeout = '1s'\n";

const DOOM: &str = "{ echo doomed; sleep 1; exit 1; }; exec sleep 600";
const REPLAY: &str = "replay short.toml --system mine.toml";

fn site(server: &str, faults: &str) -> Site {
    let site = Site::new();
    site.write("mine.toml", &format!("{SYSTEM}[[process]]\nrun = '{server}'"));
    site.write("short.toml", &format!("{SCENARIO}{faults}"));
    site
}

/// The line of the events at the rise that has this text.
#[track_caller]
fn event<'a>(ended: &'a Ended, text: &str) -> &'a str {
    let mut events = ended.text.lines().skip_while(|line| !line.contains("became inevitable"));
    events.find(|line| line.contains(text)).unwrap_or_else(|| panic!("{}", ended.text))
}

/// The length of the last rise, in seconds.
fn length_of_rise(ended: &Ended) -> f64 {
    let words = ended.after("became inevitable between ").split(' ');
    let times: Vec<f64> = words.filter_map(|word| word.parse().ok()).collect();
    times[1] - times[0]
}

#[test]
#[ignore = "needs virtual time"]
fn rise_is_at_the_unlucky_draw_for_any_number_of_jobs() {
    let site =
        site(&format!("sleep 1.5; [ $(od -An -N1 -tu1 /dev/urandom) -lt 16 ] && {DOOM}"), "");
    let seed_with = |code| {
        (1..300).find(|seed| site.line(&format!("{REPLAY} --seed {seed}")).code == code).unwrap()
    };
    let passing = site.line(&format!("{REPLAY} --bisect --seed {}", seed_with(0)));
    passing.explains(2, &[]);

    let failing = seed_with(1);
    let saved = |jobs: u32| {
        let flags = format!("--without nothing --jobs {jobs}");
        let ended = site.line(&format!("{REPLAY} --bisect --seed {failing} {flags}"));
        ended.fails(&["node_stopped"], &[]);
        event(&ended, "doomed");
        assert!(length_of_rise(&ended) < 0.5, "{}", ended.text);

        let page = site.path(ended.after("Report: "));
        assert!(fs::read_to_string(&page).unwrap().contains(r#"id="chances""#));
        fs::read_to_string(page.with_file_name("bisection.json")).unwrap()
    };
    assert_eq!(saved(1), saved(3));
}

#[test]
#[ignore = "needs virtual time"]
fn scenario_that_always_fails_has_its_rise_at_the_fault_that_matters() {
    let faults = "[[fault]]\nat = '500ms'\npause = 'all'\nfor = '100ms'\n\
                  [[fault]]\nat = '1500ms'\nkill = 'all'\nfor = '300ms'\n";
    let site = site(&format!("mkdir {{dir}}/data/lock || {DOOM}"), faults);

    let ended = site.line(&format!("{REPLAY} --bisect --seed 1"));
    ended.fails(&["node_stopped"], &["forks failed from the start", "begin no further fault."]);
    assert!(event(&ended, "nemesis").starts_with(">   1.500"), "{}", ended.text);
    assert!(length_of_rise(&ended) < 0.1, "{}", ended.text);

    let flat = site.line(&format!("{REPLAY} --bisect --seed 1 --without nothing"));
    flat.fails(&["node_stopped"], &["There is no rise"]);
}

#[test]
#[ignore = "needs virtual time"]
fn run_or_fork_that_does_not_repeat_is_refused() {
    // The server differs from the second one on, or in the forks.
    for equal_runs in [1, 2] {
        let site = site(&format!("[ $(wc -l < count) -lt {equal_runs} ] || echo late; {DOOM}"), "");
        site.count_runs("echo");

        let ended = site.line(&format!("{REPLAY} -w counting.toml --bisect --seed 1 --jobs 1"));
        ended.assert(2, &["is not deterministic", "splitbrain repeats"]);
    }
}

/// Regression test: forks whose server had crashed counted as passes, so the rise came too late.
#[test]
#[ignore = "needs virtual time"]
fn fork_that_another_failure_cuts_short_is_no_pass() {
    // Every run that lasts long enough gets a wrong echo, but some crash before that.
    let server = "sleep 0.2; [ $(od -An -N1 -tu1 /dev/urandom) -lt 128 ] && exec sleep 600; exit 1";
    let site = site(server, "");
    let system = fs::read_to_string(site.path("mine.toml")).unwrap();
    site.write("mine.toml", &system.replace("sed -u '", "sed -u '6s/Please/Never/; "));

    let replay = |seed, flags| site.line(&format!("{REPLAY} --seed {seed} {flags}"));
    let seed = (1..50).find(|seed| replay(*seed, "").text.contains("VIOLATED")).unwrap();
    let ended = replay(seed, "--bisect --without nothing --forks 16");
    ended.fails(
        &["echo"],
        &["There is no rise", "that ended with another failure (a node stopped)"],
    );
}
