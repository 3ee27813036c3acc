//! The page of a soak, its entry in the index, and its JUnit report agree with the exit code.

use std::fs;
use std::process::{Command, Stdio};

use serde_json::json;

use crate::chromium::Chromium;
use crate::program::{Ended, Site, wait_until};

/// A node that echoes, or answers with its argument.
const NODE: &str = r#"#!/usr/bin/env python3
import json, sys
for line in sys.stdin:
    request = json.loads(line)
    asked = request["body"]
    body = {"type": asked["type"] + "_ok", "in_reply_to": asked["msg_id"]}
    if "echo" in asked:
        body["echo"] = sys.argv[1] if sys.argv[1:] else asked["echo"]
    print("has a request", file=sys.stderr, flush=True)
    print(json.dumps({"src": request["dest"], "dest": request["src"], "body": body}), flush=True)
"#;

const SCENARIO: &str = "name = 'x'\ncluster.nodes = 1\n\
                        [workload]\nkind = 'echo'\nduration = '1s'\nclients = 1\nmin_ok = 1";

/// In real time nothing is shrunk, which keeps these tests short.
const SOAK: &str = "soak x.toml --seed 1 --backend real --junit junit.xml --bin ./node.py";

/// A wrong answer, which must stay text on every page.
const MARKUP: &str = "<img/src=x>";

fn site() -> Site {
    let site = Site::new();
    site.script("node.py", NODE);
    site.write("x.toml", SCENARIO);
    site
}

fn read(site: &Site, file: &str) -> String {
    fs::read_to_string(site.path(file)).unwrap()
}

/// Checks the exit code, that JUnit agrees, and that the page and the index have this headline.
#[track_caller]
fn assert_agree(site: &Site, ended: &Ended, code: i32, headline: &str) {
    ended.assert(code, &[]);
    let xml = read(site, "junit.xml");
    assert_eq!(
        (xml.contains("<failure "), xml.contains("<error ")),
        (code == 1, code > 1),
        "{xml}"
    );

    // The newest soak comes first.
    let index = read(site, "runs/index.html");
    let (link, text) = index.split_once("<a href=\"").unwrap().1.split_once("\">").unwrap();
    assert!(text.starts_with(headline), "{text}");
    assert!(read(site, &format!("runs/{link}")).contains(headline));
}

#[test]
#[ignore = "needs Python"]
fn page_index_and_junit_agree_with_each_exit_code() {
    let site = site();
    let soak = |flags: &str| site.line(&format!("{SOAK} --runs 1 {flags}"));
    let merge = |dirs: &str| site.line(&format!("check {dirs} --junit junit.xml"));

    assert_agree(&site, &soak(""), 0, "No failure was found in 1 run");
    assert_agree(&site, &soak("--resume"), 0, "No failure was found in 2 runs");
    assert_agree(&site, &merge("runs/soak runs/soak"), 0, "No failure was found in 2 runs");

    assert_agree(&site, &soak("--out bad -- wrong"), 1, "1 failure was found in 1 run: echo");
    assert_agree(&site, &merge("bad runs/soak --out all"), 1, "1 failure was found in 3 runs");
    assert!(read(&site, "junit.xml").contains("splitbrain run all/found/"));
    fs::remove_dir_all(site.path("bad/found")).unwrap();
    assert_agree(&site, &merge("bad"), 3, "Too little");

    site.write("x.toml", &format!("{SCENARIO}\n[[fault]]\nafter = '9 ok writes'\nkill = 'all'"));
    assert_agree(&site, &soak(""), 3, "Too little");
    assert_agree(&site, &merge("runs/soak"), 3, "Too little");
}

#[test]
fn soak_that_an_error_ends_says_so_on_its_page() {
    let site = site();
    site.write("dead.toml", "client.builtin = 'redis'\nnodes = 1\n[[process]]\nrun = 'exit 7'");
    let ended = site.line("soak no-faults --system dead.toml --backend plain --junit junit.xml");
    assert_agree(&site, &ended, 2, "An error ended the soak");
}

#[test]
#[ignore = "long, needs Python"]
fn running_soak_is_no_pass_until_ctrl_c_ends_it() {
    let site = site();
    let mut command = site.command(&Vec::from_iter(SOAK.split(' ')));
    let mut soak = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();

    wait_until("the index", || site.path("runs/index.html").exists());
    wait_until("a run", || !read(&site, "runs/index.html").contains(" 0 runs"));
    let index = read(&site, "runs/index.html");
    let xml = read(&site, "junit.xml");
    Command::new("sh").args(["-c", &format!("kill -INT {}", soak.id())]).status().unwrap();
    let code = soak.wait().unwrap().code().unwrap();

    assert!(index.contains("still running") && xml.contains("<error "));
    assert_agree(&site, &Ended { code, ..Ended::default() }, 0, "No failure");
    assert!(read(&site, "runs/soak/report.json").contains("a signal has ended the soak"));
}

#[test]
#[ignore = "long, needs Chromium"]
fn reader_gets_from_a_moved_index_to_the_run_of_a_failure() {
    let site = site();
    site.line(&format!("{SOAK} --runs 1 --out runs/a#1 -- {MARKUP}")).fails(&["echo"], &[]);
    site.line("run x.toml --seed 1 --backend real --bin ./node.py").assert(0, &[]);
    site.line("check runs/a#1").assert(1, &[]);
    fs::rename(site.path("runs"), site.path("moved")).unwrap();

    let mut browser = Chromium::start(&site.path("browser"));
    let phone = json!({"width": 400, "height": 800, "deviceScaleFactor": 1, "mobile": false});
    browser.call("Emulation.setDeviceMetricsOverride", phone);
    browser.open(&format!("file://{}", site.path("moved/index.html").display()));
    assert_eq!(browser.run("document.querySelectorAll('tbody tr:not([hidden])').length"), 3);

    let pages = browser.run("[...document.querySelectorAll('#soaks a')].map((link) => link.href)");
    for page in pages.as_array().unwrap() {
        browser.open(page.as_str().unwrap());
        let text = browser.run("document.body.innerText").to_string();
        for part in [MARKUP, "reproduces with", "Test a fix", "ok operations", "not tested"] {
            assert!(text.contains(part), "no `{part}` in {text}");
        }
        assert_eq!(browser.run("document.documentElement.scrollWidth <= innerWidth"), true);

        let run = browser.run("document.querySelector('.finding a').href");
        browser.open(run.as_str().unwrap());
        assert_eq!(browser.run("document.getElementById('lanes') !== null"), true);
    }
    assert!(browser.errors("file://").is_empty(), "{:?}", browser.errors("file://"));
}
