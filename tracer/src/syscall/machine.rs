//! What a program can learn about its machine: name, processors, memory and load.
//!
//! Servers send such figures to their peers, and size their caches by them. So the files of `/proc`
//! that change in real time are replaced by fixed ones.

use std::path::Path;

use bytemuck::{Pod, Zeroable};
use nix::errno::Errno;
use nix::libc;
use rand::Rng as _;
use syscalls::Sysno;

use crate::abi::{Fd, Ptr, SECOND};
use crate::call::{Call, Failure, Handled, Outcome};
use crate::clock::{UPTIME, WALL};

/// The processors, as a mask. There are two, so that runtimes use threads.
const PROCESSORS: u64 = 0b11;

/// Bytes of memory. Half of it is free.
const MEMORY: u64 = 4 << 30;

/// Pages that a process has mapped, and has in memory.
const MAPPED_PAGES: u64 = 25_000;
const RESIDENT_PAGES: u64 = 5000;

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

    let mut name = call.machine().name.clone().into_bytes();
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

pub(super) fn sched_getaffinity(call: &mut Call, _pid: i32, size: u32, mask: Ptr<u64>) -> Handled {
    if (size as usize) < size_of::<u64>() {
        return Err(Errno::EINVAL.into());
    }
    call.write(mask, PROCESSORS)?;
    Ok(Outcome::Return(size_of::<u64>() as i64))
}

/// A thread stays on the processor of the tracer.
pub(super) fn sched_setaffinity(_call: &mut Call) -> Handled {
    Ok(Outcome::Return(0))
}

/// Opens a file in memory instead of one that describes the real machine. Returns `None`, without
/// performing a call, for any other path. `name` is the address of the path in the caller.
pub(super) fn open_substitute(
    call: &mut Call,
    path: &Path,
    name: Ptr<u8>,
    flags: i32,
) -> Result<Option<Fd>, Failure> {
    // Without control groups, runtimes use the figures above.
    if path.starts_with("/sys/fs/cgroup") || path == "/proc/cgroups" {
        return Err(Errno::ENOENT.into());
    }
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
        ["etc", "hostname"] | ["proc", "sys", "kernel", "hostname"] => {
            format!("{}\n", call.machine().name)
        }
        ["etc", "hosts"] => {
            let mut hosts = "127.0.0.1 localhost\n::1 ip6-localhost\n".to_owned();
            for machine in &call.cluster.machines {
                hosts += &format!("{} {}\n", machine.address, machine.name);
            }
            hosts
        }
        // Nothing listens there, so other names fail at once.
        ["etc", "resolv.conf"] => "nameserver 127.0.0.1\n".to_owned(),
        ["proc", "sys", "kernel", "random", "uuid"] => uuid(call.tracee.random.random()),
        ["proc", "sys", "kernel", "random", "boot_id"] => uuid(call.tracee.machine as u128),
        // Java uses IPv6 only if this lists an address.
        ["proc", "net", "if_inet6"] => format!("{:032x} 01 80 10 80       lo\n", 1),
        ["proc", "sys", ..] => return None,
        ["proc", file] => of_machine(call, file)?,
        ["proc", process, file] | ["proc", _, "task", process, file] => {
            of_process(call, process, file)?
        }
        _ => return None,
    })
}

fn uuid(bits: u128) -> String {
    let hex = format!("{bits:032x}");
    format!("{}-{}-4{}-8{}-{}\n", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
}

/// The fixed content of a file in `/proc`.
fn of_machine(call: &Call, file: &str) -> Option<String> {
    Some(match file {
        "meminfo" => format!(
            "MemTotal: {} kB\nMemFree: {free} kB\nMemAvailable: {free} kB\nBuffers: 0 kB\n\
             Cached: 0 kB\nSwapTotal: 0 kB\nSwapFree: 0 kB\nHugepagesize: 2048 kB\n",
            MEMORY / 1024,
            free = MEMORY / 2048
        ),
        "stat" => format!(
            "cpu  {idle}\ncpu0 {idle}\ncpu1 {idle}\nbtime {}\n",
            (WALL - UPTIME) / SECOND,
            idle = "0 0 0 0 0 0 0 0 0 0"
        ),
        "cpuinfo" => {
            let real = std::fs::read_to_string("/proc/cpuinfo").ok()?;
            real.split_inclusive('\n').map(fixed_cpuinfo).collect()
        }
        "loadavg" => "0.00 0.00 0.00 1/1 1\n".to_owned(),
        "uptime" => format!("{:.2} 0.00\n", (UPTIME + call.clock().now()) as f64 / 1e9),
        "vmstat" | "diskstats" => String::new(),
        _ => return None,
    })
}

/// A line of `/proc/cpuinfo` without the frequency, which varies.
fn fixed_cpuinfo(line: &str) -> &str {
    if line.starts_with("cpu MHz") { "cpu MHz\t\t: 1000.000\n" } else { line }
}

/// The fixed content of a file in `/proc/PID`.
fn of_process(call: &mut Call, process: &str, file: &str) -> Option<String> {
    let id = match process {
        "self" => call.process().inner_id,
        "thread-self" => call.thread().inner_id,
        _ => process.parse().ok()?,
    };
    // Tools such as `pgrep` need the real names and ids.
    let real = || std::fs::read_to_string(format!("/proc/{}/root/proc/{id}/{file}", call.pid)).ok();

    Some(match file {
        "cgroup" | "mountinfo" | "smaps" | "smaps_rollup" | "numa_maps" => String::new(),
        "statm" => format!("{MAPPED_PAGES} {RESIDENT_PAGES} 0 0 0 0 0\n"),
        "schedstat" => "0 0 0\n".to_owned(),
        "io" => "rchar: 0\nwchar: 0\nsyscr: 0\nsyscw: 0\nread_bytes: 0\nwrite_bytes: 0\n\
                 cancelled_write_bytes: 0\n"
            .to_owned(),
        "stat" => {
            // A container may forbid a /proc with the ids that programs see.
            let real = real().unwrap_or_else(|| format!("{id} (program) S 1 1 1"));
            let (name, fields) = real.rsplit_once(") ")?;

            // After the state come the ids of the parent, the group and the session.
            let family: Vec<&str> = fields.split(' ').skip(1).take(3).collect();
            format!(
                "{name}) S {} 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 0 {} {RESIDENT_PAGES}{}\n",
                family.join(" "),
                MAPPED_PAGES * 4096,
                " 0".repeat(28)
            )
        }
        "status" => real()?.lines().map(|line| fixed_status(line) + "\n").collect(),
        _ => return None,
    })
}

/// A line of `/proc/PID/status` without figures that depend on the real machine.
fn fixed_status(line: &str) -> String {
    let (name, real) = line.split_once(":\t").unwrap_or((line, ""));
    let value = match name {
        "VmRSS" | "VmHWM" | "RssAnon" => &format!("{} kB", RESIDENT_PAGES * 4),
        "VmSize" | "VmPeak" => &format!("{} kB", MAPPED_PAGES * 4),
        _ if real.ends_with(" kB") => "0 kB",
        "State" => "S (sleeping)",
        "SigQ" => "0/0",
        "FDSize" => "1024",
        "Cpus_allowed" => "3",
        "Cpus_allowed_list" => "0-1",
        "TracerPid" | "Ngid" | "voluntary_ctxt_switches" | "nonvoluntary_ctxt_switches" => "0",
        _ => real,
    };
    format!("{name}:\t{value}")
}
