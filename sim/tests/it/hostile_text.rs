//! Property: no text makes the scenario parser panic, and a valid scenario is the same after it is
//! written and parsed again. The function under test is that of the fuzz target in `kv/fuzz`. Here,
//! its input is a scenario of the suite with a few changed lines.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

#[allow(unreachable_pub, reason = "a fuzz target calls it, too")]
#[path = "../../../kv/fuzz/bodies/scenario.rs"]
mod body;

/// Values for a line, valid and invalid.
const VALUES: [&str; 12] = [
    "0",
    "-1",
    "1",
    "9223372036854775807",
    "1.5",
    "true",
    "\"\"",
    "\"1s\"",
    "\"writer\"",
    "[]",
    "{}",
    "\"99999999999h\"",
];

fn suite() -> Vec<String> {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../scenarios/suite/kv");
    let files = std::fs::read_dir(dir).expect("the suite is there");
    let texts = files.map(|file| std::fs::read_to_string(file.expect("it is there").path()));
    let texts = texts.collect::<Result<Vec<_>, _>>();
    texts.expect("the suite can be read")
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_text_is_a_scenario_or_refused(
        file: Index,
        changes in vec(any::<(Index, Index, u8)>(), 0..5),
        bytes in vec(any::<u8>(), 0..200),
    ) {
        body::scenario(&bytes);
        let suite = suite();
        let mut lines: Vec<_> = file.get(&suite).lines().map(str::to_owned).collect();

        for (at, other, kind) in changes {
            let (at, other) = (at.index(lines.len()), other.index(lines.len()));
            match kind % 4 {
                0 => lines[at] = lines[other].clone(),
                1 => {
                    lines.remove(at);
                }
                2 => lines.insert(at, lines[other].clone()),
                _ => {
                    let name = lines[at].split('=').next().unwrap_or_default().trim().to_owned();
                    lines[at] = format!("{name} = {}", VALUES[usize::from(kind) % VALUES.len()]);
                }
            }
            if lines.is_empty() {
                break;
            }
        }
        body::scenario(lines.join("\n").as_bytes());
    }
}
