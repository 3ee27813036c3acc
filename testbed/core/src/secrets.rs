//! The secrets that this process has been given, in its environment and in its flags.
//!
//! Programs print what they like, and their output ends up in errors, reports and pages. So the
//! secrets are known to the whole process, and each place that writes such text masks them.

use std::cmp::Reverse;
use std::path::Path;

use checker::text::quoted;
use parking_lot::Mutex;

use crate::date::Date;
use crate::schema::Format;

/// A name with one of these parts, or with a word that ends like one of these, is a secret's.
const PARTS: [&str; 6] = ["APIKEY", "CREDENTIAL", "PASSPHRASE", "PASSW", "SECRET", "TOKEN"];
const WORDS: [&str; 8] = ["AUTH", "COOKIE", "DSN", "KEY", "LOGIN", "PASS", "PWD", "WEBHOOK"];

/// A shorter value occurs by chance, as `1` and `true` do.
pub(crate) const LENGTH_MIN: usize = 5;
/// The same for a plain word or number.
const WORD_LENGTH_MIN: usize = 8;

/// Values that hide nothing, and that our own files are full of.
const COMMON: [&str; 8] = [
    "disabled",
    "inconclusive",
    "localhost",
    "password",
    "postgres",
    "required",
    "splitbrain",
    "zookeeper",
];

/// Names and values, the longest value first, since it may contain another.
static KNOWN: Mutex<Vec<(String, String)>> = Mutex::new(Vec::new());

/// Whether a variable or a parameter has the name of a secret, or is a URL with a password.
#[must_use]
pub fn is_secret(name: &str, value: &str) -> bool {
    let name = name.to_uppercase();
    let has_name = PARTS.iter().any(|part| name.contains(part))
        || name.split(['_', '-', '.']).any(|word| WORDS.iter().any(|end| word.ends_with(end)));
    (has_name && !["PWD", "OLDPWD"].contains(&&*name) && can_be_masked(value))
        || password_in(value).is_some()
}

fn can_be_masked(value: &str) -> bool {
    let is_word = value.chars().all(char::is_alphabetic) || value.chars().all(char::is_numeric);
    value.len() >= if is_word { WORD_LENGTH_MIN } else { LENGTH_MIN }
        && !is_ours(value)
        && !Path::new(value).exists()
}

/// Whether masking a value would damage our own files, which have it as a field or as a date.
fn is_ours(value: &str) -> bool {
    COMMON.contains(&value)
        || [Format::Scenario, Format::System].iter().any(|format| format.schema().contains(value))
        || value.parse::<Date>().is_ok()
}

/// The password in `scheme://user:password@host`, or in `scheme://host?password=password`.
#[must_use]
pub fn password_in(text: &str) -> Option<&str> {
    let url = text.split_once("://")?.1.split([' ', '\n', '"', '\'']).next()?;

    // In `host:80/@name`, the colon is that of a port.
    let is_port =
        |rest: &str| rest.split_once('/').is_some_and(|(port, _)| port.parse::<u16>().is_ok());
    let login = url.rsplit_once('@').and_then(|(login, _)| login.split_once(':'));
    let of_login = login
        .filter(|(user, rest)| !user.contains('/') && !is_port(rest))
        .map(|(_, password)| password);

    let of_query = url.split(['?', '&', ';']).find_map(|field| field.strip_prefix("password="));
    of_query.or(of_login).filter(|password| can_be_masked(password))
}

/// Notes the secrets among some names and values. The name of one of the `files` is none.
pub fn note(settings: impl IntoIterator<Item = (String, String)>, files: &[&Path]) {
    note_declared(settings.into_iter().filter(|(name, value)| is_secret(name, value)), files);
}

/// The same for values that are declared as secrets, whatever their names are.
pub fn note_declared(secrets: impl IntoIterator<Item = (String, String)>, files: &[&Path]) {
    let names = || files.iter().flat_map(|file| file.iter().chain(file.file_stem()));

    let mut found = Vec::from_iter(secrets);
    found.retain(|(_, value)| can_be_masked(value) || password_in(value).is_some());

    // A program may print the password of a URL by itself.
    for (name, url) in found.clone() {
        found.extend(
            password_in(&url).map(|password| (format!("{name}_PASSWORD"), password.to_owned())),
        );
    }

    let mut known = KNOWN.lock();
    for (name, value) in found {
        if known.iter().all(|(_, other)| *other != value) && names().all(|name| *name != *value) {
            // The name must be one that a shell can have, and stand for one value.
            let mut name = name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
            while known.iter().any(|(taken, _)| *taken == name) {
                name.push('_');
            }
            known.push((name, value));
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
            ("JDBC", "jdbc:db://host/x?password=hunter2&ssl=true", true),
            ("BROKER", "amqp://ada:hun/ter2@host", true),
            ("accessKey", "hunter2", true),
            ("SORT_KEY", "duration", false),
            ("SESSION_COOKIE_SECURE", "False", false),
            ("GIT_AUTHOR_NAME", "Ada Lovelace", false),
            ("MAX_TOKENS", "100000", false),
            ("SSH_AUTH_SOCK", "/dev/null", false),
        ] {
            assert_eq!(is_secret(name, value), expected, "{name}={value}");
        }
    }
}
