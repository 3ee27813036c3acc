//! Notes, warnings and errors for the user.

/// Prints a line to stderr, as `eprintln!` does, but never panics. If stderr is a closed pipe or a
/// full disk, a command must still write its report and exit with the code of its outcome.
#[macro_export]
macro_rules! notice {
    ($($arguments:tt)*) => {{
        use ::std::io::Write as _;
        let line = $crate::run::redaction::masked(&::std::format!($($arguments)*));
        let _ = ::std::writeln!(::std::io::stderr(), "{line}");
    }};
}
