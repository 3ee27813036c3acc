//! The files and links in `/proc/PID`, without what differs between runs.

use std::fs;
use std::path::{Path, PathBuf};

use nix::libc;
use root::{Owner, TEMPORARY};

use super::net;
use crate::abi::{Fd, MILLISECOND, Ptr};
use crate::call::{Call, Handled, Outcome};
use crate::config::Machine;
use crate::files::number_of;
use crate::identity::{Credentials, ONLY_USER};
use crate::inodes::FileId;

/// Pages that a process has mapped, and has in memory.
const MAPPED_PAGES: u64 = 25_000;
const RESIDENT_PAGES: u64 = 5000;

/// The unit of the times in `stat`.
const CLOCK_TICK: u64 = 10 * MILLISECOND;

const SLEEPING: &str = "S (sleeping)";
const ZOMBIE: &str = "Z (zombie)";

/// Whether an entry of `/proc` stands for a process.
pub(super) fn is_name(name: &str) -> bool {
    matches!(name, "self" | "thread-self") || name.parse::<u32>().is_ok()
}

/// The id of the process with this entry, as programs see it.
fn id_of(call: &mut Call, name: &str) -> Option<i32> {
    match name {
        "self" => Some(call.process().inner_id),
        "thread-self" => Some(call.thread().inner_id),
        _ => name.parse().ok(),
    }
}

/// Where the tracer finds the directory of a process of the caller's machine.
fn directory_of(call: &Call, id: i32) -> PathBuf {
    // The first works also where a container forbids a `/proc` with the ids that programs see.
    match call.tracee.threads.values().find(|thread| thread.inner_id == id) {
        Some(thread) => format!("/proc/{}", thread.pid).into(),
        None => format!("/proc/{}/root/proc/{id}", call.pid).into(),
    }
}

/// The fixed content of a file in `/proc/PID`.
pub(super) fn content(call: &mut Call, name: &str, path: &[&str]) -> Option<String> {
    let id = id_of(call, name)?;
    let start_time = call.machine().start_times.get(&id).copied().unwrap_or_default();
    if let ("self", ["stat"]) = (name, path)
        && let Some(real) = own_stat(call)
    {
        return fixed_stat(&real, SLEEPING, start_time);
    }

    let real_path = directory_of(call, id).join(path.join("/"));

    // Java uses IPv6 only if this lists an address. A machine has it even if the real one has not.
    if path == ["net", "if_inet6"] {
        return Some(format!("{:032x} 01 80 10 80       lo\n", 1));
    }
    if !real_path.is_file() {
        return None;
    }

    // Tools such as `pgrep` need the real names, and the ids that programs see.
    let file = *path.first()?;
    let real = || {
        let path = format!("/proc/{}/root/proc/{id}/{file}", call.pid);
        fs::read_to_string(path).ok().filter(|_| has_own_ids(call))
    };

    // To the kernel, every thread that lives is stopped by the tracer.
    let state = || match call.tracee.threads.values().find(|thread| thread.inner_id == id) {
        Some(thread) if thread.is_stopped => "T (stopped)",
        None if fs::read_to_string(real_path.with_file_name("status"))
            .is_ok_and(|status| status.contains(ZOMBIE)) =>
        {
            ZOMBIE
        }
        _ => SLEEPING,
    };

    Some(match file {
        "net" => net::content(call, path.get(1)?, &real_path)?,
        "mounts" => mounts()
            .map(|[source, point, kind, _]| format!("{source} {point} {kind} rw 0 0\n"))
            .collect(),
        "mountinfo" => mount_info(),
        // `init` is a copy of the tracer's process.
        "cmdline" if id == 1 => "init\0".to_owned(),
        "environ" | "maps" if id == 1 => String::new(),
        "maps" => fs::read_to_string(real_path).ok()?.lines().map(fixed_mapping).collect(),
        "autogroup" | "cgroup" | "cpuset" | "mountstats" | "numa_maps" | "sched" | "smaps"
        | "smaps_rollup" => String::new(),
        "oom_score" => "0\n".to_owned(),
        "fdinfo" => {
            let is_repeatable =
                |line: &&str| line.starts_with("pos:") || line.starts_with("flags:");
            fs::read_to_string(real_path)
                .ok()?
                .split_inclusive('\n')
                .filter(is_repeatable)
                .collect()
        }
        "statm" => format!("{MAPPED_PAGES} {RESIDENT_PAGES} 0 0 0 0 0\n"),
        "schedstat" => "0 0 0\n".to_owned(),
        "io" => "rchar: 0\nwchar: 0\nsyscr: 0\nsyscw: 0\nread_bytes: 0\nwrite_bytes: 0\n\
                 cancelled_write_bytes: 0\n"
            .to_owned(),
        "stat" => {
            let real = real().unwrap_or_else(|| format!("{id} (program) S 1 1 1"));
            fixed_stat(&real, state(), start_time)?
        }
        "status" => {
            let state = state();
            let real =
                real().or_else(|| Some(with_id(&fs::read_to_string(real_path).ok()?, id)))?;
            let machine = &call.cluster.machines[call.tracee.machine];
            let user = machine.credentials.get(&id).map_or(ONLY_USER, Credentials::owner);
            real.lines().map(|line| fixed_status(line, machine, state, user) + "\n").collect()
        }
        _ => return None,
    })
}

/// The beginning of the caller's real `stat`. The file stays open, since some servers look up their
/// memory in it ten times a second.
fn own_stat(call: &mut Call) -> Option<String> {
    if call.process().stat.is_none() && has_own_ids(call) {
        let path = format!("/proc/{}/root/proc/{}/stat", call.pid, call.process().inner_id);
        call.process_mut().stat = fs::File::open(path).ok();
    }

    let mut bytes = [0; 128];
    let length = rustix::io::pread(call.process().stat.as_ref()?, &mut bytes, 0).ok()?;
    Some(String::from_utf8_lossy(&bytes[..length]).into_owned())
}

/// `/proc/PID/stat` without figures that depend on the real machine.
fn fixed_stat(real: &str, state: &str, start_time: u64) -> Option<String> {
    let (name, fields) = real.rsplit_once(") ")?;

    // After the state come the ids of the parent, the group and the session.
    let family: Vec<&str> = fields.split(' ').skip(1).take(3).collect();
    Some(format!(
        "{name}) {state:.1} {} 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 {} {} {RESIDENT_PAGES}{}\n",
        family.join(" "),
        start_time / CLOCK_TICK,
        MAPPED_PAGES * 4096,
        " 0".repeat(28)
    ))
}

/// Whether the caller's `/proc` has the ids that programs see. A container may forbid a new one.
fn has_own_ids(call: &Call) -> bool {
    // In the `/proc` of a machine, the tracer has no entry.
    fs::read_link(format!("/proc/{}/root/proc/self", call.pid)).is_err()
}

/// Replaces the real ids in `/proc/PID/status`.
fn with_id(status: &str, id: i32) -> String {
    let lines = status.lines().map(|line| match line.split_once(':') {
        Some((name @ ("Tgid" | "Pid" | "NStgid" | "NSpid"), _)) => format!("{name}:\t{id}\n"),
        Some((name @ ("PPid" | "NSpgid" | "NSsid"), _)) => format!("{name}:\t1\n"),
        _ => format!("{line}\n"),
    });
    lines.collect()
}

/// A line of `/proc/PID/status` without figures that depend on the real machine.
fn fixed_status(line: &str, machine: &Machine, state: &str, user: Owner) -> String {
    let (name, real) = line.split_once(":\t").unwrap_or((line, ""));
    let value = match name {
        "VmRSS" | "VmHWM" | "RssAnon" => &format!("{} kB", RESIDENT_PAGES * 4),
        "VmSize" | "VmPeak" => &format!("{} kB", MAPPED_PAGES * 4),
        _ if real.ends_with(" kB") => "0 kB",
        "State" => state,
        "Uid" => &format!("{0}\t{0}\t{0}\t{0}", user.user),
        "Gid" => &format!("{0}\t{0}\t{0}\t{0}", user.group),
        "SigQ" => "0/0",
        "Groups" => "",
        "FDSize" => "1024",
        "Cpus_allowed" => &format!("{:x}", machine.cpu_mask()),
        "Cpus_allowed_list" => &machine.cpu_list(),
        "TracerPid" | "Ngid" | "voluntary_ctxt_switches" | "nonvoluntary_ctxt_switches" => "0",
        _ => real,
    };
    format!("{name}:\t{value}")
}

/// The source, the point, the type and the device of each mount, in agreement with `stat`. The real
/// mounts depend on those of the host.
fn mounts() -> impl Iterator<Item = [&'static str; 4]> {
    let lasting = [["/dev/sda1", "/", "ext4", "8:1"], ["proc", "/proc", "proc", "0:255"]];
    lasting.into_iter().chain(TEMPORARY.map(|dir| ["tmpfs", dir, "tmpfs", "0:255"]))
}

fn mount_info() -> String {
    let line = |(id, [source, point, kind, device]): (u32, [&str; 4])| {
        format!("{id} 1 {device} / {point} rw - {kind} {source} rw\n")
    };
    (1..).zip(mounts()).map(line).collect()
}

/// A line of `/proc/PID/maps` with the device and the inode that a file of the host shows.
fn fixed_mapping(line: &str) -> String {
    match Vec::from_iter(line.splitn(6, ' '))[..] {
        [addresses, permissions, offset, _, inode, path] if inode != "0" => {
            let path = path.trim_start();
            format!(
                "{addresses} {permissions} {offset} 08:01 {} {path}\n",
                number_of(path.as_ref())
            )
        }
        _ => format!("{line}\n"),
    }
}

pub(in crate::syscall) fn readlink(
    call: &mut Call,
    path: Ptr<u8>,
    buffer: Ptr<u8>,
    size: i32,
) -> Handled {
    readlinkat(call, libc::AT_FDCWD, path, buffer, size)
}

pub(in crate::syscall) fn readlinkat(
    call: &mut Call,
    directory: Fd,
    path: Ptr<u8>,
    buffer: Ptr<u8>,
    size: i32,
) -> Handled {
    let path = call.read_path_at(directory, path)?;
    let Some(target) = numbered_target(call, &path).filter(|_| size > 0) else {
        return Ok(Outcome::Pass);
    };

    let length = target.len().min(size as usize);
    call.write_array(buffer, &target.as_bytes()[..length])?;
    Ok(Outcome::Return(length as i64))
}

/// The target of a descriptor's link, if it has an inode number. By `socket:[NUMBER]`, tools find
/// the process that has a socket.
fn numbered_target(call: &mut Call, path: &Path) -> Option<String> {
    let parts: Vec<&str> = path.iter().skip(1).filter_map(|part| part.to_str()).collect();
    let (name, fd) = match parts[..] {
        ["proc", name, "fd", fd] | ["proc", _, "task", name, "fd", fd] => (name, fd),
        ["dev", "fd", fd] => ("self", fd),
        _ => return None,
    };
    let id = id_of(call, name)?;
    let link = directory_of(call, id).join("fd").join(fd);

    let real = fs::read_link(&link).ok()?;
    let (kind @ ("socket" | "pipe"), _) = real.to_str()?.split_once(':')? else { return None };
    let inode = call.cluster.files.seen_inode(FileId::of(&fs::metadata(link).ok()?));
    Some(format!("{kind}:[{inode}]"))
}
