//! What a message says of the system calls that virtual time has denied to a program.

use std::collections::BTreeSet;

use testbed::problem::listed;

/// How programs name the errors of denied calls, in lower case.
const ERROR_MARKS: [&str; 7] =
    ["enosys", "not implemented", "errno 38", "error 38", "eperm", "not permitted", "io_uring"];

/// A further line of a message about a program that does not work. Empty without any calls.
pub(crate) fn remark(calls: &BTreeSet<String>) -> String {
    if calls.is_empty() {
        return String::new();
    }
    format!(
        "\nvirtual time has denied it these system calls: {}. Most programs do without them; if \
         this one cannot, use --backend real",
        listed(calls)
    )
}

/// Whether a program that has failed right after a denied call gives another reason. Runtimes try
/// such calls just before they read their arguments, and find a mistake there.
pub(crate) fn has_other_cause(log: &str, call: &str) -> bool {
    let log = log.trim().to_lowercase();
    !log.is_empty() && !log.contains(call) && !ERROR_MARKS.iter().any(|mark| log.contains(mark))
}
