//! Generates the Rust code for `proto/etcd.proto` from its checked-in descriptors, so that the
//! build needs no `protoc`. `xtask/tests/it/descriptors.rs` checks that they are up to date.

fn main() -> std::io::Result<()> {
    const DESCRIPTORS: &str = "proto/etcd.descriptors";
    println!("cargo:rerun-if-changed={DESCRIPTORS}");
    tonic_build::configure()
        .build_server(false)
        .file_descriptor_set_path(DESCRIPTORS)
        .skip_protoc_run()
        .bytes(["."])
        .compile_protos(&["proto/etcd.proto"], &["proto"])
}
