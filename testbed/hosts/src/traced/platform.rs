//! What programs can notice of the host, although no run can choose it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::sync::LazyLock;

use rustix::process::{Resource, getrlimit};

/// The facts by their names, for the message about a replay that diverges.
pub(super) static FACTS: LazyLock<BTreeMap<String, String>> = LazyLock::new(|| {
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let user = if nix::unistd::geteuid().is_root() { "root" } else { "ordinary" };
    let files = getrlimit(Resource::Nofile).current;
    let stack = getrlimit(Resource::Stack).maximum;
    let limit = |limit: Option<u64>| limit.map_or("none".to_owned(), |limit| limit.to_string());

    let facts = [
        ("the processor", of_processor("model name")),
        ("the processor's features", of_processor("flags")),
        ("the kernel", kernel.trim().to_owned()),
        ("the user", user.to_owned()),
        ("the limit of open files", limit(files)),
        ("the hard limit of the stack", limit(stack)),
    ];
    facts.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
});

/// A field of the first processor.
fn of_processor(field: &str) -> String {
    let Ok(file) = File::open("/proc/cpuinfo") else { return String::new() };
    let value = BufReader::new(file).lines().map_while(Result::ok).find_map(|line| {
        let (name, value) = line.split_once(':')?;
        (name.trim() == field).then(|| value.trim().to_owned())
    });
    value.unwrap_or_default()
}
