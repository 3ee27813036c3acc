//! What a program can learn about its machine: name, processors, memory and load.
//!
//! Servers send such figures to their peers, and size their caches by them. So the files of `/proc`
//! that change in real time are replaced by fixed ones: here those of the machine, in `process.rs`
//! those of a process, and in `net.rs` those of the network.

mod net;
mod process;

use std::path::Path;

use bytemuck::{Pod, Zeroable};
use nix::errno::Errno;
use nix::libc;
use rand::RngExt as _;
use syscalls::Sysno;

pub(super) use self::process::{readlink, readlinkat};
use crate::abi::{Fd, MILLISECOND, Ptr, SECOND, TimeSpec};
use crate::call::{Call, Failure, Handled, Outcome};
use crate::clock::UPTIME;
use crate::sys;
use crate::tracee::thread::Thread;

/// Bytes of memory. Half of it is free.
const MEMORY: u64 = 4 << 30;

/// The files in `/proc` that describe the kernel, and do not change.
const CONSTANT_FILES: [&str; 7] =
    ["cmdline", "config.gz", "crypto", "devices", "filesystems", "version", "version_signature"];

/// Length of each field of `struct utsname`. The second is the host name.
const UTSNAME_FIELD: usize = 65;

/// `struct sysinfo`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub(super) struct SysInfo {
    uptime: u64,
    loads: [u64; 3],
    total_memory: u64,
    free_memory: u64,
    other_memory: [u64; 4],
    processes: u64,
    high_memory: [u64; 2],
    memory_unit: u64,
}

pub(super) fn uname(call: &mut Call, names: Ptr<u8>) -> Handled {
    call.perform()?;

    let mut name = call.machine().host_name.clone().into_bytes();
    name.resize(UTSNAME_FIELD - 1, 0);
    call.write_array(names.at(UTSNAME_FIELD), &name)?;
    Ok(Outcome::Return(0))
}

pub(super) fn sysinfo(call: &mut Call, info: Ptr<SysInfo>) -> Handled {
    let fixed = SysInfo {
        uptime: (UPTIME + call.clock().now()) / SECOND,
        total_memory: MEMORY,
        free_memory: MEMORY / 2,
        processes: 1,
        memory_unit: 1,
        ..SysInfo::zeroed()
    };
    call.write(info, fixed)?;
    Ok(Outcome::Return(0))
}

pub(super) fn getcpu(call: &mut Call, cpu: Ptr<u32>, node: Ptr<u32>) -> Handled {
    call.write_unless_null(cpu, 0)?;
    call.write_unless_null(node, 0)?;
    Ok(Outcome::Return(0))
}

pub(super) fn sched_getaffinity(call: &mut Call, id: i32, size: u32, mask: Ptr<u64>) -> Handled {
    if (size as usize) < size_of::<u64>() {
        return Err(Errno::EINVAL.into());
    }
    let asked = find_thread(call, id)?.map_or(u64::MAX, |thread| thread.affinity);
    let processors = call.machine().cpu_mask() & asked;
    call.write(mask, processors)?;
    Ok(Outcome::Return(size_of::<u64>() as i64))
}

/// The real length of a time slice depends on the load.
pub(super) fn sched_rr_get_interval(call: &mut Call, _pid: i32, slice: Ptr<TimeSpec>) -> Handled {
    call.perform()?;
    call.write(slice, TimeSpec::from_nanos(4 * MILLISECOND))?;
    Ok(Outcome::Return(0))
}

/// The mask is only stored: a thread stays on the processor of the tracer.
pub(super) fn sched_setaffinity(call: &mut Call, id: i32, size: u32, mask: Ptr<u8>) -> Handled {
    let bytes = call.read_array(mask, size as usize)?;
    if bytes.iter().all(|byte| *byte == 0) {
        return Err(Errno::EINVAL.into());
    }

    // The seed draws the number of processors, so a configured one may be missing.
    let asked = bytes.iter().rfold(0, |mask, byte| mask << 8 | u64::from(*byte));
    let existing = asked & call.machine().cpu_mask();
    if let Some(thread) = find_thread(call, id)?.filter(|_| existing != 0) {
        thread.affinity = existing;
    }
    Ok(Outcome::Return(0))
}

/// The thread with an id, or the caller for 0. `None` if it belongs to another program.
fn find_thread<'c>(call: &'c mut Call, id: i32) -> Result<Option<&'c mut Thread>, Failure> {
    if id == 0 {
        return Ok(Some(call.thread()));
    }

    call.perform_as(Sysno::getpgid, &[id as u64])?; // It fails if there is no such thread.
    Ok(call.tracee.threads.values_mut().find(|thread| thread.inner_id == id))
}

/// Opens a file in memory instead of one that describes the real machine. Returns `None`, without
/// performing a call, for any other path. `name` is the address of the path in the caller.
pub(super) fn open_substitute(
    call: &mut Call,
    path: &Path,
    name: Ptr<u8>,
    flags: i32,
) -> Result<Option<Fd>, Failure> {
    let Some(content) = substitute(call, path) else { return Ok(None) };

    let flags = if flags & libc::O_CLOEXEC == 0 { 0 } else { libc::MFD_CLOEXEC };
    let fd = call.perform_as(Sysno::memfd_create, &[name.address, flags.into()])? as Fd;
    rustix::io::pwrite(call.copy(fd)?, content.as_bytes(), 0)?;
    Ok(Some(fd))
}

/// The fixed content of a file, if it has one.
fn substitute(call: &mut Call, path: &Path) -> Option<String> {
    let parts: Vec<&str> = path.iter().skip(1).filter_map(|part| part.to_str()).collect();
    Some(match parts[..] {
        ["proc", "sys", "kernel", "hostname"] => format!("{}\n", call.machine().host_name),
        ["proc", "sys", "kernel", "random", "uuid"] => uuid(call.tracee.random.random()),
        ["proc", "sys", "kernel", "random", "boot_id"] => {
            uuid((u128::from(call.machine().power_losses) << 32) + call.tracee.machine as u128)
        }
        ["proc", "sys", "kernel", "random", "entropy_avail"] => "256\n".to_owned(),
        ["proc", "sys", "fs", "file-nr"] => "1024\t0\t1048576\n".to_owned(),
        ["proc", "sys", "fs", "aio-nr" | "inode-nr" | "inode-state" | "dentry-state"]
        | ["proc", "sys", "kernel", "pty", "nr"] => {
            let figures = std::fs::read_to_string(path).ok()?.split_whitespace().count();
            vec!["0"; figures].join("\t") + "\n"
        }
        // Settings, and the objects of the machine's own namespace.
        ["proc", "sys" | "sysvipc", ..] => return None,

        ["etc", "mtab"] | ["proc", "mounts"] => process::content(call, "self", &["mounts"])?,
        ["proc", "net", ..] => process::content(call, "self", &parts[1..])?,
        ["proc", _, "task", name, ref file @ ..] | ["proc", name, ref file @ ..]
            if process::is_name(name) =>
        {
            process::content(call, name, file)?
        }
        ["proc", ref file @ ..] if is_file(call, path) => of_machine(call, file)?,
        _ => return None,
    })
}

/// Whether the caller finds a regular file at a path.
fn is_file(call: &Call, path: &Path) -> bool {
    let metadata = sys::resolve(call.pid, path, 0).and_then(|file| file.metadata().ok());
    metadata.is_some_and(|metadata| metadata.is_file())
}

fn uuid(bits: u128) -> String {
    let hex = format!("{bits:032x}");
    format!("{}-{}-4{}-8{}-{}\n", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
}

/// The fixed content of a file in `/proc`. One that is unknown here is empty.
fn of_machine(call: &Call, path: &[&str]) -> Option<String> {
    let cpus = call.cluster.machines[call.tracee.machine].cpus;
    Some(match *path.first()? {
        "meminfo" => format!(
            "MemTotal: {} kB\nMemFree: {free} kB\nMemAvailable: {free} kB\nBuffers: 0 kB\n\
             Cached: 0 kB\nSwapTotal: 0 kB\nSwapFree: 0 kB\nHugepagesize: 2048 kB\n",
            MEMORY / 1024,
            free = MEMORY / 2048
        ),
        "stat" => {
            let idle = " 0".repeat(10);
            let each: Vec<String> = (0..cpus).map(|cpu| format!("cpu{cpu}{idle}")).collect();
            let booted = call.clock().wall_origin().saturating_sub(UPTIME) / SECOND;
            format!(
                "cpu {idle}\n{}\nintr 0\nctxt 0\nbtime {booted}\nprocesses 0\nprocs_running 1\n\
                 procs_blocked 0\nsoftirq 0\n",
                each.join("\n")
            )
        }
        "cpuinfo" => {
            let real = std::fs::read_to_string("/proc/cpuinfo").ok()?;
            let first = real.lines().take_while(|line| !line.is_empty());
            let describe =
                |cpu| first.clone().chain([""]).map(move |line| fixed_cpuinfo(line, cpu, cpus));
            (0..cpus).flat_map(describe).collect()
        }
        "vmstat" => "pgpgin 0\npgpgout 0\npswpin 0\npswpout 0\npgfault 0\n".to_owned(),
        "loadavg" => "0.00 0.00 0.00 1/1 1\n".to_owned(),
        "uptime" => format!("{:.2} 0.00\n", (UPTIME + call.clock().now()) as f64 / 1e9),
        "cgroups" => "#subsys_name\thierarchy\tnum_cgroups\tenabled\n".to_owned(),
        "swaps" => "Filename\tType\tSize\tUsed\tPriority\n".to_owned(),
        "pressure" => format!(
            "some {none}\nfull {none}\n",
            none = "avg10=0.00 avg60=0.00 avg300=0.00 total=0"
        ),
        ".." => return None,
        file if CONSTANT_FILES.contains(&file) => return None,
        _ => String::new(),
    })
}

/// A line of the real `/proc/cpuinfo`, for a processor of the machine.
fn fixed_cpuinfo(line: &str, cpu: u8, cpus: u8) -> String {
    let name = line.split(':').next().unwrap_or_default();
    match name.trim_end() {
        "processor" | "core id" | "apicid" | "initial apicid" => format!("{name}: {cpu}\n"),
        "siblings" | "cpu cores" => format!("{name}: {cpus}\n"),
        "cpu MHz" => format!("{name}: 1000.000\n"),
        _ => format!("{line}\n"),
    }
}
