//! Config of `kv serve`: the file `kv.toml`.
//!
//! Keys that are missing have their defaults, and flags override the file. [`ConfigFile`] is the
//! config as written, [`check::CheckedConfig`] its checked form. An invalid file is refused before
//! anything starts. The error is one line with the key, the value, and the allowed values.

use std::path::Path;

use crate::admission::Limits;
use crate::security::{AuthFiles, TlsFiles};
use anyhow::{Context as _, anyhow, ensure};
use serde::{Deserialize, Serialize};

mod check;
mod sections;
mod security;

pub(super) use check::CheckedConfig;
use sections::{
    ClusterSection, CoordinationSection, HttpSection, LogSection, NodeSection, StorageSection,
    TimingSection,
};

/// Config as written. `kv/server/kv.example.toml` describes every key.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ConfigFile {
    pub(super) node: NodeSection,
    pub(super) cluster: ClusterSection,
    pub(super) coordination: CoordinationSection,
    pub(super) storage: StorageSection,
    pub(super) timing: TimingSection,
    pub(super) tls: TlsFiles,
    pub(super) auth: AuthFiles,
    pub(super) limits: Limits,
    pub(super) http: HttpSection,
    pub(super) log: LogSection,
}

impl ConfigFile {
    /// Reads a file. Paths in it are relative to its directory.
    pub(super) fn load(path: &Path) -> anyhow::Result<Self> {
        let text = user_files::read_text(path).context("cannot read the config")?;
        let mut config: Self = toml::from_str(&text).map_err(|error| in_one_line(&text, &error))?;

        let dir = path.parent().unwrap_or(Path::new(""));
        let paths = [
            ("node.data", &mut config.node.data),
            ("coordination.auth_file", &mut config.coordination.auth_file),
            ("coordination.tls_ca", &mut config.coordination.tls_ca),
            ("coordination.tls_cert", &mut config.coordination.tls_cert),
            ("coordination.tls_key", &mut config.coordination.tls_key),
            ("tls.cert", &mut config.tls.cert),
            ("tls.key", &mut config.tls.key),
            ("tls.client_ca", &mut config.tls.client_ca),
            ("tls.peer_ca", &mut config.tls.peer_ca),
            ("auth.client_tokens_file", &mut config.auth.client_tokens_file),
            ("auth.operator_tokens_file", &mut config.auth.operator_tokens_file),
            ("auth.peer_token_file", &mut config.auth.peer_token_file),
            ("log.events", &mut config.log.events),
            ("log.messages", &mut config.log.messages),
        ];
        for (key, path) in paths {
            let Some(path) = path else { continue };

            // A variable that was not set in a template must not select the file's own directory.
            ensure!(
                !path.as_os_str().as_encoded_bytes().trim_ascii().is_empty(),
                "{key} is empty; set it to a path, or remove it"
            );
            *path = dir.join(&*path);
        }
        Ok(config)
    }
}

/// Formats a TOML error as one line. Shows only the key of the invalid line, because the value may
/// be a secret.
fn in_one_line(text: &str, error: &toml::de::Error) -> anyhow::Error {
    let at = error.span().map_or(0, |span| span.start.min(text.len()));
    let before = text.get(..at).unwrap_or("");
    let line = before.matches('\n').count();

    let key = text.lines().nth(line).and_then(|line| line.split_once('='));
    let key = key.map_or_else(String::new, |(key, _)| format!("`{}`: ", key.trim()));
    let what: Vec<&str> = error.message().lines().map(str::trim).collect();
    anyhow!("line {}: {key}{}", line + 1, what.join("; "))
}
