//! A history means the same however it was saved: joined from several logs, with any usual spelling
//! of its times, or on Windows.

use rand::{RngExt as _, SeedableRng, rngs::StdRng};
use serde_json::{Value as Json, json};
use splitbrain_checker::{
    Analysis, Check as _, Event, EventKind, History, Options, Reading, Registers, Verdict,
    history::Order, node_events,
};

use crate::{known, simulation::Simulation};

fn parse(content: &[u8]) -> History {
    History::parse(content, "history", &Reading::default()).unwrap()
}

fn linearizable_events(seed: u64) -> Vec<Event> {
    let simulation = Simulation { seed, operations: 20, clients: 3, keys: 1, timeouts: 0.1 };
    simulation.registers(0, &["read", "write"])
}

/// The log of one process after that of another, with each time as `spell` writes it.
fn joined(events: &[Event], spell: impl Fn(u64) -> Json) -> String {
    let mut events = events.to_vec();
    events.sort_by_key(|event| event.process);

    let line = |event: &Event| {
        let mut fields = json!(Event { index: None, ..event.clone() });
        fields["time"] = spell(event.time);
        format!("{fields}\n")
    };
    events.iter().map(line).collect()
}

#[test]
fn joined_logs_get_the_verdict_of_one_log_in_every_spelling_of_time() {
    // The times count quarters of a second, so that some are whole numbers.
    let clock = |hour, time: u64| format!("{hour}:00:{:02}.{:02}", time / 4, time % 4 * 25);
    let spellings: [&dyn Fn(u64) -> Json; 7] = [
        &|time| json!(time),
        &|time| json!(time.to_string()),
        &|time| json!(time as f64 / 4.0),
        &|time| json!(1.7e12 + time as f64 / 4.0),
        &|time| json!(format!("1700000000.{time:09}")),
        &|time| json!(format!("2026-01-31 {}", clock(12, time).replace('.', ","))),
        &|time| match time % 2 {
            0 => json!(format!("2026-01-31T{}Z", clock(12, time))),
            _ => json!(format!("2026-01-31T{}+02:00", clock(14, time))),
        },
    ];

    let mut violations = 0;
    for seed in 0..100 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut events = linearizable_events(seed);
        for (time, event) in (0..).zip(&mut events) {
            event.time = time;
            if event.kind == EventKind::Ok && &*event.f == "read" && rng.random_bool(0.1) {
                event.value = rng.random_range(1..20_i64).into();
            }
        }

        let expected = Registers.check(&History::from_events(&events).unwrap()).unwrap();
        violations += usize::from(expected.is_violated());
        for spell in spellings {
            let text = joined(&events, spell);
            let verdict = Registers.check(&parse(text.as_bytes())).unwrap();
            assert_eq!(verdict.word(), expected.word(), "{verdict}\n{text}");
        }
    }
    assert!((20..80).contains(&violations), "{violations}");
}

#[test]
fn coarse_clock_gives_no_false_alarm() {
    let by_time = Reading { order: Some(Order::Time), ..Reading::default() };
    for seed in 0..200 {
        let tick = 200_000 << (seed % 6);
        let text = joined(&linearizable_events(seed), |time| json!(1 + time / tick));

        // `sort` orders the lines of one time by their text, and so by process.
        let mut lines: Vec<&str> = text.split_inclusive('\n').collect();
        lines.sort_by_key(|line| serde_json::from_str::<Event>(line).unwrap().time);

        for text in [&text, &lines.concat()] {
            let analysis = Analysis::new(&parse(text.as_bytes()), None, &Options::default());
            for named in analysis.unwrap().verdicts {
                assert!(!named.checked.verdict.is_violated(), "{}\n{text}", named.checked.verdict);
            }

            let history = History::parse(text.as_bytes(), "history", &by_time).unwrap();
            assert_eq!(Registers.check(&history).unwrap(), Verdict::Holds, "{text}");
        }
    }
}

/// The text as programs on Windows save it: with CRLF and empty lines, in each of their encodings.
fn as_on_windows(text: &str) -> [Vec<u8>; 3] {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n\r\n"));
    let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
    [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
}

#[test]
fn file_from_windows_has_the_same_events() {
    let events = |history: History| -> Vec<_> {
        history.operations().iter().map(|operation| history.events(operation)).collect()
    };
    for known in known::of_models() {
        let text = std::fs::read_to_string(&known.path).unwrap();
        for content in as_on_windows(&text) {
            assert_eq!(events(parse(&content)), events(parse(text.as_bytes())), "{text}");
        }
    }

    let text = "{\"index\":1,\"node\":1,\"event\":\"stopped\",\"why\":\"é\"}\n";
    let read = |content: &[u8]| node_events::parse(content, "events").unwrap();
    for content in as_on_windows(text) {
        assert_eq!(read(&content), read(text.as_bytes()));
    }
}
