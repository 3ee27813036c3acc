//! The program `kv`, with the engine `flat` beside the built-in ones.

fn main() -> std::process::ExitCode {
    kv_server::main(&[kv_flat::FLAT])
}
