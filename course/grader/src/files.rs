//! Files of the repository, and copies of it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use serde::de::DeserializeOwned;

/// Texts by their paths in the repository.
pub type Files = BTreeMap<String, String>;

/// Root directory of the repository in which this program was built.
pub fn root() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).unwrap_or(package).to_path_buf()
}

/// The last component of a path.
pub fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// The sorted paths in a directory.
///
/// # Errors
/// Names the directory if it cannot be read.
pub fn entries(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        paths.push(entry?.path());
    }
    paths.sort();
    Ok(paths)
}

/// Whether a path has the extension of TOML files.
pub fn is_toml(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "toml")
}

/// Whether a path is a directory, and not a link to one.
fn is_real_dir(path: &Path) -> bool {
    path.is_dir() && !path.is_symlink()
}

/// Reads a TOML file. The error does not name the file.
pub fn read_toml<T: DeserializeOwned>(path: &Path) -> anyhow::Result<T> {
    Ok(toml::from_str(&user_files::read_text(path)?)?)
}

/// The files of the repository: those that git tracks, or would. Without git, or in an unpacked
/// source archive, all files except the outputs of builds and runs.
pub fn tracked(root: &Path) -> anyhow::Result<BTreeSet<String>> {
    let mut list = Command::new("git");
    list.args(["ls-files", "--cached", "--others", "--exclude-standard"]).current_dir(root);
    if let Ok(listed) = list.output()
        && listed.status.success()
    {
        return Ok(String::from_utf8(listed.stdout)?.lines().map(str::to_owned).collect());
    }

    let mut files = BTreeSet::new();
    let mut directories = vec![root.to_owned()];
    while let Some(directory) = directories.pop() {
        for path in entries(&directory)? {
            if !is_real_dir(&path) {
                files.insert(path.strip_prefix(root)?.to_string_lossy().into_owned());
            } else if ![".git", "runs", "target"].iter().any(|name| path.ends_with(name)) {
                directories.push(path);
            }
        }
    }
    Ok(files)
}

/// Writes a file unless it has this content.
pub fn update(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    if fs::read(path).is_ok_and(|present| present == content) {
        return Ok(());
    }

    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory)?;
    }
    fs::write(path, content).with_context(|| path.display().to_string())
}

/// Copies a symbolic link, unless the copy has the same target.
fn copy_link(from: &Path, to: &Path) -> anyhow::Result<()> {
    let target = fs::read_link(from)?;
    if fs::read_link(to).is_ok_and(|present| present == target) {
        return Ok(());
    }

    if to.symlink_metadata().is_ok() {
        fs::remove_file(to).with_context(|| to.display().to_string())?;
    } else if let Some(directory) = to.parent() {
        fs::create_dir_all(directory)?;
    }
    symlink(target, to).with_context(|| to.display().to_string())
}

/// Removes the files of an earlier copy that are gone.
fn remove_others(
    copy: &Path,
    directory: &Path,
    is_kept: &dyn Fn(&str) -> bool,
) -> anyhow::Result<()> {
    for path in entries(directory)? {
        if is_real_dir(&path) {
            remove_others(copy, &path, is_kept)?;
            continue;
        }
        let name = path.strip_prefix(copy).unwrap_or(&path);
        if !name.to_str().is_some_and(is_kept) {
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

/// Writes files into a directory, by their paths in it. Files that stay the same keep their times.
pub fn write_all(directory: &Path, files: &Files) -> anyhow::Result<()> {
    for (file, text) in files {
        update(&directory.join(file), text.as_bytes())?;
    }
    Ok(())
}

/// Copies the files that git tracks, or would, except for those that are left out, and those whose
/// text is given. Files that stay the same keep their times, so that only changes are compiled
/// again. A link to a directory stays a link, so that it shows the files of the copy.
pub fn copy_tree(
    root: &Path,
    copy: &Path,
    files: &Files,
    is_left_out: &dyn Fn(&str) -> bool,
) -> anyhow::Result<()> {
    let mut tracked = tracked(root)?;
    tracked.retain(|file| !is_left_out(file) && root.join(file).exists());

    for file in tracked.iter().filter(|file| !files.contains_key(*file)) {
        let from = root.join(file);
        let to = copy.join(file);
        if from.is_symlink() && from.is_dir() {
            copy_link(&from, &to)?;
        } else if from.is_file() {
            update(&to, &fs::read(&from)?)?;
            fs::set_permissions(&to, fs::metadata(&from)?.permissions())?;
        }
    }

    write_all(copy, files)?;
    remove_others(copy, copy, &|file| files.contains_key(file) || tracked.contains(file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_to_a_directory_shows_the_files_of_the_copy() {
        let root = tempfile::tempdir().unwrap();
        for file in ["docs/page", "docs/solution"] {
            update(&root.path().join(file), b"original").unwrap();
        }
        symlink("docs", root.path().join("link")).unwrap();

        let copy = tempfile::tempdir().unwrap();
        let changed = Files::from([("docs/page".to_owned(), "changed".to_owned())]);
        // The second round updates the first copy.
        for _ in 0..2 {
            copy_tree(root.path(), copy.path(), &changed, &|file| file == "docs/solution").unwrap();
            assert_eq!(fs::read_to_string(copy.path().join("link/page")).unwrap(), "changed");
            assert!(!copy.path().join("link/solution").exists());
        }
    }
}
