//! Rejects code that no solution needs, and that could access files, the environment or the test
//! process. The filter protects the score; the sandbox protects the grader's machine.

use std::collections::BTreeSet;

use anyhow::bail;
use proc_macro2::TokenStream;
use syn::ext::IdentExt as _;
use syn::parse::ParseStream;
use syn::visit::{self, Visit};
use syn::{Expr, Item, Meta, Pat, Token, UseTree};

/// Modules of `std` that a solution may use.
const STD_MODULES: &str =
    "array cmp collections convert fmt iter mem num ops option result slice str vec";
/// Further names with which a path may begin, beside types and what the product's file uses.
const ROOTS: &str = "self super crate kv_core bool char f32 f64 i8 i16 i32 i64 i128 isize \
                     u8 u16 u32 u64 u128 usize";
/// Modules that must not appear anywhere in a path.
const REFUSED_MODULES: &str = "env fs libc madsim net os planted process rustix thread tokio";
const MACROS: &str = "assert assert_eq assert_ne dbg debug_assert debug_assert_eq debug_assert_ne \
                      eprint eprintln format matches panic print println todo unimplemented \
                      unreachable vec write writeln";
const ATTRIBUTES: &str = "allow derive doc test";

fn is_among(name: &str, all: &str) -> bool {
    all.split_whitespace().any(|word| word == name)
}

/// The rules for the code of one file.
pub(super) struct Filter {
    /// The names with which the paths of the product's file begin.
    roots: BTreeSet<String>,
}

impl Filter {
    pub(super) fn new(product: &syn::File) -> Self {
        let mut uses = Uses::default();
        uses.visit_file(product);
        Self { roots: uses.paths.into_iter().filter_map(|path| path.into_iter().next()).collect() }
    }

    /// Checks a function that goes into the product.
    pub(super) fn function(&self, function: &syn::ImplItemFn) -> anyhow::Result<()> {
        let mut uses = Uses::default();
        uses.visit_impl_item_fn(function);
        self.check(uses)
    }

    /// Checks a file of tests.
    pub(super) fn file(&self, file: &syn::File) -> anyhow::Result<()> {
        let mut uses = Uses { is_whole_file: true, ..Uses::default() };
        uses.visit_file(file);
        self.check(uses)
    }

    fn check(&self, uses: Uses) -> anyhow::Result<()> {
        if let Some(construct) = uses.refused.first() {
            bail!("a solution must not use {construct}");
        }
        if let Some(path) = uses.paths.iter().find(|path| !self.allows(path)) {
            bail!("a solution must not use `{}`", path.join("::"));
        }
        Ok(())
    }

    fn allows(&self, path: &[String]) -> bool {
        let Some(root) = path.first() else { return false };
        if is_among(root, "std core alloc") {
            return path.get(1).is_some_and(|module| is_among(module, STD_MODULES));
        }

        let is_known = root.starts_with(char::is_uppercase)
            || self.roots.contains(root)
            || [ROOTS, STD_MODULES].iter().any(|all| is_among(root, all));
        // The last name may be a function, such as `Operation::process`.
        is_known && !path[..path.len() - 1].iter().any(|name| is_among(name, REFUSED_MODULES))
    }
}

/// What some code uses.
#[derive(Default)]
struct Uses {
    is_whole_file: bool,
    /// All paths with several names, and all imports.
    paths: Vec<Vec<String>>,
    /// Constructs that are never allowed.
    refused: Vec<String>,
}

impl Uses {
    fn import(&mut self, mut path: Vec<String>, tree: &UseTree) {
        let name = match tree {
            UseTree::Group(group) => {
                for tree in &group.items {
                    self.import(path.clone(), tree);
                }
                return;
            }
            UseTree::Path(syn::UsePath { ident, .. })
            | UseTree::Name(syn::UseName { ident })
            | UseTree::Rename(syn::UseRename { ident, .. }) => ident.unraw().to_string(),
            UseTree::Glob(_) => "*".to_owned(),
        };
        if is_among(&name, REFUSED_MODULES) {
            self.refused.push(format!("the module `{name}`"));
        }

        path.push(name);
        match tree {
            UseTree::Path(rest) => self.import(path, &rest.tree),
            _ => self.paths.push(path),
        }
    }

    /// Visits the arguments of a macro: expressions, and the pattern of `matches!`.
    fn arguments(&mut self, has_pattern: bool, input: ParseStream<'_>) -> syn::Result<()> {
        while !input.is_empty() {
            self.visit_expr(&input.parse::<Expr>()?);
            input.parse::<Option<Token![;]>>()?;
            if input.parse::<Option<Token![,]>>()?.is_some() && has_pattern && !input.is_empty() {
                self.visit_pat(&Pat::parse_multi_with_leading_vert(input)?);
                input.parse::<Option<Token![if]>>()?;
                input.parse::<Option<Token![,]>>()?;
            }
        }
        Ok(())
    }
}

impl<'a> Visit<'a> for Uses {
    fn visit_path(&mut self, path: &'a syn::Path) {
        if path.segments.len() > 1 {
            self.paths.push(
                path.segments.iter().map(|segment| segment.ident.unraw().to_string()).collect(),
            );
        }
        visit::visit_path(self, path);
    }

    fn visit_use_tree(&mut self, tree: &'a UseTree) {
        self.import(Vec::new(), tree);
    }

    fn visit_item(&mut self, item: &'a Item) {
        match item {
            Item::Use(_)
            | Item::Fn(_)
            | Item::Const(_)
            | Item::Struct(_)
            | Item::Enum(_)
            | Item::Type(_) => {}
            Item::Mod(_) | Item::Impl(_) if self.is_whole_file => {}
            _ => self.refused.push(
                "`macro_rules`, `mod`, `impl`, `trait`, `static` or `extern` here".to_owned(),
            ),
        }
        visit::visit_item(self, item);
    }

    fn visit_macro(&mut self, call: &'a syn::Macro) {
        let name =
            call.path.segments.last().map(|segment| segment.ident.to_string()).unwrap_or_default();
        if call.path.get_ident().is_none() || !is_among(&name, MACROS) {
            self.refused.push(format!("`{name}!`"));
            return;
        }

        // The parser keeps the arguments as tokens, in which a forbidden path would go unnoticed.
        let arguments = |input: ParseStream<'_>| self.arguments(name == "matches", input);
        if call.parse_body_with(arguments).is_err() {
            self.refused.push(format!("`{name}!` with arguments that are not expressions"));
        }
    }

    fn visit_meta(&mut self, meta: &'a Meta) {
        let name = meta.path().get_ident().map(ToString::to_string).unwrap_or_default();
        match meta {
            _ if !is_among(&name, ATTRIBUTES) => {
                self.refused.push(format!("the attribute `{name}`"))
            }
            Meta::List(list) if name == "derive" && list.tokens.to_string().contains(':') => {
                self.refused.push("`derive` with a path".to_owned());
            }
            Meta::NameValue(pair) => self.visit_expr(&pair.value),
            _ => {}
        }
    }

    fn visit_expr_unsafe(&mut self, _: &'a syn::ExprUnsafe) {
        self.refused.push("`unsafe`".to_owned());
    }

    /// The parser keeps as tokens what it does not understand.
    fn visit_token_stream(&mut self, tokens: &'a TokenStream) {
        self.refused.push(format!("`{tokens}`"));
    }
}
