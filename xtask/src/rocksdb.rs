//! The RocksDB of the system. The crate's own copy takes a quarter of an hour to compile.

use std::path::Path;
use std::process::Command;

/// Where we look for it. `.ci/install` puts that of conda-forge in the first.
const PREFIXES: [&str; 3] = ["/opt/rocksdb", "/usr/local", "/usr"];

/// The version of the copy in the crate. An older library lacks functions that the crate calls, and
/// the next major version may remove some.
const MAJOR: u32 = 11;
const OLDEST_MINOR: u32 = 8;

/// An installed RocksDB that fits the crate.
pub(crate) struct Library {
    prefix: &'static Path,
}

impl Library {
    fn find() -> Option<Self> {
        let fits = |prefix: &&Path| {
            let header = std::fs::read_to_string(prefix.join("include/rocksdb/version.h"));
            header.is_ok_and(|text| Version::parse(&text).is_some_and(|version| version.fits()))
        };
        PREFIXES.map(Path::new).into_iter().find(fits).map(|prefix| Self { prefix })
    }

    /// The library, if the machine can also generate its bindings.
    pub(crate) fn for_tests() -> Option<Self> {
        Self::find().filter(|_| Command::new("clang").arg("--version").output().is_ok())
    }

    /// Makes a cargo command use it.
    pub(crate) fn link(&self, command: &mut Command) {
        // The linker finds a directory for the architecture by itself.
        command.env("ROCKSDB_LIB_DIR", self.prefix.join("lib"));
        command.env("ROCKSDB_INCLUDE_DIR", self.prefix.join("include"));
    }
}

/// Makes a cargo command use the system's library if that fits, and says which one it uses.
pub(crate) fn choose_library(command: &mut Command) {
    if let Some(dir) = std::env::var_os("ROCKSDB_LIB_DIR") {
        eprintln!("using the RocksDB in {}, as ROCKSDB_LIB_DIR says", dir.display());
    } else if let Some(library) = Library::find() {
        eprintln!("using the RocksDB in {}", library.prefix.display());
        library.link(command);
    } else {
        eprintln!(
            "using the crate's own RocksDB, which compiles for a quarter of an hour: the system \
             has no version {MAJOR}.{OLDEST_MINOR} or later {MAJOR}.x"
        );
    }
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
        assert!(fits(11, 8) && fits(11, 10));
        assert!(!fits(7, 8) && !fits(11, 7) && !fits(12, 9));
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
