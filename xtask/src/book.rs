//! Builds the book with mdBook.
//!
//! A page links to a source file by its relative path, which works in a clone and on a code host.
//! The site has no sources, so mdBook reads a copy of `docs/` in which such links are URLs.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use grader::files::{copy_tree, tracked};

use crate::links;
use crate::steps::step;

/// Builds the site in `target/book`. `source_url` is the URL of the repository's root.
///
/// # Errors
/// If mdbook is missing or fails.
pub(crate) fn build(root: &Path, source_url: Option<&str>) -> anyhow::Result<()> {
    let has_mdbook = Command::new("mdbook").arg("--version").output().is_ok();
    ensure!(has_mdbook, "mdbook is not installed; run `cargo install --locked mdbook`");

    let source_url = source_url.map_or(format!("file://{}", root.display()), str::to_owned);
    let mut pages = BTreeMap::new();
    for file in tracked(root)?.into_iter().filter(|file| file.ends_with(".md")) {
        if let Some(page) = file.strip_prefix("docs/") {
            let text = with_urls(page, &fs::read_to_string(root.join(&file))?, &source_url);
            pages.insert(page.to_owned(), text);
        }
    }
    let copy = tempfile::tempdir()?;
    copy_tree(&root.join("docs"), copy.path(), &pages, &|_| false)?;

    let site = root.join("target/book");
    let mut mdbook = Command::new("mdbook");
    mdbook.arg("build").arg(copy.path()).arg("--dest-dir").arg(&site);
    step("book", mdbook)?;
    println!("{}", site.join("index.html").display());
    Ok(())
}

/// Replaces the links of a page that leave `docs/`. `page` is its path in that directory.
fn with_urls(page: &str, text: &str, source_url: &str) -> String {
    let to_root = "../".repeat(page.split('/').count());
    let replace = |link: &regex::Captures<'_>| match link[1].strip_prefix(&to_root) {
        Some(path) => {
            let anchor =
                link.get(2).map_or(String::new(), |anchor| format!("#{}", anchor.as_str()));
            format!("]({}/{path}{anchor})", source_url.trim_end_matches('/'))
        }
        None => link[0].to_owned(),
    };
    links::LINK.replace_all(text, replace).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_links_that_leave_the_book_become_urls() {
        let text = "[a](../a.md#b), [c](../../kv/c.rs#L1), [d](d.md)";
        assert_eq!(
            with_urls("labs/README.md", text, "https://host/v1/"),
            "[a](../a.md#b), [c](https://host/v1/kv/c.rs#L1), [d](d.md)"
        );
    }
}
