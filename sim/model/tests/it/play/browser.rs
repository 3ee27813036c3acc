//! Playground in a real browser.

#[path = "../../../../../checker/tests/it/browser/chromium.rs"]
mod chromium;

use chromium::Chromium;
use serde_json::{Value, json};

use super::playground::{NINE_STEPS, Playground};

/// Waits in the page until the expression has a value, and returns it.
fn wait_for(browser: &mut Chromium, expression: &str) -> Value {
    browser.run(&format!(
        "new Promise((resolve, reject) => {{
            const started = Date.now();
            const look = () => {{
                const value = {expression};
                if (value) resolve(value);
                else if (Date.now() - started > 20000) reject(document.body.innerText);
                else setTimeout(look, 10);
            }};
            look();
        }})"
    ))
}

/// The places of the controls, and of the buttons at the members.
const PLACES: &str = "[...document.querySelectorAll('#controls button, #nodes button')]
    .map(({ offsetLeft, offsetTop }) => `${offsetLeft} ${offsetTop}`)";

#[test]
#[ignore = "long, needs Chromium"]
fn nine_clicks_lose_write_in_browser() {
    let playground = Playground::start(&["play", "--port", "0", "--no-browser"]);
    let own = format!("http://{}/", playground.address);
    let profile = tempfile::tempdir().expect("a directory for the profile");
    let mut browser = Chromium::start(profile.path());
    browser.open(&own);
    browser.call(
        "Emulation.setDeviceMetricsOverride",
        json!({ "width": 1440, "height": 900, "deviceScaleFactor": 1, "mobile": false }),
    );

    let mut wait_for = |expression: &str| wait_for(&mut browser, expression);
    wait_for("document.querySelector('#nodes button') !== null");
    let places = wait_for(PLACES);

    for (number, step) in (1..).zip(NINE_STEPS) {
        let button = format!("document.querySelector('#cluster button[title=\"{step}\"]:enabled')");
        wait_for(&format!("{button} && ({button}.click(), true)"));
        wait_for(&format!("document.querySelector('#last')?.innerText.startsWith('{number}. ')"));
        assert_eq!(wait_for(PLACES), places, "a button has moved after `{step}`");
    }

    let shown = wait_for("document.querySelector('.violation')?.innerText");
    let shown = shown.as_str().unwrap();
    assert!(
        shown.contains(
            "no lost write: e1.o1=1 was acknowledged, and the writer n3 does not have it"
        ),
        "{shown}"
    );
    wait_for("document.querySelector('#cluster button:enabled') === null || null");
    wait_for("document.querySelector('#diagram img').naturalHeight > 400");
    wait_for("document.querySelector('#diagram').getBoundingClientRect().bottom <= innerHeight");
    wait_for("document.querySelector('.wanted .success')?.innerText.includes('Challenge solved')");
    wait_for(
        "document.querySelector('#challenges .solved')?.innerText.startsWith('Lose an acknowledged write')",
    );

    let resources = wait_for("performance.getEntriesByType('resource').map(({ name }) => name)");
    let resources = resources.as_array().unwrap();
    assert!(resources.len() > 3, "{resources:?}");
    assert!(
        resources.iter().all(|name| name.as_str().is_some_and(|name| name.starts_with(&own))),
        "{resources:?}"
    );
    assert_eq!(browser.errors(&own), [&Value::Null; 0]);
}
