//! Builds the book with mdBook.
//!
//! A page links to a source file by its relative path, which works in a clone and on a code host.
//! The site has no sources, so mdBook reads a copy in which such links are URLs. That copy has
//! `docs/` and the chapters of the course.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use grader::files::{tracked, update};

use crate::links::{self, CHAPTERS};
use crate::steps::step;

/// Builds the site in `target/book`. `source_url` is the URL of the repository's root.
///
/// # Errors
/// If mdbook is missing or fails.
pub(crate) fn build(root: &Path, source_url: Option<&str>) -> anyhow::Result<()> {
    let has_mdbook = Command::new("mdbook").arg("--version").output().is_ok();
    ensure!(has_mdbook, "mdbook is not installed; run `cargo install --locked mdbook`");

    let source_url = source_url.map_or(format!("file://{}", root.display()), str::to_owned);
    let copy = tempfile::tempdir()?;
    for file in tracked(root)? {
        let Some(place) = place(&file) else { continue };
        let mut content = fs::read(root.join(&file))?;
        if file.ends_with(".md") {
            content = relinked(&file, &String::from_utf8(content)?, &source_url).into();
        }
        update(&copy.path().join(place), &content)?;
    }

    let site = root.join("target/book");
    let mut mdbook = Command::new("mdbook");
    mdbook.arg("build").arg(copy.path()).arg("--dest-dir").arg(&site);
    step("book", mdbook)?;
    println!("{}", site.join("index.html").display());
    Ok(())
}

/// The path in the book of a file of the repository, if the book has it.
fn place(file: &str) -> Option<&str> {
    let is_chapter = CHAPTERS.iter().any(|dir| file.starts_with(dir));
    file.strip_prefix(if is_chapter { "course/" } else { "docs/" })
}

/// Adapts the links of a page to the book. `page` is its path in the repository.
fn relinked(page: &str, text: &str, source_url: &str) -> String {
    // A page is one directory less deep in the book.
    let depth = page.matches('/').count();
    let to_root = "../".repeat(depth);
    let to_book = "../".repeat(depth - 1);
    let source_url = source_url.trim_end_matches('/');

    let replace = |link: &regex::Captures<'_>| {
        let in_course = || link[1].strip_prefix(&to_book).filter(|_| page.starts_with("course/"));
        let target = match (link[1].strip_prefix(&to_root), in_course()) {
            (Some(path), _) => path.to_owned(),
            (None, Some(path)) => format!("course/{path}"),
            (None, None) => return link[0].to_owned(),
        };

        let anchor = link.get(2).map_or(String::new(), |anchor| format!("#{}", anchor.as_str()));
        match place(&target) {
            Some(place) => format!("]({to_book}{place}{anchor})"),
            None => format!("]({source_url}/{target}{anchor})"),
        }
    };
    links::LINK.replace_all(text, replace).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_links_that_leave_the_book_become_urls() {
        for (page, link, in_book) in [
            ("course/labs/README.md", "../../docs/a.md#b", "../a.md#b"),
            ("course/labs/README.md", "../../kv/c.rs#L1", "https://host/kv/c.rs#L1"),
            ("course/labs/README.md", "../grader/c.rs", "https://host/course/grader/c.rs"),
            ("course/labs/README.md", "../project/d.md", "../project/d.md"),
            ("docs/SUMMARY.md", "../course/labs/d.md", "labs/d.md"),
            ("docs/SUMMARY.md", "d.md", "d.md"),
        ] {
            let text = relinked(page, &format!("[a]({link})"), "https://host/");
            assert_eq!(text, format!("[a]({in_book})"));
        }
    }
}
