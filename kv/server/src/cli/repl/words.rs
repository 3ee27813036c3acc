//! The words of a line of the shell, with quotes as in redis-cli.
//!
//! A quote counts only at the start of a word, so `don't` and `{"a":1}` need none.

use anyhow::{Context as _, bail, ensure};

/// The options of Redis's `SET`. As a part of the value, a condition would be lost unnoticed.
const REDIS_OPTIONS: [&str; 8] = ["NX", "XX", "IFEQ", "EX", "PX", "EXAT", "PXAT", "KEEPTTL"];

/// Splits the first word off a text that does not begin with a space.
pub(super) fn first(text: &str) -> anyhow::Result<(Vec<u8>, &str)> {
    let mut letters = text.chars();
    let Some(quote @ ('"' | '\'')) = letters.next() else {
        let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
        return Ok((word.into(), rest.trim_start()));
    };

    let mut word = Vec::new();
    loop {
        match letters.next().with_context(|| format!("the closing {quote} is missing"))? {
            '\\' if letters.as_str().starts_with(quote) => {
                letters.next();
                word.push(quote as u8);
            }
            '\\' if quote == '"' => word.push(escaped(&mut letters).context(
                r#"unknown escape; there are \n, \r, \t, \", \\, and \x with two hexadecimal digits"#,
            )?),
            letter if letter == quote => break,
            letter => word.extend(letter.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }

    let rest = letters.as_str();
    ensure!(
        rest.is_empty() || rest.starts_with(char::is_whitespace),
        "a space must follow the closing {quote}"
    );
    Ok((word, rest.trim_start()))
}

/// The byte that the letters after a backslash stand for.
fn escaped(letters: &mut std::str::Chars<'_>) -> Option<u8> {
    Some(match letters.next()? {
        'n' => b'\n',
        'r' => b'\r',
        't' => b'\t',
        '\\' => b'\\',
        'x' => (letters.next()?.to_digit(16)? * 16 + letters.next()?.to_digit(16)?) as u8,
        _ => return None,
    })
}

/// Reads a value: one quoted word, or else all of the text.
pub(super) fn value(text: &str) -> anyhow::Result<Vec<u8>> {
    if !text.starts_with(['"', '\'']) {
        let is_option = |word: &&str| {
            word.starts_with("--")
                || REDIS_OPTIONS.iter().any(|option| option.eq_ignore_ascii_case(word))
        };
        if let Some(option) = text.split_whitespace().skip(1).find(is_option) {
            bail!(
                "the shell has no option `{option}`; quote the value, or use `kv set` for a condition"
            );
        }
        return Ok(text.into());
    }

    let (value, rest) = first(text)?;
    ensure!(
        rest.is_empty(),
        "`{rest}` follows the value; put all of the value in one pair of quotes"
    );
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_are_removed_and_ambiguous_ones_refused() {
        assert_eq!(first(r#""a b"  c"#).unwrap(), (b"a b".to_vec(), "c"));
        assert_eq!(value(r#""\"\n\xff\\""#).unwrap(), b"\"\n\xff\\");
        assert_eq!(value(r"'a\n\'b'").unwrap(), br"a\n'b");
        assert_eq!(value(r#""""#).unwrap(), b"");
        assert_eq!(value(r#"don't say "x""#).unwrap(), br#"don't say "x""#);

        for bad in [r#""a"#, r#""a"b"#, r#""a" b"#, r#""\q""#, r#""\x1""#, "a nx", "a --if-value b"]
        {
            assert!(value(bad).is_err(), "{bad}");
        }
    }
}
