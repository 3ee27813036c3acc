//! One readable line for the first bytes of a message in any protocol.

/// Least number of printable characters in a row that count as text within binary data.
const STRING_MIN: usize = 5;
/// The same without a word. In hexadecimal, a secret would escape the redaction of a finding.
const TOKEN_MIN: usize = 8;
/// Maximum number of bytes that are spelled out.
const ITEMS_MAX: usize = 40;
/// Maximum number of bytes of the frames around a message in Protocol Buffers.
const FRAMING_MAX: usize = 24;

/// Describes a message of `length` bytes that begins with `head`. The result has no control
/// characters.
pub(super) fn preview(head: &[u8], length: usize) -> String {
    if let Some(text) = as_text(head, length).map(without_framing).filter(|text| !text.is_empty()) {
        return if head.len() < length { format!("{text}… ({length} B)") } else { text };
    }

    // A record of TLS begins with its type and its version.
    if matches!(head, [20..=23, 3, 1..=4, ..]) {
        return format!("{length} B: TLS");
    }
    let content = numbers(head, length)
        .or_else(|| strings(head))
        .or_else(|| protobuf(head))
        .or_else(|| big_endian(head))
        .unwrap_or_else(|| hex(head));
    format!("{length} B: {content}")
}

fn as_text(head: &[u8], length: usize) -> Option<&str> {
    let text = head.utf8_chunks().next()?.valid();

    // The head may end within a character.
    let cut_off_max = if head.len() < length { 3 } else { 0 };
    let is_plain = text.chars().all(|letter| !letter.is_control() || "\r\n\t".contains(letter));
    (is_plain && head.len() - text.len() <= cut_off_max).then_some(text)
}

/// The words of a text, without the headers of HTTP and the lengths of Redis's protocol.
fn without_framing(text: &str) -> String {
    let is_length = |line: &str| {
        line.strip_prefix(['*', '$']).is_some_and(|rest| rest.parse::<u32>().is_ok_and(|n| n > 0))
    };

    let mut lines: Vec<&str> = text.split("\r\n").collect();
    if lines[0].starts_with("HTTP/1.") || lines[0].contains(" HTTP/1.") {
        let body = lines.iter().position(|line| line.is_empty()).unwrap_or(lines.len());
        lines.drain(1..body);
    } else if is_length(lines[0]) {
        lines.retain(|line| !is_length(line));
    }
    lines.into_iter().flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
}

/// The small 64-bit numbers in little-endian order with which a message begins, as the fields of a
/// struct do, and the text after them.
fn numbers(head: &[u8], length: usize) -> Option<String> {
    let words = head.as_chunks().0.iter().map(|word| u64::from_le_bytes(*word));
    let small: Vec<String> =
        words.take_while(|word| *word < 1 << 24).map(|word| word.to_string()).collect();
    if small.len() < 3 || small.iter().all(|word| word == "0") || !length.is_multiple_of(8) {
        return None;
    }

    let mut text = format!("u64 {}", small.join(" "));
    if 8 * small.len() < length {
        text += " …";
        text.extend(strings(head).map(|strings| format!(" {strings}")));
    }
    Some(text)
}

/// A message that has only small 32-bit numbers in the order of the network.
fn big_endian(head: &[u8]) -> Option<String> {
    let (words, rest) = head.as_chunks();
    let numbers = words.iter().map(|word| i32::from_be_bytes(*word));
    let largest = numbers.clone().map(i32::unsigned_abs).max()?;

    let text = numbers.map(|number| number.to_string()).collect::<Vec<_>>().join(" ");
    (rest.is_empty() && (1..1 << 24).contains(&largest)).then(|| format!("i32 {text}"))
}

/// The integers of a message in Protocol Buffers, as `FIELD:VALUE`. It may be in a chunk of HTTP.
fn protobuf(head: &[u8]) -> Option<String> {
    let body = head.trim_suffix(b"\r\n");
    (0..body.len().min(FRAMING_MAX)).find_map(|start| protobuf_fields(&body[start..]))
}

/// `None` unless all bytes are fields with rising numbers, which other data hardly ever is.
fn protobuf_fields(mut bytes: &[u8]) -> Option<String> {
    let mut fields = Vec::new();
    let mut last_number = 1;
    while !bytes.is_empty() {
        let tag = varint(&mut bytes)?;
        let number = tag >> 3;
        let value = varint(&mut bytes).filter(|_| (last_number..32).contains(&number))?;
        last_number = number;

        match tag & 7 {
            // The last digits tell ids apart.
            0 if value > u64::from(u32::MAX) => {
                fields.push(format!("{number}:…{:03}", value % 1000))
            }
            0 => fields.push(format!("{number}:{value}")),
            2 => bytes = bytes.get(usize::try_from(value).ok()?..)?,
            _ => return None,
        }
    }
    (fields.len() >= 3).then(|| format!("protobuf {}", fields.join(" ")))
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let length = bytes.iter().take(10).position(|byte| *byte < 0x80)? + 1;
    let groups = bytes.split_off(..length)?;
    Some(groups.iter().rev().fold(0, |value, group| value << 7 | u64::from(group & 0x7f)))
}

/// The pieces of text in binary data, if it has any.
fn strings(head: &[u8]) -> Option<String> {
    // Random bytes are often printable, but seldom spell a word.
    let has_word = |piece: &[u8]| {
        let is_word = |part: &[u8]| {
            part.iter().all(u8::is_ascii_uppercase)
                || part.iter().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b' '))
        };
        piece.windows(STRING_MIN - 1).any(is_word)
    };

    let pieces: Vec<_> = head
        .split(|byte| !matches!(byte, b' '..=b'~'))
        .map(<[u8]>::trim_ascii)
        .filter(|piece| piece.len() >= if has_word(piece) { STRING_MIN } else { TOKEN_MIN })
        .map(String::from_utf8_lossy)
        .collect();
    (!pieces.is_empty()).then(|| pieces.join(" · "))
}

/// Bytes in hexadecimal. A run of equal ones is written as `00×7`.
fn hex(head: &[u8]) -> String {
    let mut items = Vec::new();
    for run in head.chunk_by(u8::eq) {
        match run {
            _ if items.len() >= ITEMS_MAX => return items.join(" ") + " …",
            [byte, _, _, ..] => items.push(format!("{byte:02x}×{}", run.len())),
            _ => items.extend(run.iter().map(|byte| format!("{byte:02x}"))),
        }
    }
    items.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_protocols_are_readable() {
        let fields = [3_u64, 40, 2].map(u64::to_le_bytes).concat();
        let cases: [(&[u8], &str); 10] = [
            (b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$2\r\n17\r\n", "SET a 17"),
            (b"$-1\r\n", "$-1"),
            (b"PUT /a HTTP/1.1\r\nHost: n1\r\n\r\n{\"v\": 1}", "PUT /a HTTP/1.1 {\"v\": 1}"),
            (b"Q\0\0\0\x0bcommit\0", "12 B: commit"),
            (b"\x17\x03\x03\0\x05abcde", "10 B: TLS"),
            (b"\x1b[2J\0\0\0\xff", "8 B: 1b 5b 32 4a 00×3 ff"),
            (b"\r\n", "2 B: 0d 0a"),
            (b"\0\0\0\x05\xff\xff\xff\xff", "8 B: i32 5 -1"),
            (b"\0\x07\x08\x05\x10\xac\x02\x20\x03", "9 B: protobuf 1:5 2:300 4:3"),
            (&fields, "24 B: u64 3 40 2"),
        ];
        for (bytes, text) in cases {
            assert_eq!(preview(bytes, bytes.len()), text);

            for end in 0..bytes.len() {
                assert!(!preview(&bytes[..end], bytes.len()).contains(char::is_control));
            }
        }
    }
}
