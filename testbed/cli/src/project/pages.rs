//! The pages of a new project: the chapters, and the reference pages of the book that a student
//! needs.
//!
//! They are written for the repository, and a project has other paths and fewer pages. So each link
//! gets its new path, and a link to anything that a project lacks becomes text that says where to
//! find it.

use std::path::{Component, Path, PathBuf};

use include_dir::Dir;
use pulldown_cmark::{Event, Options, Parser, Tag};
use testbed::paths::relative;

use super::{STAGES, STAGES_DIR};

/// Embeds pages of the book, each with its name.
macro_rules! book_pages {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../../docs/", $name)))),*]
    };
}

/// The reference pages that a project has.
const REFERENCE: &[(&str, &str)] = book_pages![
    "course/hermetic.md",
    "testbed/debugging.md",
    "testbed/faults.md",
    "testbed/glossary.md",
    "testbed/how-it-works.md",
    "testbed/scenarios.md",
    "testbed/soak.md",
    "testbed/workloads.md",
];

/// The directories of the book and of the chapters in the repository.
const BOOK_DIR: &str = "docs";
const CHAPTERS_DIR: &str = "course/project";
/// The directory of the reference pages, below [`STAGES_DIR`].
const REFERENCE_DIR: &str = "reference";

/// The ways in which the chapters name the student's node in a command.
const NODE_FLAGS: [&str; 2] = ["--bin python3 -- store.py", "--bin PROGRAM"];

/// A file of a project.
pub(super) struct File {
    /// Its path in the project.
    pub(super) path: PathBuf,
    pub(super) content: Vec<u8>,
}

/// All files below [`STAGES_DIR`]. Commands in the chapters name the node with `node_flags`.
pub(super) fn files(node_flags: &str) -> Vec<File> {
    let mut files = Vec::new();
    for file in files_below(&STAGES) {
        let content = match file.contents_utf8() {
            Some(text) if file.path().extension().is_some_and(|extension| extension == "md") => {
                let text = relinked(text, &Path::new(CHAPTERS_DIR).join(file.path()));
                NODE_FLAGS.iter().fold(text, |text, flags| text.replace(flags, node_flags)).into()
            }
            _ => file.contents().to_vec(),
        };
        files.push(File { path: Path::new(STAGES_DIR).join(file.path()), content });
    }

    for (name, text) in REFERENCE {
        let source = Path::new(BOOK_DIR).join(name);
        let path = place(&source).expect("a project has this page");
        files.push(File { path, content: relinked(text, &source).into() });
    }
    files
}

/// The files of an embedded directory and of all directories in it.
pub(super) fn files_below<'a>(dir: &Dir<'a>) -> Vec<&'a include_dir::File<'a>> {
    dir.files().chain(dir.dirs().flat_map(files_below)).collect()
}

/// The path in a project of a file of the repository, if a project has it.
fn place(source: &Path) -> Option<PathBuf> {
    let stages = Path::new(STAGES_DIR);
    if let Ok(path) = source.strip_prefix(CHAPTERS_DIR) {
        return Some(stages.join(path));
    }

    let name = source.strip_prefix(BOOK_DIR).ok()?;
    let is_included = REFERENCE.iter().any(|(page, _)| name == Path::new(page));
    is_included.then(|| stages.join(REFERENCE_DIR).join(name.file_name().unwrap_or_default()))
}

/// Adapts the links and images of a page to a project. `source` is its path in the repository.
fn relinked(text: &str, source: &Path) -> String {
    let page = place(source).expect("a project has this page");
    let mut result = String::new();
    let mut copied = 0;

    for (event, range) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
        let Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) = event else {
            continue;
        };
        let (file, anchor) = dest_url.split_at(dest_url.find('#').unwrap_or(dest_url.len()));
        let is_relative = !file.is_empty() && !file.contains(':');
        // The opening is `[label` or `![label`.
        let Some((opening, _)) = text[range.clone()].rsplit_once("](") else { continue };
        if !is_relative || range.start < copied {
            continue;
        }

        let target = resolved(source, file);
        let link = if let Some(target) = place(&target) {
            let dir = page.parent().unwrap_or(&page);
            format!("{opening}]({}{anchor})", relative(&target, dir).display())
        } else {
            let (_, label) = opening.split_once('[').unwrap_or_default();
            format!("{label} (`{}` in Splitbrain's repository)", target.display())
        };

        result += &text[copied..range.start];
        result += &link;
        copied = range.end;
    }
    result + &text[copied..]
}

/// The file that a relative link in a page names.
fn resolved(page: &Path, link: &str) -> PathBuf {
    let mut path = page.parent().unwrap_or(page).to_owned();
    for component in Path::new(link).components() {
        match component {
            Component::ParentDir => _ = path.pop(),
            Component::Normal(name) => path.push(name),
            _ => {}
        }
    }
    path
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::project::{Language, start};

    /// The path and the text of each page of a new project.
    fn pages(project: &Path, language: Language) -> Vec<(PathBuf, String)> {
        start(project, language).unwrap();
        let paths = files("").into_iter().map(|file| project.join(file.path));
        paths
            .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
            .map(|path| (path.clone(), fs::read_to_string(path).unwrap()))
            .collect()
    }

    /// The targets of a page's links and images, including those in HTML.
    fn links(text: &str) -> Vec<String> {
        let mut links = Vec::new();
        for event in Parser::new_ext(text, Options::ENABLE_TABLES) {
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    links.push(dest_url.to_string());
                }
                Event::Html(html) | Event::InlineHtml(html) => {
                    let values = html.split("src=\"").skip(1).chain(html.split("href=\"").skip(1));
                    links.extend(values.map(|rest| rest.split('"').next().unwrap().to_owned()));
                }
                _ => {}
            }
        }
        links
    }

    /// The anchors of a page's headings, as mdBook and GitHub derive them.
    fn anchors(text: &str) -> impl Iterator<Item = String> {
        text.lines().filter(|line| line.starts_with('#')).map(|heading| {
            let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
            title.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect()
        })
    }

    #[test]
    fn all_links_of_a_new_project_lead_to_its_own_files() {
        let project = tempfile::tempdir().unwrap();
        let mut broken = Vec::new();
        for (page, text) in pages(project.path(), Language::Python) {
            for link in links(&text).iter().filter(|link| !link.contains(':')) {
                let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
                let target = if file.is_empty() { page.clone() } else { resolved(&page, file) };

                let has_anchor =
                    || anchors(&fs::read_to_string(&target).unwrap()).any(|known| known == anchor);
                let exists = target.starts_with(project.path()) && target.is_file();
                if !exists || (!anchor.is_empty() && !has_anchor()) {
                    broken.push(format!("{}: {link}", page.display()));
                }
            }
        }
        assert!(broken.is_empty(), "{broken:#?}");
    }

    #[test]
    fn commands_in_the_chapters_name_the_node_of_the_starter() {
        for (language, node) in [
            (Language::Python, "python3 -- store.py"),
            (Language::Go, "./store"),
            (Language::Rust, "target/release/store"),
            (Language::Other, "PROGRAM"),
        ] {
            let project = tempfile::tempdir().unwrap();
            let reference = project.path().join(STAGES_DIR).join(REFERENCE_DIR);
            for (page, text) in pages(project.path(), language) {
                let is_right = text.split("--bin ").skip(1).all(|rest| rest.starts_with(node));
                assert!(is_right || page.starts_with(&reference), "{}", page.display());
            }
        }
    }

    #[test]
    fn links_get_their_new_path_or_become_text() {
        let chapter = |text| relinked(text, "course/project/2/README.md".as_ref());
        assert_eq!(
            chapter("[a](../../../docs/testbed/soak.md#b)."),
            "[a](../reference/soak.md#b)."
        );
        assert_eq!(
            chapter("See [the tour](../../../docs/course/tour.md#b)."),
            "See the tour (`docs/course/tour.md` in Splitbrain's repository)."
        );

        let unchanged = "![a](log.svg) [b](../1/README.md) [c](#d) [e](https://f.org) `g[h](../i)`";
        assert_eq!(chapter(unchanged), unchanged);
    }
}
