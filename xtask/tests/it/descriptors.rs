//! `kv/proto/kv.descriptors`, from which the messages and services are generated, is what
//! `kv.proto` compiles to.

use std::fs;
use std::path::Path;

use prost::Message as _;

#[test]
fn descriptors_are_current() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../kv/proto");
    let compiled = protox::compile(["kv.proto"], [&directory]).unwrap().encode_to_vec();
    let file = directory.join("kv.descriptors");
    if std::env::var_os("BLESS").is_some() {
        fs::write(&file, &compiled).unwrap();
    }

    let is_current = fs::read(&file).unwrap() == compiled;
    assert!(is_current, "kv.proto has changed; run `BLESS=1 cargo test -p xtask descriptors`");
}
