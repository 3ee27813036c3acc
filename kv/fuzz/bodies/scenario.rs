//! Arbitrary text as a scenario.

use sim::system::store;

/// A valid scenario must be the same after it is written and parsed again.
pub fn scenario(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    if let Ok(scenario) = store().parse("fuzzed", "fuzzed.toml", text) {
        let again = scenario.to_toml();
        let again = store().parse("fuzzed", "fuzzed.toml", &again);
        let again = again.unwrap_or_else(|error| panic!("its own text is refused: {error}"));
        assert_eq!(again, scenario);
    }
}
