//! Limits that the kernel puts on the links and the disks of running servers.

use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

/// Prepares the loopback device. The limits would slow down every program that shares it, so it
/// must be that of a new network namespace.
pub(super) fn claim_loopback() -> anyhow::Result<()> {
    ensure!(
        run("ip link show up")?.is_empty(),
        "this benchmark needs a network namespace of its own; run `cargo xtask bench overload`"
    );
    run("ip link set lo mtu 9000 up").map(drop)
}

/// A link of limited bandwidth, which some packets share. Dropping it lifts the limit.
pub(super) struct SlowLink;

impl SlowLink {
    /// Creates the link for the packets toward some addresses.
    pub(super) fn toward(addresses: &[Ipv4Addr], megabits: u64) -> anyhow::Result<Self> {
        run("tc qdisc add dev lo root handle 1: htb")?;
        let link = Self;

        let rate = format!("rate {megabits}mbit burst 256k cburst 256k quantum 9000");
        run(&format!("tc class add dev lo parent 1: classid 1:1 htb {rate}"))?;
        for address in addresses {
            link.add(&format!("match ip dst {address}"))?;
        }
        Ok(link)
    }

    /// Adds the packets that match a selector of `tc-u32`.
    pub(super) fn add(&self, selector: &str) -> anyhow::Result<()> {
        run(&format!("tc filter add dev lo parent 1: protocol ip u32 {selector} flowid 1:1"))
            .map(drop)
    }

    /// Bytes that the link has carried, with all headers.
    pub(super) fn bytes_sent(&self) -> anyhow::Result<u64> {
        let statistics = run("tc -s class show dev lo classid 1:1")?;
        let mut words = statistics.split_whitespace().skip_while(|word| *word != "Sent");
        Ok(words.nth(1).context("tc prints no statistics")?.parse()?)
    }
}

impl Drop for SlowLink {
    fn drop(&mut self) {
        let _ = run("tc qdisc del dev lo root"); // It ends with the namespace anyway.
    }
}

/// A cgroup that limits how fast one process writes to a disk. Dropping it lifts the limit.
pub(super) struct SlowDisk {
    group: PathBuf,
    process: u32,
}

impl SlowDisk {
    /// Limits the writes to the device of `dir`.
    pub(super) fn of(process: u32, dir: &Path, bytes_per_second: u64) -> anyhow::Result<Self> {
        let device = whole_device(dir)?;
        let (root, file, limit) = if Path::new("/sys/fs/cgroup/blkio").exists() {
            (
                "/sys/fs/cgroup/blkio",
                "blkio.throttle.write_bps_device",
                bytes_per_second.to_string(),
            )
        } else {
            ("/sys/fs/cgroup", "io.max", format!("wbps={bytes_per_second}"))
        };

        let disk = Self { group: Path::new(root).join(format!("kv-bench-{process}")), process };
        fs::create_dir(&disk.group)
            .and_then(|()| fs::write(disk.group.join(file), format!("{device} {limit}")))
            .and_then(|()| fs::write(disk.group.join("cgroup.procs"), process.to_string()))
            .context("cannot limit the disk with a cgroup; run as root, or leave out `disk`")?;
        Ok(disk)
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        // The process may have ended, and the group may never have been made.
        let _ = fs::write(self.group.with_file_name("cgroup.procs"), self.process.to_string());
        let _ = fs::remove_dir(&self.group);
    }
}

/// `MAJOR:MINOR` of the disk that holds a directory. A partition cannot be limited.
fn whole_device(dir: &Path) -> anyhow::Result<String> {
    let number = fs::metadata(dir)?.dev();
    let major = rustix::fs::major(number);
    let minor = rustix::fs::minor(number);
    let device = PathBuf::from(format!("/sys/dev/block/{major}:{minor}"));

    let file = if device.join("partition").exists() { "../dev" } else { "dev" };
    let text = fs::read_to_string(device.join(file))
        .with_context(|| format!("{} is on no block device; leave out `disk`", dir.display()))?;
    Ok(text.trim().to_owned())
}

/// Runs a command of iproute2, and returns its output.
fn run(line: &str) -> anyhow::Result<String> {
    let (program, arguments) = line.split_once(' ').expect("each command has arguments");
    let output = Command::new(program).args(arguments.split(' ')).output();
    let output = output.with_context(|| format!("cannot start {program}; install iproute2"))?;
    ensure!(
        output.status.success(),
        "`{line}` failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?)
}
