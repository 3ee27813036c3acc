//! The RocksDB of the system. The crate's own copy takes a quarter of an hour to compile.

use std::process::Command;

/// The header in which Debian's `librocksdb-dev` states its version.
const VERSION_HEADER: &str = "/usr/include/rocksdb/version.h";

/// Major version of the copy in the crate. RocksDB 8 has removed functions that the crate calls.
const MAJOR: u32 = 7;

/// Oldest minor version that we test: that of Debian 12.
const OLDEST_MINOR: u32 = 8;

/// Adds the engine RocksDB to a cargo command, with the system's library.
pub(crate) fn enable(command: &mut Command) {
    command.args(["--features", "kv-server/rocksdb"]);
    use_installed(command);
}

/// Makes a cargo command use the system's library if that fits, and says which one it uses.
pub(crate) fn choose_library(command: &mut Command) {
    if let Some(dir) = std::env::var_os("ROCKSDB_LIB_DIR") {
        eprintln!("using the RocksDB in {}, as ROCKSDB_LIB_DIR says", dir.display());
        return;
    }

    let header = std::fs::read_to_string(VERSION_HEADER).unwrap_or_default();
    let reason = match Version::parse(&header) {
        Some(version) if version.fits() => {
            eprintln!("using the system's RocksDB {}.{}", version.major, version.minor);
            return use_installed(command);
        }
        Some(Version { major, minor }) => format!(
            "the system has {major}.{minor}, and `kv` needs {MAJOR}.{OLDEST_MINOR} or a later \
             {MAJOR}.x"
        ),
        None => "the system has none (Debian 12: librocksdb-dev)".to_owned(),
    };
    eprintln!("using the crate's own RocksDB, which compiles for a quarter of an hour: {reason}");
}

fn use_installed(command: &mut Command) {
    command.env("ROCKSDB_LIB_DIR", format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH));
    command.env("ROCKSDB_INCLUDE_DIR", "/usr/include");
}

struct Version {
    major: u32,
    minor: u32,
}

impl Version {
    /// Reads the text of `version.h`.
    fn parse(header: &str) -> Option<Self> {
        let number = |name: &str| {
            let (_, rest) = header.split_once(&format!("#define ROCKSDB_{name} "))?;
            rest.split_whitespace().next()?.parse().ok()
        };
        Some(Self { major: number("MAJOR")?, minor: number("MINOR")? })
    }

    /// Whether the crate's bindings work with this version.
    fn fits(&self) -> bool {
        self.major == MAJOR && self.minor >= OLDEST_MINOR
    }
}

#[cfg(test)]
mod tests {
    use grader::files::root;

    use super::*;

    #[test]
    fn older_library_and_next_major_version_do_not_fit() {
        let fits = |major: u32, minor: u32| {
            let header = format!("#define ROCKSDB_MAJOR {major}\n#define ROCKSDB_MINOR {minor}\n");
            Version::parse(&header).unwrap().fits()
        };
        assert!(fits(7, 8) && fits(7, 10));
        assert!(!fits(6, 11) && !fits(7, 7) && !fits(8, 9));
        assert!(Version::parse("").is_none());
    }

    #[test]
    fn copy_in_the_crate_fits() {
        let lock = std::fs::read_to_string(root().join("Cargo.lock")).unwrap();
        let pattern = r#"name = "librocksdb-sys"\nversion = ".*\+(\d+)\.(\d+)"#;
        let found = regex::Regex::new(pattern).unwrap().captures(&lock).unwrap();

        let copy = Version { major: found[1].parse().unwrap(), minor: found[2].parse().unwrap() };
        assert!(copy.fits(), "the crate has changed; update the versions in {}", file!());
    }
}
