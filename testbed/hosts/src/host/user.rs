//! The `user` of a system file, for servers that refuse to run as root.
//!
//! Only root on the backend `plain` needs it, since a machine with its own root has its own user.
//! Root switches to that user. But root in a container may be in a user namespace that has no other
//! id. There, the server gets a nested namespace, in which root's id appears as the user's.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, lchown};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use checker::text::quoted;
use rustix::fs::{Gid, Uid};

use super::sandbox::Sandbox;
use crate::error::{Error, unusable};

/// A user as whom root runs servers.
pub(super) struct User {
    account: nix::unistd::User,
    /// Whether root can take the user's id, and give files to it.
    can_switch: bool,
}

/// Finds a user of this machine.
fn account(name: &str) -> Result<nix::unistd::User, Error> {
    match nix::unistd::User::from_name(name) {
        Ok(Some(account)) => Ok(account),
        _ => Err(Error::NoSuchUser { name: name.to_owned() }),
    }
}

impl User {
    /// Finds a user, lets them pass through the sandbox, and gives them the shared directory.
    pub(super) fn admit(name: &str, sandbox: &Path, shared: &Path) -> Result<Self, Error> {
        let account = account(name)?;

        // This fails in a user namespace that does not map the user's id.
        let can_switch = lchown(shared, Some(account.uid.as_raw()), None).is_ok();
        if can_switch {
            for dir in shared.ancestors().skip(1).take_while(|dir| dir.starts_with(sandbox)) {
                fs::set_permissions(dir, Permissions::from_mode(0o711)).map_err(unusable(dir))?;
            }
        }
        Ok(Self { account, can_switch })
    }

    /// A shell that runs a script as the user, who gets the directory `home`. It runs in
    /// `working_dir`, or in `home` if the user may not enter that.
    pub(super) fn shell(
        &self,
        script: &str,
        working_dir: &Path,
        sandbox: &Sandbox,
        home: &Path,
    ) -> io::Result<Command> {
        let uid = self.account.uid.as_raw();
        let gid = self.account.gid.as_raw();

        let mut shell = Command::new(if self.can_switch { "sh" } else { "unshare" });
        if self.can_switch {
            // Root has written the files of `[files]`, and those of a replaced disk.
            sandbox.open()?.descend(home)?.give(Uid::from_raw(uid), Gid::from_raw(gid))?;
            shell.uid(uid).gid(gid);
        } else {
            shell.args([format!("--map-user={uid}"), format!("--map-group={gid}")]).arg("sh");
        }

        let working_dir = quoted(&std::path::absolute(working_dir)?.to_string_lossy());
        shell.arg("-c").arg(format!("cd {working_dir} 2> /dev/null; {script}")).current_dir(home);
        shell.env("HOME", home).env("USER", &self.account.name).env("LOGNAME", &self.account.name);
        Ok(shell)
    }
}
