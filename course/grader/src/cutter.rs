//! Replaces pieces of Rust source by other code, without a parser.
//!
//! rustfmt puts the closing brace of a function on a line of its own, at the indentation of its
//! `fn`. CI checks the format, so the body of a function is found by its name. Planted bugs
//! (`planted.rs`) and the exercises of the course are made of such replacements.

use std::cmp::Reverse;
use std::ops::Range;

use anyhow::{Context, bail, ensure};
use serde::{Deserialize, Serialize};

/// A changed piece of the product.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Change {
    pub(crate) file: String,
    /// The function that the piece is in, if it occurs elsewhere, too.
    pub(crate) function: Option<String>,
    /// The piece, as in the file. Without it, the whole body of the function is replaced.
    find: Option<String>,
    /// The part of the piece that is replaced, if it is not all of it.
    part: Option<String>,
    /// The code in its place.
    pub(crate) replace: String,
}

impl Change {
    /// The bytes of the source that are replaced.
    pub(crate) fn range(&self, source: &str) -> anyhow::Result<Range<usize>> {
        let Some(find) = &self.find else {
            let function =
                self.function.as_deref().context("a change needs `find` or `function`")?;
            return Ok(self::function(source, function)?.body);
        };

        let bodies = match &self.function {
            Some(function) => self::bodies(source, function),
            None => std::iter::once(0..source.len()).collect(),
        };
        if let (Some(function), []) = (&self.function, &bodies[..]) {
            bail!("there is no function `{function}`");
        }

        let piece = self::find(source, &bodies, find)?;
        match &self.part {
            Some(part) => self::find(source, &[piece], part),
            None => Ok(piece),
        }
    }
}

/// A piece of a file, and what is put in its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cut {
    /// The piece, in bytes of the file.
    pub(crate) range: Range<usize>,
    /// Condition under which the replacement takes effect.
    pub(crate) condition: String,
    /// The code in its place.
    pub(crate) replacement: String,
}

/// A function of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Function<'s> {
    pub(crate) name: &'s str,
    /// Number of spaces before its `fn`.
    pub(crate) indentation: usize,
    /// The lines between its braces.
    pub(crate) body: Range<usize>,
}

/// Finds all functions whose body has lines of its own, inner ones included, in the order of their
/// ends.
pub(crate) fn functions(source: &str) -> Vec<Function<'_>> {
    let mut found = Vec::new();
    let mut open: Vec<Function<'_>> = Vec::new();
    let mut start = 0;

    for line in source.split_inclusive('\n') {
        let end = start + line.len();
        let code = line.trim();
        let indentation = line.len() - line.trim_start().len();
        if let Some(name) = declared(code) {
            open.push(Function { name, indentation, body: 0..0 });
        }

        // A signature may have several lines. The body begins after the one that ends with `{`.
        if let Some(last) = open.last_mut() {
            let has_begun = last.body.start > 0;
            if has_begun && indentation == last.indentation && code.starts_with('}') {
                last.body.end = start;
                found.extend(open.pop());
            } else if !has_begun && code.ends_with('{') {
                last.body.start = end;
            } else if !has_begun && code.ends_with([';', '}']) {
                open.pop(); // It has no body, or one on the same line.
            }
        }
        start = end;
    }
    found
}

/// Finds the only function of a name.
///
/// # Errors
/// When the file has no such function, or several.
pub(crate) fn function<'s>(source: &'s str, name: &str) -> anyhow::Result<Function<'s>> {
    let mut of_name = functions(source).into_iter().filter(|found| found.name == name);
    let found = of_name.next().with_context(|| format!("there is no function `{name}`"))?;
    ensure!(of_name.next().is_none(), "there are several functions `{name}`");
    Ok(found)
}

/// Finds the bodies of all functions of a name.
pub(crate) fn bodies(source: &str, function: &str) -> Vec<Range<usize>> {
    functions(source)
        .into_iter()
        .filter(|found| found.name == function)
        .map(|found| found.body)
        .collect()
}

/// The name of the function that a line begins to declare.
fn declared(code: &str) -> Option<&str> {
    let (before, after) = code.split_once("fn ")?;
    let is_qualifier = |word: &str| {
        matches!(word, "pub" | "const" | "async" | "unsafe" | "extern") || word.starts_with("pub(")
    };
    let name_end = after.find(['(', '<'])?;
    let is_declaration = before.split_whitespace().all(is_qualifier);
    is_declaration.then_some(&after[..name_end])
}

/// Replaces the body of a function, and keeps its indentation.
///
/// # Errors
/// When the file has no such function, or several.
pub(crate) fn replace_body(source: &str, function: &str, body: &str) -> anyhow::Result<String> {
    let found = self::function(source, function)?;
    let indentation = " ".repeat(found.indentation + 4);

    let mut text = source[..found.body.start].to_owned();
    for line in body.trim_matches('\n').lines() {
        if !line.is_empty() {
            text.push_str(&indentation);
        }
        text.push_str(line);
        text.push('\n');
    }
    text.push_str(&source[found.body.end..]);
    Ok(text)
}

/// Finds a piece of code that occurs exactly once in a part of a file. The layout may differ.
///
/// # Errors
/// When it occurs nowhere, or more than once.
pub(crate) fn find(
    source: &str,
    within: &[Range<usize>],
    piece: &str,
) -> anyhow::Result<Range<usize>> {
    let first = piece.trim_start().chars().next().context("the piece is empty")?;

    let mut places = Vec::new();
    for range in within {
        for (offset, _) in source[range.clone()].match_indices(first) {
            let start = range.start + offset;
            if let Some(length) = length_of(&source[start..range.end], piece) {
                places.push(start..start + length);
            }
        }
    }

    ensure!(places.len() <= 1, "`{piece}` occurs more than once; add more of the text around it");
    places.pop().with_context(|| format!("`{piece}` does not occur"))
}

/// Length of the text that equals the piece, if the source begins with it. White space and trailing
/// commas do not count, since rustfmt changes them when a line grows.
fn length_of(source: &str, piece: &str) -> Option<usize> {
    let mut rest = source;
    let mut piece = skip_layout(piece);
    while let Some(next) = piece.chars().next() {
        rest = rest
            .trim_start()
            .strip_prefix(next)
            .or_else(|| skip_layout(rest).strip_prefix(next))?;
        piece = skip_layout(&piece[next.len_utf8()..]);
    }
    Some(source.len() - rest.len())
}

fn skip_layout(text: &str) -> &str {
    let text = text.trim_start();
    let after_comma = text.strip_prefix(',').map(str::trim_start);
    after_comma.filter(|rest| rest.starts_with([')', ']', '}'])).unwrap_or(text)
}

/// Applies all cuts to a file. One that lies within another applies to what the other leaves as it
/// is.
///
/// # Errors
/// When two overlap, and neither contains the other.
pub(crate) fn apply(source: &str, cuts: &[Cut]) -> anyhow::Result<String> {
    // A cut comes before those that it contains.
    let mut sorted: Vec<&Cut> = cuts.iter().collect();
    sorted.sort_by_key(|cut| (cut.range.start, Reverse(cut.range.end)));
    cut_range(source, 0..source.len(), &sorted)
}

/// The text of a range, with the sorted cuts in it applied.
fn cut_range(source: &str, range: Range<usize>, mut cuts: &[&Cut]) -> anyhow::Result<String> {
    let mut text = String::new();
    let mut position = range.start;
    while let [outer, rest @ ..] = cuts {
        let within = rest.partition_point(|cut| cut.range.start < outer.range.end);
        let (inner, after) = rest.split_at(within);
        if let Some(cut) = inner.iter().find(|cut| cut.range.end > outer.range.end) {
            bail!(
                "`{}` and `{}` overlap",
                &source[outer.range.clone()],
                &source[cut.range.clone()]
            );
        }

        text.push_str(&source[position..outer.range.start]);
        let original = cut_range(source, outer.range.clone(), inner)?;
        text.push_str(&replaced(outer, &original));
        position = outer.range.end;
        cuts = after;
    }

    text.push_str(&source[position..range.end]);
    Ok(text)
}

fn replaced(cut: &Cut, original: &str) -> String {
    let Cut { condition, replacement, .. } = cut;
    let chosen = format!("if {condition} {{ {replacement} }} else {{ {original} }}");
    // A statement is followed by others; an expression may be part of one.
    if original.trim_end().ends_with([';', '}']) { chosen } else { format!("({chosen})") }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "\
impl Log {
    pub(crate) fn is_ready(&self) -> bool {
        if self.a {
            return false;
        }
        self.a >= self.b
    }

    fn is_ready_soon<T>(
        &self,
        other: T,
    ) -> bool {
        self.a >= self.b
    }
}
";

    fn cut(piece: &str, number: u8, replacement: &str) -> Cut {
        Cut {
            range: find(SOURCE, &bodies(SOURCE, "is_ready"), piece).unwrap(),
            condition: format!("bug({number})"),
            replacement: replacement.to_owned(),
        }
    }

    #[test]
    fn bodies_are_found_by_name() {
        let [body] = &bodies(SOURCE, "is_ready")[..] else {
            panic!("one function has this name");
        };
        let body = &SOURCE[body.clone()];
        assert!(body.starts_with("        if self.a {") && body.ends_with("self.b\n"));
        let [other] = &bodies(SOURCE, "is_ready_soon")[..] else {
            panic!("a signature may have several lines");
        };
        assert_eq!(SOURCE[other.clone()].trim(), "self.a >= self.b");
        assert!(bodies(SOURCE, "ready").is_empty());
    }

    #[test]
    fn functions_without_lines_of_their_own_are_left_out() {
        let source = "\
trait Log {
    fn end(&self) -> u8;
    fn new() -> Self where Self: Sized {}
}

fn outer() {
    fn inner() {
        call();
    }
    inner();
}
";
        let found = functions(source);
        let names: Vec<_> = found.iter().map(|function| function.name).collect();
        assert_eq!(names, ["inner", "outer"]);
        assert!(source[found[1].body.clone()].starts_with("    fn inner() {\n"));
        assert!(source[found[1].body.clone()].ends_with("    inner();\n"));
    }

    #[test]
    fn replaced_body_keeps_the_indentation() {
        let text = replace_body(SOURCE, "is_ready", "if true {\n    return false;\n}\n").unwrap();
        let body = "-> bool {\n        if true {\n            return false;\n        }\n    }\n";
        assert!(text.contains(body), "{text}");
        assert!(replace_body(SOURCE, "ready", "").is_err());
    }

    #[test]
    fn piece_must_occur_exactly_once() {
        let everywhere = 0..SOURCE.len();
        let error = |piece| {
            let found = find(SOURCE, std::slice::from_ref(&everywhere), piece);
            found.unwrap_err().to_string()
        };
        assert!(error("self.a >= self.b").contains("more than once"));
        assert!(error("self.c").contains("does not occur"));
        let lines = "return false; } self.a >= self.b";
        let found = find(SOURCE, &bodies(SOURCE, "is_ready"), lines).unwrap();
        assert!(SOURCE[found].contains("false;\n        }\n"));
    }

    #[test]
    fn piece_is_found_in_any_layout() {
        let layouts =
            ["log.add(Pair { a, b })", "log\n    .add(Pair {\n        a,\n        b,\n    })"];
        for (source, piece) in [(layouts[0], layouts[1]), (layouts[1], layouts[0])] {
            let whole = 0..source.len();
            assert_eq!(find(source, std::slice::from_ref(&whole), piece).unwrap(), whole);
        }
    }

    #[test]
    fn cuts_can_be_nested_and_equal() {
        let cuts = [
            cut("self.b", 1, "0"),
            cut("self.a >= self.b", 2, "true"),
            cut("self.a >= self.b", 3, "false"),
        ];
        let text = apply(SOURCE, &cuts).unwrap();
        let nested = "(if bug(2) { true } else { (if bug(3) { false } else { \
                      self.a >= (if bug(1) { 0 } else { self.b }) }) })";
        assert!(text.contains(nested), "{text}");
        assert!(text.ends_with("        self.a >= self.b\n    }\n}\n"));
    }

    #[test]
    fn overlapping_cuts_are_refused() {
        let cuts = [cut("self.a >= ", 1, ""), cut(">= self.b", 2, "")];
        let error = apply(SOURCE, &cuts).unwrap_err().to_string();
        assert!(error.contains("overlap"), "{error}");
    }
}
