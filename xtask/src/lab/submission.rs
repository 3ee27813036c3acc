//! Takes a student's functions from a submitted file, and puts them into the product's file.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use regex::{Captures, Regex};

use super::definition::Lab;
use super::repository;
use crate::cutter::{self, Function, functions, replace_body};

/// Modules of `std` that a solution may use. The others can reach files, processes or the network.
const STD_MODULES: &str = "cmp|collections|convert|fmt|iter|mem|num|ops|option|vec";
/// Words that no solution needs, and that could harm the grader. Raw strings could hide them from
/// [`without_comments`].
const REFUSED: &str =
    r##"\b(include\w*!|env!|option_env!|asm!|unsafe|extern|rustix|libc|tokio)|#!?\[|\bb?r#*""##;

/// A file with the functions of a submission.
pub(super) struct Grafted {
    pub(super) text: String,
    /// Changes that are not taken: other functions of the product, by their names, and lines
    /// outside of functions.
    pub(super) ignored: Vec<String>,
}

/// Formats a file, since the functions are found by their indentation.
///
/// # Errors
/// Contains the message of rustfmt if the file is not valid Rust.
pub(super) fn formatted(root: &Path, text: &str) -> anyhow::Result<String> {
    let mut format = Command::new("rustfmt");
    format.args(["--edition", "2024"]).current_dir(root);
    format.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut format = format.stderr(Stdio::piped()).spawn().context("rustfmt")?;
    let mut input = format.stdin.take().context("the input is a pipe")?;
    let written = input.write_all(text.as_bytes());
    drop(input);
    let output = format.wait_with_output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}", error.trim());
    written?;
    Ok(String::from_utf8(output.stdout)?)
}

/// Replaces the bodies of the lab's functions by the submitted ones, and adds the new private
/// functions that they use.
///
/// # Errors
/// When a function is missing, or uses what is refused.
pub(super) fn graft(product: &str, submitted: &str, holes: &[&str]) -> anyhow::Result<Grafted> {
    let known = functions(product);
    let theirs = functions(submitted);
    let mut text = product.to_owned();
    let mut used = String::new();
    for hole in holes {
        let function = cutter::function(submitted, hole)?;
        let body = &submitted[function.body.clone()];
        check_words(hole, body)?;
        text = replace_body(&text, hole, &unindented(body, function.indentation + 4))?;
        used.push_str(body);
    }
    let is_known = |function: &Function<'_>| known.iter().any(|known| known.name == function.name);
    let mut helpers: Vec<_> = theirs
        .iter()
        .filter(|function| !is_known(function) && !is_inner(function, &theirs))
        .collect();
    // A helper may use others. What no function of the lab uses is left out, such as a student's
    // tests.
    while let Some(index) = helpers.iter().position(|helper| has_word(&used, helper.name)) {
        let helper = helpers.remove(index);
        let name = helper.name;
        let lines = &submitted[helper.lines.clone()];
        ensure!(!helper.is_public, "the new function `{name}` must be private");
        check_words(name, lines)?;
        let neighbour = functions(&text).into_iter().find(|function| {
            holes.contains(&function.name) && function.indentation == helper.indentation
        });
        let place = match neighbour {
            Some(neighbour) => neighbour.lines.end,
            None if helper.indentation == 0 => text.len(),
            None => anyhow::bail!(
                "the new function `{name}` must be beside a function of the lab, or at the top level"
            ),
        };
        text.insert_str(place, &format!("\n{lines}"));
        used.push_str(lines);
    }
    let is_changed = |function: &&Function<'_>| {
        let mut same = known.iter().filter(|known| known.name == function.name);
        is_known(function)
            && !holes.contains(&function.name)
            && !same.any(|known| product[known.lines.clone()] == submitted[function.lines.clone()])
    };
    let changed = theirs.iter().filter(is_changed);
    let changed = changed.map(|function| function.name.to_owned());
    let outside = lines_outside(product);
    let added = lines_outside(submitted).into_iter().filter(|line| !outside.contains(line));
    Ok(Grafted { ignored: changed.chain(added.map(str::to_owned)).collect(), text })
}

/// Messages about changes in a student's files that a grader would ignore or refuse.
pub(super) fn notes(root: &Path, lab: &Lab) -> Vec<String> {
    let mut notes = Vec::new();
    for (file, holes) in lab.holes() {
        let (Some(starter), Ok(mine)) =
            (repository::starter_of(root, file), fs::read_to_string(root.join(file)))
        else {
            continue;
        };
        let grafted = formatted(root, &mine).and_then(|mine| graft(&starter, &mine, &holes));
        match grafted {
            Ok(Grafted { ignored, .. }) if ignored.is_empty() => {}
            Ok(Grafted { ignored, .. }) => notes.push(format!(
                "Graders take only the functions of the lab, and new private ones that these use. They ignore in {file}: {}",
                ignored.join(", ")
            )),
            Err(error) => notes.push(format!("Graders would refuse {file}: {error:#}")),
        }
    }
    notes
}

/// Whether a function is within the body of another one, and so a part of it.
fn is_inner(function: &Function<'_>, all: &[Function<'_>]) -> bool {
    all.iter().any(|outer| {
        outer.body.start <= function.lines.start && function.lines.end <= outer.body.end
    })
}

fn has_word(code: &str, word: &str) -> bool {
    let is_part = |character: char| character.is_alphanumeric() || character == '_';
    code.split(|character| !is_part(character)).any(|part| part == word)
}

/// The lines of code outside of functions, such as `use` and constants.
fn lines_outside(source: &str) -> BTreeSet<&str> {
    let functions = functions(source);
    let mut start = 0;
    let lines = source.split_inclusive('\n').filter(|line| {
        let position = start;
        start += line.len();
        !functions.iter().any(|function| function.lines.contains(&position))
    });
    let is_code = |line: &&str| !line.is_empty() && !line.starts_with(['/', '#']);
    lines.map(str::trim).filter(is_code).collect()
}

fn unindented(body: &str, indentation: usize) -> String {
    let prefix = " ".repeat(indentation);
    let lines = body.lines().map(|line| line.strip_prefix(&prefix).unwrap_or(line));
    lines.collect::<Vec<_>>().join("\n")
}

/// Removes comments, whose words are free.
fn without_comments(code: &str) -> anyhow::Result<String> {
    let tokens = r#"(?s)"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])'|//[^\n]*|/\*.*?\*/"#;
    let keep = |token: &Captures<'_>| {
        if token[0].starts_with('/') { " ".to_owned() } else { token[0].to_owned() }
    };
    Ok(Regex::new(tokens)?.replace_all(code, keep).into_owned())
}

fn check_words(function: &str, code: &str) -> anyhow::Result<()> {
    let code = &without_comments(code)?;
    let refused = Regex::new(REFUSED)?.find(code).map(|found| found.as_str().to_owned());
    let allowed = Regex::new(&format!(r"^::({STD_MODULES})\b"))?;
    let mut of_std = Regex::new(r"\b(std|core|alloc)\b")?.find_iter(code).collect::<Vec<_>>();
    of_std.retain(|found| !allowed.is_match(&code[found.end()..]));
    let refused = refused.or_else(|| of_std.first().map(|found| found.as_str().to_owned()));
    match refused {
        Some(word) => anyhow::bail!(
            "the function `{function}` contains `{word}`, which a solution must not use"
        ),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRODUCT: &str = "\
impl Log {
    fn is_ready(&self) -> bool {
        self.a >= self.b
    }

    fn end(&self) -> u8 {
        self.b
    }
}
";

    fn graft_one(submitted: &str) -> anyhow::Result<Grafted> {
        graft(PRODUCT, submitted, &["is_ready"])
    }

    #[test]
    fn bodies_and_private_helpers_are_taken_and_the_rest_is_ignored() {
        let submitted = "\
use std::fs;
impl Log {
    fn is_ready(&self) -> bool {
        self.reaches(self.b)
    }

    fn reaches(&self, offset: u8) -> bool {
        self.a > offset
    }

    fn end(&self) -> u8 {
        0
    }
}
";
        let grafted = graft_one(submitted).unwrap();
        let expected = "\
impl Log {
    fn is_ready(&self) -> bool {
        self.reaches(self.b)
    }

    fn reaches(&self, offset: u8) -> bool {
        self.a > offset
    }

    fn end(&self) -> u8 {
        self.b
    }
}
";
        assert_eq!(grafted.text, expected);
        assert_eq!(grafted.ignored, ["end", "use std::fs;"]);
    }

    /// A student's tests cost nothing: they cannot be compiled beside the functions of the lab.
    #[test]
    fn new_functions_that_no_solution_uses_are_left_out() {
        let body = "    fn is_ready(&self) -> bool {\n        true\n    }\n";
        let tests =
            "mod tests {\n    #[test]\n    fn mine() {\n        std::fs::read(x);\n    }\n}\n";
        let submitted = format!("impl Log {{\n{body}}}\n{tests}");
        let grafted = graft_one(&submitted).unwrap();
        assert!(!grafted.text.contains("mine"), "{}", grafted.text);
    }

    #[test]
    fn words_in_comments_are_free() {
        let submitted = "fn is_ready() {\n    // unsafe: the core.\n    a(\"//\") /* std */\n}\n";
        assert!(graft_one(submitted).is_ok());
        let hidden = "fn is_ready() {\n    a(\"//\"); std::fs::read(x)\n}\n";
        assert!(graft_one(hidden).is_err());
        let raw = "fn is_ready() {\n    a(r#\"\" // \"#); std::fs::read(x)\n}\n";
        assert!(graft_one(raw).is_err());
    }

    #[test]
    fn files_are_formatted_before_their_functions_are_searched() {
        let text = formatted(&crate::steps::root(), "fn is_ready()->bool{true}\r\n").unwrap();
        assert_eq!(text, "fn is_ready() -> bool {\n    true\n}\n");
        let error = formatted(&crate::steps::root(), "fn is_ready( {").unwrap_err();
        assert!(error.to_string().starts_with("error: "), "{error}");
    }

    #[test]
    fn what_could_harm_the_grader_is_refused() {
        let error = |body: &str| {
            let submitted = format!("fn is_ready() {{\n    {body}\n}}\n");
            graft_one(&submitted).err().map(|error| error.to_string())
        };
        assert_eq!(error("std::iter::once(1);"), None);
        for body in [
            "std::fs::read(x);",
            "use std::{fs, io};",
            "include_str!(x);",
            "#[path = \"x\"]\n    mod a;",
        ] {
            assert!(error(body).is_some_and(|error| error.contains("must not use")), "{body}");
        }
        assert!(graft_one("").is_err());
        let public = "fn is_ready() {\n    other()\n}\npub fn other() {\n    true\n}\n";
        assert!(graft_one(public).is_err());
    }
}
