//! Generates the Rust code for `proto/kv.proto` from its checked-in descriptors, which saves
//! building a protobuf compiler. `xtask/tests/it/descriptors.rs` checks that they are up to date.

fn main() -> std::io::Result<()> {
    const DESCRIPTORS: &str = "proto/kv.descriptors";
    println!("cargo:rerun-if-changed={DESCRIPTORS}");
    tonic_build::configure()
        .file_descriptor_set_path(DESCRIPTORS)
        .skip_protoc_run()
        .bytes(["."]) // Keys and values are not copied out of the buffer that they arrived in.
        .compile_protos(&["proto/kv.proto"], &["proto"])
}
