//! Recognizes a value in a text, however its characters are escaped.
//!
//! Each library escapes other characters, and one output is often quoted in another. So there is no
//! list of a value's forms: each character may have any of its spellings in JSON, TOML, HTML, a
//! shell, a URL or a string of source code.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD_NO_PAD;

use crate::secrets::LENGTH_MIN;

/// The characters with which an escape begins.
const ESCAPES: [char; 6] = ['\\', '%', '&', '+', '\'', '"'];

/// The usual lengths of a line of Base64.
const BASE64_WIDTHS: [usize; 2] = [76, 64];

/// The number of bytes with which a text begins to spell a value. A message may quote only the
/// start of a long line, so a start of the value before `…` counts, too.
pub(super) fn length(value: &str, text: &str) -> Option<usize> {
    // `%25` may be one character or three, so all readings are followed.
    let mut ends = vec![0];
    for (count, sign) in value.chars().enumerate() {
        let cut = ends.iter().find(|end| count >= LENGTH_MIN && text[**end..].starts_with('…'));
        if let Some(end) = cut {
            return Some(*end);
        }

        let after = |end: &usize| {
            let end = *end;
            spellings(sign, &text[end..]).into_iter().map(move |length| end + length)
        };
        ends = ends.iter().flat_map(after).collect();
        ends.sort_unstable();
        ends.dedup();
        ends.first()?;
    }

    // A quote after the value is not the second half of a doubled one.
    if text.starts_with(value) { Some(value.len()) } else { ends.pop() }
}

/// The positions in a text at which a value may begin.
pub(super) fn starts(value: &str, text: &str) -> Vec<usize> {
    let first = value.chars().next().unwrap_or_default();
    if first.is_ascii_alphanumeric() {
        return text.match_indices(plain_runs(value)[0]).map(|(start, _)| start).collect();
    }
    let may_begin = |sign: char| sign == first || ESCAPES.contains(&sign);
    text.match_indices(may_begin).map(|(start, _)| start).collect()
}

/// The parts of a value that nothing escapes. The first has at most [`LENGTH_MIN`] bytes, so that
/// a text has it even if the value is cut off.
pub(super) fn plain_runs(value: &str) -> Vec<&str> {
    let runs = value.split(|sign: char| !sign.is_ascii_alphanumeric());
    let mut runs = Vec::from_iter(runs.filter(|run| !run.is_empty()));
    let first = runs.first().map_or("", |run| &run[..run.len().min(LENGTH_MIN)]);
    runs.insert(0, first);
    runs
}

/// The lengths of the spellings of a character with which a text begins.
fn spellings(sign: char, text: &str) -> Vec<usize> {
    let mut lengths = Vec::from_iter(text.starts_with(sign).then(|| sign.len_utf8()));
    if sign.is_ascii_alphanumeric() {
        return lengths;
    }

    // The preview of a message has one space for any gap.
    if sign.is_whitespace() && text.starts_with(' ') {
        lengths.push(1);
    }
    if !text.starts_with(ESCAPES) {
        return lengths;
    }

    let code = u32::from(sign);
    let bytes = |start: &str| {
        String::from_iter(sign.to_string().bytes().map(|byte| format!("{start}{byte:02x}")))
    };
    let mut forms = vec![bytes("%"), bytes("%25"), format!("&#{code};"), format!("&#x{code:x};")];
    let named: &[&str] = match sign {
        '&' => &["&amp;"],
        '<' => &["&lt;"],
        '>' => &["&gt;"],
        '"' => &["&quot;", "\\&quot;", "\"\""],
        '\'' => &["&apos;", "&#039;", "''", r"'\''", r"'\\''", r#"'"'"'"#, r#"'\"'\"'"#],
        ' ' => &["+"],
        _ => &[],
    };
    forms.extend(named.iter().map(|form| (*form).to_owned()));

    // Each level of quoting doubles the backslashes.
    let slashes = &text[..text.len() - text.trim_start_matches('\\').len()];
    if sign == '\\' {
        lengths.extend(1..=slashes.len().min(8));
    } else if !slashes.is_empty() {
        let units = sign.encode_utf16(&mut [0; 2]).to_vec();
        forms.extend([
            format!("{slashes}{sign}"),
            format!("{slashes}{}", sign.escape_default().skip(1).collect::<String>()),
            format!("{slashes}x{code:02x}"),
            bytes(&format!("{slashes}x")),
            units.iter().map(|unit| format!("{slashes}u{unit:04x}")).collect(),
        ]);
    }

    let is_here = |form: &&String| {
        **form != slashes
            && text.get(..form.len()).is_some_and(|own| own.eq_ignore_ascii_case(form))
    };
    lengths.extend(forms.iter().filter(is_here).map(String::len));
    lengths
}

/// What the Base64 of a text has if that text contains a value, for each of its three alignments.
pub(super) fn in_base64(value: &str) -> Vec<String> {
    let whole = [0, 1, 2].map(|offset: usize| {
        let bytes = [&[0; 2][..offset], value.as_bytes()].concat();

        // The letters at both ends also depend on the neighbours of the value.
        let letters = (offset * 8).div_ceil(6)..bytes.len() * 8 / 6;
        BASE64_STANDARD_NO_PAD.encode(&bytes)[letters].to_owned()
    });

    // `base64` and OpenSSL wrap their output.
    let wrapped = BASE64_WIDTHS.into_iter().filter(|width| whole[0].len() > *width);
    let lines = wrapped.flat_map(|width| whole[0].as_bytes().chunks(width));
    let lines = lines.filter(|line| line.len() >= 2 * LENGTH_MIN).map(String::from_utf8_lossy);
    whole.iter().cloned().chain(lines.map(String::from)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_is_recognized_in_each_spelling() {
        let value = "a<'\"/ \\é%25";
        for text in [
            value,
            r#"a<'\"/ \\é%25"#,
            r#"a\u003c'\\\"\/ \\\\\u00E9%25"#,
            r"a&lt;&#x27;&quot;/ \é%25",
            r#"a<'\''"/ \é%25"#,
            "a%3C%27%22/+%5c%C3%A9%2525",
        ] {
            assert_eq!(length(value, &format!("{text}, more")), Some(text.len()), "{text}");
        }
        assert_eq!(length(value, "a<'\"/ é%25"), None);
    }

    #[test]
    fn value_is_recognized_within_base64() {
        for login in ["al:hunter2", "ada:hunter2", "adam:hunter2!"] {
            let text = BASE64_STANDARD_NO_PAD.encode(login);
            assert!(in_base64("hunter2").iter().any(|form| text.contains(form)), "{login}");
        }
    }
}
