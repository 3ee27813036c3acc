//! The packages that a change of some files can affect.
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
    ("kv/etcd/proto/", &["xtask"]),
    ("kv/fuzz/", &["kv-core", "sim"]),
    ("kv/proto/", &["xtask"]),
    ("kv/server/tests/it/support/", &["kv"]),
    ("kv/tests/it/bounded/", &["bench"]),
    ("scenarios/", &["splitbrain", "splitbrain-testbed"]),
    ("scenarios/suite/", &["sim"]),
    ("scenarios/systems/kv.toml", &["sim"]),
    ("sim/bugs/", &["grader"]),
];

/// The store's tests start their servers with this package. Its own tests cover that.
const STARTS_SERVERS: &str = "splitbrain-hosts";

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
pub(super) struct Workspace(Vec<Package>);

/// What a change means for each package.
pub(super) struct Impact {
    /// The packages that own or read a changed file.
    pub(super) changed: Names,
    /// These, and the packages whose code or tests depend on changed code.
    pub(super) affected: Names,
    /// Those of the affected packages that use changed code only to set their tests up.
    pub(super) only_set_up: Names,
    pub(super) unaffected: Names,
}

impl Impact {
    /// Whether the minutes of an optimized build of the simulator are well spent. It is the main
    /// test of the store, but adds little to the tests of the test bed.
    pub(super) fn needs_simulator(&self) -> bool {
        let is_of_store = |package: &String| package == "sim" || package.starts_with("kv");
        self.affected.contains("sim") && self.changed.iter().any(is_of_store)
    }
}

impl Workspace {
    pub(super) fn load() -> anyhow::Result<Self> {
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
    pub(super) fn impact(&self, files: &[String]) -> Impact {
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
        let has_new_set_up = rebuilt.remove(STARTS_SERVERS);
        affected.extend(self.names(|package| !package.dev_dependencies.is_disjoint(&rebuilt)));

        let starts_servers = self
            .names(|package| has_new_set_up && package.dev_dependencies.contains(STARTS_SERVERS));
        let mut only_set_up = &starts_servers - &affected;
        only_set_up.retain(|package| package.starts_with("kv"));
        affected.extend(starts_servers);

        let unaffected = self.names(|package| !affected.contains(&package.name));
        Impact { changed, affected, only_set_up, unaffected }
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
    use grader::files::tracked;
    use regex::Regex;

    use super::*;

    #[test]
    fn change_affects_the_dependents_of_its_package_and_no_others() {
        let workspace = Workspace::load().unwrap();
        let impact = |file: &str| workspace.impact(&[file.to_owned()]);

        for (file, affected, unaffected, needs_simulator) in [
            ("testbed/world/src/lib.rs", "splitbrain", "kv", false),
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
        assert!(impact("testbed/world/src/lib.rs").only_set_up.contains("kv-server"));
        assert!(impact("kv/src/lib.rs").only_set_up.is_empty());
        assert!(impact("Cargo.lock").unaffected.is_empty());
    }

    #[test]
    fn file_affects_each_package_that_names_its_path() {
        let workspace = Workspace::load().unwrap();
        let relative_path = Regex::new(r#"["}]/?(\.\./[\w./-]+)""#).unwrap();
        let root = root().canonicalize().unwrap();

        let mut missing = BTreeSet::new();
        for source in tracked(&root).unwrap().iter().filter(|file| file.ends_with(".rs")) {
            let Some(reader) = workspace.owner(source) else { continue };
            let text = std::fs::read_to_string(root.join(source)).unwrap_or_default();

            for found in relative_path.captures_iter(&text) {
                let dirs = [Path::new(source).parent().unwrap(), &reader.dir];
                let paths = dirs.map(|dir| root.join(dir).join(&found[1]).canonicalize());
                for path in paths.iter().flatten().filter(|path| path.is_file()) {
                    let Ok(file) = path.strip_prefix(&root) else { continue };
                    let file = file.display().to_string();
                    let impact = workspace.impact(std::slice::from_ref(&file));
                    if !impact.affected.contains(&reader.name) {
                        missing.insert((file, &reader.name));
                    }
                }
            }
        }
        assert!(missing.is_empty(), "add these to SHARED: {missing:?}");
    }
}
