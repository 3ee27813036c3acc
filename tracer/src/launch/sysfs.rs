//! The content of a machine's `/sys`: what runtimes and allocators read there.

use std::net::Ipv4Addr;

use crate::interface::Interface;

/// Without control groups, runtimes size themselves by the processors and the memory.
pub(super) const EMPTY_DIRECTORIES: [&str; 3] = ["block", "dev/block", "fs/cgroup"];

const FIXED_FILES: [(&str, &str); 7] = [
    ("devices/system/cpu/online", "0-1"),
    ("devices/system/cpu/possible", "0-1"),
    ("devices/system/cpu/present", "0-1"),
    ("devices/system/cpu/kernel_max", "1"),
    ("kernel/mm/transparent_hugepage/enabled", "always madvise [never]"),
    ("kernel/mm/transparent_hugepage/defrag", "always defer defer+madvise madvise [never]"),
    ("kernel/mm/transparent_hugepage/hpage_pmd_size", "2097152"),
];

/// The paths below `/sys` of the machine with this address, each with its one line.
pub(super) fn files(address: Ipv4Addr) -> Vec<(String, String)> {
    let mut files = FIXED_FILES.map(|(path, line)| (path.to_owned(), line.to_owned())).to_vec();

    for cpu in 0..2 {
        let topology = [
            ("physical_package_id", 0),
            ("core_id", cpu),
            ("core_siblings", 0b11),
            ("thread_siblings", 1 << cpu),
            ("thread_siblings_list", cpu),
        ];
        let directory = format!("devices/system/cpu/cpu{cpu}/topology");
        files.extend(
            topology.map(|(name, value)| (format!("{directory}/{name}"), value.to_string())),
        );
    }

    for interface in Interface::of(address) {
        let attributes = [
            ("address", interface.hardware_address.map(|byte| format!("{byte:02x}")).join(":")),
            ("ifindex", interface.index.to_string()),
            ("mtu", interface.mtu.to_string()),
            ("operstate", "up".to_owned()),
        ];
        let directory = format!("class/net/{}", interface.name);
        files.extend(attributes.map(|(name, line)| (format!("{directory}/{name}"), line)));
    }
    files
}
