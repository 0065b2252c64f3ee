//! An import names its crate: no file reaches an item of another crate through the root of its own.

use std::{collections::BTreeSet, fs};

use syn::visit::Visit;

use super::layers::{Module, SOURCES};
use super::{assert_none, root};

/// The names that the root of a crate takes from other crates.
#[derive(Default)]
struct Aliases(BTreeSet<String>);

impl Aliases {
    fn of(root: &str) -> Self {
        let file = syn::parse_file(root).expect("valid Rust");
        let mut own = BTreeSet::from(["crate".to_owned(), "self".to_owned()]);
        own.extend(file.items.iter().filter_map(|item| match item {
            syn::Item::Mod(module) => Some(module.ident.to_string()),
            _ => None,
        }));
        let mut aliases = Self::default();
        for item in &file.items {
            let syn::Item::Use(import) = item else { continue };
            if !matches!(&import.tree, syn::UseTree::Path(path) if own.contains(&path.ident.to_string())) {
                aliases.visit_use_tree(&import.tree);
            }
        }
        aliases
    }

    /// Those that `module` uses. `file` is its path below `src`.
    fn used_by(&self, file: &str, module: &Module) -> BTreeSet<String> {
        let depth = file.trim_end_matches("/mod.rs").split('/').count();
        let in_root = module.paths().filter_map(|path| match path[0].as_str() {
            "crate" => path.get(1),
            _ if path.iter().take_while(|step| *step == "super").count() == depth => path.get(depth),
            _ => None,
        });
        in_root.filter(|name| self.0.contains(*name)).cloned().collect()
    }
}

impl Visit<'_> for Aliases {
    fn visit_use_name(&mut self, name: &syn::UseName) {
        self.0.insert(name.ident.to_string());
    }

    fn visit_use_rename(&mut self, rename: &syn::UseRename) {
        self.0.insert(rename.rename.to_string());
    }
}

#[test]
fn an_import_names_its_crate() {
    let mut broken = Vec::new();
    for (package, files) in &*SOURCES {
        // Beside a library, the modules are those of the library.
        let top = if files.contains_key("lib.rs") {
            "lib.rs"
        } else {
            "main.rs"
        };
        let top = fs::read_to_string(root().join(package).join("src").join(top)).expect("the root of a crate");
        let aliases = Aliases::of(&top);
        for (file, module) in files {
            for name in aliases.used_by(file, module) {
                broken.push(format!(
                    "{package}/src/{file} takes `{name}` from the root of its crate"
                ));
            }
        }
    }
    assert_none(broken, "name the crate that defines it, as in `node_model::stream`");
}

#[test]
fn aliases_are_found_in_every_form_of_import() {
    let aliases = Aliases::of("mod own; pub use own::Own; use lower::{stream, ids as names}; pub use lower::config;");
    let used = |file, source| Vec::from_iter(aliases.used_by(file, &Module::parse(source)));
    assert_eq!(used("own.rs", "use crate::{Own, stream::Name};"), ["stream"]);
    assert_eq!(used("own.rs", "pub use crate::names::Id;"), ["names"]);
    assert_eq!(used("own/mod.rs", "fn f() { g!(super::config::A) }"), ["config"]);
    assert_eq!(used("own/inner.rs", "use super::super::stream;"), ["stream"]);
    assert_eq!(used("own/inner.rs", "use {lower::stream, super::config};"), [""; 0]);
}
