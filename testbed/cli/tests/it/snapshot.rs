//! Compares our wording with the files in `snapshots/`, which `cargo xtask bless` regenerates.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fs, thread};

use parking_lot::Mutex;

/// The path of a snapshot.
pub(crate) fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/snapshots").join(name)
}

fn is_blessing() -> bool {
    env::var_os("BLESS").is_some()
}

/// Compares a text with a whole snapshot.
#[track_caller]
pub(crate) fn assert_file(name: &str, text: &str) {
    if is_blessing() {
        fs::write(path(name), text).unwrap();
    }
    let is_reviewed = fs::read_to_string(path(name)).unwrap() == text;
    assert!(is_reviewed, "run `cargo xtask bless`, and read the diff of {name}");
}

/// Compares the first line of an error, or of the reason of a verdict, with the next entry of this
/// test in `reasons.toml`. A new test gets its entries when it runs with `BLESS=1`.
#[track_caller]
pub(crate) fn assert_reason(reason: &str) {
    static FILE: Mutex<&str> = Mutex::new("reasons.toml");
    thread_local!(static COUNT: Cell<usize> = const { Cell::new(0) });

    let test = thread::current().name().expect("this is the thread of a test").to_owned();
    let index = COUNT.replace(COUNT.get() + 1);
    let reason = without_numbers(&without_places(reason.lines().next().unwrap()));

    let file = FILE.lock();
    let mut all: BTreeMap<String, Vec<String>> =
        toml::from_str(&fs::read_to_string(path(&file)).unwrap()).unwrap();
    let reviewed = all.entry(test).or_default();
    if is_blessing() {
        reviewed.splice(index.., [reason]);
        fs::write(path(&file), toml::to_string_pretty(&all).unwrap()).unwrap();
    } else {
        assert_eq!(Some(&reason), reviewed.get(index), "if it is right, run this with BLESS=1");
    }
}

/// Replaces the paths of the sources and of temporary directories.
fn without_places(text: &str) -> String {
    const RANDOM_LETTERS: usize = 6;

    let mut text = text.replace(env!("CARGO_MANIFEST_DIR"), "CRATE");
    let prefix = env::temp_dir().join(".tmp").display().to_string();
    while let Some(start) = text.find(&prefix) {
        text.replace_range(start..start + prefix.len() + RANDOM_LETTERS, "DIR");
    }
    text
}

/// Replaces each number with `#`. Times and counts depend on the versions of the programs.
pub(crate) fn without_numbers(text: &str) -> String {
    let mut letters = Vec::from_iter(text.replace(char::is_numeric, "#").chars());
    letters.dedup_by(|next, last| *next == '#' && *last == '#');
    String::from_iter(letters).replace("#.#", "#")
}
