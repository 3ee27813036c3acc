//! The result of a probe, a role or an action.

use std::fs::File;
use std::io;
use std::time::Duration;

use testbed::units::HumanDuration;

use crate::host::excerpt::{last_lines, last_lines_of};
use crate::host::launch::Process;
use crate::host::process::tail;

/// Maximum size of the output that is read.
const OUTPUT_BYTES_MAX: u64 = 16 << 20;

/// Exit codes of a shell that cannot run a program, and that cannot find it.
pub(super) const NOT_EXECUTABLE: i32 = 126;
const NOT_FOUND: i32 = 127;

/// Result of a command, or of a request in its place.
#[derive(Default)]
pub(crate) struct Output {
    /// The exit code; `None` after a signal or the timeout.
    pub(crate) code: Option<i32>,
    /// Whether it was killed at the timeout.
    pub(crate) is_late: bool,
    pub(crate) stdout: Vec<u8>,
    pub(crate) stderr: String,
    /// How it has ended, with the end of its stderr.
    pub(crate) how: String,
}

impl Output {
    pub(super) fn not_started(error: &io::Error) -> Self {
        Self {
            code: Some(NOT_EXECUTABLE),
            is_late: false,
            stdout: Vec::new(),
            stderr: String::new(),
            how: format!("cannot start it: {error}"),
        }
    }

    /// Collects the result of a program that has ended, or has used up this timeout.
    pub(super) fn of(program: &mut dyn Process, stdout: &File, timeout: Duration) -> Self {
        let status = program.ended();
        let stderr = program.log();
        let stdout = tail(stdout, 0, OUTPUT_BYTES_MAX);

        let how = if let Some(line) = missing_program(&stderr) {
            format!("a program is missing, so install it or correct its name{}", last_lines(line))
        } else if status.is_some()
            && let Some(summary) = program.exit_summary()
        {
            summary
        } else {
            let details = last_lines(&stderr) + &program.remarks();
            format!("it did not finish within {}{details}", HumanDuration(timeout))
        };

        let code = status.and_then(|status| status.code());
        Self { code, is_late: status.is_none(), stdout, stderr, how }
    }

    /// Tools such as `redis-cli` print their errors on stdout.
    pub(super) fn how_with_stdout(&self) -> String {
        if self.stdout.trim_ascii().is_empty() {
            return self.how.clone();
        }
        self.how.clone() + &last_lines_of("stdout", &String::from_utf8_lossy(&self.stdout))
    }

    pub(crate) fn is_ok(&self) -> bool {
        self.code == Some(0)
    }

    /// Whether the shell lacks a program, so that another attempt is useless.
    pub(crate) fn lacks_program(&self) -> bool {
        matches!(self.code, Some(NOT_EXECUTABLE | NOT_FOUND))
            || missing_program(&self.stderr).is_some()
    }
}

/// The line in which the shell reports a program that it cannot run. In a pipeline, the exit code
/// does not show that.
fn missing_program(stderr: &str) -> Option<&str> {
    let lacks = |line: &str| line.ends_with("not found") || line.ends_with("Permission denied");
    stderr.lines().find(|line| line.trim_prefix("/bin/").starts_with("sh: ") && lacks(line))
}
