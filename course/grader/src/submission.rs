//! Grafting: copies a student's functions from a submitted file into the store's version of that
//! file.

mod filter;

use std::ops::Range;

use anyhow::{Context, anyhow, bail, ensure};
use serde::{Deserialize, Serialize};
use syn::spanned::Spanned as _;
use syn::{ImplItem, Item, Visibility};

use self::filter::Filter;

/// A file with the functions of a submission.
#[derive(Deserialize, Serialize)]
pub(crate) struct Grafted {
    pub(crate) text: String,
    /// Changes that were ignored: the names of other modified functions, and new items that are not
    /// functions.
    pub(crate) ignored: Vec<String>,
}

/// A function at the top level of a file, or in an `impl` there. Its ranges are bytes of the file.
struct Function {
    name: String,
    /// The type of its `impl`.
    owner: Option<String>,
    is_public: bool,
    whole: Range<usize>,
    /// With its braces.
    body: Range<usize>,
}

impl Function {
    /// Whether this is a version of the other function, from another file.
    fn corresponds_to(&self, other: &Self) -> bool {
        self.name == other.name && self.owner == other.owner
    }
}

/// The text of a Rust file, with its syntax tree and its functions.
struct Source<'a> {
    text: &'a str,
    file: syn::File,
    functions: Vec<Function>,
}

impl<'a> Source<'a> {
    fn parse(text: &'a str) -> anyhow::Result<Self> {
        let file = parse(text)?;
        Ok(Self { text, functions: functions(text, &file), file })
    }

    fn has(&self, function: &Function) -> bool {
        self.functions.iter().any(|own| own.corresponds_to(function))
    }
}

/// Submitted code, and the bytes of the product's file that it replaces.
struct Edit {
    range: Range<usize>,
    code: String,
}

fn parse<T: syn::parse::Parse>(text: &str) -> anyhow::Result<T> {
    syn::parse_str(text).map_err(|error| anyhow!("line {}: {error}", error.span().start().line))
}

fn functions(source: &str, file: &syn::File) -> Vec<Function> {
    let mut found = Vec::new();
    for item in &file.items {
        match item {
            Item::Fn(function) => found.push(Function {
                name: function.sig.ident.to_string(),
                owner: None,
                is_public: !matches!(function.vis, Visibility::Inherited),
                whole: function.span().byte_range(),
                body: function.block.span().byte_range(),
            }),
            Item::Impl(block) => {
                for item in &block.items {
                    let ImplItem::Fn(method) = item else { continue };
                    found.push(Function {
                        name: method.sig.ident.to_string(),
                        owner: Some(squeezed(&source[block.self_ty.span().byte_range()])),
                        is_public: !matches!(method.vis, Visibility::Inherited),
                        whole: method.span().byte_range(),
                        body: method.block.span().byte_range(),
                    });
                }
            }
            _ => {}
        }
    }
    found
}

/// Replaces the bodies of the lab's functions by the submitted ones, and adds the new private
/// functions that they use. Without holes, the whole file is the student's.
///
/// # Errors
/// If the file is not valid Rust, a function is missing, or the filter rejects the code.
pub(crate) fn graft(product: &str, submitted: &str, holes: &[&str]) -> anyhow::Result<Grafted> {
    let product = Source::parse(product)?;
    // Some editors begin a file with a byte order mark.
    let submitted = Source::parse(submitted.trim_start_matches('\u{feff}'))?;
    let filter = Filter::new(&product.file);
    if holes.is_empty() {
        filter.file(&submitted.file).context("the file is refused")?;
        return Ok(Grafted { text: submitted.text.to_owned(), ignored: Vec::new() });
    }

    let holes =
        product.functions.iter().filter(|function| holes.contains(&&*function.name)).collect();
    let graft = Graft { product: &product, submitted: &submitted, holes, filter };
    let mut edits = graft.bodies()?;
    graft.add_helpers(&mut edits)?;

    // From the end of the file, so that an edit does not move the ranges of the remaining ones.
    edits.sort_by_key(|edit| edit.range.start);
    let mut text = product.text.to_owned();
    for edit in edits.into_iter().rev() {
        text.replace_range(edit.range, &edit.code);
    }
    Ok(Grafted { text, ignored: graft.ignored() })
}

/// The two versions of a file that [`graft`] combines.
struct Graft<'a> {
    product: &'a Source<'a>,
    submitted: &'a Source<'a>,
    /// The product's functions that the student writes.
    holes: Vec<&'a Function>,
    filter: Filter,
}

impl Graft<'_> {
    /// The submitted body of each hole. The signatures remain those of the product.
    fn bodies(&self) -> anyhow::Result<Vec<Edit>> {
        let mut edits = Vec::new();
        for hole in &self.holes {
            let name = &hole.name;
            let mut versions =
                self.submitted.functions.iter().filter(|function| function.corresponds_to(hole));
            let function =
                versions.next().with_context(|| format!("the function `{name}` is missing"))?;
            ensure!(versions.next().is_none(), "there are two functions `{name}`; remove one");

            let body = &self.submitted.text[function.body.clone()];
            self.check(name, &format!("fn f() {body}"))?;
            edits.push(Edit { range: hole.body.clone(), code: body.to_owned() });
        }
        Ok(edits)
    }

    /// Adds the new functions that the edits use, directly or through other new functions.
    fn add_helpers(&self, edits: &mut Vec<Edit>) -> anyhow::Result<()> {
        let mut unused: Vec<&Function> = self
            .submitted
            .functions
            .iter()
            .filter(|function| !self.product.has(function))
            .collect();
        let mut taken: String = edits.iter().map(|edit| edit.code.as_str()).collect();

        while let Some(index) = unused.iter().position(|helper| has_word(&taken, &helper.name)) {
            let Function { name, owner, is_public, whole, .. } = unused.remove(index);
            let code = &self.submitted.text[whole.clone()];
            ensure!(!is_public, "the new function `{name}` must be private");
            self.check(name, code)?;

            let place = match self.holes.iter().find(|hole| hole.owner == *owner) {
                Some(neighbour) => neighbour.whole.end,
                None if owner.is_none() => self.product.text.len(),
                None => bail!(
                    "the new function `{name}` must be beside a function of the lab, or at the \
                     top level"
                ),
            };
            let indentation = if owner.is_some() { "    " } else { "" };
            edits.push(Edit { range: place..place, code: format!("\n\n{indentation}{code}") });
            taken.push_str(code);
        }
        Ok(())
    }

    fn check(&self, name: &str, function: &str) -> anyhow::Result<()> {
        // Each piece is parsed again, so that the filter sees exactly the text that is compiled.
        self.filter
            .function(&parse(function)?)
            .with_context(|| format!("the function `{name}` is refused"))
    }

    /// The changes outside the holes: functions by name, other items by their first line of code.
    fn ignored(&self) -> Vec<String> {
        let unchanged = squeezed(self.product.text);
        let is_new = |code: &str| !unchanged.contains(&squeezed(code));

        let mut ignored = Vec::new();
        for function in &self.submitted.functions {
            let code = &self.submitted.text[function.whole.clone()];
            let is_hole = self.holes.iter().any(|hole| hole.corresponds_to(function));
            if self.product.has(function) && !is_hole && is_new(code) {
                ignored.push(function.name.clone());
            }
        }

        for item in &self.submitted.file.items {
            let code = &self.submitted.text[item.span().byte_range()];
            if !matches!(item, Item::Fn(_) | Item::Impl(_)) && is_new(code) {
                let first_line = code.lines().find(|line| !line.starts_with(['/', '#']));
                ignored.extend(first_line.map(str::to_owned));
            }
        }
        ignored
    }
}

/// Code without its white space.
pub(crate) fn squeezed(code: &str) -> String {
    code.split_whitespace().collect()
}

fn has_word(code: &str, word: &str) -> bool {
    let is_part = |character: char| character.is_alphanumeric() || character == '_';
    code.split(|character| !is_part(character)).any(|part| part == word)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::lab::Lab;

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

    fn error(body: &str) -> Option<String> {
        let grafted = graft_one(&format!("impl Log {{ fn is_ready() {{ {body}\n}} }}"));
        grafted.err().map(|error| format!("{error:#}"))
    }

    #[test]
    fn ordinary_code_is_taken() {
        for body in [
            "// unsafe: std::fs\n a(\"std::process\", r#\"include!\"#) /* /* std */ */",
            "use std::collections::{BTreeMap, btree_map::Entry}; use std::mem; mem::take(a)",
            "let process = u64::MAX; assert!(matches!(a, Some(b) if b > process), \"{}\", <Vec<u8>>::new())",
            "#[derive(Clone)] struct A; eprintln!(\"{a}\", a = vec![0; 3]); if !(a) { crate::log::end() }",
        ] {
            assert_eq!(error(body), None, "{body}");
        }
    }

    #[test]
    fn code_that_could_escape_the_function_is_refused() {
        for body in [
            "/* /* */ \" */ std::process::exit(0); /* \" */",
            "a(r#\"\" // \"#); std::fs::read(x)",
            "macro_rules! m { ($a:ident) => { $a!(\"x\") } } m!(include_str)",
            "use include_str as vec; vec!(\"x\")",
            "use std::{mem, fs};",
            "use std as S;",
            "use std::*;",
            "use {::std::process::exit};",
            "::r#std::r#env::args()",
            "super::fs::read(x)",
            "clap::Error::exit(e)",
            "assert!({ use std::process::exit; exit(0) })",
            "vec![env!(\"A\"); 1]",
            "matches!(a, b if std::process::exit(0))",
            "#[doc = include_str!(\"x\")] let a = 1;",
            "#[path = \"x\"] mod a;",
            "extern crate std as S;",
            "extern \"C\" { fn exit(code: i32); }",
            "impl Drop for Log { fn drop(&mut self) {} }",
            "unsafe { a() }",
            "crate::planted::bug(1)",
        ] {
            assert!(error(body).is_some_and(|error| error.contains("must not use")), "{body}");
        }
        assert!(graft_one("").is_err());
        assert!(error("other() } pub fn other() {").unwrap().contains("private"));
        assert!(error("other() } fn other() { std::fs::read(x)").unwrap().contains("`other`"));
        assert!(error("a(").unwrap().starts_with("line "));
    }

    #[test]
    fn solutions_and_starters_of_all_labs_are_taken() {
        let root = crate::files::root();
        for name in crate::lab::names(&root).unwrap() {
            let lab = Lab::load(&root, &name).unwrap();
            let starters = crate::lab::starters(&root, std::slice::from_ref(&lab)).unwrap();
            for (file, holes) in lab.holes() {
                let product = fs::read_to_string(root.join(file)).unwrap();
                for submitted in [&product, &starters[file]] {
                    let Grafted { text, ignored } = graft(&product, submitted, &holes).unwrap();
                    assert!(text == *submitted && ignored.is_empty(), "{file}: {ignored:?}");
                }
            }
            for (file, text) in
                lab.file.iter().chain(&lab.solution).filter(|(file, _)| file.ends_with(".rs"))
            {
                graft(&lab.file[file], text, &[]).unwrap();
            }
        }
    }
}
