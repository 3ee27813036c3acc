//! Removes real time and randomness from what the kernel gives a new program.

use bytemuck::{Pod, Zeroable};
use nix::errno::Errno;
use nix::libc;
use nix::sys::ptrace;
use nix::unistd::Pid;

use crate::abi::Ptr;
use crate::error::Error;
use crate::sys;
use crate::vdso::Vdso;

/// An entry of the auxiliary vector (`getauxval(3)`).
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct Entry {
    key: u64,
    value: u64,
}

/// Replaces the random bytes and the vDSO of a process that has just called `exec`.
pub(super) fn prepare(pid: Pid, random: [u8; 16]) -> Result<Option<Vdso>, Errno> {
    // The stack has the number of arguments, the arguments, null, the environment, and null.
    let stack = Ptr::<u64>::new(ptrace::getregs(pid)?.rsp);
    let mut variable = stack.at(sys::read(pid, stack)? as usize + 2);
    while sys::read(pid, variable)? != 0 {
        variable = variable.at(1);
    }

    let hide = |entry| sys::write(pid, entry, &[Entry { key: libc::AT_IGNORE, value: 0 }]);
    let mut vdso = None;
    let mut counter = None;
    let entries = variable.at(1).cast::<Entry>();
    for index in 0.. {
        let entry = entries.at(index);
        let Entry { key, value } = sys::read(pid, entry)?;
        match key {
            libc::AT_NULL => break,
            libc::AT_SYSINFO_EHDR => vdso = Some((entry, value)),
            // No program needs this entry, so its value is memory that is free for the clock.
            libc::AT_FLAGS => {
                hide(entry)?;
                counter = Some(entry.cast::<u64>().at(1));
            }
            libc::AT_RANDOM => sys::write(pid, Ptr::new(value), &random)?,
            _ => {}
        }
    }

    // Without a vDSO the program makes system calls, which is only slower.
    let Some((entry, address)) = vdso else { return Ok(None) };
    let installed = counter.and_then(|counter| Vdso::install(pid, address, counter).ok());
    if installed.is_none() {
        hide(entry)?;
    }
    Ok(installed)
}

/// Fails if the environment of a new program asks for LeakSanitizer. That needs `ptrace` for
/// itself, and without it a test of leaks would always pass.
pub(crate) fn refuse_leak_check(pid: Pid) -> Result<(), Error> {
    let environment = std::fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
    for variable in String::from_utf8_lossy(&environment).split('\0') {
        let Some((name @ ("ASAN_OPTIONS" | "LSAN_OPTIONS"), options)) = variable.split_once('=')
        else {
            continue;
        };

        // The last value of an option counts.
        let mut options = options.rsplit([':', ',', ' ', '\t', '\n']);
        let value = options.find_map(|option| option.strip_prefix("detect_leaks="));
        if matches!(value, Some("1" | "true" | "yes")) {
            let request = format!("asks for a leak check (detect_leaks in {name})");
            return Err(Error::Unsupported(request));
        }
    }
    Ok(())
}
