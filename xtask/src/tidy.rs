//! The repository's own rules that a program can check.

use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};
use grader::files::tracked;

use crate::cycles::Imports;
use crate::links;

/// Maximum number of lines of a source file. A longer one covers more than one topic.
const LINES_MAX: usize = 800;

/// Width of the code (`rustfmt.toml`), and so of comments and prose.
const WIDTH: usize = 100;

/// Checks every text that git tracks, or would.
///
/// # Errors
/// Lists the places that break a rule.
pub(crate) fn check(root: &Path) -> anyhow::Result<()> {
    let files = tracked(root)?;
    let mut problems = links::problems(root, &files)?;
    let mut imports = Imports::default();

    for file in files {
        let path = root.join(&file);
        let is_rust = file.ends_with(".rs");
        if !(is_rust || file.ends_with(".md")) || !path.is_file() {
            continue;
        }

        let text = fs::read_to_string(&path).with_context(|| file.clone())?;
        if is_rust {
            problems.extend(problems_about(Path::new(&file), &text));
            imports.add(&file, &text).with_context(|| file.clone())?;
        }
        for line in wide_lines(&text, if is_rust { "//" } else { "" }) {
            problems.push(format!("{file}:{line}: wrap the text at {WIDTH} columns"));
        }
    }
    problems.extend(imports.problems());

    let list = problems.join("\n  ");
    ensure!(list.is_empty(), "tidy found these problems:\n  {list}");
    Ok(())
}

/// The numbers of the lines of prose that begin with the marker, and could be wrapped to fit the
/// width. Tables, headings, images, HTML and blocks of code cannot.
fn wide_lines<'t>(text: &'t str, marker: &'t str) -> impl Iterator<Item = usize> + 't {
    let mut is_code = false;
    (1..).zip(text.lines()).filter_map(move |(number, line)| {
        let prose = line.trim_start().strip_prefix(marker)?.trim_start_matches(['/', '!', ' ']);
        is_code ^= prose.starts_with("```");

        let is_indented_code = marker.is_empty() && line.starts_with("    ");
        let is_fixed = is_code
            || is_indented_code
            || prose.starts_with(['|', '#', '[', '<'])
            || !prose.contains(' ');
        (!is_fixed && line.chars().count() > WIDTH).then_some(number)
    })
}

/// Checks the rules for one Rust file.
fn problems_about(name: &Path, text: &str) -> Vec<String> {
    let mut problems = Vec::new();
    let mut report = |line: usize, what: &str| {
        problems.push(format!("{}:{line}: {what}", name.display()));
    };

    if !text.trim_start().starts_with("//!") && !text.starts_with("#!") {
        report(1, "begin the file with `//!` and its purpose");
    }
    let lines = text.lines().count();
    if lines > LINES_MAX {
        report(lines, "the file has more than 800 lines; split it");
    }
    if name.ends_with("mod.rs") || name.ends_with("util.rs") || name.ends_with("common.rs") {
        report(1, "name the file after its content");
    }

    let in_core = name.starts_with("kv/core/src");
    let in_kv = name.starts_with("kv/src");
    for (index, line) in text.lines().enumerate() {
        // The patterns are concatenated here, so that this file does not match itself.
        if line.contains(concat!("TO", "DO")) && !line.contains('#') {
            report(index + 1, "add the number of the issue");
        }
        if in_kv && line.contains(concat!("cfg(", "madsim)")) {
            report(index + 1, "`kv` must not depend on the simulator");
        }
        let outside = ["std::net", "std::fs", "std::time", "std::thread", "HashMap", "HashSet"];
        if in_core && outside.iter().any(|needle| line.contains(needle)) {
            report(
                index + 1,
                "the core must not use sockets, files, clocks, threads or random order",
            );
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_prose_has_to_be_wrapped() {
        let long = "word ".repeat(21);
        let text = format!("{long}\n| {long}\n```\n{long}\n```\n/// {long}\n");
        assert_eq!(wide_lines(&text, "").collect::<Vec<_>>(), [1, 6]);
        assert_eq!(wide_lines(&text, "//").collect::<Vec<_>>(), [6]);
    }

    #[test]
    fn each_rule_can_be_broken() {
        let about = |name: &str, text: &str| problems_about(Path::new(name), text).len();
        assert_eq!(about("kv/src/a.rs", "//! Fine.\n"), 0);
        assert_eq!(about("kv/src/a.rs", "fn no_header() {}\n"), 1);
        assert_eq!(about("kv/src/util.rs", "//! x\n"), 1);
        assert_eq!(about("kv/src/a.rs", &format!("//! x\n{}", "\n".repeat(800))), 1);
        assert_eq!(about("kv/src/a.rs", concat!("//! x\n// TO", "DO: later\n")), 1);
        assert_eq!(about("kv/src/a.rs", concat!("//! x\n#[cfg(", "madsim)]\n")), 1);
        assert_eq!(about("kv/core/src/a.rs", "//! x\nuse std::time::Instant;\n"), 1);
    }
}
