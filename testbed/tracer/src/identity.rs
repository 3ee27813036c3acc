//! The users of an image: who runs a process, and who owns a file.
//!
//! Without privileges, a user namespace has only one id. So the kernel sees a single user who owns
//! everything, and the tracer shows programs the ids that they expect, as `fakeroot` does. The
//! permissions of files are therefore not enforced between the users of one machine.

use std::path::{Path, PathBuf};

use nix::errno::Errno;
use root::{Owner, Owners, USER_ID};

/// The user of a machine without an image, who owns all files. The real owners depend on who has
/// started the run.
pub(crate) const ONLY_USER: Owner = Owner { user: USER_ID, group: USER_ID };

/// The argument that leaves an id as it is.
pub(crate) const UNCHANGED: u32 = u32::MAX;

/// The ids of a process, as in `credentials(7)`.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    pub(crate) user: Ids,
    pub(crate) group: Ids,
    pub(crate) further_groups: Vec<u32>,
}

/// The ids of its user, or of its group.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Ids {
    pub(crate) real: u32,
    pub(crate) effective: u32,
    pub(crate) saved: u32,
}

impl Credentials {
    /// Those of a user who has just logged in.
    pub fn new(owner: Owner, further_groups: Vec<u32>) -> Self {
        Self { user: Ids::all(owner.user), group: Ids::all(owner.group), further_groups }
    }

    /// The owner of the files that the process creates.
    pub(crate) fn owner(&self) -> Owner {
        Owner { user: self.user.effective, group: self.group.effective }
    }

    pub(crate) fn on_exec(&mut self) {
        self.user.saved = self.user.effective;
        self.group.saved = self.group.effective;
    }

    /// The owner that `chown` gives to a file, if the process may do that.
    pub(crate) fn chown(&self, old: Owner, user: u32, group: u32) -> Result<Owner, Errno> {
        let new = Owner { user: chosen(user, old.user), group: chosen(group, old.group) };

        let is_own = old.user == self.user.effective && new.user == old.user;
        let is_member = [old.group, self.group.effective].contains(&new.group)
            || self.further_groups.contains(&new.group);
        let is_allowed =
            self.user.effective == 0 || (is_own && is_member) || [user, group] == [UNCHANGED; 2];
        if is_allowed { Ok(new) } else { Err(Errno::EPERM) }
    }
}

impl Ids {
    pub(crate) fn all(id: u32) -> Self {
        Self { real: id, effective: id, saved: id }
    }

    /// Changes them as `setresuid` does. Without privileges, only the present ids can be chosen.
    pub(crate) fn set(&mut self, asked: [u32; 3], is_privileged: bool) -> Result<(), Errno> {
        let allowed = [self.real, self.effective, self.saved, UNCHANGED];
        if !is_privileged && !asked.iter().all(|id| allowed.contains(id)) {
            return Err(Errno::EPERM);
        }

        let [real, effective, saved] = asked;
        self.real = chosen(real, self.real);
        self.effective = chosen(effective, self.effective);
        self.saved = chosen(saved, self.saved);
        Ok(())
    }
}

fn chosen(asked: u32, present: u32) -> u32 {
    if asked == UNCHANGED { present } else { asked }
}

/// The owners of the files in a directory, by their relative paths.
pub(crate) fn owners_beneath(owners: &Owners, dir: &Path) -> Vec<(PathBuf, Owner)> {
    let later = owners.range(dir.to_owned()..);
    later.map_while(|(path, owner)| Some((path.strip_prefix(dir).ok()?.into(), *owner))).collect()
}
