//! `kv data` on the directories of real nodes, and the errors for unusable directories.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::support::ports::free_address;
use crate::support::served::{Served, data, kv, refusal};

const FLAGS: [&str; 4] = ["--checkpoint-mib", "1", "--wal-segment-mib", "1"];
/// Enough for checkpoints, and for the removal of log files.
const KEYS: usize = 24;
const VALUE_BYTES: usize = 200_000;

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

/// Value of a key. Each key has a different one.
fn value(key: usize) -> String {
    format!("{key}-").repeat(VALUE_BYTES / 3)
}

/// Data directory of a node that is not running.
struct Dir {
    top: tempfile::TempDir,
    engine: String,
}

impl Dir {
    /// Creates a directory that a node has used. It has checkpoints, and the log has removed the
    /// entries that they cover.
    fn used(engine: &str) -> Self {
        let top = tempfile::tempdir().unwrap();
        let dir = Self { top, engine: engine.to_owned() };
        let (node, address) = dir.serve();

        let file = dir.top.path().join("value");
        for key in 0..KEYS {
            std::fs::write(&file, value(key)).unwrap();
            let file = file.to_str().unwrap();
            let set = ask(&address, &["set", &key.to_string(), "--file", file]);
            assert!(set.status.success(), "{set:?}");
        }

        let first = dir.data().join("node/wal/0000000001");
        wait_until(|| !first.exists());
        node.kill();
        dir
    }

    fn data(&self) -> PathBuf {
        self.top.path().join("data")
    }

    fn node(&self) -> PathBuf {
        self.data().join("node")
    }

    fn serve(&self) -> (Served, String) {
        let address = free_address();
        let mut flags = vec!["--engine", &self.engine];
        flags.extend(FLAGS);
        let node = Served::spawn(&self.data(), &address, &flags).wait();
        wait_until(|| ask(&address, &["get", "0"]).status.code() != Some(3));
        (node, address)
    }

    /// Returns the error with which `kv serve` refuses to start.
    fn refuses_to_serve(&self, flags: &[&str]) -> String {
        let node = Served::spawn(&self.data(), &free_address(), flags);
        let (code, said) = node.stops();
        refusal(code, &said)
    }

    fn holds_everything(&self) {
        let (node, address) = self.serve();
        for key in 0..KEYS {
            let get = ask(&address, &["get", &key.to_string()]);
            assert_eq!(text(&get.stdout).trim_end(), value(key), "{key}");
        }
        node.kill();
    }

    fn stat(&self) -> Value {
        let output = data(&["stat", "--json"], &self.data());
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// Names and contents of all files except the lock.
    fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut files = BTreeMap::new();
        gather(&self.top.path().join("data"), &mut files);
        files.retain(|path, _| path.file_name().unwrap() != "lock");
        files
    }
}

fn gather(dir: &Path, files: &mut BTreeMap<PathBuf, Vec<u8>>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            gather(&path, files)
        } else {
            files.insert(path.clone(), std::fs::read(path).unwrap());
        }
    }
}

/// Runs a command that retries until a newly started node is ready.
fn ask(address: &str, arguments: &[&str]) -> Output {
    let mut command = kv();
    command.args(arguments).args(["--node", address]);
    command.args(["--timeout", "20s"]).output().unwrap()
}

fn wait_until(is_so: impl Fn() -> bool) {
    let started = Instant::now();
    while !is_so() {
        assert!(started.elapsed() < Duration::from_secs(30), "it never is");
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn refused(output: &Output) -> String {
    refusal(output.status.code(), text(&output.stderr))
}

#[test]
fn stat_describes_the_directory() {
    let dir = Dir::used("redb");
    let told = dir.stat();
    assert_eq!((&told["engine"], &told["node"]), (&"redb".into(), &1.into()));
    let number = |of: &Value| of.as_u64().unwrap();
    let checkpoint = number(&told["checkpoint"]["offset"]);
    let end = number(&told["log_end"]["offset"]);
    assert!(checkpoint > 0 && number(&told["log_first"]) > 1, "{told}");
    assert_eq!(number(&told["replayed_at_start"]), end - checkpoint);
    assert_eq!(told["suspect"], false);
    assert!(number(&told["engine_bytes"]) > 1_000_000, "{told}");
    assert!(number(&told["log_bytes"]) > 0 && number(&told["log_files"]) > 0);

    let words = data(&["stat"], &dir.data());
    let words = text(&words.stdout);
    let node = dir.node();
    assert!(words.contains("node        n1\nengine      redb, "), "{words}");
    assert!(words.contains(&format!("a start replays {} entries", end - checkpoint)));
    let same = data(&["stat"], &node);
    assert_eq!(text(&same.stdout), words, "either directory is understood");
    dir.holds_everything();
}

#[test]
fn engine_migration_keeps_all_data() {
    let mut dir = Dir::used("redb");
    for engine in ["memory", "sled", "redb"] {
        let output = data(&["migrate", "--to", engine], &dir.data());
        assert!(output.status.success(), "{output:?}");
        let said = text(&output.stdout);
        let way = format!("pairs from {} to {engine}; ", dir.engine);
        // Regression: it reported that nothing was moved, while everything was in the log.
        assert!(said.contains(&way) && said.contains(" entries are in the log"), "{said}");

        let old = std::mem::replace(&mut dir.engine, engine.to_owned());
        let line = dir.refuses_to_serve(&["--engine", &old]);
        assert!(line.contains(&format!("holds engine {engine}, not {old}")), "{line}");
        assert_eq!(dir.stat()["engine"], engine);

        let engines = std::fs::read_dir(dir.node()).unwrap();
        let names = engines.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        assert_eq!(names.filter(|name| name.starts_with("engine-0")).count(), 1);
        dir.holds_everything();
    }

    let again = data(&["migrate", "--to", "redb", "--json"], &dir.data());
    let told: Value = serde_json::from_slice(&again.stdout).unwrap();
    assert_eq!(told["pairs"], 0, "there was nothing to do");
}

#[test]
fn a_dir_in_use_is_left_alone() {
    let dir = Dir::used("redb");
    let (node, _) = dir.serve();
    for action in [&["stat"][..], &["migrate", "--to", "sled"]] {
        let line = refused(&data(action, &dir.data()));
        assert!(line.contains("is in use by another process"), "{line}");
    }
    node.kill();
    dir.holds_everything();
}

#[test]
fn invalid_data_dir_is_named_in_the_error() {
    let top = tempfile::tempdir().unwrap();
    let absent = top.path().join("absent");
    for action in [&["stat"][..], &["migrate", "--to", "sled"]] {
        let line = refused(&data(action, &absent));
        assert!(line.contains("there is no directory") && line.ends_with("absent"), "{line}");
        let line = refused(&data(action, top.path()));
        assert!(line.contains("is not a data directory: it has no file `identity`"), "{line}");
    }
    assert_eq!(std::fs::read_dir(top.path()).unwrap().count(), 0, "nothing was made");
}

#[test]
fn an_engine_of_another_name_or_build_is_refused() {
    let dir = Dir::used("redb");
    let before = dir.files();

    let unknown = data(&["migrate", "--to", "rocks"], &dir.data());
    assert_eq!(unknown.status.code(), Some(2));
    assert!(text(&unknown.stderr).contains("the engines are: memory, redb, sled, rocksdb"));

    let line = dir.refuses_to_serve(&["--engine", "sled"]);
    let both = ["holds engine redb", "`kv data migrate --to sled "];
    assert!(both.iter().all(|way| line.contains(way)), "{line}");
    assert_eq!(dir.files(), before);

    #[cfg(not(feature = "rocksdb"))]
    {
        let line = refused(&data(&["migrate", "--to", "rocksdb"], &dir.data()));
        assert!(line.contains("build with --features rocksdb"), "{line}");
        let empty = tempfile::tempdir().unwrap();
        let new = empty.path().join("data");
        let node = Served::spawn(&new, &free_address(), &["--engine", "rocksdb"]);
        let (code, said) = node.stops();
        let line = refusal(code, &said);
        assert!(line.contains("build with --features rocksdb"), "{line}");
    }
    dir.holds_everything();
}

#[test]
fn a_dir_of_a_newer_version_is_refused() {
    let dir = Dir::used("redb");
    for (file, newer) in
        [("identity", r#"{"format":3,"node":1}"#), ("engine", r#"{"format":3,"engine":"lmdb"}"#)]
    {
        let path = dir.node().join(file);
        let kept = std::fs::read(&path).unwrap();
        std::fs::write(&path, newer).unwrap();
        let before = dir.files();

        for line in [
            refused(&data(&["stat"], &dir.data())),
            refused(&data(&["migrate", "--to", "sled"], &dir.data())),
            dir.refuses_to_serve(&["--engine", "redb"]),
        ] {
            assert!(
                line.contains("format 3") && line.contains("run the version that wrote it"),
                "{line}"
            );
        }

        assert_eq!(dir.files(), before);
        std::fs::write(path, kept).unwrap();
    }
    dir.holds_everything();
}

/// Regression: a file records which engine is in use. Without it, a node treated the directory as
/// new, and removed the engine's only copy. Without the engine's file, `kv data stat` created an
/// empty one and reported on that. An incomplete directory must never be initialized again. Once
/// the missing part is restored, all data is there.
#[test]
fn incomplete_dir_is_refused_and_left_unchanged() {
    for engine in ["redb", "memory", "sled"] {
        let dir = Dir::used(engine);
        let file = format!("engine-0000000001.{engine}");
        for (missing, says) in [
            ("wal", "no log"),
            ("engine", "lacks `engine`"),
            (&file, &file),
            ("identity", "identity"),
        ] {
            let (path, away) = (dir.node().join(missing), dir.top.path().join("away"));
            std::fs::rename(&path, &away).unwrap();
            let before = dir.files();

            for line in [
                refused(&data(&["stat"], &dir.data())),
                refused(&data(&["migrate", "--to", "memory"], &dir.data())),
                refused(&data(&["migrate", "--to", "redb"], &dir.data())),
                dir.refuses_to_serve(&["--engine", engine]),
            ] {
                assert!(line.contains(says), "{engine} without {missing}: {line}");
            }

            assert_eq!(dir.files(), before, "{engine} without {missing}");
            std::fs::rename(away, path).unwrap();
        }
        dir.holds_everything();
    }
}

/// The same for a new directory whose engine is still empty. There, replacing the log by an empty
/// one would go unnoticed.
#[test]
fn incomplete_new_dir_is_refused() {
    let top = tempfile::tempdir().unwrap();
    let dir = Dir { top, engine: "redb".to_owned() };
    let (node, address) = dir.serve();
    assert!(ask(&address, &["set", "a", "b"]).status.success());
    node.kill();

    for missing in ["wal", "engine"] {
        let (path, away) = (dir.node().join(missing), dir.top.path().join("away"));
        std::fs::rename(&path, &away).unwrap();
        let line = dir.refuses_to_serve(&["--engine", "redb"]);
        assert!(line.contains("no log") || line.contains("lacks `engine`"), "{line}");
        std::fs::rename(away, path).unwrap();
    }

    let (node, address) = dir.serve();
    assert_eq!(text(&ask(&address, &["get", "a"]).stdout), "b");
    node.kill();
}

/// Regression: any local user could copy the data, or hold the lock of a stopped node.
#[cfg(unix)]
#[test]
fn start_makes_the_data_dir_private() {
    use std::os::unix::fs::PermissionsExt as _;
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let address = free_address();

    let open = |path: &Path, mode| {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    };

    for engine in ["redb", "sled"] {
        let data = data.join(engine);
        Served::spawn(&data, &address, &["--engine", engine]).wait().kill();
        let private = |path: &Path| {
            let mut found = vec![path.to_owned()];
            let mut next = 0;
            while let Some(path) = found.get(next).cloned() {
                next += 1;
                // An engine that runs deletes files, also while they are listed here.
                let metadata = match std::fs::metadata(&path) {
                    Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                    metadata => metadata.unwrap(),
                };
                let expected = if metadata.is_dir() { 0o700 } else { 0o600 };
                let mode = metadata.permissions().mode() & 0o777;
                assert_eq!(mode, expected, "{}", path.display());
                let inside = std::fs::read_dir(&path).into_iter().flatten();
                found.extend(inside.map(|entry| entry.unwrap().path()));
            }
            assert!(next > 8, "{found:?}");
        };

        private(&data);

        open(&data, 0o755);
        open(&data.join("node"), 0o755);
        open(&data.join("node/identity"), 0o644);
        let node = Served::spawn(&data, &address, &["--engine", engine]).wait();
        private(&data);

        let said = node.kill_and_read();
        let warnings = said.lines().filter(|line| line.contains("private to its owner"));
        assert_eq!(warnings.count(), 1, "{said}");
    }
}
