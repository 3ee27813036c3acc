//! Parses the JSON of nodes without rounding. `serde_json` alone makes a float of an integer of
//! more than 64 bits, so that two different ids could become equal.

use std::collections::BTreeMap;

use checker::Value;
use serde_json::value::RawValue;

/// An integer with at most this many digits fits 64 bits.
const SMALL_DIGITS_MAX: usize = 18;

/// Levels that are searched for large integers. Deeper ones are left to `serde_json`, which limits
/// the recursion.
const DEPTH_MAX: usize = 64;

/// Parses a value. An integer keeps all its digits.
pub(super) fn parse(text: &str) -> serde_json::Result<Value> {
    parse_at(text.trim(), 0)
}

fn parse_at(text: &str, depth: usize) -> serde_json::Result<Value> {
    // Most texts have no long number, and need only one pass.
    let mut digits = text.as_bytes().split(|byte| !byte.is_ascii_digit());
    if depth > DEPTH_MAX || digits.all(|run| run.len() <= SMALL_DIGITS_MAX) {
        return serde_json::from_str(text);
    }

    let parse_part = |part: &RawValue| parse_at(part.get(), depth + 1);
    if text.starts_with('[') {
        let elements: Vec<&RawValue> = serde_json::from_str(text)?;
        return elements.into_iter().map(parse_part).collect();
    }
    if text.starts_with('{') {
        let fields: BTreeMap<String, &RawValue> = serde_json::from_str(text)?;
        let entries = fields.into_iter().map(|(name, part)| Ok((name.into(), parse_part(part)?)));
        return entries.collect::<Result<Vec<_>, _>>().map(Value::map);
    }

    let is_integer = text.trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit());
    if is_integer && text.parse::<i64>().is_err() {
        return Ok(Value::Number(text.into()));
    }
    serde_json::from_str(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: ids of 128 bits counted as equal.
    #[test]
    fn large_integers_keep_their_digits() {
        let text = r#"{"a":[18446744073709551617,-18446744073709551618,1],"b":"int(5)int"}"#;
        assert_eq!(parse(text).unwrap().to_string(), text);
        assert_ne!(parse("18446744073709551617").unwrap(), "18446744073709551617".into());
        assert_eq!(parse("[ 9223372036854775807 ]").unwrap(), [i64::MAX].into());
    }
}
