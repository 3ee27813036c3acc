//! Replaces pieces of Rust source by other code. Planted bugs (`planted.rs`) and the exercises of
//! the course are made of such replacements.

use std::cmp::Reverse;
use std::ops::Range;

use anyhow::{Context, bail, ensure};
use serde::{Deserialize, Serialize};
use syn::spanned::Spanned as _;
use syn::visit::{self, Visit};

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
            return body(source, function);
        };

        let bodies = match &self.function {
            Some(function) => bodies(source, function)?,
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

/// Collects the blocks of the functions of a name, inner ones included.
struct Blocks<'a> {
    name: &'a str,
    found: Vec<Range<usize>>,
}

impl Blocks<'_> {
    fn add(&mut self, signature: &syn::Signature, block: Option<&syn::Block>) {
        if signature.ident == self.name {
            self.found.extend(block.map(|block| block.brace_token.span.span().byte_range()));
        }
    }
}

impl Visit<'_> for Blocks<'_> {
    fn visit_item_fn(&mut self, function: &syn::ItemFn) {
        self.add(&function.sig, Some(&function.block));
        visit::visit_item_fn(self, function);
    }

    fn visit_impl_item_fn(&mut self, function: &syn::ImplItemFn) {
        self.add(&function.sig, Some(&function.block));
        visit::visit_impl_item_fn(self, function);
    }

    fn visit_trait_item_fn(&mut self, function: &syn::TraitItemFn) {
        self.add(&function.sig, function.default.as_ref());
        visit::visit_trait_item_fn(self, function);
    }
}

/// The lines between the braces of each function of a name. One without such lines is left out.
fn bodies(source: &str, name: &str) -> anyhow::Result<Vec<Range<usize>>> {
    let mut blocks = Blocks { name, found: Vec::new() };
    blocks.visit_file(&syn::parse_file(source).context("the file is not valid Rust")?);

    let inner_lines = |block: Range<usize>| {
        let text = &source[block.clone()];
        Some(block.start + text.find('\n')? + 1..block.start + text.rfind('\n')? + 1)
    };
    Ok(blocks.found.into_iter().filter_map(inner_lines).collect())
}

/// The body of the only function of a name.
fn body(source: &str, name: &str) -> anyhow::Result<Range<usize>> {
    let mut found = bodies(source, name)?;
    ensure!(found.len() <= 1, "there are several functions `{name}`");
    found.pop().with_context(|| format!("there is no function `{name}`"))
}

/// Replaces the body of a function, and keeps its indentation.
///
/// # Errors
/// When the file has no such function, or several.
pub(crate) fn replace_body(source: &str, function: &str, body: &str) -> anyhow::Result<String> {
    let old = self::body(source, function)?;
    let before_brace = source[old.end..].split('}').next().unwrap_or_default();
    let indentation = format!("{before_brace}    ");

    let mut text = source[..old.start].to_owned();
    for line in body.trim_matches('\n').lines() {
        if !line.is_empty() {
            text.push_str(&indentation);
        }
        text.push_str(line);
        text.push('\n');
    }
    text.push_str(&source[old.end..]);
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
            range: find(SOURCE, &bodies(SOURCE, "is_ready").unwrap(), piece).unwrap(),
            condition: format!("bug({number})"),
            replacement: replacement.to_owned(),
        }
    }

    #[test]
    fn bodies_are_found_by_name() {
        let [body] = &bodies(SOURCE, "is_ready").unwrap()[..] else {
            panic!("one function has this name");
        };
        let body = &SOURCE[body.clone()];
        assert!(body.starts_with("        if self.a {") && body.ends_with("self.b\n"));
        let [other] = &bodies(SOURCE, "is_ready_soon").unwrap()[..] else {
            panic!("a signature may have several lines");
        };
        assert_eq!(SOURCE[other.clone()].trim(), "self.a >= self.b");
        assert!(bodies(SOURCE, "ready").unwrap().is_empty());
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
        let text_of = |name| body(source, name).ok().map(|body| &source[body]);
        assert_eq!((text_of("end"), text_of("new")), (None, None));
        assert_eq!(text_of("inner"), Some("        call();\n"));
        assert_eq!(
            text_of("outer"),
            Some("    fn inner() {\n        call();\n    }\n    inner();\n")
        );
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
        let found = find(SOURCE, &bodies(SOURCE, "is_ready").unwrap(), lines).unwrap();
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
