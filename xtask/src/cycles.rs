//! Finds import cycles between sibling modules.
//!
//! A path that begins with `crate` or `super` makes one module depend on another. The dependency
//! counts where the two paths part: if `a::x` names `b::y`, then `a` depends on `b`. A module and
//! its own children may use each other. Tests do not count.
//!
//! A name belongs to the module that defines it. If the parent has `pub use b::B`, then `super::B`
//! in `a` is a dependency on `b`.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{TokenStream, TokenTree};
use syn::visit::{self, Visit};
use syn::{Item, UseTree};

/// The directory of a crate, followed by the names of a module or an item in it.
type ModulePath = Vec<String>;

/// For each module, the siblings that it uses, each with one reference that does so.
type Graph<'a> = BTreeMap<ModulePath, BTreeMap<ModulePath, &'a Reference>>;

/// A path in the code.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Reference {
    file: String,
    module: ModulePath,
    target: ModulePath,
}

/// What the modules define, import and use.
#[derive(Default)]
pub(crate) struct Imports {
    references: BTreeSet<Reference>,
    /// The modules and their items.
    definitions: BTreeSet<ModulePath>,
    /// The names that a `use` adds to a module, each with the path that it stands for.
    aliases: BTreeMap<ModulePath, ModulePath>,
    /// For each module, the modules from which it imports `*`.
    globs: BTreeMap<ModulePath, Vec<ModulePath>>,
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
        let graph = self.graph();

        let mut problems = Vec::new();
        for (module, siblings) in &graph {
            for (sibling, Reference { file, target, .. }) in siblings {
                if reaches(&graph, sibling, module) {
                    let [module, sibling, target] =
                        [module, sibling, target].map(|path| path[1..].join("::"));
                    problems.push(format!(
                        "{file}: import cycle: `{module}` uses `{sibling}`, which depends on it \
                         (see `{target}`)"
                    ));
                }
            }
        }
        problems
    }

    fn graph(&self) -> Graph<'_> {
        let mut graph = Graph::new();
        for reference in &self.references {
            let module = &reference.module;

            // A sibling that only passes a name on is a dependency, too.
            for target in self.spellings(&reference.target) {
                // The sibling may be a type or a function. These have no edges, and close no cycle.
                if let Some(fork) = module.iter().zip(&target).position(|(own, other)| own != other)
                {
                    let siblings = graph.entry(module[..=fork].to_vec()).or_default();
                    siblings.entry(target[..=fork].to_vec()).or_insert(reference);
                }
            }
        }
        graph
    }

    /// A path as it is written, and after each `use` on the way to its definition.
    fn spellings(&self, path: &ModulePath) -> Vec<ModulePath> {
        let mut spellings = vec![path.clone()];
        let mut path = path.clone();
        let mut followed = BTreeSet::new();

        // Each name is followed once: `use anyhow::anyhow` seems to lead to itself.
        while let Some((length, source)) = (2..=path.len())
            .filter(|length| !followed.contains(&path[..*length]))
            .find_map(|length| Some((length, self.source_of(&path[..length])?)))
        {
            followed.insert(path[..length].to_vec());
            path.splice(..length, source);
            spellings.push(path.clone());
        }
        spellings
    }

    /// The path from which a module imports a name, unless it defines that name itself.
    fn source_of(&self, path: &[String]) -> Option<ModulePath> {
        if self.definitions.contains(path) {
            return None;
        }
        if let Some(source) = self.aliases.get(path) {
            return Some(source.clone());
        }

        let (module, name) = path.split_at(path.len() - 1);
        let mut sources = self.globs.get(module)?.iter().map(|glob| [glob, name].concat());
        sources
            .find(|source| self.definitions.contains(source) || self.aliases.contains_key(source))
    }
}

fn reaches(graph: &Graph<'_>, from: &ModulePath, to: &ModulePath) -> bool {
    let mut seen = BTreeSet::new();
    let mut pending = vec![from];
    while let Some(module) = pending.pop() {
        if seen.insert(module)
            && let Some(siblings) = graph.get(module)
        {
            pending.extend(siblings.keys());
        }
    }
    seen.contains(to)
}

/// The module in a file. `None` for tests.
fn module_of(file: &str) -> Option<ModulePath> {
    let (package, path) = file.strip_suffix(".rs")?.split_once("/src/")?;
    if path.split('/').any(|name| name == "tests") {
        return None;
    }

    let mut module = vec![package.to_owned()];
    if !matches!(path, "lib" | "main") {
        module.extend(path.split('/').map(str::to_owned));
    }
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
    /// A path of another crate ends up below this module, where it adds no dependency.
    fn absolute(&self, path: &[String]) -> ModulePath {
        let mut target = self.module.clone();
        for name in path {
            match name.as_str() {
                "crate" => target.truncate(1),
                "super" => drop(target.pop()),
                "self" => {}
                _ => target.push(name.clone()),
            }
        }
        target
    }

    fn record(&mut self, path: &[String]) {
        let target = self.absolute(path);
        let reference =
            Reference { file: self.file.to_owned(), module: self.module.clone(), target };
        self.imports.references.insert(reference);
    }

    /// Records a `use` of a path, under its last name unless it is renamed.
    fn alias(&mut self, path: &[String], rename: Option<String>) {
        self.record(path);

        let source = self.absolute(path);
        if let Some(name) = rename.or_else(|| source.last().cloned()) {
            self.imports.aliases.insert(self.absolute(&[name]), source);
        }
    }

    fn import(&mut self, prefix: &[String], tree: &UseTree) {
        let extended = |name: &syn::Ident| [prefix, &[name.to_string()]].concat();
        match tree {
            UseTree::Path(path) => self.import(&extended(&path.ident), &path.tree),
            UseTree::Name(name) => self.alias(&extended(&name.ident), None),
            UseTree::Rename(rename) => {
                self.alias(&extended(&rename.ident), Some(rename.rename.to_string()));
            }
            UseTree::Glob(_) => {
                self.record(prefix);
                let source = self.absolute(prefix);
                self.imports.globs.entry(self.module.clone()).or_default().push(source);
            }
            UseTree::Group(group) => {
                for tree in &group.items {
                    self.import(prefix, tree);
                }
            }
        }
    }
}

impl Visit<'_> for Visitor<'_> {
    fn visit_item(&mut self, item: &Item) {
        if let Some(name) = name_of(item) {
            self.imports.definitions.insert(self.absolute(&[name.to_string()]));
        }
        visit::visit_item(self, item);
    }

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

/// The name that an item defines.
fn name_of(item: &Item) -> Option<&syn::Ident> {
    match item {
        Item::Const(item) => Some(&item.ident),
        Item::Enum(item) => Some(&item.ident),
        Item::Fn(item) => Some(&item.sig.ident),
        Item::Mod(item) => Some(&item.ident),
        Item::Static(item) => Some(&item.ident),
        Item::Struct(item) => Some(&item.ident),
        Item::Trait(item) => Some(&item.ident),
        Item::Type(item) => Some(&item.ident),
        _ => None,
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
            assert!(found[2].starts_with("kv/src/c/y.rs: import cycle: `c` uses `a`"));
        }
    }

    #[test]
    fn import_of_the_parent_hides_no_cycle() {
        for (parent, problems) in [
            ("pub use self::a::A;", 2),
            ("use a::Other as A;", 2),
            ("pub use a::*;", 2),
            ("use a::{self as first}; pub use first::A;", 2),
            ("pub use a::*; struct A;", 0),
            ("pub use library::A; use library::library;", 0),
        ] {
            for (file, dir) in [("kv/src/lib.rs", "kv/src"), ("kv/src/p.rs", "kv/src/p")] {
                let mut imports = Imports::default();
                imports.add(file, parent).unwrap();
                imports.add(&format!("{dir}/a.rs"), "pub struct A(super::b::B);").unwrap();
                imports.add(&format!("{dir}/b.rs"), "use super::A;").unwrap();
                assert_eq!(imports.problems().len(), problems, "{file}: {parent}");
            }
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
