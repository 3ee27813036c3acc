//! The page of servers: their leaders, the node of each operation, and their traffic.
//!
//! Goal: the page shows what has happened, and nothing else.
//! Method: a store with two leaders, whose logs and replies tell the truth to compare with.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::chromium::Chromium;
use crate::program::Site;

const SYSTEM: &str = r#"
lists.all = { each = "{ip}", join = " " }
process = [{ run = "exec /usr/bin/python3 -S store.py server {id} {all}" }]
probe.ready = { tcp = "{ip}:7000", send = "?", expect = "ok|moved" }
roles.leader = { tcp = "{ip}:7000", send = "?", expect = "ok" }
client = { run = "exec /usr/bin/python3 -S store.py client {ip}", serves = "leader" }
"#;
const LEADER_LOG: &str = "leader_log = { leads = 'I lead', follows = 'I follow' }";

const ISOLATED: &str = r#"
name = "isolated"
workload = { duration = "4s", clients = 3, keys = 1 }
fault = [{ at = "1s", for = "2s", partition = { isolate = "leader" } }]
"#;

/// Replays a scenario, with some more lines in the system file. Returns the path of the page.
fn replay(site: &Site, scenario: &str, more: &str) -> PathBuf {
    site.write("store.py", include_str!("../files/two_leaders.py"));
    site.write("store.toml", &format!("{SYSTEM}{more}"));
    site.write("faults.toml", scenario);

    let ended = site.line("replay faults.toml --system store.toml --seed 1 --report");
    ended.fails(&["linearizable"], &[]);
    site.path(ended.after("Report: "))
}

/// The lines of a file next to the page.
fn lines(page: &Path, name: &str) -> Vec<Value> {
    let text = fs::read_to_string(page.with_file_name(name)).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
#[ignore = "long, needs virtual time"]
fn probe_alone_finds_two_leaders_and_agrees_with_the_logs() {
    let site = Site::new();
    let page = replay(&site, ISOLATED, "");

    let printed = lines(&page, "stderr.jsonl");
    for claim in lines(&page, "leaders.jsonl") {
        let last = printed.iter().rfind(|line| {
            line["node"] == claim["node"] && line["time"].as_u64() <= claim["time"].as_u64()
        });
        assert_eq!(claim["leads"], last.unwrap()["text"] == "I lead", "{claim}");
    }

    let history = page.with_file_name("history.jsonl");
    site.run(&["check", history.to_str().unwrap(), "-o", "again.html"]);
    for page in [page, site.path("again.html")] {
        let text = fs::read_to_string(page).unwrap();
        assert!(text.contains("n1 and n2 both claimed to lead") && text.contains("were asked"));
    }
}

#[test]
#[ignore = "long, needs virtual time"]
fn paused_leader_is_no_second_leader() {
    let site = Site::new();
    let paused = ISOLATED.replace("partition = { isolate = \"leader\" }", "pause = \"leader\"");
    let page = replay(&site, &paused, LEADER_LOG);

    let claims = lines(&page, "leaders.jsonl");
    assert!(claims.iter().any(|claim| claim["node"] == 2 && claim["leads"] == true));
    assert!(!fs::read_to_string(page).unwrap().contains("both claimed to lead"));
}

#[test]
#[ignore = "long, needs virtual time and Chromium"]
fn page_shows_leaders_serving_nodes_and_hostile_traffic() {
    let site = Site::new();
    let page = replay(&site, ISOLATED, LEADER_LOG);
    let mut browser = Chromium::start(&site.path("browser"));
    browser.open(&format!("file://{}", page.display()));

    let text_of = |browser: &mut Chromium, selector: &str| {
        browser.run(&format!("document.querySelector('{selector}').textContent")).to_string()
    };
    assert!(text_of(&mut browser, ".overlap").contains("n1 and n2 both claimed to lead from 1."));
    let losses = text_of(&mut browser, "#losses");
    assert!(losses.contains("n1 → n2partition") && !losses.contains("n2 → n3"), "{losses}");

    // Each read names its node, and the clients of n3 are always redirected.
    let reads = "operations.value.flatMap((value, index) => \
                 kindOf[index] === 0 ? `${value} from n${operations.node[index]}` : [])";
    let distinct = browser.run(&format!("[...new Set({reads})].sort()"));
    assert_eq!(distinct, json!(["1001 from n1", "1002 from n2"]));

    assert!(!text_of(&mut browser, "#log-rows").contains("onerror"));
    browser.run("document.getElementById('log-text').value = 'dropped'");
    browser.run("document.getElementById('log-messages').click()");
    assert!(text_of(&mut browser, "#log-rows").contains("(dropped: partition) </script>"));
    assert!(text_of(&mut browser, "#messages").contains("</title><img src=//x"));
    assert_eq!(browser.run("document.images.length"), 0);
    assert_eq!(browser.run(r"/[\u202e\x1b]/.test(document.body.textContent)"), false);

    for width in [1400, 360] {
        let window =
            json!({"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false});
        browser.call("Emulation.setDeviceMetricsOverride", window);
        let collisions = include_str!("../../../../checker/tests/it/browser/collisions.js");
        assert_eq!(browser.run(collisions), json!([]), "{width} pixels wide");
        assert_eq!(browser.run("document.documentElement.scrollWidth <= innerWidth"), true);
    }
    assert_eq!(browser.errors("file:"), [&Value::Null; 0]);
}
