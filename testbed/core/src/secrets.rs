//! The user's values that this process has been given: those of variables, whatever their names
//! are, and the passwords within values and commands.
//!
//! Programs print what they like, and their output ends up in errors, reports and pages. So the
//! secrets are known to the whole process, and each place that writes such text masks them.
//!
//! A distinctive value is masked wherever it occurs. One such as `1` or `true` also occurs by
//! chance, so it is masked only in its **context**: after `NAME=`, or after `--password`.

mod passwords;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::env;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use checker::text::quoted;
use parking_lot::Mutex;

use self::passwords::Password;
use crate::date::Date;
use crate::schema::Format;

/// A shorter value occurs by chance.
pub(crate) const LENGTH_MIN: usize = 5;
/// The same for a plain word or number.
const WORD_LENGTH_MIN: usize = 8;
/// The same for a password, as a whole word.
const PASSWORD_LENGTH_MIN: usize = 3;

/// The name of a password that belongs to no variable.
const PASSWORD: &str = "PASSWORD";

/// The words of our own files, in lower case. To mask one would damage them.
static OURS: LazyLock<String> = LazyLock::new(|| {
    let common = "disabled inconclusive known_failure localhost password postgres required \
                  splitbrain zookeeper";
    let schemas = [Format::Scenario, Format::System, Format::Workload].map(Format::schema);
    (schemas.concat() + common).to_lowercase()
});

static KNOWN: Mutex<Known> =
    Mutex::new(Known { noted: Vec::new(), public: BTreeSet::new(), secrets: None });

struct Known {
    noted: Vec<Secret>,
    /// The names that the output needs, such as those of files and services.
    public: BTreeSet<String>,
    /// What follows from both, until one of them changes.
    secrets: Option<Arc<[Secret]>>,
}

/// A value of the user.
#[derive(Clone, Debug)]
pub struct Secret {
    /// What stands for it. A shell can have a variable of this name, and no other value has it.
    pub name: String,
    /// The value.
    pub value: String,
    /// The text that comes before it where it was given. It may be empty.
    pub(crate) context: String,
    /// Whether its syntax shows that it is a password.
    is_password: bool,
    pub(crate) reach: Reach,
}

/// Where a value is masked, besides in its context.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reach {
    Nowhere,
    /// Where it is a whole word. That is for a short password.
    Word,
    Everywhere,
}

impl Secret {
    /// Whether the value is masked between these texts.
    pub(crate) fn is_masked(&self, before: &str, after: &str) -> bool {
        let is_word = !before.ends_with(is_in_name) && !after.starts_with(is_in_name);
        self.reach == Reach::Everywhere
            || (self.reach == Reach::Word && is_word)
            || self.is_in_context(before, after)
    }

    fn is_in_context(&self, before: &str, after: &str) -> bool {
        let start = before.strip_suffix(&self.context).or_else(|| {
            before.trim_end_matches(['"', '\'', '\\', '{']).strip_suffix(&self.context)
        });

        let continues_name =
            |start: &str| start.ends_with(is_in_name) && self.context.starts_with(is_in_name);
        !self.context.is_empty()
            && start.is_some_and(|start| !continues_name(start))
            && !after.starts_with(is_in_name)
    }
}

fn is_in_name(sign: char) -> bool {
    sign.is_alphanumeric() || sign == '_'
}

impl Known {
    fn add(&mut self, name: &str, value: &str, context: &str, is_password: bool) {
        let is_same = |other: &Secret| {
            other.value == value && other.context == context && other.is_password == is_password
        };
        if value.is_empty() || self.noted.iter().any(is_same) {
            return;
        }

        let plain = name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
        let mut name = plain.clone();
        let mut count = 1;
        while self.noted.iter().any(|other| other.name == name && other.value != value) {
            count += 1;
            name = format!("{plain}_{count}");
        }

        let value = value.to_owned();
        let context = context.to_owned();
        self.noted.push(Secret { name, value, context, is_password, reach: Reach::Nowhere });
        self.secrets = None;
    }

    /// A password that is the value of a variable keeps the name of that variable.
    fn add_passwords(&mut self, name: &str, passwords: Vec<Password>) {
        for Password { value, context, variable } in passwords {
            let same = self.noted.iter().find(|other| other.value == value);
            let own = same.map(|other| other.name.clone()).or(variable);
            self.add(own.as_deref().unwrap_or(name), &value, &context, !context.is_empty());
        }
    }

    fn reach(&self, value: &str, is_password: bool) -> Reach {
        let reach = if is_long(value) {
            Reach::Everywhere
        } else if is_password && value.len() >= PASSWORD_LENGTH_MIN && !is_quantity(value) {
            Reach::Word
        } else {
            return Reach::Nowhere;
        };

        let mut names = self.public.iter().chain(self.noted.iter().map(|secret| &secret.name));
        let is_needed = value.parse::<Date>().is_ok()
            || OURS.contains(&value.to_lowercase())
            || names.any(|name| name.contains(value))
            || Path::new(value).exists();
        if is_needed { Reach::Nowhere } else { reach }
    }
}

/// Whether a value is long enough not to occur by chance.
#[must_use]
pub fn is_long(value: &str) -> bool {
    if value.chars().all(char::is_alphabetic) || value.chars().all(char::is_numeric) {
        value.len() >= WORD_LENGTH_MIN
    } else {
        value.len() >= LENGTH_MIN && !is_quantity(value)
    }
}

/// Whether a value is an address, a version, or a number with a unit. Runs have their own.
fn is_quantity(value: &str) -> bool {
    let unit = value.trim_start_matches(|sign: char| sign.is_ascii_digit() || ".:".contains(sign));
    ["", "%", "b", "gb", "gib", "h", "kb", "kib", "m", "mb", "mib", "ms", "s", "us"]
        .contains(&&*unit.to_lowercase())
}

/// The variables of this process, as far as they are text.
pub fn environment() -> impl Iterator<Item = (String, String)> {
    env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
}

/// Notes the values of variables, and the passwords within them.
pub fn note_variables(variables: impl IntoIterator<Item = (String, String)>) {
    let mut known = KNOWN.lock();

    // Each run notes its variables again.
    let mut new = Vec::new();
    for (name, value) in variables {
        let count = known.noted.len();
        known.add(&name, &value, &format!("{name}="), false);
        new.extend((known.noted.len() > count).then_some((name, value)));
    }

    for (name, value) in new {
        // A program may print a key line by line, or a value without its last line break.
        for line in value.lines().map(str::trim).filter(|line| *line != value) {
            known.add(&format!("{name}_LINE"), line, "", false);
        }
        known.add_passwords(&format!("{name}_{PASSWORD}"), passwords::in_value(&value));
    }
}

/// Notes all variables of this process, for a program that gets them all.
pub fn note_environment() {
    let is_ours = |name: &str| name.starts_with("SPLITBRAIN_") || ["HOME", "PWD"].contains(&name);
    note_variables(environment().filter(|(name, _)| !is_ours(name)));
}

/// Notes the passwords in the words of a command.
pub fn note_command(words: &[String]) {
    KNOWN.lock().add_passwords(PASSWORD, passwords::in_command(words));
}

/// Notes the passwords in a parameter, or in a field of a file.
pub fn note_field(name: &str, value: &str) {
    KNOWN.lock().add_passwords(PASSWORD, passwords::in_field(name, value));
}

/// Notes names that the output needs. A value that is part of one is masked only in its context.
pub fn note_public(names: impl IntoIterator<Item = String>) {
    let mut known = KNOWN.lock();
    for name in names {
        if known.public.insert(name) {
            known.secrets = None;
        }
    }
}

/// The secrets that were noted, the longest first, since it may contain another.
#[must_use]
pub fn known() -> Arc<[Secret]> {
    let mut known = KNOWN.lock();
    if let Some(secrets) = &known.secrets {
        return secrets.clone();
    }

    let mut secrets = known.noted.clone();
    for secret in &mut secrets {
        secret.reach = known.reach(&secret.value, secret.is_password);
    }
    secrets.retain(|secret| secret.reach != Reach::Nowhere || !secret.context.is_empty());
    secrets.sort_by_key(|secret| Reverse(secret.value.len()));
    known.secrets.insert(secrets.into()).clone()
}

/// A part of a word of the command line.
pub enum Piece<'a> {
    /// Text without a secret.
    Text(&'a str),
    /// Exactly the value of a secret.
    Secret(Secret),
}

/// Splits a word at its secrets. `before` is the text that precedes the word.
#[must_use]
pub fn pieces<'a>(before: &str, word: &'a str) -> Vec<Piece<'a>> {
    let secrets = known();
    let line = format!("{before}{word}");
    let secret_at = |index: usize| {
        let (before, rest) = line.split_at(before.len() + index);
        let mut here = secrets.iter().filter(|secret| rest.starts_with(&secret.value));
        let after = |secret: &Secret| &rest[secret.value.len()..];
        let longest = here.clone().find(|secret| secret.is_masked(before, after(secret)))?;

        // Two variables may have the same value, and the context tells them apart.
        let is_own = |secret: &&Secret| {
            secret.value == longest.value && secret.is_in_context(before, after(secret))
        };
        here.find(is_own).or(Some(longest))
    };

    let mut pieces = Vec::new();
    let mut start = 0;
    for (index, _) in word.char_indices() {
        if index >= start
            && let Some(secret) = secret_at(index)
        {
            pieces.extend((index > start).then(|| Piece::Text(&word[start..index])));
            pieces.push(Piece::Secret(secret.clone()));
            start = index + secret.value.len();
        }
    }
    pieces.extend((start < word.len() || word.is_empty()).then(|| Piece::Text(&word[start..])));
    pieces
}

/// A word of a printed command. The shell fills in each secret, or says that it is not set.
#[must_use]
pub fn shell_word(before: &str, word: &str) -> String {
    let written = |piece| match piece {
        Piece::Text(text) => quoted(text),
        Piece::Secret(secret) => format!("\"${{{}?}}\"", secret.name),
    };
    pieces(before, word).into_iter().map(written).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_is_distinctive_unless_our_output_may_have_it() {
        let public = BTreeSet::from(["tests/integration".to_owned()]);
        let known = Known { noted: Vec::new(), public, secrets: None };

        for value in ["hunter2", "correcthorse", "12345678", "redis://n1"] {
            assert_eq!(known.reach(value, false), Reach::Everywhere, "{value}");
        }
        for value in ["False", "100000", "1500ms", "10.77.0.1", "power_loss", "integration", "/dev"]
        {
            assert_eq!(known.reach(value, false), Reach::Nowhere, "{value}");
        }
        assert_eq!(known.reach("hunter", true), Reach::Word);
    }
}
