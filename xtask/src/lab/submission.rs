//! Grafting: copies a student's functions from a submitted file into the store's version of that
//! file.

mod filter;

use std::fs;
use std::ops::Range;
use std::path::Path;

use anyhow::{Context, anyhow, ensure};
use serde::{Deserialize, Serialize};
use syn::spanned::Spanned as _;
use syn::{ImplItem, Item, Visibility};

use self::filter::Filter;
use super::definition::Lab;
use super::repository;

/// A file with the functions of a submission.
#[derive(Deserialize, Serialize)]
pub(super) struct Grafted {
    pub(super) text: String,
    /// Changes that were ignored: the names of other modified functions, and new items that are not
    /// functions.
    pub(super) ignored: Vec<String>,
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

fn parse<T: syn::parse::Parse>(text: &str) -> anyhow::Result<T> {
    syn::parse_str(text).map_err(|error| anyhow!("line {}: {error}", error.span().start().line))
}

fn functions(source: &str, file: &syn::File) -> Vec<Function> {
    let mut found = Vec::new();
    for item in &file.items {
        let mut add = |signature: &syn::Signature,
                       visibility: &_,
                       block: &syn::Block,
                       whole: proc_macro2::Span| {
            found.push(Function {
                name: signature.ident.to_string(),
                owner: match item {
                    Item::Impl(it) => Some(squeezed(&source[it.self_ty.span().byte_range()])),
                    _ => None,
                },
                is_public: !matches!(visibility, &Visibility::Inherited),
                whole: whole.byte_range(),
                body: block.span().byte_range(),
            });
        };
        match item {
            Item::Fn(it) => add(&it.sig, &it.vis, &it.block, it.span()),
            Item::Impl(it) => it.items.iter().for_each(|item| {
                if let ImplItem::Fn(it) = item {
                    add(&it.sig, &it.vis, &it.block, it.span());
                }
            }),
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
pub(super) fn graft(product: &str, submitted: &str, holes: &[&str]) -> anyhow::Result<Grafted> {
    let submitted = submitted.trim_start_matches('\u{feff}');
    let (ours, theirs): (syn::File, syn::File) = (parse(product)?, parse(submitted)?);
    let filter = Filter::new(&ours);
    if holes.is_empty() {
        filter.file(&theirs).context("the file is refused")?;
        return Ok(Grafted { text: submitted.to_owned(), ignored: Vec::new() });
    }
    let (known, written) = (functions(product, &ours), functions(submitted, &theirs));
    let is_same = |a: &Function, b: &Function| (&a.name, &a.owner) == (&b.name, &b.owner);
    let holes: Vec<&Function> = known.iter().filter(|it| holes.contains(&&*it.name)).collect();
    // Each piece is parsed again, so that the filter sees exactly the text that is compiled.
    let check = |name: &str, function: &str| {
        filter
            .function(&parse(function)?)
            .with_context(|| format!("the function `{name}` is refused"))
    };
    let (mut edits, mut used) = (Vec::new(), String::new());
    for hole in &holes {
        let (name, mut same) = (&hole.name, written.iter().filter(|it| is_same(it, hole)));
        let function = same.next().with_context(|| format!("the function `{name}` is missing"))?;
        ensure!(same.next().is_none(), "there are two functions `{name}`; remove one");
        let body = &submitted[function.body.clone()];
        check(name, &format!("fn f() {body}"))?;
        edits.push((hole.body.clone(), body.to_owned()));
        used.push_str(body);
    }
    let (old, mut helpers): (Vec<_>, Vec<_>) =
        written.iter().partition(|function| known.iter().any(|it| is_same(it, function)));
    // A helper may use others. What no function of the lab uses is left out.
    while let Some(index) = helpers.iter().position(|helper| has_word(&used, &helper.name)) {
        let Function { name, owner, is_public, whole, .. } = helpers.remove(index);
        let text = &submitted[whole.clone()];
        ensure!(!is_public, "the new function `{name}` must be private");
        check(name, text)?;
        let neighbour = holes.iter().find(|hole| hole.owner == *owner).map(|hole| hole.whole.end);
        let place = neighbour.or(owner.is_none().then_some(product.len())).with_context(|| {
            format!("the new function `{name}` must be beside a function of the lab, or at the top level")
        })?;
        let indentation = if owner.is_some() { "    " } else { "" };
        edits.push((place..place, format!("\n\n{indentation}{text}")));
        used.push_str(text);
    }
    edits.sort_by_key(|(range, _)| range.start);
    let mut text = product.to_owned();
    edits.into_iter().rev().for_each(|(range, new)| text.replace_range(range, &new));

    let unchanged = squeezed(product);
    let is_new = |range: Range<usize>| !unchanged.contains(&squeezed(&submitted[range]));
    let changed = old
        .into_iter()
        .filter(|it| !holes.iter().any(|hole| is_same(hole, it)) && is_new(it.whole.clone()));
    let items = theirs.items.iter().filter(|it| !matches!(it, Item::Fn(_) | Item::Impl(_)));
    let items = items.map(|it| it.span().byte_range()).filter(|it| is_new(it.clone()));
    let first_line =
        |range: Range<usize>| submitted[range].lines().find(|it| !it.starts_with(['/', '#']));
    let ignored = changed.map(|it| &*it.name).chain(items.filter_map(first_line));
    Ok(Grafted { text, ignored: ignored.map(str::to_owned).collect() })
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
        let grafted = graft(&starter, &mine, &holes);
        match grafted {
            Ok(Grafted { ignored, .. }) if ignored.is_empty() => {}
            Ok(Grafted { ignored, .. }) => notes.push(format!(
                "The grader takes only the lab's functions, and new private functions that they call. It ignores these changes in {file}: {}",
                ignored.join(", ")
            )),
            Err(error) => notes.push(format!("The grader would reject {file}: {error:#}")),
        }
    }
    notes
}

/// Code without its white space.
pub(super) fn squeezed(code: &str) -> String {
    code.split_whitespace().collect()
}

fn has_word(code: &str, word: &str) -> bool {
    let is_part = |character: char| character.is_alphanumeric() || character == '_';
    code.split(|character| !is_part(character)).any(|part| part == word)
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
        let root = crate::steps::root();
        for name in crate::lab::definition::names(&root).unwrap() {
            let lab = Lab::load(&root, &name).unwrap();
            let starters =
                crate::lab::definition::starters(&root, std::slice::from_ref(&lab)).unwrap();
            for (file, holes) in lab.holes() {
                let product = fs::read_to_string(root.join(file)).unwrap();
                for submitted in [&product, &starters[file]] {
                    let Grafted { text, ignored } = graft(&product, submitted, &holes).unwrap();
                    assert!(text == *submitted && ignored.is_empty(), "{file}: {ignored:?}");
                }
            }
            for (file, text) in
                lab.file.iter().chain(&lab.solution).filter(|it| it.0.ends_with(".rs"))
            {
                graft(&lab.file[file], text, &[]).unwrap();
            }
        }
    }
}
