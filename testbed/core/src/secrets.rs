//! The secrets that this process has been given, in its environment and in its flags.
//!
//! Programs print what they like, and their output ends up in errors, reports and pages. So the
//! secrets are known to the whole process, and each place that writes such text masks them.

use std::cmp::Reverse;
use std::path::Path;

use checker::text::quoted;
use parking_lot::Mutex;

/// A name with one of these parts, or with one of these whole words, is that of a secret.
const PARTS: [&str; 6] = ["APIKEY", "CREDENTIAL", "PASSPHRASE", "PASSW", "SECRET", "TOKEN"];
const WORDS: [&str; 9] = ["AUTH", "COOKIE", "DSN", "KEY", "LOGIN", "PASS", "PAT", "PWD", "WEBHOOK"];

/// A shorter value occurs by chance, as `1` and `true` do.
pub(crate) const LENGTH_MIN: usize = 5;
/// The same for a plain word or number.
const WORD_LENGTH_MIN: usize = 8;

/// Values that hide nothing, and that our own files are full of.
const COMMON: [&str; 7] =
    ["disabled", "localhost", "password", "postgres", "required", "splitbrain", "zookeeper"];

/// Names and values, the longest value first, since it may contain another.
static KNOWN: Mutex<Vec<(String, String)>> = Mutex::new(Vec::new());

/// Whether a variable or a parameter has the name of a secret, or is a URL with a password.
#[must_use]
pub fn is_secret(name: &str, value: &str) -> bool {
    let name = name.to_uppercase();
    let has_name = PARTS.iter().any(|part| name.contains(part))
        || name.split(['_', '-', '.']).any(|word| WORDS.contains(&word));
    (has_name && name != "PWD" && can_be_masked(value)) || password_in(value).is_some()
}

fn can_be_masked(value: &str) -> bool {
    let is_word = value.chars().all(char::is_lowercase) || value.chars().all(char::is_numeric);
    value.len() >= if is_word { WORD_LENGTH_MIN } else { LENGTH_MIN }
        && !COMMON.contains(&value)
        && !Path::new(value).exists()
}

/// The password in `scheme://user:password@host`.
fn password_in(url: &str) -> Option<&str> {
    let authority = url.split_once("://")?.1.split(['/', ' ']).next()?;
    let (_, password) = authority.rsplit_once('@')?.0.split_once(':')?;
    can_be_masked(password).then_some(password)
}

/// Notes the secrets among some names and values. The name of one of the `files` is none.
pub fn note(settings: impl IntoIterator<Item = (String, String)>, files: &[&Path]) {
    let names = || files.iter().flat_map(|file| file.iter().chain(file.file_stem()));

    let mut found = Vec::from_iter(settings);
    found.retain(|(name, value)| is_secret(name, value));

    // A program may print the password of a URL by itself.
    for (name, url) in found.clone() {
        found.extend(password_in(&url).map(|it| (format!("{name}_PASSWORD"), it.to_owned())));
    }

    let mut known = KNOWN.lock();
    for (name, value) in found {
        if known.iter().all(|(_, other)| *other != value) && names().all(|name| *name != *value) {
            // The name must be one that a shell can have.
            known.push((name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_"), value));
        }
    }
    known.sort_by_key(|(_, value)| Reverse(value.len()));
}

/// The names and values of the secrets that were noted.
#[must_use]
pub fn known() -> Vec<(String, String)> {
    KNOWN.lock().clone()
}

/// A word of a printed command. The shell fills in each secret, or says that it is not set.
#[must_use]
pub fn shell_word(word: &str) -> String {
    let rest = |text: &str| if text.is_empty() { String::new() } else { shell_word(text) };
    let masked = known().into_iter().find_map(|(name, value)| {
        let (before, after) = word.split_once(&value)?;
        Some(format!("{}\"${{{name}?}}\"{}", rest(before), rest(after)))
    });
    masked.unwrap_or_else(|| quoted(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_is_told_by_its_name_or_its_url() {
        for (name, value, expected) in [
            ("NODE_AUTH_TOKEN", "made-up", true),
            ("db.password", "hunter2", true),
            ("DATABASE_URL", "db://ada:hunter2@host/x", true),
            ("DATABASE_URL", "db://postgres:postgres@host/x", false),
            ("GIT_AUTHOR_NAME", "Ada Lovelace", false),
            ("MAX_TOKENS", "100000", false),
            ("SSH_AUTH_SOCK", "/dev/null", false),
        ] {
            assert_eq!(is_secret(name, value), expected, "{name}={value}");
        }
    }
}
