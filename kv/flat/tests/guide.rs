//! The steps of `docs/store/plug-in.md`, and proof that the suite fails an engine with a flaw.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::ops::Range;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;

use bytes::Bytes;
use kv::engine::{Change, Engine, EngineConfig, EngineError, EngineKind, Pair};
use kv::fs::FileSystem;

#[test]
fn flat_keeps_the_contract() {
    kv_conformance::engine::check(kv_flat::FLAT);
}

fn kv(line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kv-flat"));
    command.args(line.split(' '));
    command
}

/// A node that serves. It is killed at the end of the test.
struct Node(Child);

impl Node {
    fn start(line: &str) -> Self {
        let mut node = Self(kv(line).stdout(Stdio::piped()).spawn().unwrap());
        let mut first = String::new();
        BufReader::new(node.0.stdout.as_mut().unwrap()).read_line(&mut first).unwrap();
        assert!(first.contains("serves on"), "{first}");
        node
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

fn position_in(file: &Path, text: &str) -> Option<usize> {
    fs::read(file).ok()?.windows(text.len()).position(|bytes| bytes == text.as_bytes())
}

#[test]
fn node_serves_with_it_and_refuses_its_damaged_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node/engine-0000000001.flat");
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let serve = format!("serve --data {} --listen {address}", dir.path().display());
    let ask = |line: &str| -> Output {
        let output = kv(&format!("{line} --node {address} --timeout 20s")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        output
    };

    let node = Node::start(&format!("{serve} --engine flat --checkpoint-mib 1"));
    ask("set greeting hello");
    while position_in(&file, "hello").is_none() {
        ask(&format!("set filler {}", "x".repeat(100_000)));
    }
    drop(node);

    let node = Node::start(&serve);
    assert_eq!(ask("get greeting").stdout.trim_ascii(), b"hello");
    drop(node);

    let mut bytes = fs::read(&file).unwrap();
    bytes[position_in(&file, "hello").unwrap()] = b'j';
    fs::write(&file, bytes).unwrap();

    let refused = kv(&serve).output().unwrap();
    let error = String::from_utf8(refused.stderr).unwrap();
    assert!(!refused.status.success() && error.contains("kv repair --from"), "{error}");
}

/// `flat` with one of two flaws.
struct Flawed {
    files: Arc<dyn FileSystem>,
    name: String,
    flat: Box<dyn Engine>,
    /// Whether it reads its file again for each scan. Otherwise it writes a batch in two halves.
    trusts_its_file: bool,
}

fn open_flawed<const TRUSTS_ITS_FILE: bool>(
    files: &Arc<dyn FileSystem>,
    name: &str,
    config: EngineConfig,
) -> Result<Box<dyn Engine>, EngineError> {
    let flat = kv_flat::open(files, name, config)?;
    let (files, name) = (Arc::clone(files), name.to_owned());
    Ok(Box::new(Flawed { files, name, flat, trusts_its_file: TRUSTS_ITS_FILE }))
}

impl Engine for Flawed {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.flat.get(key)
    }

    fn scan(&self, keys: Range<&[u8]>, bytes_max: usize) -> Result<Vec<Pair>, EngineError> {
        // Only the suite's damage makes the file differ from the map.
        if self.trusts_its_file && self.files.describe().ends_with("damaged") {
            let file = kv_flat::open(&self.files, &self.name, EngineConfig::default())?;
            return file.scan(keys, bytes_max);
        }
        self.flat.scan(keys, bytes_max)
    }

    fn write(&self, mut changes: Vec<Change>) -> Result<(), EngineError> {
        if !self.trusts_its_file && changes.len() > 60 {
            self.flat.write(changes.split_off(changes.len() / 2))?;
        }
        self.flat.write(changes)
    }

    fn bytes_on_disk(&self) -> Result<u64, EngineError> {
        self.flat.bytes_on_disk()
    }
}

#[test]
#[should_panic = "after a power loss"]
fn engine_whose_batches_are_not_atomic_fails() {
    kv_conformance::engine::check(EngineKind::in_file("halves", open_flawed::<false>));
}

#[test]
#[should_panic = "it returns wrong data"]
fn engine_that_reads_its_file_without_checksums_fails() {
    kv_conformance::engine::check(EngineKind::in_file("trusting", open_flawed::<true>));
}
