//! Slots that move between two shards: every state within small limits is correct.
//! `tests/planted.rs` shows that the same search finds bugs.

use model::resharding::{Limits, explore};

#[test]
fn every_property_of_resharding_holds() {
    let limits = |writes, migrations, elections, restarts, losses| Limits {
        writes,
        migrations,
        elections,
        restarts,
        losses,
    };
    for limits in
        [limits(2, 1, 1, 0, 0), limits(2, 1, 0, 1, 0), limits(1, 2, 0, 0, 0), limits(2, 1, 0, 0, 1)]
    {
        let findings = explore(limits, 2);
        assert!(findings.violation.is_none(), "{}", findings.text());
        assert!(findings.states > 10_000, "{limits:?}: {findings:?}");
    }
}
