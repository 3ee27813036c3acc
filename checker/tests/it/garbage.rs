//! For any input bytes, parsing and checking end in a verdict or an error, never in a panic.

use proptest::prelude::*;

#[allow(unreachable_pub, reason = "a fuzz target calls it, too")]
mod body;

use body::judge;

fn mostly(
    good: &[&'static str],
    bad: &[&'static str],
) -> impl Strategy<Value = &'static str> + Clone + use<> {
    prop_oneof![40 => prop::sample::select(good.to_vec()), 1 => prop::sample::select(bad.to_vec())]
}

/// Lines with rare errors, so that the damage reaches every part of the parser and of the checks.
fn line() -> impl Strategy<Value = String> {
    let process = 0..3u64;
    let kind = mostly(&["invoke", "ok", "fail", "info"], &["maybe"]);
    let f = mostly(&["read", "write", "delete"], &["cas"]);
    let value =
        mostly(&["null", "1", "2", "\"x\"", "[1,[2]]", "{\"a\":{}}", "-0.0"], &["1e400", ""]);
    let version = ",\"version\":[18446744073709551615,18446744073709551615],\"shard\":4294967295";
    let more = mostly(
        &[
            "",
            ",\"version\":[1,2]",
            version,
            ",\"level\":\"replica\",\"token\":[0,0]",
            ",\"node\":1,\"shard\":0,\"version\":[0,0]",
            ",\"session\":1",
        ],
        &[",\"version\":[1]", ",\"index\":18446744073709551615"],
    );

    (process, kind, f, value, more).prop_map(|(process, kind, f, value, more)| {
        format!("{{\"process\":{process},\"type\":\"{kind}\",\"f\":\"{f}\",\"key\":\"a\",\"value\":{value},\"time\":0{more}}}")
    })
}

fn node_line() -> impl Strategy<Value = String> {
    let kind = prop::sample::select(vec![
        "shard_record",
        "synced",
        "committed",
        "acknowledged",
        "truncated",
        "started",
        "data_lost",
        "final_log",
        "promoted",
        "links",
        "availability",
        "stopped",
        "repair_finished",
        "probe",
        "healed",
        "final_state",
        "other",
    ]);
    let number = mostly(&["0", "1", "2", "18446744073709551615"], &["-1", "null"]);
    let node = mostly(&["1", "2", "1"], &["null"]);

    (kind, node, number.clone(), number).prop_map(|(kind, node, a, b)| {
        format!(
            "\"node\":{node},\"time\":{a},\"event\":\"{kind}\",\"shard\":0,\"epoch\":{a},\"offset\":{b},\"after\":{b},\
             \"chain\":1,\"members\":[1,{a}],\"voters\":[1],\"write_quorum\":1,\"writer\":1,\
             \"runs\":[[{a},{b},{a}]],\"committed\":{b},\"down\":[{a}],\"cut\":[[{a},1],[1,{b}]],\
             \"grace_ns\":{b},\"session\":{a},\"key\":\"a\",\"within_ns\":{b},\"digest\":{a},\
             \"live\":true,\"quiet_ns\":{b},\"without_coordination\":[{a}],\"without_clients\":[{b}],\"timeout_ns\":{a}}}"
        )
    })
}

/// A complete operation made from a line, with a process of its own.
fn answered(process: usize, line: &str) -> String {
    let line = line.split_once(',').map_or(line, |(_, rest)| rest);
    let with =
        |kind: &str| line.replace("maybe", kind).replace("invoke", kind).replace("cas", "read");
    let invoke = with("invoke")
        .replace("\"ok\"", "\"invoke\"")
        .replace("fail", "invoke")
        .replace("info", "invoke");

    let index = |at: usize| format!("{{\"process\":{process},\"index\":{at},");
    // The line may have an index, which would be a duplicate field.
    let plain = |text: String| text.replace(",\"index\":18446744073709551615", "");
    format!(
        "{}{}\n{}{}\n",
        index(process * 2),
        plain(invoke),
        index(process * 2 + 1),
        plain(with("ok"))
    )
}

/// A line of Plume's format, and one of AWDIT's.
fn step_lines() -> impl Strategy<Value = (String, String)> {
    let f = mostly(&["r", "w"], &["", "x", "é"]);
    let number = mostly(&["0", "1", "2", "3", "18446744073709551615"], &["-1", "", "1,1", "é"]);
    let transaction = mostly(&["0", "1", "2", "-1"], &["-2", "9223372036854775808"]);
    let end = mostly(&["", "", "--\n", "==\n"], &["-=\n"]);
    (f, [number.clone(), number.clone(), number], transaction, end).prop_map(
        |(f, [key, value, session], transaction, end)| {
            let plume = format!("{f}({key},{value},{session},{transaction})\n");
            (plume, format!("{f} {key} {value}\n{end}"))
        },
    )
}

/// A complete operation of Jepsen's `kafka`, with extreme offsets and rare errors.
fn consumer_operation() -> impl Strategy<Value = String> {
    let offset = mostly(&["0", "1", "-9223372036854775808", "9223372036854775807"], &["nil", "[]"]);
    let key = mostly(&["1", "\"1\"", "2"], &["nil", "{}"]);
    let kind = mostly(&["ok", "ok", "fail"], &["info"]);
    (0..2, 0..6, kind, key, offset, 0..3).prop_map(
        |(process, choice, kind, key, offset, message)| {
            let keys = format!("[{key}]");
            let send = format!("[:send {key} {message}]");
            let sent = format!("[:send {key} [{offset} {message}]]");
            let polled = format!("[:poll {{{key} [[{offset} {message}]]}}]");
            let (f, input, output) = match choice {
                0 => ("assign", keys.clone(), keys),
                1 => ("assign, :seek-to-beginning? true", keys.clone(), keys),
                2 => ("subscribe", keys.clone(), keys),
                3 => ("send", format!("[{send}]"), format!("[{sent}]")),
                4 => ("poll", "[[:poll]]".to_owned(), format!("[{polled}]")),
                _ => ("txn", format!("[[:poll] {send}]"), format!("[{polled} {sent}]")),
            };
            format!(
                "{{:process {process}, :type :invoke, :f :{f}, :value {input}}}\n\
             {{:process {process}, :type :{kind}, :f :{f}, :value {output}}}\n"
            )
        },
    )
}

/// Valid histories of all models and formats.
fn files() -> Vec<Vec<u8>> {
    crate::known::of_models().iter().map(|known| std::fs::read(&known.path).unwrap()).collect()
}

proptest! {
    #![proptest_config(crate::brute_force::config(1_000))]

    #[test]
    fn random_bytes_never_panic(history: Vec<u8>, events: Vec<u8>) {
        judge(&history, &events);
    }

    #[test]
    fn damaged_files_of_every_format_never_panic(
        file in prop::sample::select(files()),
        edits in prop::collection::vec((any::<usize>(), any::<usize>(), 0..12usize), 1..4),
    ) {
        let mut bytes = file.clone();
        for (to, from, length) in edits {
            let to = to % (bytes.len() + 1);
            let from = from % file.len();
            let piece = &file[from..file.len().min(from + length)];
            bytes.splice(to..bytes.len().min(to + length % 3), piece.iter().copied());
        }
        judge(&bytes, b"");
    }

    #[test]
    fn nearly_right_steps_never_panic(lines in prop::collection::vec(step_lines(), 0..10)) {
        let (plume, awdit): (String, String) = lines.into_iter().unzip();
        judge(plume.as_bytes(), b"");
        judge(awdit.as_bytes(), b"");
    }

    #[test]
    fn nearly_right_consumers_never_panic(
        operations in prop::collection::vec(consumer_operation(), 0..10),
    ) {
        judge(operations.concat().as_bytes(), b"");
    }

    #[test]
    fn nearly_right_lines_never_panic(
        lines in prop::collection::vec(line(), 0..12),
        nodes in prop::collection::vec(node_line(), 0..12),
        cut in 0..200usize,
    ) {
        let mut text = lines.join("\n");
        text.truncate(text.len().saturating_sub(cut));
        judge(text.as_bytes(), b"");

        let answered: String =
            lines.iter().enumerate().map(|(at, line)| answered(at, line)).collect();
        let number = |(at, rest): (usize, &String)| format!("{{\"index\":{at},{rest}\n");
        let nodes: String = nodes.iter().enumerate().map(number).collect();
        judge(answered.as_bytes(), nodes.as_bytes());
    }
}
