//! Checks the links between the documents, and the table of contents of the book.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::Context;
use regex::Regex;

/// Table of contents of the book that `cargo xtask book` builds.
const CONTENTS: &str = "docs/SUMMARY.md";

/// Lists the links that lead to no file, and the pages that the book lacks.
///
/// # Errors
/// When a document cannot be read.
pub(crate) fn complaints(root: &Path, files: &BTreeSet<String>) -> anyhow::Result<Vec<String>> {
    let documents = files.iter().filter(|file| file.ends_with(".md") && root.join(file).is_file());
    let mut complaints = Vec::new();
    let pages = root.join("docs").canonicalize()?;
    for file in documents.clone() {
        let text = fs::read_to_string(root.join(file)).with_context(|| file.clone())?;
        let directory = root.join(file);
        let directory = directory.parent().unwrap_or(root);
        let is_page = file.starts_with("docs/");
        for target in targets(&text)? {
            let path = directory.join(&target);
            if !path.exists() {
                complaints.push(format!("{file}: the link to {target} leads nowhere"));
            } else if is_page && !path.canonicalize()?.starts_with(&pages) {
                complaints.push(format!(
                    "{file}: the book does not have {target}; name the file without a link"
                ));
            }
        }
    }
    if root.join(CONTENTS).is_file() {
        let contents = targets(&fs::read_to_string(root.join(CONTENTS))?)?;
        let pages = documents.filter_map(|file| file.strip_prefix("docs/"));
        let missing = pages.filter(|page| *page != "SUMMARY.md" && !contents.contains(*page));
        complaints.extend(missing.map(|page| format!("{CONTENTS} lacks {page}")));
    }
    Ok(complaints)
}

/// The files to which a text links.
fn targets(text: &str) -> anyhow::Result<BTreeSet<String>> {
    let link = Regex::new(r"\]\(([^)#\s]+)(#[^)]*)?\)")?;
    let links = link.captures_iter(text).map(|found| found[1].to_owned());
    Ok(links.filter(|target| !target.contains(':')).collect())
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
            "[b](b.md#part), [c](c.md), [d](../d.toml) and [web](https://example.org)\n",
        );
        write("d.toml", "");
        write("docs/b.md", "No links.\n");
        let files = ["docs/SUMMARY.md", "docs/a.md", "docs/b.md"].map(str::to_owned);
        let found = complaints(root.path(), &files.into_iter().collect()).unwrap();
        assert_eq!(
            found,
            [
                "docs/a.md: the book does not have ../d.toml; name the file without a link",
                "docs/a.md: the link to c.md leads nowhere",
                "docs/SUMMARY.md lacks b.md"
            ]
        );
    }
}
