//! The calls that read and change the ids of a process in an image. See `identity.rs`.

use nix::errno::Errno;
use nix::libc;
use syscalls::Sysno;

use crate::abi::Ptr;
use crate::call::{Call, Handled, Outcome};
use crate::identity::{Credentials, Ids, UNCHANGED};

/// Linux's `NGROUPS_MAX`.
const GROUPS_MAX: usize = 65_536;

/// Selects the ids of the user, or those of the group. Their calls follow the same rules.
pub(super) trait Kind: 'static {
    fn of(credentials: &mut Credentials) -> &mut Ids;
}

pub(super) struct User;
pub(super) struct Group;

impl Kind for User {
    fn of(credentials: &mut Credentials) -> &mut Ids {
        &mut credentials.user
    }
}

impl Kind for Group {
    fn of(credentials: &mut Credentials) -> &mut Ids {
        &mut credentials.group
    }
}

fn own<'c>(call: &'c mut Call) -> &'c mut Credentials {
    call.credentials().expect("these calls stop only in an image")
}

/// Whether the caller may take any id. `setpriv` keeps that right until its `exec`.
fn is_privileged(call: &mut Call) -> bool {
    own(call).user.effective == 0
        || matches!(call.perform_as(Sysno::prctl, &[libc::PR_GET_KEEPCAPS as u64]), Ok(1))
}

pub(super) fn getid<K: Kind>(call: &mut Call) -> Handled {
    Ok(Outcome::Return(K::of(own(call)).real.into()))
}

/// Also `setfsuid` and `setfsgid`, which have no effect where no permission is enforced.
pub(super) fn geteid<K: Kind>(call: &mut Call) -> Handled {
    Ok(Outcome::Return(K::of(own(call)).effective.into()))
}

pub(super) fn getresid<K: Kind>(
    call: &mut Call,
    real: Ptr<u32>,
    effective: Ptr<u32>,
    saved: Ptr<u32>,
) -> Handled {
    let ids = *K::of(own(call));
    call.write(real, ids.real)?;
    call.write(effective, ids.effective)?;
    call.write(saved, ids.saved)?;
    Ok(Outcome::Return(0))
}

pub(super) fn setid<K: Kind>(call: &mut Call, id: u32) -> Handled {
    if id == UNCHANGED {
        return Err(Errno::EINVAL.into());
    }

    let is_privileged = is_privileged(call);
    let asked = if is_privileged { [id; 3] } else { [UNCHANGED, id, UNCHANGED] };
    K::of(own(call)).set(asked, is_privileged)?;
    Ok(Outcome::Return(0))
}

pub(super) fn setreid<K: Kind>(call: &mut Call, real: u32, effective: u32) -> Handled {
    let is_privileged = is_privileged(call);
    let ids = K::of(own(call));
    let is_for_good = real != UNCHANGED || ![UNCHANGED, ids.real].contains(&effective);

    ids.set([real, effective, UNCHANGED], is_privileged)?;
    if is_for_good {
        ids.saved = ids.effective;
    }
    Ok(Outcome::Return(0))
}

pub(super) fn setresid<K: Kind>(call: &mut Call, real: u32, effective: u32, saved: u32) -> Handled {
    let is_privileged = is_privileged(call);
    K::of(own(call)).set([real, effective, saved], is_privileged)?;
    Ok(Outcome::Return(0))
}

/// Without an image, the user is in no further group, whatever the real one is in.
pub(super) fn getgroups(call: &mut Call, room: u32, list: Ptr<u32>) -> Handled {
    let groups = call.credentials().map(|own| own.further_groups.clone()).unwrap_or_default();
    if room > 0 && !groups.is_empty() {
        if (room as usize) < groups.len() {
            return Err(Errno::EINVAL.into());
        }
        call.write_array(list, &groups)?;
    }
    Ok(Outcome::Return(groups.len() as i64))
}

pub(super) fn setgroups(call: &mut Call, count: u32, list: Ptr<u32>) -> Handled {
    if count as usize > GROUPS_MAX {
        return Err(Errno::EINVAL.into());
    }
    if !is_privileged(call) {
        return Err(Errno::EPERM.into());
    }

    let mut groups = call.read_array(list, count as usize)?;
    groups.sort_unstable();
    own(call).further_groups = groups;
    Ok(Outcome::Return(0))
}

/// Entry points become another user with `chroot --userspec=USER /`. No other root is possible.
pub(super) fn chroot(call: &mut Call, path: Ptr<u8>) -> Handled {
    let is_root = call.credentials().is_some_and(|caller| caller.user.effective == 0);
    if is_root && call.read_path_at(libc::AT_FDCWD, path)? == std::path::Path::new("/") {
        return Ok(Outcome::Return(0));
    }
    Err(Errno::EPERM.into())
}
