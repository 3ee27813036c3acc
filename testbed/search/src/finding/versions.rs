//! The versions of the software that a finding has tested.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};
use testbed::installed;
use testbed::run::backend::Backend;
use testbed::run::redaction::Redaction;
use testbed::run::repeat::public_hash_of_file;
use testbed::run::result::RunResult;
use testbed::run::subject::normalized;
use testbed::spec::scenario::Scenario;

/// The software of a run, for the reader of a bug report.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Versions {
    splitbrain: String,
    kernel: String,
    /// What the server says, if the system file knows how to ask.
    server: Option<String>,
    /// The digest of each image, by its name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    images: BTreeMap<String, String>,
    /// The hash of each program, and of each file that the system names, by its path.
    pub(super) programs: BTreeMap<String, String>,
}

impl Versions {
    pub(super) fn of(
        backend: &dyn Backend,
        scenario: &Scenario,
        result: &RunResult,
        redaction: &Redaction,
    ) -> Self {
        let named = scenario.system().named_files();
        let opened = result.inputs.iter().flat_map(|inputs| &inputs.files);
        let programs = opened.filter(|path| is_program(path)).chain(&named).filter_map(|path| {
            Some((redaction.text(&normalized(path)), public_hash_of_file(path)?))
        });

        let server =
            backend.uses_installed_servers().then(|| installed::version(scenario.topology())?.ok());
        let images = backend.images(scenario).unwrap_or_default().into_iter();
        let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        Self {
            splitbrain: env!("CARGO_PKG_VERSION").to_owned(),
            kernel: [std::env::consts::OS, release.trim(), std::env::consts::ARCH].join(" "),
            server: server.flatten().map(|version| redaction.text(&version)),
            images: images.map(|(name, digest)| (redaction.text(&name), digest)).collect(),
            programs: programs.collect(),
        }
    }
}

/// Whether a file is executable, and no library. `inputs.json` lists those.
fn is_program(path: &Path) -> bool {
    !path.starts_with("/proc")
        && !path.to_string_lossy().contains(".so")
        && path.metadata().is_ok_and(|file| file.permissions().mode() & 0o111 != 0)
}
