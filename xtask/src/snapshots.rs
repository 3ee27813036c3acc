//! Regenerates recorded output. A test that compares with a snapshot rewrites it if `BLESS` is set.

use crate::steps::{cargo, step};

/// Filters for the tests that have snapshots. The programs embed what the first round writes, so
/// they are built again for the second.
const ROUNDS: [&[&str]; 2] = [
    &["schema::", "descriptors::"],
    &["traces::", "wording::", "histories::documentation::", "diagram_in_the_book_is_up_to_date"],
];

/// Rewrites all snapshots.
pub(crate) fn bless() -> anyhow::Result<()> {
    for filters in ROUNDS {
        let mut test = cargo(&["test", "--workspace", "--tests", "--quiet", "--"]);
        test.arg("--include-ignored").args(filters).env("BLESS", "1");
        step("snapshots", test)?;
    }

    println!("Read `git diff` before you commit the snapshots.");
    Ok(())
}
