//! Checks the links between the documents, and the table of contents of the book.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use anyhow::Context;
use regex::Regex;

/// Table of contents of the book that `cargo xtask book` builds.
const CONTENTS: &str = "docs/SUMMARY.md";

/// The directories outside `docs/` that belong to the book.
pub(crate) const CHAPTERS: [&str; 2] = ["course/labs/", "course/project/"];

/// The target of a Markdown link: its path, which may be empty, and its anchor.
pub(crate) static LINK: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\]\(([^)#\s]*)(?:#([^)]*))?\)").expect("the pattern is valid"));

/// Lists the links to files or headings that do not exist, and the pages that the book lacks.
///
/// # Errors
/// If a document cannot be read.
pub(crate) fn problems(root: &Path, files: &BTreeSet<String>) -> anyhow::Result<Vec<String>> {
    let documents: Vec<&String> =
        files.iter().filter(|file| file.ends_with(".md") && root.join(file).is_file()).collect();

    let mut problems = Vec::new();
    for file in &documents {
        problems.extend(broken_links(root, file)?);
    }

    if root.join(CONTENTS).is_file() {
        let contents = fs::read_to_string(root.join(CONTENTS))?;
        let listed = links(&contents);
        for file in documents {
            let page = match file.strip_prefix("docs/") {
                Some(page) => page.to_owned(),
                None if CHAPTERS.iter().any(|dir| file.starts_with(dir)) => format!("../{file}"),
                None => continue,
            };
            if page != "SUMMARY.md" && !listed.iter().any(|link| link.target == page) {
                problems.push(format!("{CONTENTS} lacks {page}"));
            }
        }
    }
    Ok(problems)
}

fn broken_links(root: &Path, file: &str) -> anyhow::Result<Vec<String>> {
    let document = root.join(file);
    let text = fs::read_to_string(&document).with_context(|| file.to_owned())?;

    let mut problems = Vec::new();
    for Link { target, anchor } in links(&text) {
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
    Ok(problems)
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Link<'a> {
    /// A relative path. It is empty in a link within a document.
    target: &'a str,
    anchor: Option<&'a str>,
}

/// The links of a text, without URLs.
fn links(text: &str) -> BTreeSet<Link<'_>> {
    let mut links = BTreeSet::new();
    for link in LINK.captures_iter(text) {
        let target = link.get(1).map_or("", |target| target.as_str());
        if !target.contains(':') {
            links.insert(Link { target, anchor: link.get(2).map(|anchor| anchor.as_str()) });
        }
    }
    links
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
