//! Whether this machine has the servers that a scenario needs.

mod upgrade;

use std::ffi::OsString;
use std::process::{Command, Stdio};

use checker::text::shortened;

pub use self::upgrade::check_change;
pub use self::upgrade::describe_upgrade;
use crate::spec::scenario::{Scope, Topology};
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

/// Asks the server, and those of the services, for their versions. `None` if no system file
/// says how.
#[must_use]
pub fn version(topology: Topology<'_>) -> Option<Result<String, NotInstalled>> {
    let each = topology.scopes().into_iter().filter_map(version_of);
    each.reduce(|all, next| Ok(format!("{}; {}", all?, next?)))
}

fn version_of(scope: Scope<'_>) -> Option<Result<String, NotInstalled>> {
    let install = scope.variant.install.as_ref()?;

    let output = Command::new("/bin/sh")
        .args(["-c", &install.version.render(|name| scope.parameter(name))])
        .current_dir(scope.dir())
        .env("PATH", search_path())
        .stdin(Stdio::null())
        .output()
        .ok()?;
    if output.status.success() {
        return Some(Ok(first_line(&output.stdout)));
    }

    // The usual package is of no use to somebody who has asked for another build.
    let changed = scope.variant.parameters.entries().find(|(name, parameter)| {
        install.version.uses(name) && scope.parameter(name) != parameter.default_value().map(text)
    });
    let hint = match changed.map(|(name, _)| scope.setting(name)) {
        Some(name) => format!("install that build, or correct the parameter `{name}`"),
        None => install.hint.clone(),
    };
    let mut error = first_line(&output.stderr);
    if error.is_empty() {
        error = output.status.to_string();
    }

    let system = match scope.service {
        Some(service) => format!("{}, the system of the service {service},", scope.system.name),
        None => scope.system.name.clone(),
    };
    Some(Err(NotInstalled { system, error, hint }))
}

fn first_line(output: &[u8]) -> String {
    shortened(String::from_utf8_lossy(output).lines().next().unwrap_or_default(), LINE_MAX)
}
