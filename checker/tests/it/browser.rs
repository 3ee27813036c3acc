//! The page of a run in a real browser: from a verdict to its place, filters, zoom, keys, and no
//! error or request.

mod chromium;

use std::fs;

use chromium::Chromium;
use serde_json::Value;
use splitbrain_checker::report::page;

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
    assert_eq!(browser.complaints("file:"), [&Value::Null; 0]);
}
