//! The mappings of a process. `munmap` and `mprotect` have no stop, so `/proc` is asked.
//!
//! `procfs-core` does not fit here: a single path that is not UTF-8 makes it refuse all mappings,
//! and the tested program chooses the paths.

use std::ops::Range;
use std::path::PathBuf;

use nix::unistd::Pid;

pub(crate) struct Mapping {
    pub(crate) addresses: Range<u64>,
    /// The offset in the file at which it begins.
    pub(crate) offset: u64,
    pub(crate) path: PathBuf,
    pub(crate) inode: u64,
    pub(crate) is_readable: bool,
    pub(crate) is_writable: bool,
    pub(crate) is_executable: bool,
    pub(crate) is_shared: bool,
}

impl Mapping {
    /// Those of a process. One that has ended has none.
    pub(crate) fn all(process: Pid) -> Vec<Self> {
        let maps = std::fs::read(format!("/proc/{process}/maps")).unwrap_or_default();
        String::from_utf8_lossy(&maps).lines().filter_map(Self::parse).collect()
    }

    /// The part of the file that is mapped at some addresses, if any.
    pub(crate) fn part_at(&self, addresses: &Range<u64>) -> Option<Range<u64>> {
        let Range { start, end } = self.addresses;
        let offset = |address: u64| self.offset + (address.clamp(start, end) - start);
        Some(offset(addresses.start)..offset(addresses.end)).filter(|part| !part.is_empty())
    }

    /// Whether `msync` has an effect. Linux treats the mapping of a read-only descriptor as
    /// private, which only its flags in `smaps` show.
    pub(crate) fn can_be_synced(&self, process: Pid) -> bool {
        if self.is_writable {
            return true;
        }

        let smaps = std::fs::read(format!("/proc/{process}/smaps")).unwrap_or_default();
        let title = format!("{:08x}-", self.addresses.start);
        String::from_utf8_lossy(&smaps)
            .lines()
            .skip_while(|line| !line.starts_with(&title))
            .find_map(|line| line.strip_prefix("VmFlags:"))
            .is_none_or(|flags| flags.split(' ').any(|flag| flag == "sh"))
    }

    /// Reads a line such as `1000-3000 rw-s 0 fe:00 17 /path`.
    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.splitn(6, ' ');
        let (start, end) = fields.next()?.split_once('-')?;
        let permissions = fields.next()?;

        Some(Self {
            addresses: u64::from_str_radix(start, 16).ok()?..u64::from_str_radix(end, 16).ok()?,
            offset: u64::from_str_radix(fields.next()?, 16).ok()?,
            inode: fields.nth(1)?.parse().ok()?,
            path: fields.next()?.trim_start().into(),
            is_readable: permissions.contains('r'),
            is_writable: permissions.contains('w'),
            is_executable: permissions.contains('x'),
            is_shared: permissions.ends_with('s'),
        })
    }
}
