//! The report in a real browser: navigation from a verdict to its evidence, filters, zoom, keys and
//! layout, without errors or network requests.

mod chromium;

use std::fs;

use ::report::{Run, page};
use chromium::Chromium;
use serde_json::{Value, json};
use splitbrain_checker::{Options, Reading};

const SHOWN: &str = "{ ...document.getElementById('lanes').dataset }";

fn number(shown: &Value, name: &str) -> f64 {
    let text = shown[name].as_str().expect("the timeline was drawn");
    text.parse().expect("a number")
}

#[test]
#[ignore = "long, needs Chromium"]
fn reader_gets_from_a_verdict_to_its_evidence() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let run = crate::report::split_brain::read(dir.path());
    let file = dir.path().join("report.html");
    fs::write(&file, page(&run)).expect("a file");

    let mut browser = Chromium::start(&dir.path().join("browser"));
    browser.open(&format!("file://{}", file.display()));
    let whole = browser.run(SHOWN);
    assert_eq!(number(&whole, "visible"), 5.0);
    assert_eq!(number(&whole, "from"), 0.0);

    // The last step of the open verdict is the stale read.
    browser.run("[...document.querySelectorAll('[open] [data-step]')].at(-1).click()");
    let read = browser.run(SHOWN);
    assert!(number(&read, "from") > 5e9 && number(&read, "to") >= 10e9, "{read}");
    let tip = browser.run("document.getElementById('tip').textContent");
    assert!(tip.as_str().expect("text").starts_with("read a = 1\nclient 1: ok"), "{tip}");

    browser.run("document.querySelector('[data-zoom=all]').click()");
    browser.run("document.querySelector('[name=outcome][value=\"0\"]').click()");
    assert_eq!(number(&browser.run(SHOWN), "visible"), 2.0, "a failed and an unknown operation");
    browser.run("document.querySelector('[name=outcome][value=\"0\"]').click()");

    let press = "document.getElementById('lanes').dispatchEvent(new KeyboardEvent('keydown', { key: '+' }))";
    browser.run(press);
    let closer = browser.run(SHOWN);
    let length = |shown: &Value| number(shown, "to") - number(shown, "from");
    assert!((length(&whole) / length(&closer) - 2.0).abs() < 1e-6, "{closer}");

    let diagram = "[...document.querySelectorAll('[data-diagram]')].filter((figure) => !figure.hidden).length";
    assert_eq!(browser.run(diagram), 1);
    assert_eq!(browser.errors("file:"), [&Value::Null; 0]);
}

#[test]
#[ignore = "long, needs Chromium"]
fn long_logs_are_filtered_and_follow_the_timeline() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let line = |number: u64| {
        let text = format!("</script> line {number}.");
        json!({"time": number * 500_000, "node": number % 2 + 1, "source": "db", "text": text})
    };
    let lines: String = (0..20_000).map(|number| format!("{}\n", line(number))).collect();
    fs::write(dir.path().join("stderr.jsonl"), lines).expect("a file");
    let file = dir.path().join("report.html");
    fs::write(&file, page(&crate::report::split_brain::read(dir.path()))).expect("a file");

    let mut browser = Chromium::start(&dir.path().join("browser"));
    browser.open(&format!("file://{}", file.display()));
    browser.run("show(4e9, 6e9)");
    let rows = "document.getElementById('log-rows')";
    assert_eq!(browser.run(&format!("{rows}.textContent.includes('line 10000.')")), true);
    assert_eq!(browser.run(&format!("{rows}.children.length < 100")), true);

    for (id, value, count) in [("log-origin", "n1", 10_000), ("log-text", "LINE 4000.|line 7.", 1)]
    {
        let field =
            format!("Object.assign(document.getElementById('{id}'), {{ value: '{value}' }})");
        browser.run(&format!("{field}.dispatchEvent(new Event('input'))"));
        let status = browser.run("document.getElementById('log-count').textContent");
        assert_eq!(status, format!("{count} of 20000 lines"));
    }

    browser.run(&format!("{rows}.querySelector('[class=\"\"] > button').click()"));
    let shown = browser.run(SHOWN);
    assert!((number(&shown, "from")..number(&shown, "to")).contains(&2e9), "{shown}");
    assert_eq!(browser.errors("file:"), [&Value::Null; 0]);
}

#[test]
#[ignore = "long, needs Chromium"]
fn rise_is_plotted_on_the_axis_of_the_timeline_with_its_events() {
    const SECOND: u64 = 1_000_000_000;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let forks = Vec::from_iter((0..10).map(|at| json!({"at": at * SECOND, "failed": at > 3})));
    let event = json!({"time": 3 * SECOND, "actor": "n2", "text": "</script> votes twice"});
    let rise = json!({"from": 3 * SECOND, "to": 4 * SECOND, "events": [event]});
    let bisection =
        json!({"symptom": "linearizable", "notes": [], "forks": forks, "rises": [rise]});
    fs::write(dir.path().join("bisection.json"), bisection.to_string()).expect("a file");
    let file = dir.path().join("report.html");
    fs::write(&file, page(&crate::report::split_brain::read(dir.path()))).expect("a file");

    let mut browser = Chromium::start(&dir.path().join("browser"));
    browser.open(&format!("file://{}", file.display()));
    let text = browser.run("document.querySelector('.within').lastChild.textContent");
    assert_eq!(text, event["text"]);

    browser.run("document.querySelector('#bisection button').click()");
    let shown = browser.run(SHOWN);
    assert!(number(&shown, "from") > 2e9 && number(&shown, "to") < 5e9, "{shown}");
    assert_eq!(browser.errors("file:"), [&Value::Null; 0]);

    // Only the interval of a plateau is opaque. Reading pixels causes a warning, so it comes last.
    for (time, chance, is_covered) in
        [(2.95e9, 0.1, true), (2.95e9, 0.9, false), (4.05e9, 0.9, true)]
    {
        let place = format!("xOf({time}, chancesCanvas.width), yOfChance({chance})");
        let alpha = format!("chancesCanvas.getContext('2d').getImageData({place}, 1, 1).data[3]");
        assert_eq!(browser.run(&alpha) == 255, is_covered, "{chance} at {time}");
    }
}

/// Regression test: a step read "280.000 msprocess 2".
#[test]
#[ignore = "long, needs Chromium"]
fn texts_do_not_collide_in_wide_and_narrow_windows() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    // A stale read, with long times and names.
    let mut history = String::new();
    for (step, (f, value)) in (1_u64..).zip([("write", 1), ("write", 2), ("read", 1)]) {
        for (kind, later) in [("invoke", 0), ("ok", 40)] {
            let process = step * 1_000_000_007;
            let time = (step * 240 + later) * 1_000_000;
            let event =
                json!({"process": process, "type": kind, "f": f, "value": value, "time": time});
            history += &format!("{event}\n");
        }
    }

    let reading = Reading::default();
    let options = Options::default();
    let stale = Run::parse(history.as_bytes(), "history.jsonl", None, &reading, &options);
    let runs = [stale.expect("a run"), crate::report::split_brain::read(dir.path())];

    let mut browser = Chromium::start(&dir.path().join("browser"));
    for (number, run) in runs.iter().enumerate() {
        let file = dir.path().join(format!("{number}.html"));
        fs::write(&file, page(run)).expect("a file");
        browser.open(&format!("file://{}", file.display()));
        assert_ne!(browser.run("document.querySelectorAll('[open] [data-step]').length"), 0);

        for width in [1400, 700, 360] {
            let window =
                json!({"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false});
            browser.call("Emulation.setDeviceMetricsOverride", window);
            let collisions = browser.run(include_str!("browser/collisions.js"));
            assert_eq!(collisions, json!([]), "page {number}, {width} pixels wide");
        }
    }
}
