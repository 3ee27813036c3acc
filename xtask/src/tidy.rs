//! The repository's own rules that a program can check.

use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};

use crate::files::tracked;
use crate::links;
use crate::words::Words;

/// Maximum number of lines of a source file. A longer one covers more than one topic.
const LINES_MAX: usize = 800;

/// Checks every text that git tracks, or would.
///
/// # Errors
/// Lists the places that break a rule.
pub(crate) fn check(root: &Path) -> anyhow::Result<()> {
    let words = Words::new()?;
    let files = tracked(root)?;
    let mut complaints = links::complaints(root, &files)?;
    for file in files {
        let path = root.join(&file);
        let is_text = [".rs", ".md", ".toml", ".proto", ".yml"];
        let is_text = is_text.iter().any(|extension| file.ends_with(extension));
        if !is_text || !path.is_file() {
            continue;
        }
        let text = fs::read_to_string(&path).with_context(|| file.clone())?;
        if file.ends_with(".rs") {
            complaints.extend(complaints_about(Path::new(&file), &text));
        }
        // This file quotes the words.
        if file != "xtask/src/words.rs" {
            let wrong = words.complaints(&text);
            complaints.extend(wrong.map(|(line, advice)| format!("{file}:{line}: {advice}")));
        }
    }
    let list = complaints.join("\n  ");
    ensure!(list.is_empty(), "the repository's rules are broken:\n  {list}");
    Ok(())
}

fn complaints_about(name: &Path, text: &str) -> Vec<String> {
    let mut complaints = Vec::new();
    let mut complain = |line: usize, what: &str| {
        complaints.push(format!("{}:{line}: {what}", name.display()));
    };
    if !text.trim_start().starts_with("//!") && !text.starts_with("#!") {
        complain(1, "begin the file with `//!` and its purpose");
    }
    let lines = text.lines().count();
    if lines > LINES_MAX {
        complain(lines, "the file has more than 800 lines; split it");
    }
    if name.ends_with("mod.rs") || name.ends_with("util.rs") || name.ends_with("common.rs") {
        complain(1, "name the file after its content");
    }
    let in_core = name.starts_with("kv/core/src");
    let in_kv = name.starts_with("kv/src");
    for (index, line) in text.lines().enumerate() {
        // The patterns are concatenated here, so that this file does not match itself.
        if line.contains(concat!("TO", "DO")) && !line.contains('#') {
            complain(index + 1, "add the number of the issue");
        }
        if in_kv && line.contains(concat!("cfg(", "madsim)")) {
            complain(index + 1, "`kv` must not depend on the simulator");
        }
        let outside = ["std::net", "std::fs", "std::time", "std::thread", "HashMap", "HashSet"];
        if in_core && outside.iter().any(|needle| line.contains(needle)) {
            complain(
                index + 1,
                "the core must not use sockets, files, clocks, threads or random order",
            );
        }
    }
    complaints
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_can_be_broken() {
        let about = |name: &str, text: &str| complaints_about(Path::new(name), text).len();
        assert_eq!(about("kv/src/a.rs", "//! Fine.\n"), 0);
        assert_eq!(about("kv/src/a.rs", "fn no_header() {}\n"), 1);
        assert_eq!(about("kv/src/util.rs", "//! x\n"), 1);
        assert_eq!(about("kv/src/a.rs", &format!("//! x\n{}", "\n".repeat(800))), 1);
        assert_eq!(about("kv/src/a.rs", concat!("//! x\n// TO", "DO: later\n")), 1);
        assert_eq!(about("kv/src/a.rs", concat!("//! x\n#[cfg(", "madsim)]\n")), 1);
        assert_eq!(about("kv/core/src/a.rs", "//! x\nuse std::time::Instant;\n"), 1);
    }
}
