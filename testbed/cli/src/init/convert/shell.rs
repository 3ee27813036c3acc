//! Writes text so that neither the shell nor the placeholders of a system file change it.

use testbed::run::redaction::masked;
use testbed::secrets;
use testbed::spec::system::Template;

/// One word of a command.
pub(super) fn word(text: &str) -> String {
    let is_plain = |sign: char| sign.is_ascii_alphanumeric() || "_-./:=@,+%".contains(sign);
    if !text.is_empty() && text.chars().all(is_plain) && masked(text) == text {
        return text.to_owned();
    }
    format!("\"{}\"", in_quotes(text))
}

/// Several words of a command.
pub(super) fn words(texts: &[String]) -> String {
    Vec::from_iter(texts.iter().map(|text| word(text))).join(" ")
}

/// A text for the inside of double quotes. A secret in it comes from the environment of each run.
pub(super) fn in_quotes(text: &str) -> String {
    for (name, value) in secrets::known() {
        if let Some((before, after)) = text.split_once(&value) {
            return format!("{}${{{name}:?export it}}{}", in_quotes(before), in_quotes(after));
        }
    }

    let mut escaped = String::new();
    for letter in text.chars() {
        if "\\\"$`".contains(letter) {
            escaped.push('\\');
        }
        escaped.push(letter);
    }
    Template::escape(&escaped)
}

/// Whether the shell can have a variable of this name.
pub(super) fn is_variable(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
}

/// The script of `sh -c SCRIPT`.
pub(super) fn script_of(words: &[String]) -> Option<&str> {
    let [shell, flag, script] = words else { return None };
    (matches!(shell.as_str(), "sh" | "/bin/sh") && flag == "-c").then_some(script.trim())
}
