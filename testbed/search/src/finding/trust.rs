//! Which findings are the user's own, and so may choose their commands without `--trust`.
//!
//! Nothing in a finding can prove that, since its sender can write anything. So the user's cache
//! has a copy of the flags of each finding that was written here.

use std::path::PathBuf;
use std::{env, fs};

use serde_json::json;
use testbed::output::run_dir::write_file;
use testbed::paths::Cache;
use testbed::run::repeat::hash;

use super::Manifest;

/// Notes that the user has run what this manifest asks for.
pub(super) fn remember(manifest: &Manifest) {
    if let Some((file, text)) = record(manifest) {
        let _ = write_file(&file, &text); // Without it, the finding needs `--trust`.
    }
}

/// Whether the user has written a finding that asks for the same, in the same working directory.
pub(super) fn is_own(manifest: &Manifest) -> bool {
    record(manifest)
        .is_some_and(|(file, text)| fs::read_to_string(file).is_ok_and(|saved| saved == text))
}

fn record(manifest: &Manifest) -> Option<(PathBuf, String)> {
    let here = env::current_dir().ok()?.display().to_string();
    let text = json!([here, manifest.flags, manifest.variables, manifest.real_time]).to_string();
    Some((Cache::Findings.dir()?.join(hash(&text)), text))
}
