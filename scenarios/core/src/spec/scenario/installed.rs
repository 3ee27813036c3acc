//! Whether this machine has the servers that a scenario needs.

use std::ffi::OsString;
use std::path::Path;
use std::process::{Command, Stdio};

use checker::text::shortened;

use super::Scenario;
use crate::spec::system::text;

/// Maximum length of a version or an error, in characters.
const LINE_MAX: usize = 200;

/// A program of a system is missing.
#[derive(Debug, thiserror::Error)]
#[error("{system} is not installed ({error}); {hint}")]
pub struct NotInstalled {
    system: String,
    error: String,
    /// What to do.
    pub hint: String,
}

/// The `PATH` of commands. It begins with the directory of this program.
#[must_use]
pub fn search_path() -> OsString {
    let beside = std::env::current_exe().ok().and_then(|exe| Some(exe.parent()?.to_owned()));
    let path = std::env::var_os("PATH").unwrap_or_default();

    // Debian installs some servers there, and leaves it out of an ordinary user's PATH.
    let dirs = beside.into_iter().chain(std::env::split_paths(&path)).chain(["/usr/sbin".into()]);
    std::env::join_paths(dirs).unwrap_or(path.clone())
}

impl Scenario {
    /// Asks the server for its version. `None` if the system file does not say how.
    #[must_use]
    pub fn installed_version(&self) -> Option<Result<String, NotInstalled>> {
        let system = self.system();
        let install = self.variant().install.as_ref()?;

        let output = Command::new("sh")
            .args(["-c", &install.version.render(|name| self.parameter(name).map(text))])
            .current_dir(system.dir.as_deref().unwrap_or(Path::new(".")))
            .env("PATH", search_path())
            .stdin(Stdio::null())
            .output()
            .ok()?;
        if output.status.success() {
            return Some(Ok(first_line(&output.stdout)));
        }

        // The usual package is of no use to somebody who has asked for another build.
        let hint = match self.cluster.parameters.keys().find(|name| install.version.uses(name)) {
            Some(name) => format!("install that build, or correct the parameter `{name}`"),
            None => install.hint.clone(),
        };
        let mut error = first_line(&output.stderr);
        if error.is_empty() {
            error = output.status.to_string();
        }
        Some(Err(NotInstalled { system: system.name.clone(), error, hint }))
    }
}

fn first_line(output: &[u8]) -> String {
    shortened(String::from_utf8_lossy(output).lines().next().unwrap_or_default(), LINE_MAX)
}
