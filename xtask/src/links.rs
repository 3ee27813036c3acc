//! Checks the links between the documents, and the table of contents of the book.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use anyhow::Context;
use regex::Regex;

/// Table of contents of the book that `cargo xtask book` builds.
const CONTENTS: &str = "docs/SUMMARY.md";

/// The target of a Markdown link: its path, which may be empty, and its anchor.
pub(crate) static LINK: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\]\(([^)#\s]*)(?:#([^)]*))?\)").expect("the pattern is valid"));

/// Lists the links to files or headings that do not exist, and the pages that the book lacks.
///
/// # Errors
/// If a document cannot be read.
pub(crate) fn problems(root: &Path, files: &BTreeSet<String>) -> anyhow::Result<Vec<String>> {
    let documents = files.iter().filter(|file| file.ends_with(".md") && root.join(file).is_file());
    let mut problems = Vec::new();
    for file in documents.clone() {
        let document = root.join(file);
        let text = fs::read_to_string(&document).with_context(|| file.clone())?;
        for (target, anchor) in targets(&text) {
            let path =
                if target.is_empty() { document.clone() } else { document.with_file_name(target) };
            if !path.exists() {
                problems.push(format!("{file}: the link to {target} is broken"));
            } else if let Some(anchor) = anchor
                && path.extension().is_some_and(|extension| extension == "md")
                && !anchors(&fs::read_to_string(&path)?).any(|known| known == anchor)
            {
                problems.push(format!("{file}: no heading matches the link to {target}#{anchor}"));
            }
        }
    }
    if root.join(CONTENTS).is_file() {
        let contents = fs::read_to_string(root.join(CONTENTS))?;
        let listed: BTreeSet<&str> = targets(&contents).into_iter().map(|it| it.0).collect();
        let pages = documents.filter_map(|file| file.strip_prefix("docs/"));
        let missing = pages.filter(|page| *page != "SUMMARY.md" && !listed.contains(page));
        problems.extend(missing.map(|page| format!("{CONTENTS} lacks {page}")));
    }
    Ok(problems)
}

/// The paths and anchors to which a text links, without URLs.
fn targets(text: &str) -> BTreeSet<(&str, Option<&str>)> {
    let links = LINK.captures_iter(text);
    let links = links.filter_map(|link| Some((link.get(1)?.as_str(), link.get(2))));
    let links = links.map(|(path, anchor)| (path, anchor.map(|it| it.as_str())));
    links.filter(|(path, _)| !path.contains(':')).collect()
}

/// The anchors of a text's headings, as mdBook and GitHub derive them.
fn anchors(text: &str) -> impl Iterator<Item = String> {
    text.lines().filter(|line| line.starts_with('#')).map(|heading| {
        let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broken_links_and_missing_pages_are_found() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("docs")).unwrap();
        let write = |file: &str, text: &str| fs::write(root.path().join(file), text).unwrap();
        write("docs/SUMMARY.md", "- [A](a.md)\n");
        write(
            "docs/a.md",
            "[b](b.md#1-a-part), [b](b.md#gone), [c](c.md), [d](../d.toml), [e](https://example.org)\n",
        );
        write("d.toml", "");
        write("docs/b.md", "## 1. A `part`\n\n[Up](#1-a-part)\n");
        let files = ["docs/SUMMARY.md", "docs/a.md", "docs/b.md"].map(str::to_owned);
        assert_eq!(
            problems(root.path(), &files.into_iter().collect()).unwrap(),
            [
                "docs/a.md: no heading matches the link to b.md#gone",
                "docs/a.md: the link to c.md is broken",
                "docs/SUMMARY.md lacks b.md"
            ]
        );
    }
}
