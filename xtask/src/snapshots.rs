//! Regenerates recorded output. A test that compares with a snapshot rewrites it if `BLESS` is set.

use grader::files::root;

use crate::steps::step;
use crate::workspace::for_workspace;

/// Filters for the tests that have snapshots. The programs embed what the first round writes, so
/// they are built again for the second.
const ROUNDS: [&[&str]; 2] = [
    &["schema::", "descriptors::"],
    &[
        "traces::",
        "wording::",
        "histories::documentation::",
        "schemas::tables_",
        "diagram_in_the_book_is_up_to_date",
    ],
];

/// The errors of the command line. Its keys are the tests that provoke them.
const REASONS: &str = "testbed/cli/tests/snapshots/reasons.toml";

/// Rewrites all snapshots.
pub(crate) fn bless() -> anyhow::Result<()> {
    let reasons: toml::Table = std::fs::read_to_string(root().join(REASONS))?.parse()?;
    let with_reasons = Vec::from_iter(reasons.keys().map(String::as_str));

    for filters in ROUNDS.into_iter().chain([&with_reasons[..]]) {
        let mut test = for_workspace(&["test", "--tests", "--quiet"]);
        test.args(["--", "--include-ignored"]).args(filters).env("BLESS", "1");
        step("snapshots", test)?;
    }

    println!("Read `git diff` before you commit the snapshots.");
    Ok(())
}
