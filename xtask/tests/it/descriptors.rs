//! The descriptors, from which the messages and services are generated, are what the `.proto` files
//! compile to.

use std::fs;
use std::path::Path;

use prost::Message as _;

#[test]
fn descriptors_are_current() {
    for (directory, name) in [("../kv/proto", "kv"), ("../kv/etcd/proto", "etcd")] {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join(directory);
        let source = format!("{name}.proto");
        let compiled = protox::compile([&source], [&directory]).unwrap().encode_to_vec();
        let file = directory.join(format!("{name}.descriptors"));
        if std::env::var_os("BLESS").is_some() {
            fs::write(&file, &compiled).unwrap();
        }

        let is_current = fs::read(&file).unwrap() == compiled;
        assert!(is_current, "{source} has changed; run `BLESS=1 cargo test -p xtask descriptors`");
    }
}
