//! `${NAME:-default}` and `.env` files, in the dialect of Compose.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use testbed::run::redaction::environment;
use testbed::secrets;

/// Values by the names of their variables.
pub(crate) type Environment = BTreeMap<String, String>;

#[derive(Clone, Default)]
pub(crate) struct Variables {
    pub(crate) values: Environment,
    /// Those that were used without a value or a default.
    pub(crate) missing: BTreeSet<String>,
}

impl Variables {
    /// The environment of this program, and below that the file `.env`.
    pub(super) fn of_project(dir: &Path) -> Self {
        let mut variables = Self { values: environment().collect(), ..Self::default() };
        variables.read_file(&std::fs::read_to_string(dir.join(".env")).unwrap_or_default());
        variables
    }

    /// Returns what the text of an environment file assigns, and adds the new variables.
    pub(crate) fn read_file(&mut self, mut text: &str) -> Environment {
        let outer = self.values.clone();
        let mut assigned = Environment::new();
        while !text.is_empty() {
            let (line, next) = text.split_once('\n').unwrap_or((text, ""));
            let sign = line.find(['=', ':']).filter(|_| !line.trim_start().starts_with('#'));
            let Some(sign) = sign else {
                text = next;
                continue;
            };

            let name = line[..sign].trim().trim_start_matches("export ");
            let (value, rest) = self.read_value(&text[sign + 1..]);
            self.values.insert(name.to_owned(), outer.get(name).unwrap_or(&value).clone());
            assigned.insert(name.to_owned(), value);
            text = rest;
        }

        secrets::note(self.values.clone().into_iter().chain(assigned.clone()), &[]);
        assigned
    }

    /// Splits off the value with which a text begins. In quotes, it may have several lines.
    fn read_value<'a>(&mut self, text: &'a str) -> (String, &'a str) {
        let mut letters = text.trim_start_matches([' ', '\t']).chars();
        let Some(quote @ ('"' | '\'')) = letters.next() else {
            let (line, rest) = text.split_once('\n').unwrap_or((text, ""));
            return (self.substitute(line.split(" #").next().unwrap_or(line).trim()), rest);
        };

        let mut value = String::new();
        while let Some(letter) = letters.next().filter(|letter| *letter != quote) {
            let escaped = if letter == '\\' { letters.next() } else { None };
            match (quote, escaped) {
                (_, None) => value.push(letter),
                ('"', Some('n')) => value.push('\n'),
                ('"', Some('t')) => value.push('\t'),
                ('"', Some('$')) => value.push_str("$$"),
                ('"', Some(sign @ ('"' | '\\'))) | ('\'', Some(sign @ '\'')) => value.push(sign),
                (_, Some(other)) => value.extend([letter, other]),
            }
        }
        (if quote == '"' { self.substitute(&value) } else { value }, letters.as_str())
    }

    /// Replaces the variables in a text. One without a value stays as `${NAME}`.
    pub(super) fn substitute(&mut self, mut text: &str) -> String {
        let mut result = String::new();
        while let Some((before, rest)) = text.split_once('$') {
            result += before;

            let (expression, after) = split_braces(rest).unwrap_or(split_name(rest));
            if expression.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_') {
                result += &self.evaluate(expression);
                text = after;
            } else {
                result.push('$');
                text = rest.strip_prefix('$').unwrap_or(rest);
            }
        }
        result + text
    }

    fn evaluate(&mut self, expression: &str) -> String {
        let (name, modifier) = split_name(expression);

        // With a colon, an empty value counts as none.
        let value = self.values.get(name).cloned();
        let value = value.filter(|value| !(value.is_empty() && modifier.starts_with(':')));

        match (modifier.trim_start_matches(':').split_at_checked(1), value) {
            (Some(("-", other)), None) | (Some(("+", other)), Some(_)) => self.substitute(other),
            (Some(("+", _)), None) => String::new(),
            (_, Some(value)) => value,
            (_, None) => {
                self.missing.insert(name.to_owned());
                format!("${{{name}}}")
            }
        }
    }
}

fn split_name(text: &str) -> (&str, &str) {
    let end = text.find(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    text.split_at(end.unwrap_or(text.len()))
}

/// Splits `{INSIDE}REST`. Braces may be nested.
fn split_braces(text: &str) -> Option<(&str, &str)> {
    let mut depth = 1;
    text.strip_prefix('{')?.split_once(|letter| {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        depth == 0
    })
}
