//! The content of a machine's `/sys`: what runtimes and allocators read there.

use crate::config::Machine;
use crate::interface::Interface;

/// Without control groups, runtimes size themselves by the processors and the memory.
pub(super) const EMPTY_DIRECTORIES: [&str; 3] = ["block", "dev/block", "fs/cgroup"];

const FIXED_FILES: [(&str, &str); 3] = [
    ("kernel/mm/transparent_hugepage/enabled", "always madvise [never]"),
    ("kernel/mm/transparent_hugepage/defrag", "always defer defer+madvise madvise [never]"),
    ("kernel/mm/transparent_hugepage/hpage_pmd_size", "2097152"),
];

/// The paths below `/sys` of a machine, each with its one line.
pub(super) fn files(machine: &Machine) -> Vec<(String, String)> {
    let mut files = FIXED_FILES.map(|(path, line)| (path.to_owned(), line.to_owned())).to_vec();

    for name in ["online", "possible", "present"] {
        files.push((format!("devices/system/cpu/{name}"), machine.cpu_list()));
    }
    files.push(("devices/system/cpu/kernel_max".to_owned(), (machine.cpus - 1).to_string()));

    for cpu in 0..machine.cpus {
        let topology = [
            ("physical_package_id", "0".to_owned()),
            ("core_id", cpu.to_string()),
            ("core_siblings", format!("{:x}", machine.cpu_mask())),
            ("thread_siblings", format!("{:x}", 1_u64 << cpu)),
            ("thread_siblings_list", cpu.to_string()),
        ];
        let directory = format!("devices/system/cpu/cpu{cpu}/topology");
        files.extend(topology.map(|(name, line)| (format!("{directory}/{name}"), line)));
    }

    for interface in Interface::of(machine.address) {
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
