//! Finds import cycles between sibling modules.
//!
//! A path that begins with `crate` or `super` makes one module depend on another. The dependency
//! counts where the two paths part: if `a::x` names `b::y`, then `a` depends on `b`. A module and
//! its own children may use each other. Tests do not count.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{TokenStream, TokenTree};
use syn::UseTree;
use syn::visit::{self, Visit};

/// The directory of a crate, followed by the names of a module or an item in it.
type ModulePath = Vec<String>;

/// The dependencies between sibling modules.
#[derive(Default)]
pub(crate) struct Imports {
    /// For each module, the siblings that it uses, each with a file that does so.
    edges: BTreeMap<ModulePath, BTreeMap<ModulePath, String>>,
}

impl Imports {
    /// Adds the dependencies of a file, given by its path in the repository.
    ///
    /// # Errors
    /// If the text is not valid Rust.
    pub(crate) fn add(&mut self, file: &str, text: &str) -> syn::Result<()> {
        if let Some(module) = module_of(file) {
            Visitor { imports: self, file, module }.visit_file(&syn::parse_file(text)?);
        }
        Ok(())
    }

    /// Describes each dependency that is part of a cycle.
    pub(crate) fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for (module, siblings) in &self.edges {
            for (sibling, file) in siblings {
                if self.reaches(sibling, module) {
                    let module = module[1..].join("::");
                    let sibling = sibling[1..].join("::");
                    problems.push(format!(
                        "{file}: import cycle: `{module}` uses `{sibling}`, which depends on it"
                    ));
                }
            }
        }
        problems
    }

    fn reaches(&self, from: &ModulePath, to: &ModulePath) -> bool {
        let mut seen = BTreeSet::new();
        let mut pending = vec![from];
        while let Some(module) = pending.pop() {
            if seen.insert(module)
                && let Some(siblings) = self.edges.get(module)
            {
                pending.extend(siblings.keys());
            }
        }
        seen.contains(to)
    }
}

/// The module in a file. `None` for tests, and for the root of a crate, which has no siblings.
fn module_of(file: &str) -> Option<ModulePath> {
    let (package, path) = file.strip_suffix(".rs")?.split_once("/src/")?;
    if matches!(path, "lib" | "main") || path.split('/').any(|name| name == "tests") {
        return None;
    }

    let mut module = vec![package.to_owned()];
    module.extend(path.split('/').map(str::to_owned));
    Some(module)
}

/// Records the paths in a file.
struct Visitor<'a> {
    imports: &'a mut Imports,
    file: &'a str,
    /// The module that is being visited, which may be an inline one.
    module: ModulePath,
}

impl Visitor<'_> {
    fn record(&mut self, path: &[String]) {
        // A path without `crate` or `super` ends up below this module, and so adds nothing.
        let mut target = self.module.clone();
        for name in path {
            match name.as_str() {
                "crate" => target.truncate(1),
                "super" => drop(target.pop()),
                _ => target.push(name.clone()),
            }
        }

        // The sibling may be a type or a function. These have no edges, so they close no cycle.
        if let Some(fork) = self.module.iter().zip(&target).position(|(own, other)| own != other) {
            let siblings = self.imports.edges.entry(self.module[..=fork].to_vec()).or_default();
            siblings.entry(target[..=fork].to_vec()).or_insert_with(|| self.file.to_owned());
        }
    }

    fn import(&mut self, prefix: &[String], tree: &UseTree) {
        let extended = |name: &syn::Ident| [prefix, &[name.to_string()]].concat();
        match tree {
            UseTree::Path(path) => self.import(&extended(&path.ident), &path.tree),
            UseTree::Name(name) => self.record(&extended(&name.ident)),
            UseTree::Rename(rename) => self.record(&extended(&rename.ident)),
            UseTree::Glob(_) => self.record(prefix),
            UseTree::Group(group) => {
                for tree in &group.items {
                    self.import(prefix, tree);
                }
            }
        }
    }
}

impl Visit<'_> for Visitor<'_> {
    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        if !module.attrs.iter().any(is_cfg_test) {
            self.module.push(module.ident.to_string());
            visit::visit_item_mod(self, module);
            self.module.pop();
        }
    }

    fn visit_use_tree(&mut self, tree: &UseTree) {
        self.import(&[], tree);
    }

    fn visit_path(&mut self, path: &syn::Path) {
        let names: Vec<_> = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        self.record(&names);
        visit::visit_path(self, path);
    }

    /// Finds the paths in the arguments of a macro, which the parser leaves as tokens.
    fn visit_token_stream(&mut self, tokens: &TokenStream) {
        let mut path = Vec::new();
        let mut colons = 0;
        for token in tokens.clone() {
            match token {
                TokenTree::Ident(name) => {
                    if colons != 2 {
                        path.clear();
                    }
                    path.push(name.to_string());
                    self.record(&path);
                    colons = 0;
                }
                TokenTree::Punct(sign) if sign.as_char() == ':' => colons += 1,
                TokenTree::Group(group) => self.visit_token_stream(&group.stream()),
                _ => path.clear(),
            }
        }
    }
}

fn is_cfg_test(attribute: &syn::Attribute) -> bool {
    attribute.path().is_ident("cfg")
        && attribute.parse_args::<syn::Ident>().is_ok_and(|condition| condition == "test")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The problems of a crate in which `a` uses `b`, and `b` uses `c`, with one more file.
    fn problems(file: &str, text: &str) -> Vec<String> {
        let mut imports = Imports::default();
        imports.add("kv/src/a.rs", "use crate::{a::x::X, b::B};").unwrap();
        imports.add("kv/src/b.rs", "use super::c;").unwrap();
        imports.add(file, text).unwrap();
        imports.problems()
    }

    #[test]
    fn every_way_to_name_a_sibling_closes_a_cycle() {
        for text in [
            "use crate::{a::{self, A}, Error};",
            "use crate::a as other;",
            "use super::super::a::*;",
            "fn f(_: Vec<crate::a::x::X>) {}",
            "fn f() { assert!(g(S { field: crate::a::A })) }",
            "mod inner { use super::super::super::a; }",
        ] {
            let found = problems("kv/src/c/y.rs", text);
            assert_eq!(found.len(), 3, "{text}");
            assert_eq!(found[2], "kv/src/c/y.rs: import cycle: `c` uses `a`, which depends on it");
        }
    }

    #[test]
    fn children_tests_comments_and_other_crates_close_no_cycle() {
        for (file, text) in [
            ("kv/src/a/x.rs", "use super::A;"),
            ("kv/src/c.rs", "#[cfg(test)] mod tests { use crate::a; }"),
            ("kv/src/c/tests.rs", "use crate::a;"),
            ("kv/src/c.rs", "/// See [`crate::a`].\nstruct C(a::A);"),
            ("kv/core/src/c.rs", "use crate::a;"),
        ] {
            assert!(problems(file, text).is_empty(), "{file}: {text}");
        }
    }
}
