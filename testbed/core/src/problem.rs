//! Errors in one line of a scenario file or a system file. Each names the invalid value and the
//! allowed ones.

mod misplaced;

use std::ops::Range;

use serde::Deserialize;
use toml::Spanned;
use toml::de::DeTable;

use crate::schema::Format;

/// What other tools call some of our fields.
const SYNONYMS: [(&str, &str); 5] = [
    ("command", "run"),
    ("cmd", "run"),
    ("replicas", "nodes"),
    ("healthcheck", "ready"),
    ("duration", "for"),
];

/// Stands for the name of a field, which the type of its value does not know.
const UNNAMED: &str = "the value";

/// Position in the text of a file, in bytes.
pub type Span = Range<usize>;

/// Result whose error has a position in the text.
pub type Located<T> = Result<T, (Span, Problem)>;

/// Error in one line of a file.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Problem {
    /// Invalid TOML, or a value that the message describes.
    #[error("{0}")]
    Invalid(String),
    /// A field that its table does not have.
    #[error(
        "unknown field `{name}`; allowed: {}{}",
        listed(allowed.iter().map(|field| format!("`{field}`"))),
        question(similar_field(name, allowed))
    )]
    UnknownField {
        /// The field.
        name: String,
        /// The fields of the table.
        allowed: Vec<String>,
    },
    /// A problem with a field that another table has.
    #[error("{problem}; did you mean to write `{field}` {place}?")]
    Misplaced {
        /// What is wrong with it here.
        problem: Box<Self>,
        /// The field.
        field: String,
        /// Where it belongs, such as `in [client]`.
        place: String,
    },
    /// A number that is out of range.
    #[error("{field} is {given}; allowed: {allowed}")]
    Range {
        /// The field.
        field: String,
        /// Value in the file.
        given: String,
        /// Allowed values.
        allowed: String,
    },
    /// Several fields, or none, where exactly one is needed.
    #[error("{what} needs exactly one of {allowed}; it has {given}")]
    ExactlyOne {
        /// Element that needs the field.
        what: &'static str,
        /// The fields that it has.
        given: String,
        /// The fields to choose from.
        allowed: String,
    },
    /// A field that contradicts another one.
    #[error("{field} {why}")]
    Contradiction {
        /// The field.
        field: String,
        /// Reason, and how to correct it.
        why: String,
    },
    /// A value of `--set` that does not fit the file. No line is to blame.
    #[error("{0}")]
    Setting(Box<Self>),
}

impl Problem {
    /// Creates the error that a message, or another error, describes.
    pub fn invalid(message: impl ToString) -> Self {
        Self::Invalid(message.to_string())
    }

    /// Creates the error for a value outside the allowed range.
    pub fn range(field: &str, given: impl ToString, allowed: impl Into<String>) -> Self {
        Self::Range { field: field.to_owned(), given: given.to_string(), allowed: allowed.into() }
    }

    /// The same while a value is deserialized. [`LineError`] adds the name of the field.
    pub(crate) fn out_of_bounds(given: impl ToString, allowed: String) -> Self {
        Self::range(UNNAMED, given, allowed)
    }

    /// Creates the error for a field that contradicts another. `why` continues a sentence that
    /// begins with the field's name.
    pub fn contradiction(field: &str, why: impl Into<String>) -> Self {
        Self::Contradiction { field: field.to_owned(), why: why.into() }
    }

    /// Creates the error for fields of which exactly one must be given. Each entry of `fields` says
    /// whether that field was given.
    #[must_use]
    pub fn exactly_one(what: &'static str, fields: &[(&str, bool)], allowed: &str) -> Self {
        let given = listed(fields.iter().filter(|(_, is_given)| *is_given).map(|(name, _)| name));
        Self::ExactlyOne { what, given, allowed: allowed.to_owned() }
    }
}

/// The error of a value that is not among the allowed ones.
pub fn out_of_range<T: std::fmt::Debug>(
    given: &Spanned<T>,
    field: &str,
    allowed: impl Into<String>,
) -> (Span, Problem) {
    (given.span(), Problem::range(field, format!("{:?}", given.get_ref()), allowed))
}

/// The error of a field that contradicts another, at the position of its value.
pub(crate) fn contradiction<T>(
    given: &Spanned<T>,
    field: &str,
    why: impl Into<String>,
) -> (Span, Problem) {
    (given.span(), Problem::contradiction(field, why))
}

/// Converts a TOML error to one line, in the style of the other errors.
#[must_use]
pub fn of_toml(error: toml::de::Error) -> (Span, Problem) {
    let message = error.message().trim().replace('\n', "; ");
    let problem = unknown_name(&message).or_else(|| out_of_bounds(&message));
    (error.span().unwrap_or(0..0), problem.unwrap_or(Problem::Invalid(message)))
}

/// Reads a [`Problem::out_of_bounds`], which serde has turned into text.
fn out_of_bounds(message: &str) -> Option<Problem> {
    let rest = message.strip_prefix(UNNAMED)?.strip_prefix(" is ")?;
    let (given, allowed) = rest.split_once("; allowed: ")?;
    Some(Problem::out_of_bounds(given, allowed.to_owned()))
}

/// Reads an error about an unknown field or variant. Serde reports these only as text.
fn unknown_name(message: &str) -> Option<Problem> {
    let (what, rest) = message.split_once(" `")?;
    let (name, expected) = rest.split_once("`, expected ")?;
    let allowed = expected.split('`').skip(1).step_by(2).map(str::to_owned).collect();

    match what {
        "unknown field" => Some(Problem::UnknownField { name: name.to_owned(), allowed }),
        "unknown variant" => Some(Problem::Invalid(format!(
            "{what} `{name}`; allowed: {}{}",
            expected.trim_start_matches("one of "),
            did_you_mean(name, &allowed)
        ))),
        _ => None,
    }
}

/// Converts a parsed document.
pub(crate) fn deserialize<'a, T: Deserialize<'a>>(document: Spanned<DeTable<'a>>) -> Located<T> {
    T::deserialize(toml::de::Deserializer::from(document)).map_err(of_toml)
}

/// An error in a file, with its location.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{}: {problem}", self.place())]
pub struct LineError {
    /// The file.
    pub file: String,
    /// Line number, from 1.
    pub line: usize,
    /// Problem in that line.
    pub problem: Problem,
}

impl LineError {
    /// Finds the line of a problem in the text of its file.
    pub(crate) fn new(
        format: Format,
        file: &str,
        text: &str,
        (span, problem): (Span, Problem),
    ) -> Self {
        let (span, problem) = misplaced::explain(format, text, span, problem);
        let line = text.bytes().take(span.start).filter(|byte| *byte == b'\n').count() + 1;
        let source = text.lines().nth(line - 1).unwrap_or_default();
        let problem = wrong_brackets(source, &problem).unwrap_or(problem);
        Self { file: file.to_owned(), line, problem }
    }

    fn place(&self) -> String {
        match self.problem {
            Problem::Setting(_) => format!("--set for {}", self.file),
            _ => format!("{}:{}", self.file, self.line),
        }
    }
}

/// The better error for a line that has `[NAME]` in place of `[[NAME]]`, or the reverse. Serde only
/// names the types.
fn wrong_brackets(line: &str, problem: &Problem) -> Option<Problem> {
    let (name, _) = line.trim_start().strip_prefix('[')?.split_once(']')?;
    let message = problem.to_string();
    let types = message.strip_prefix("invalid type: ")?;

    let advice = match name.strip_prefix('[') {
        Some(name) if types.starts_with("sequence") || types.starts_with("map") => {
            format!("{name} is no list of tables; for one table, write [{name}]")
        }
        None if types == "map, expected a sequence" => {
            format!("{name} is a list; write [[{name}]]")
        }
        _ => return None,
    };
    Some(Problem::Invalid(advice))
}

/// The name of which `given` is probably a misspelling: at most one letter in three differs.
pub(crate) fn most_similar<'a>(
    given: &str,
    names: impl Iterator<Item = &'a str>,
) -> Option<&'a str> {
    let given = given.to_lowercase();
    let distances = names.map(|name| (strsim::osa_distance(&given, &name.to_lowercase()), name));
    distances.filter(|(distance, name)| 3 * distance <= name.len()).min().map(|(_, name)| name)
}

fn similar_field<'a>(given: &str, fields: &'a [String]) -> Option<&'a str> {
    let fields = fields.iter().map(String::as_str);
    let synonym = fields.clone().find(|field| SYNONYMS.contains(&(given, field)));
    synonym.or_else(|| most_similar(given, fields))
}

/// The end of a message about an unknown name: `; did you mean "NAME"?`, if one is similar.
pub fn did_you_mean<T: ToString>(given: &str, names: impl IntoIterator<Item = T>) -> String {
    let names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    question(most_similar(given, names.iter().map(String::as_str)))
}

fn question(name: Option<&str>) -> String {
    name.map(|name| format!("; did you mean \"{name}\"?")).unwrap_or_default()
}

/// Lists the names that are allowed in place of `given`, and suggests one.
pub fn choices<T: ToString>(given: &str, names: impl IntoIterator<Item = T>) -> String {
    let names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    listed(&names) + &did_you_mean(given, &names)
}

/// Lists names for a message: `a, b`, or `none`.
pub fn listed<T: ToString>(names: impl IntoIterator<Item = T>) -> String {
    let names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}
