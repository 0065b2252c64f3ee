//! Modules form layers: siblings, and the code of their parent, import each other without cycles. That is checked
//! in every directory of the product and of `jepsen/src/subscriptions`, and for the top-level modules of all other
//! crates.
//!
//! A re-export is not an import. A path that goes through one counts as an import of the module that defines the item.

#![expect(
    clippy::disallowed_types,
    reason = "the tests share the sources, which belong to no node"
)]

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    sync::LazyLock,
};

use syn::visit::{self, Visit};

use super::{assert_none, dependency_rules, product, root, rust_files};

/// Directories whose submodules use items of the parent's own code, which in turn uses them. Only that cycle is
/// allowed there: among themselves, the submodules are checked like all others.
const SHARED_PARENTS: &[&str] = &[
    "holdfast/src/cli",
    "holdfast/src/cli/bench",
    "holdfast/src/cli/cluster",
    "holdfast/src/cli/cluster/init",
    "node/coldstorage/src/backup/restore/replayed",
    "node/membership/src/cluster/roster",
    "node/policy/src/access",
    "node/policy/src/config",
    "node/transfer/src/subscriptions",
    "storage/src/journal",
];

/// The name of a module's own code among its submodules.
const PARENT: &str = "mod.rs";

/// The path of a module or an item, without `crate`.
type ItemPath = Vec<String>;

/// Each module with the modules that it imports.
type Graph = BTreeMap<String, BTreeSet<String>>;

/// The files of a crate, by their paths below `src`.
type Files = BTreeMap<String, Module>;

/// What the code of one file names, except for its tests.
#[derive(Default)]
pub(super) struct Module {
    /// Paths as they are written.
    imports: Vec<ItemPath>,
    /// The path behind each re-exported name.
    exports: BTreeMap<String, ItemPath>,
}

impl Module {
    pub(super) fn parse(source: &str) -> Self {
        let mut module = Self::default();
        module.visit_file(&syn::parse_file(source).expect("valid Rust"));
        module
    }

    /// All that it imports or re-exports.
    pub(super) fn paths(&self) -> impl Iterator<Item = &ItemPath> {
        self.imports.iter().chain(self.exports.values())
    }

    fn add_use(&mut self, tree: &syn::UseTree, mut path: ItemPath, is_export: bool) {
        let (item, name) = match tree {
            syn::UseTree::Path(step) => {
                path.push(step.ident.to_string());
                return self.add_use(&step.tree, path, is_export);
            }
            syn::UseTree::Group(group) => {
                for tree in &group.items {
                    self.add_use(tree, path.clone(), is_export);
                }
                return;
            }
            syn::UseTree::Glob(_) => return self.imports.push(path),
            syn::UseTree::Name(name) => (&name.ident, &name.ident),
            syn::UseTree::Rename(rename) => (&rename.ident, &rename.rename),
        };
        path.push(item.to_string());
        if is_export {
            self.exports.insert(name.to_string(), path);
        } else {
            self.imports.push(path);
        }
    }

    /// Finds the paths in the arguments of a macro, which are not parsed.
    fn add_tokens(&mut self, tokens: proc_macro2::TokenStream) {
        use proc_macro2::TokenTree;
        let mut path = ItemPath::new();
        let mut colons = 0;
        for token in tokens {
            if matches!(&token, TokenTree::Punct(punct) if punct.as_char() == ':') {
                colons += 1;
                continue;
            }
            if std::mem::take(&mut colons) != 2 {
                self.add_path(std::mem::take(&mut path));
            }
            match token {
                TokenTree::Ident(name) => path.push(name.to_string()),
                TokenTree::Group(group) => self.add_tokens(group.stream()),
                TokenTree::Punct(_) | TokenTree::Literal(_) => {}
            }
        }
        self.add_path(path);
    }

    fn add_path(&mut self, path: ItemPath) {
        // A single name is a variable, or was imported by `use`.
        if path.len() > 1 {
            self.imports.push(path);
        }
    }
}

pub(super) fn is_test_only(attributes: &[syn::Attribute]) -> bool {
    let mut lists = attributes
        .iter()
        .filter_map(|attribute| attribute.meta.require_list().ok());
    lists.any(|list| list.path.is_ident("cfg") && list.tokens.to_string() == "test")
}

impl Visit<'_> for Module {
    fn visit_item_use(&mut self, item: &syn::ItemUse) {
        if !is_test_only(&item.attrs) {
            let is_export = !matches!(item.vis, syn::Visibility::Inherited);
            self.add_use(&item.tree, Vec::new(), is_export);
        }
    }

    fn visit_item_mod(&mut self, item: &syn::ItemMod) {
        if !is_test_only(&item.attrs) {
            visit::visit_item_mod(self, item);
        }
    }

    /// `pub(in path)` imports nothing.
    fn visit_visibility(&mut self, _: &syn::Visibility) {}

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.visit_path(&call.path);
        self.add_tokens(call.tokens.clone());
    }

    fn visit_path(&mut self, path: &syn::Path) {
        self.add_path(path.segments.iter().map(|step| step.ident.to_string()).collect());
        visit::visit_path(self, path);
    }
}

/// The modules of a crate that have a file.
struct Crate<'a>(BTreeMap<ItemPath, &'a Module>);

impl<'a> Crate<'a> {
    fn new(files: &'a Files) -> Self {
        let mut modules = BTreeMap::new();
        for (file, module) in files {
            let steps = file.trim_end_matches(".rs").split('/');
            let path: ItemPath = steps.filter(|step| *step != "mod").map(str::to_owned).collect();
            if !["lib", "main", "bin"].contains(&&*path[0]) && !path.iter().any(|step| step == "tests") {
                modules.insert(path, module);
            }
        }
        Self(modules)
    }

    /// The module that defines what `path` names in the module `from`. `None`: it is not in this crate.
    fn resolve(&self, from: &[String], path: &[String]) -> Option<ItemPath> {
        let mut module = from.to_vec();
        for (place, step) in path.iter().enumerate() {
            let child = [&module[..], std::slice::from_ref(step)].concat();
            match step.as_str() {
                "crate" => module.clear(),
                "super" => drop(module.pop()),
                "self" => {}
                _ if self.0.contains_key(&child) => module = child,
                _ => {
                    let export = self.0.get(&module).and_then(|module| module.exports.get(step));
                    return match export.filter(|export| export[0] != *step) {
                        Some(export) => self.resolve(&module, export),
                        None => (place > 0).then_some(module),
                    };
                }
            }
        }
        Some(module)
    }

    /// The imports among the submodules of `parent` and its own code.
    fn graph(&self, parent: &[String]) -> Graph {
        let member = |module: &[String]| {
            let below = module.strip_prefix(parent).filter(|_| !module.is_empty())?;
            Some(below.first().map_or(PARENT, String::as_str).to_owned())
        };
        let mut graph = Graph::new();
        for (path, module) in &self.0 {
            let Some(from) = member(path) else { continue };
            // Passing on an item from elsewhere depends on it; publishing that of a submodule does not.
            let exported = module.exports.values().filter_map(|export| self.resolve(path, export));
            let imported = module.imports.iter().filter_map(|import| self.resolve(path, import));
            let targets = imported.chain(exported.filter(|target| !target.starts_with(path)));
            let others = targets.filter_map(|target| member(&target)).filter(|to| *to != from);
            graph.entry(from.clone()).or_default().extend(others);
        }
        graph
    }
}

/// A cycle in `graph`, if there is one.
fn find_cycle(graph: &Graph) -> Option<String> {
    fn search<'a>(module: &'a str, graph: &'a Graph, path: &mut Vec<&'a str>, done: &mut BTreeSet<&'a str>) -> bool {
        let seen = path.iter().position(|earlier| *earlier == module);
        path.push(module);
        if let Some(begin) = seen {
            path.drain(..begin);
            return true;
        }
        for next in graph.get(module).into_iter().flatten() {
            if !done.contains(next.as_str()) && search(next, graph, path, done) {
                return true;
            }
        }
        path.pop();
        done.insert(module);
        false
    }
    let mut path = Vec::new();
    let mut done = BTreeSet::new();
    let found = graph.keys().any(|module| search(module, graph, &mut path, &mut done));
    found.then(|| path.join(" -> "))
}

fn parse_crate(package: &str) -> Files {
    let source = root().join(package).join("src");
    let parse = |path: std::path::PathBuf| {
        let name = path.strip_prefix(&source).expect("a file of the crate").display();
        let text = fs::read_to_string(&path).expect("a readable file");
        (name.to_string(), Module::parse(&text))
    };
    rust_files(&source).into_iter().map(parse).collect()
}

/// The files of each crate. The tests share them, because parsing takes nearly all of their time.
pub(super) static SOURCES: LazyLock<BTreeMap<&str, Files>> = LazyLock::new(|| {
    let packages = dependency_rules().into_keys();
    packages.map(|package| (package, parse_crate(package))).collect()
});

#[test]
fn modules_import_each_other_without_cycles() {
    let mut broken = Vec::new();
    let mut needless = BTreeSet::from_iter(SHARED_PARENTS.iter().copied());
    for (package, files) in &*SOURCES {
        let modules = Crate::new(files);
        broken.extend(find_cycle(&modules.graph(&[])).map(|cycle| format!("{package}/src: {cycle}")));
        for parent in modules.0.keys() {
            let directory = format!("{package}/src/{}", parent.join("/"));
            if !product().contains(package) && !directory.starts_with("jepsen/src/subscriptions") {
                continue;
            }
            let mut graph = modules.graph(parent);
            if find_cycle(&graph).is_some() && needless.remove(directory.as_str()) {
                graph.remove(PARENT);
            }
            broken.extend(find_cycle(&graph).map(|cycle| format!("{directory}: {cycle}")));
        }
    }
    assert_none(broken, "move what both modules need into the lower one");
    assert!(needless.is_empty(), "remove from SHARED_PARENTS: {needless:?}");
}

/// A cycle among the submodules of `parent`. Takes each file by its path below `src`, with its text.
fn cycle_in(parent: &[String], files: &[(&str, &str)]) -> Option<String> {
    let files = files
        .iter()
        .map(|(name, text)| ((*name).to_owned(), Module::parse(text)));
    find_cycle(&Crate::new(&files.collect()).graph(parent))
}

#[test]
fn cycles_between_top_level_modules_are_found() {
    let cycle = |c| {
        let a = "use crate::{Top, b::{self, One}};";
        cycle_in(&[], &[("a.rs", a), ("b.rs", "fn f() { crate::c::g() }"), ("c.rs", c)])
    };
    assert_eq!(cycle(""), None);
    assert_eq!(cycle("use crate::{a};").as_deref(), Some("a -> b -> c -> a"));
}

#[test]
fn cycles_between_submodules_are_found_in_every_form_of_import() {
    let cycle = |inner| {
        let files = [
            ("top/mod.rs", "pub use high::High as Renamed; use low::Low; struct Own;"),
            ("top/high.rs", "use super::low::Low;"),
            ("top/low/mod.rs", "pub use inner::Low;"),
            ("top/low/inner.rs", inner),
            ("top/low/tests.rs", "use crate::top::high::High;"),
        ];
        cycle_in(&["top".to_owned()], &files)
    };
    for acyclic in [
        "use std::high::High;",
        "/// See [`crate::top::high`].\npub(in crate::top) struct Low;",
        "#[cfg(test)] mod tests { use crate::top::high::High; }",
    ] {
        assert_eq!(cycle(acyclic), None, "{acyclic}");
    }
    for cyclic in [
        "use crate::top::high::High;",
        "use crate::{other::Thing, top::{high::{self}}};",
        "use super::super::high::*;",
        "use crate::top::Renamed;",
        "pub use crate::top::high::High;",
        "fn f() { use crate::top::high::High; }",
        "fn f(_: Vec<crate::top::Renamed>) {}",
        "fn f() { assert!(g(crate::top::high::is_high())); }",
    ] {
        assert_eq!(cycle(cyclic).as_deref(), Some("high -> low -> high"), "{cyclic}");
    }
    assert_eq!(cycle("use crate::top::Own;").as_deref(), Some("low -> mod.rs -> low"));
}
