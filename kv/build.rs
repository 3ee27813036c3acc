//! Generates the Rust code of `proto/kv.proto` from its descriptors. Compiling those as well would
//! take a tenth of a clean build, so they are kept beside it; `xtask/tests/it.rs` checks that
//! they are current.

fn main() -> std::io::Result<()> {
    const DESCRIPTORS: &str = "proto/kv.descriptors";
    println!("cargo:rerun-if-changed={DESCRIPTORS}");
    tonic_build::configure()
        .file_descriptor_set_path(DESCRIPTORS)
        .skip_protoc_run()
        .bytes(["."]) // Keys and values are not copied out of the buffer that they arrived in.
        .compile_protos(&["proto/kv.proto"], &["proto"])
}
