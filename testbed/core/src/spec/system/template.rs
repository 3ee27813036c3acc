//! Texts with placeholders, such as `etcd --name {name}`.
//!
//! A placeholder is a word in braces. Other braces are ordinary text, as are `${HOME}` and
//! `{"a": 1}`. `{{word}}` stands for `{word}`.

use serde::Deserialize;
use toml::Spanned;

use crate::problem::{Located, Problem, Span, choices};

/// A text with placeholders.
#[derive(Clone, Debug, Deserialize)]
#[serde(transparent)]
pub struct Template(Spanned<String>);

/// A piece of a template.
#[derive(PartialEq)]
enum Part<'a> {
    Text(&'a str),
    Placeholder(&'a str),
}

/// Splits a text at its placeholders.
fn parts(mut text: &str) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    while let Some((before, rest)) = text.split_once('{') {
        let is_doubled = before.is_empty() && matches!(parts.last(), Some(Part::Text("{")));
        parts.push(Part::Text(before));

        if let Some((word, after)) = rest.split_once('}')
            && is_word(word)
            && !before.ends_with('$')
        {
            // Of `{{word}}`, the outer braces remain as text.
            let is_escaped = is_doubled && after.starts_with('}');
            parts.push(if is_escaped { Part::Text(word) } else { Part::Placeholder(word) });
            text = after;
        } else {
            parts.push(Part::Text("{"));
            text = rest;
        }
    }

    parts.push(Part::Text(text));
    parts
}

fn is_word(text: &str) -> bool {
    text.starts_with(|letter: char| letter.is_ascii_alphabetic())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
}

impl Template {
    /// A text from this position of its file.
    #[must_use]
    pub fn new(span: Span, text: &str) -> Self {
        Self(Spanned::new(span, text.to_owned()))
    }

    pub(super) fn span(&self) -> Span {
        self.0.span()
    }

    /// How to write a text so that no part of it is a placeholder.
    #[must_use]
    pub fn escape(text: &str) -> String {
        let mut pieces = text.split('{');
        let mut escaped = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            match piece.split_once('}') {
                Some((word, rest)) if is_word(word) && !escaped.ends_with('$') => {
                    escaped.extend(["{{", word, "}}", rest]);
                }
                _ => escaped.extend(["{", piece]),
            }
        }
        escaped
    }

    /// The text as it is written.
    #[must_use]
    pub fn text(&self) -> &str {
        self.0.get_ref()
    }

    /// Whether the text has this placeholder.
    #[must_use]
    pub fn uses(&self, name: &str) -> bool {
        parts(self.text()).contains(&Part::Placeholder(name))
    }

    /// Whether the text has no placeholder.
    pub(crate) fn is_literal(&self) -> bool {
        parts(self.text()).iter().all(|part| matches!(part, Part::Text(_)))
    }

    /// Refuses placeholders that are not known.
    pub(super) fn check(&self, known: &[String]) -> Located<()> {
        self.check_with_suffixes(known, &[])
    }

    /// The same, if a known name may have one of these suffixes.
    pub(super) fn check_with_suffixes(&self, known: &[String], suffixes: &[&str]) -> Located<()> {
        let is_known = |name: &str| {
            let mut rests = known.iter().filter_map(|known| name.strip_prefix(known));
            rests.any(|rest| rest.is_empty() || suffixes.contains(&rest))
        };

        for part in parts(self.text()) {
            if let Part::Placeholder(name) = part
                && !is_known(name)
            {
                let message = format!(
                    "unknown placeholder {{{name}}}; write {{{{{name}}}}} for the text \
                     itself, or use one of: {}",
                    choices(name, known)
                );
                return Err((self.0.span(), Problem::Invalid(message)));
            }
        }
        Ok(())
    }

    /// The name of the placeholder, if the text has nothing else.
    #[must_use]
    pub fn as_placeholder(&self) -> Option<&str> {
        self.text().strip_circumfix('{', '}').filter(|name| is_word(name))
    }

    /// Replaces the placeholders, all of which must have a value.
    ///
    /// # Errors
    /// The first error of `value`.
    pub fn try_render<E>(&self, value: impl Fn(&str) -> Result<String, E>) -> Result<String, E> {
        let render = |part| match part {
            Part::Text(text) => Ok(text.to_owned()),
            Part::Placeholder(name) => value(name),
        };
        parts(self.text()).into_iter().map(render).collect()
    }

    /// Replaces the placeholders. A line with a placeholder that has no value is left out.
    pub fn render(&self, value: impl Fn(&str) -> Option<String>) -> String {
        let render_line = |line| {
            let mut rendered = String::new();
            for part in parts(line) {
                match part {
                    Part::Text(text) => rendered += text,
                    Part::Placeholder(name) => rendered += &value(name)?,
                }
            }
            Some(rendered)
        };

        self.text().split_inclusive('\n').filter_map(render_line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rendered(text: &str) -> String {
        let template = Template::new(0..0, text);
        template.render(|name| (name == "ip").then(|| "10.0.0.1".to_owned()))
    }

    #[test]
    fn only_a_word_in_braces_is_a_placeholder() {
        assert_eq!(rendered("a {ip}:{ip}"), "a 10.0.0.1:10.0.0.1");
        assert_eq!(rendered(r#"{"a":{"b":{ip}}}"#), r#"{"a":{"b":10.0.0.1}}"#);
        assert_eq!(rendered("awk '{{print}}'"), "awk '{print}'");
        for text in ["${ip} {} {1} {a b} {{.State}} {", "ключ {ключ}"] {
            assert_eq!(rendered(text), text);
        }
    }

    #[test]
    fn escaped_text_is_rendered_as_it_was() {
        for text in ["{ip}", "{{ip}}", "${ip}", "${{ip}}", "{a{ip}} {ip}{ip} {1} {"] {
            assert_eq!(rendered(&Template::escape(text)), text);
        }
    }

    #[test]
    fn line_with_an_unset_placeholder_is_left_out() {
        assert_eq!(rendered("a\nb = {unset}\nc = {ip}\n"), "a\nc = 10.0.0.1\n");
    }
}
