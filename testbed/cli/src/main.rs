//! The program `splitbrain`.

fn main() -> std::process::ExitCode {
    splitbrain::cli::main(None)
}
