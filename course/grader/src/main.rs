//! The program behind `cargo lab`.

use std::process::ExitCode;

fn main() -> ExitCode {
    if let Err(error) = grader::cli::run() {
        eprintln!("error: {error:#}"); // Without a backtrace, whatever the environment says.
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
