//! Playground over HTTP: a person loses a write by hand, goes back, saves the play, and opens it
//! again. Invalid input changes nothing.

mod browser;
mod playground;

use std::fs;
use std::process::Command;

use playground::{NINE_STEPS, Playground, Tab};
use serde_json::{Value, json};

fn names(list: &Value) -> Vec<&str> {
    list.as_array().into_iter().flatten().filter_map(|item| item["name"].as_str()).collect()
}

fn document(name: &str) -> String {
    let path = format!("{}/../../docs/store/model/{name}", env!("CARGO_MANIFEST_DIR"));
    fs::read_to_string(path).expect("a document")
}

#[test]
fn nine_steps_lose_write_and_can_be_undone() {
    let playground = Playground::start(&["play", "--port", "0", "--no-browser"]);
    let tab = playground.tab();
    let mut state = tab.state();
    for step in NINE_STEPS {
        assert_eq!(state["last"]["broken"].as_array().map_or(0, Vec::len), 0);
        state = tab.play(step);
    }

    let broken = names(&state["last"]["broken"]);
    assert_eq!(broken, ["no lost write", "linearizable", "committed stays"]);
    assert_eq!(state["solved"], json!(["lost-write"]));
    let facts = &state["last"]["facts"];
    assert_eq!((&facts[1]["rule"], &facts[1]["is_omitted"]), (&json!(13), &json!(true)));
    let is_same = tab.get("diagram.svg") == document("lost-write.svg");
    assert!(is_same, "the diagram differs from docs/store/model/lost-write.svg");

    let back = tab.post("go", &json!({ "position": 7 })).unwrap();
    assert_eq!(back["clients"]["ok"], json!([1]));
    assert_eq!(back["history"].as_array().map(Vec::len), Some(9));
    let shortest = tab.post("suggest", &json!({})).unwrap();
    assert_eq!(shortest["steps"], json!(NINE_STEPS[7..]));
    let again = tab.post("go", &json!({ "position": 9 })).unwrap();
    assert_eq!(again["last"], state["last"]);

    tab.post("go", &json!({ "position": 0 })).unwrap();
    let other = tab.play("a client writes at n1");
    assert_eq!(other["history"].as_array().map(Vec::len), Some(1), "the undone moves are gone");
}

/// Each row of the tour's table names a button: that of a message, or one at a member.
#[test]
fn moves_of_the_tour_lose_write() {
    let playground = Playground::start(&["play", "--port", "0", "--no-browser"]);
    let tab = playground.tab();
    let mut state = tab.state();
    let tour = document("../../course/tour.md");
    let clicks = tour.lines().filter_map(|row| row.split(" | ").nth(1));

    for click in clicks.filter(|click| click.contains('`')) {
        let is_meant = |candidate: &&Value| {
            let text = |value: &Value| value.as_str().unwrap().to_owned();
            let (node, label) =
                (candidate["node"].as_str().unwrap_or_default(), text(&candidate["label"]));
            let place =
                candidate["message"].as_u64().map(|index| &state["messages"][index as usize]);
            click
                == match place {
                    Some(message) => format!("{label} `{}` to {node}", text(&message["title"])),
                    None => format!("at {node}: `{}`", label.replace("n1", "the writer")),
                }
        };

        let meant = state["moves"].as_array().unwrap().iter().find(is_meant).expect(click);
        state = tab.play(meant["text"].as_str().unwrap());
    }
    assert_eq!(state["solved"], json!(["lost-write"]));
}

#[test]
fn saved_play_can_be_opened_and_simulated() {
    let playground = Playground::start(&["play", "--port", "0", "--no-browser"]);
    let tab = playground.tab();
    tab.play("the network loses n1 -> n3 (e1) Prepare after e0.o0 [], committed o0");
    for step in NINE_STEPS {
        tab.play(step);
    }

    let trace = tab.get("trace.json");
    let opened = playground.post("/open", &trace).unwrap();
    let opened = Tab::new(&playground, &opened["id"]);
    let (old, new) = (tab.state(), opened.state());
    assert_eq!(old["history"].as_array().map(Vec::len), Some(10));
    for part in ["history", "nodes", "messages", "moves", "last"] {
        assert_eq!(old[part], new[part], "{part}");
    }

    let steps = |file: &str| {
        let is_step = |line: &&str| !line.starts_with('#') && !line.is_empty();
        let steps = file.split_once("[[step]]").map_or("", |(_, steps)| steps);
        let steps = steps.split_once("[expect").map_or(steps, |(steps, _)| steps);
        steps.lines().filter(is_step).map(str::to_owned).collect::<Vec<_>>()
    };

    let scenario = tab.get("scenario.toml");
    assert!(scenario.contains("no_lost_write = \"violated\""), "{scenario}");
    assert_eq!(steps(&scenario), steps(&document("lost-write.toml")));

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("trace.json");
    fs::write(&file, trace).unwrap();
    let file = file.to_str().unwrap();
    let from_file = Playground::start(&["play", "--port", "0", "--no-browser", "--trace", file]);
    assert_eq!(from_file.tab().state()["last"], old["last"]);
}

#[test]
fn violation_that_check_finds_is_opened() {
    let flags = "check --fencing none --writes 1 --epochs 2 --crashes 0 --rollbacks 0 --open";
    let flags: Vec<_> = flags.split(' ').collect();
    let found = Playground::start(&flags);
    let state = found.tab().state();
    assert_eq!(state["last"]["number"], 9);
    assert!(names(&state["last"]["broken"]).contains(&"no lost write"));
}

/// The path was found with reductions, and its steps contain events that happened at once.
#[test]
fn reduced_trace_is_opened() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("trace.json");
    let file = file.to_str().unwrap();
    let flags = "check --bad-clocks --writes 1 --epochs 2 --crashes 0 --rollbacks 0 --trace";
    let check = Command::new(env!("CARGO_BIN_EXE_model")).args(flags.split(' ')).arg(file).output();
    assert_eq!(check.unwrap().status.code(), Some(1));

    let opened = Playground::start(&["play", "--port", "0", "--no-browser", "--trace", file]);
    let state = opened.tab().state();
    assert_eq!(names(&state["last"]["broken"]), ["linearizable"]);
    assert_eq!(state["solved"], json!(["bad-clocks"]));
}

/// The search uses reductions, and a play does not. The suggested steps must be possible
/// nevertheless.
#[test]
fn suggestion_under_fenced_protocol_can_be_played() {
    let playground = Playground::start(&["play", "--port", "0", "--no-browser"]);
    let tab = playground.tab();
    tab.post("start", &json!({ "challenge": "bad-clocks" })).unwrap();
    for step in [
        "n2 receives from n1 (e1): Prepare after e0.o0 [e1.o1 EpochStart], committed o0",
        "n1 receives from n2 (e1): Prepared up to o1, committed o0",
        "the session of n1 ends, and n2 observes it",
        "n3 receives from n2 (e2): Seal",
        "n2 receives from n3 (e2): Sealed at e0.o0 in x301",
        "n3 receives from n2 (e2): Prepare after e1.o1 [e2.o2 EpochStart], committed o0",
        "a client writes at n2",
        "n2 receives from n3 (e2): PrepareRejected e1.o1, holds e0.o0",
    ] {
        tab.play(step);
    }

    let suggestion = tab.post("suggest", &json!({})).unwrap();
    let steps = suggestion["steps"].as_array().unwrap();
    assert!(!steps.is_empty(), "{suggestion}");

    let mut state = Value::Null;
    for step in steps {
        state = tab.play(step.as_str().unwrap());
    }
    assert_eq!(names(&state["last"]["broken"]), ["linearizable"]);
    assert_eq!(state["solved"], json!(["bad-clocks"]));
}

#[test]
fn invalid_requests_change_nothing() {
    let playground = Playground::start(&["play", "--port", "0", "--no-browser"]);
    let tab = playground.tab();
    let before = tab.state();

    let late = json!({ "revision": 7, "index": 0 });
    let outside = json!({ "revision": before["revision"], "index": 1000 });
    for chosen in [late, outside] {
        let (status, message) = tab.post("move", &chosen).unwrap_err();
        assert_eq!(status, 409);
        assert!(message.contains("no longer possible"), "{message}");
    }
    assert_eq!(tab.post("move", &json!("<script>")).unwrap_err().0, 422);

    let (status, message) = tab.post("start", &json!({ "challenge": "x" })).unwrap_err();
    assert_eq!(status, 400);
    assert!(message.contains("`x` is neither a challenge nor a fencing mode"), "{message}");

    let refused = |trace: &str| playground.post("/open", trace).unwrap_err();
    assert!(refused("<script>").1.contains("invalid trace file"));
    let other =
        tab.get("trace.json").replace("\"steps\": []", "\"steps\": [{\"action\": \"n1 flies\"}]");
    let (status, message) = refused(&other);
    assert_eq!(status, 400);
    assert!(message.contains("step 1 of the trace is not possible: `n1 flies`"), "{message}");
    let many = tab.get("trace.json").replace("\"voters\": 3", "\"voters\": 200");
    assert!(refused(&many).1.contains("--voters is 200"));

    let (status, message) =
        Tab::new(&playground, &json!(99)).post("go", &json!({ "position": 1 })).unwrap_err();
    assert_eq!(status, 404);
    assert!(message.contains("this run has expired"), "{message}");

    for (host, header) in
        [("evil.example", None), (playground.address.as_str(), Some("Origin: http://evil.example"))]
    {
        let path = format!("{}/state", tab.path);
        assert_eq!(playground.request("GET", &path, host, header, "").0, 403);
    }

    assert_eq!(tab.state(), before);
}

/// Regression: another site ended all plays by loading `/` as an image 64 times.
#[test]
fn other_sites_cannot_start_plays() {
    let playground = Playground::start(&["play", "--port", "0", "--no-browser"]);
    let address = &playground.address;
    let status = |header: &str| playground.request("GET", "/", address, Some(header), "").0;
    assert_eq!(status("Sec-Fetch-Site: cross-site"), 403);
    assert_eq!(status("Sec-Fetch-Site: same-site"), 403, "another port of this host");
    assert_eq!(status("Referer: http://evil.example/"), 403);
    assert_eq!(status(&format!("Referer: http://{address}0/")), 403);
    assert_eq!(playground.tab().path, "/play/1", "no play was started");

    assert_eq!(status("Sec-Fetch-Site: none"), 303);
    assert_eq!(status("Sec-Fetch-Site: same-origin"), 303);
    assert_eq!(status(&format!("Referer: http://{address}/play/1")), 303);
}

#[test]
fn same_seed_makes_same_moves() {
    let playground =
        Playground::start(&["play", "--port", "0", "--no-browser", "--fencing", "epoch"]);
    let moves = |seed: u64| {
        let tab = playground.tab();
        let mut state = tab.state();
        for _ in 0..15 {
            state =
                tab.post("run", &json!({ "revision": state["revision"], "seed": seed })).unwrap();
        }
        state["history"].clone()
    };

    assert_eq!(moves(1), moves(1));
    assert_ne!(moves(1), moves(2));
}
