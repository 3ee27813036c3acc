//! The packages for crates.io have the files that their code embeds.
//!
//! `cargo package` finds a missing file only by compiling everything, and does not notice one that
//! is missing from an embedded directory.

use std::fs;
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use cargo_metadata::MetadataCommand;
use grader::files::{entries, root};
use regex::Regex;

fn cargo(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO")).args(arguments).current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Resolves each `..` of a path without following links, which a package does not have.
fn normalized(path: &Path) -> PathBuf {
    let mut result = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => _ = result.pop(),
            other => result.push(other),
        }
    }
    result
}

fn files_below(path: &Path) -> Vec<PathBuf> {
    if path.is_dir() {
        entries(path).unwrap().iter().flat_map(|entry| files_below(entry)).collect()
    } else {
        vec![path.to_owned()]
    }
}

/// What these files of the package in `dir` embed. Of a path that a macro puts together, only the
/// directory is known.
fn embedded(dir: &Path, files: &[PathBuf]) -> Vec<PathBuf> {
    let include = Regex::new(r#"include_(?:str|bytes|dir)!\(\s*(?:concat!\(\s*)?"(.+?)""#).unwrap();
    let is_source = |file: &&PathBuf| file.extension().is_some_and(|extension| extension == "rs");

    let mut paths = Vec::new();
    for source in files.iter().filter(is_source) {
        for found in include.captures_iter(&fs::read_to_string(source).unwrap()) {
            match found[1].strip_prefix("$CARGO_MANIFEST_DIR/") {
                Some(tree) => paths.extend(files_below(&normalized(&dir.join(tree)))),
                None => paths.push(normalized(&source.with_file_name(&found[1]))),
            }
        }
    }
    paths
}

#[test]
fn published_crates_have_their_licence_and_embedded_files() {
    let metadata = MetadataCommand::new().current_dir(root()).no_deps().exec().unwrap();

    for package in &metadata.packages {
        let name = package.name.as_str();
        let is_published = package.publish.is_none();
        assert_eq!(is_published, name.starts_with("splitbrain"), "`publish` of {name}");
        if !is_published {
            continue;
        }

        let dir = package.manifest_path.as_std_path().parent().unwrap();
        let list = cargo(&["package", "--list", "--allow-dirty", "--offline", "-p", name]);
        let files: Vec<PathBuf> = list.lines().map(|file| dir.join(file)).collect();

        for needed in embedded(dir, &files).into_iter().chain([dir.join("LICENSE")]) {
            assert!(
                files.iter().any(|file| file.starts_with(&needed)),
                "the package {name} lacks {}; see \"Releases\" in CONTRIBUTING.md",
                needed.display()
            );
        }
    }
}
