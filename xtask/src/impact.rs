//! The packages that a change of some files can affect. `cargo xtask check` selects its tests by
//! that, and a long check learns from it whether its inputs have changed.
//!
//! A file belongs to the innermost package around it. [`SHARED`] lists the files that other
//! packages read. A file that neither rule covers, such as `Cargo.lock`, affects all packages.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use cargo_metadata::{DependencyKind, MetadataCommand};
use grader::files::root;

/// Prefixes of paths, each with the packages that embed those files or read them in tests.
const SHARED: &[(&str, &[&str])] = &[
    (".ci/", &["xtask"]),
    (".github/", &["splitbrain", "xtask"]),
    ("README.md", &["splitbrain"]),
    ("action.yml", &["splitbrain"]),
    ("checker/test", &["splitbrain"]),
    ("checker/testdata/", &["grader"]),
    ("checker/tests/it/browser/", &["model"]),
    ("checker/tests/it/garbage/", &["kv"]),
    ("course/labs/", &["grader"]),
    ("course/project/", &["grader", "splitbrain"]),
    ("course/solutions/", &["grader", "splitbrain"]),
    ("course/starters/", &["grader", "splitbrain"]),
    ("docker", &["kv-server", "splitbrain"]),
    ("docs/", &["splitbrain"]),
    ("docs/store/client.py", &["kv-server"]),
    ("docs/store/faults/", &["sim"]),
    ("docs/store/model/", &["model", "sim"]),
    ("docs/store/protocol.md", &["grader", "model"]),
    ("docs/store/simulator.md", &["sim"]),
    ("docs/testbed/", &["sim"]),
    ("docs/testbed/glossary.md", &["splitbrain-testbed"]),
    ("examples/", &["splitbrain"]),
    ("examples/counter.rs", &["kv"]),
    ("kv/core/", &["grader"]),
    ("kv/etcd/proto/", &["xtask"]),
    ("kv/fuzz/", &["kv-core", "sim"]),
    ("kv/proto/", &["xtask"]),
    ("kv/server/tests/it/support/", &["kv"]),
    ("kv/tests/it/bounded/", &["bench"]),
    (
        "scenarios/",
        &[
            "bench",
            "sim",
            "splitbrain",
            "splitbrain-hosts",
            "splitbrain-search",
            "splitbrain-testbed",
        ],
    ),
    ("sim/bugs/", &["grader"]),
    ("testbed/cli/tests/cheats/", &["grader"]),
];

/// Packages, each with those whose programs its tests run. Cargo does not know of these.
const RUNS_PROGRAMS: &[(&str, &[&str])] = &[("splitbrain", &["kv-flat", "kv-server"])];

/// The names of packages.
type Names = BTreeSet<String>;

struct Package {
    name: String,
    /// Its directory in the repository.
    dir: PathBuf,
    dependencies: Names,
    dev_dependencies: Names,
}

/// The packages of the repository.
pub(crate) struct Workspace(Vec<Package>);

/// What a change means for each package.
pub(crate) struct Impact {
    /// The packages that own or read a changed file.
    pub(crate) changed: Names,
    /// These, and the packages whose code or tests depend on changed code.
    pub(crate) affected: Names,
    pub(crate) unaffected: Names,
}

impl Impact {
    /// Whether the minutes of an optimized build of the simulator are well spent. It is the main
    /// test of the store, but adds little to the tests of the test bed.
    pub(crate) fn needs_simulator(&self) -> bool {
        let is_of_store = |package: &String| package == "sim" || package.starts_with("kv");
        self.affected.contains("sim") && self.changed.iter().any(is_of_store)
    }
}

impl Workspace {
    pub(crate) fn load() -> anyhow::Result<Self> {
        let metadata = MetadataCommand::new().current_dir(root()).no_deps().exec()?;

        let mut packages = Vec::new();
        for package in metadata.packages {
            let mut dependencies = Names::new();
            let mut dev_dependencies = Names::new();
            for dependency in package.dependencies {
                match dependency.kind {
                    DependencyKind::Development => dev_dependencies.insert(dependency.name),
                    _ => dependencies.insert(dependency.name),
                };
            }

            let manifest = package.manifest_path.strip_prefix(&metadata.workspace_root)?;
            let dir = manifest.with_file_name("").into();
            let name = package.name.to_string();
            for (_, programs) in RUNS_PROGRAMS.iter().filter(|(user, _)| *user == name) {
                dev_dependencies.extend(programs.iter().map(ToString::to_string));
            }
            packages.push(Package { name, dir, dependencies, dev_dependencies });
        }
        Ok(Self(packages))
    }

    /// The impact of changing these files, which are given by their paths in the repository.
    pub(crate) fn impact(&self, files: &[String]) -> Impact {
        let mut changed = Names::new();
        let mut rebuilt = Names::new();
        for file in files {
            let shared = SHARED.iter().filter(|(prefix, _)| file.starts_with(prefix));
            let readers = Vec::from_iter(shared.flat_map(|(_, packages)| *packages));
            changed.extend(readers.iter().map(ToString::to_string));

            if let Some(owner) = self.owner(file) {
                changed.insert(owner.name.clone());
                if !Path::new(file).starts_with(owner.dir.join("tests")) {
                    rebuilt.insert(owner.name.clone());
                }
            } else if file.ends_with(".md") {
                changed.insert("xtask".to_owned()); // It runs the commands of the pages.
            } else if readers.is_empty() {
                changed.extend(self.names(|_| true));
            }
        }

        loop {
            let dependents = self.names(|package| !package.dependencies.is_disjoint(&rebuilt));
            if dependents.is_subset(&rebuilt) {
                break;
            }
            rebuilt.extend(dependents);
        }

        let mut affected = &changed | &rebuilt;
        affected.extend(self.names(|package| !package.dev_dependencies.is_disjoint(&rebuilt)));

        let unaffected = self.names(|package| !affected.contains(&package.name));
        Impact { changed, affected, unaffected }
    }

    fn owner(&self, file: &str) -> Option<&Package> {
        let around = self.0.iter().filter(|package| Path::new(file).starts_with(&package.dir));
        around.max_by_key(|package| package.dir.components().count())
    }

    fn names(&self, is_wanted: impl Fn(&&Package) -> bool) -> Names {
        self.0.iter().filter(is_wanted).map(|package| package.name.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use grader::files::tracked;
    use regex::Regex;

    use super::*;

    #[test]
    fn change_affects_the_dependents_of_its_package_and_no_others() {
        let workspace = Workspace::load().unwrap();
        let impact = |file: &str| workspace.impact(&[file.to_owned()]);

        for (file, affected, unaffected, needs_simulator) in [
            ("testbed/world/src/lib.rs", "splitbrain", "kv-server", false),
            ("testbed/core/src/lib.rs", "splitbrain-hosts", "kv-server", false),
            ("testbed/clients/src/lib.rs", "splitbrain", "splitbrain-hosts", false),
            ("testbed/tracer/tests/it/main.rs", "splitbrain-tracer", "splitbrain", false),
            ("kv/core/src/lib.rs", "kv-server", "splitbrain-tracer", true),
            ("kv/server/src/main.rs", "kv-server", "kv-core", false),
            ("kv/server/src/main.rs", "splitbrain", "splitbrain-hosts", false),
            ("kv/src/lib.rs", "splitbrain", "splitbrain-tracer", true),
            ("kv/tests/it/main.rs", "kv", "splitbrain", false),
            ("kv/conformance/src/lib.rs", "kv", "kv-core", true),
            ("scenarios/suite/kv/new.toml", "sim", "kv", true),
        ] {
            let impact = impact(file);
            assert!(impact.affected.contains(affected), "{file}");
            assert!(impact.unaffected.contains(unaffected), "{file}");
            assert_eq!(impact.needs_simulator(), needs_simulator, "{file}");
        }
        assert!(impact("Cargo.lock").unaffected.is_empty());
    }

    /// The paths that a file of a package refers to: as a link, or in a string of Rust that is
    /// relative to the file, the package or the repository.
    fn named_paths(root: &Path, package: &Package, file: &str) -> Vec<PathBuf> {
        static PATH: LazyLock<Regex> =
            LazyLock::new(|| Regex::new(r#"["}]/?((?:\.\./|[\w.-]+/)[\w./-]+)["\\ ]"#).unwrap());

        let file = root.join(file);
        let mut paths = Vec::new();
        if file.is_symlink() {
            paths.push(file);
        } else if file.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&file).unwrap_or_default();
            let code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
            for found in code.flat_map(|line| PATH.captures_iter(line)) {
                let dirs = [file.parent().unwrap(), &root.join(&package.dir), root];
                paths.extend(dirs.map(|dir| dir.join(&found[1])));
            }
        }
        paths.iter().filter_map(|path| path.canonicalize().ok()).collect()
    }

    #[test]
    fn file_affects_each_package_that_names_it_or_its_directory() {
        let workspace = Workspace::load().unwrap();
        let root = root().canonicalize().unwrap();
        let files = tracked(&root).unwrap();

        let mut named = BTreeSet::new();
        for file in &files {
            // Every part of xtask names the files on which it works. Any long check depends on it.
            let Some(reader) = workspace.owner(file).filter(|owner| owner.name != "xtask") else {
                continue;
            };
            for path in named_paths(&root, reader, file) {
                // A directory around the package only leads to another path.
                if let Ok(path) = path.strip_prefix(&root)
                    && !reader.dir.starts_with(path)
                    && !path.starts_with(&reader.dir)
                {
                    named.insert((path.to_owned(), &reader.name));
                }
            }
        }

        let mut missing = BTreeSet::new();
        for (path, reader) in named {
            let affects = |file: &String| {
                workspace.impact(std::slice::from_ref(file)).affected.contains(reader)
            };
            if !files.iter().filter(|file| Path::new(file).starts_with(&path)).all(affects) {
                missing.insert((path, reader));
            }
        }
        assert!(missing.is_empty(), "add these to SHARED: {missing:#?}");
    }
}
