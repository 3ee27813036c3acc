//! The one user of a machine. In its user namespace, whoever has started the run appears as this
//! user, who has no privileges and so cannot change the mounts.

use std::{fs, io};

use rustix::process::{getegid, geteuid};
use rustix::thread::{self, CapabilitiesSecureBits, CapabilitySet};

use crate::USER_ID;

/// Maps the ids of the new user namespace of a child. `process` is its id in `/proc`.
///
/// # Errors
/// If Linux refuses the maps.
pub fn map_ids(process: u32) -> io::Result<()> {
    let write = |file: &str, text: &str| fs::write(format!("/proc/{process}/{file}"), text);

    // Without privileges, `gid_map` can be written only once `setgroups` is denied.
    write("setgroups", "deny")?;

    // An overlay can copy a file only if its owner has an id in the namespace. So root maps all
    // ids, and swaps its own with that of the user.
    let next = USER_ID + 1;
    let all = format!(
        "0 {USER_ID} 1\n1 1 {}\n{USER_ID} 0 1\n{next} {next} {}",
        USER_ID - 1,
        u32::MAX - next
    );
    for (file, real) in [("uid_map", geteuid().as_raw()), ("gid_map", getegid().as_raw())] {
        if real != 0 || write(file, &all).is_err() {
            write(file, &format!("{USER_ID} {real} 1"))?;
        }
    }
    Ok(())
}

/// Lets the programs that the calling thread starts use the files of all users that its namespace
/// maps, as root can. Entry points of images also expect that they can drop capabilities. It
/// allocates no memory.
///
/// # Errors
/// If the thread lacks the capabilities of its namespace.
pub fn ignore_permissions() -> io::Result<()> {
    let kept = CapabilitySet::DAC_OVERRIDE | CapabilitySet::FOWNER | CapabilitySet::SETPCAP;

    // Only an inheritable capability can become ambient, and so survive an `exec`.
    let mut sets = thread::capabilities(None)?;
    sets.inheritable = kept;
    thread::set_capabilities(None, sets)?;
    for capability in kept {
        thread::configure_capability_in_ambient_set(capability, true)?;
    }

    // Otherwise `access` would answer as if a program had none.
    Ok(thread::set_capabilities_secure_bits(CapabilitiesSecureBits::NO_SETUID_FIXUP)?)
}
