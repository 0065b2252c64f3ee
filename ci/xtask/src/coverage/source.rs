//! Finds the functions of a crate.

use std::fmt;
use std::fs;
use std::ops::RangeInclusive;

use anyhow::{Context, Result};
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Attribute, Block, Signature};

use crate::shell::root;

/// A function with a body.
#[derive(Debug)]
pub(super) struct Function {
    pub(super) file: String,
    /// Its path in the file, such as `Stream::append` or `<Offset as Display>::fmt`.
    pub(super) name: String,
    pub(super) lines: RangeInclusive<usize>,
}

/// The form in which functions are listed. It has no line, so that edits elsewhere in the file do not change it.
impl fmt::Display for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.file, self.name)
    }
}

/// The code of some crates, without their tests.
#[derive(Default)]
pub(super) struct Source {
    /// A nested function follows the one that contains it.
    pub(super) functions: Vec<Function>,
}

impl Source {
    /// Reads the libraries in these directories.
    pub(super) fn of_crates(directories: &[&str]) -> Result<Self> {
        let mut source = Self::default();
        for directory in directories {
            source.add_module(&format!("{directory}/src/lib.rs"), &format!("{directory}/src"))?;
        }
        Ok(source)
    }

    /// Follows the declarations of modules, because only they show which files are tests.
    fn add_module(&mut self, file: &str, directory: &str) -> Result<()> {
        let text = fs::read_to_string(root().join(file)).with_context(|| format!("cannot read {file}"))?;
        for module in self.add_file(file, &text)? {
            let directory = format!("{directory}/{module}");
            let mut file = format!("{directory}.rs");
            if !root().join(&file).exists() {
                file = format!("{directory}/mod.rs");
            }
            self.add_module(&file, &directory)?;
        }
        Ok(())
    }

    /// Returns the modules that the file declares, as paths relative to its own module.
    pub(super) fn add_file(&mut self, file: &str, text: &str) -> Result<Vec<String>> {
        let mut finder = Finder {
            file,
            text,
            source: self,
            path: Vec::new(),
            modules: Vec::new(),
        };
        finder.visit_file(&syn::parse_file(text).with_context(|| format!("cannot parse {file}"))?);
        Ok(finder.modules)
    }

    /// The position in `functions` of the innermost function with this line.
    pub(super) fn function_at(&self, file: &str, line: usize) -> Option<usize> {
        let mut functions = self.functions.iter();
        functions.rposition(|function| function.lines.contains(&line) && function.file == file)
    }
}

struct Finder<'a> {
    file: &'a str,
    text: &'a str,
    source: &'a mut Source,
    /// The modules, types, traits and functions around the current item.
    path: Vec<String>,
    modules: Vec<String>,
}

impl Finder<'_> {
    /// Visits the contents of an item, unless it is only compiled for tests.
    fn enter(&mut self, name: String, attributes: &[Attribute], visit: impl FnOnce(&mut Self)) {
        let mut lists = attributes.iter().filter_map(|entry| entry.meta.require_list().ok());
        if lists.any(|list| list.path.is_ident("cfg") && list.tokens.to_string() == "test") {
            return;
        }
        self.path.push(name);
        visit(self);
        self.path.pop();
    }

    fn function(&mut self, attributes: &[Attribute], signature: &Signature, body: &Block) {
        self.enter(signature.ident.to_string(), attributes, |finder| {
            finder.source.functions.push(Function {
                file: finder.file.to_owned(),
                name: finder.path.join("::"),
                lines: signature.ident.span().start().line..=body.brace_token.span.close().end().line,
            });
            finder.visit_block(body);
        });
    }

    /// The text of a type or a trait, on one line.
    fn text_of(&self, node: &impl Spanned) -> String {
        let words: Vec<&str> = self.text[node.span().byte_range()].split_whitespace().collect();
        words.join(" ")
    }
}

impl<'ast> Visit<'ast> for Finder<'_> {
    fn visit_item_mod(&mut self, item: &'ast syn::ItemMod) {
        self.enter(item.ident.to_string(), &item.attrs, |finder| match item.content {
            Some(_) => visit::visit_item_mod(finder, item),
            None => finder.modules.push(finder.path.join("/")),
        });
    }

    fn visit_item_impl(&mut self, item: &'ast syn::ItemImpl) {
        let mut name = self.text_of(&item.self_ty);
        if let Some((path, _)) = &item.trait_ {
            name = format!("<{name} as {}>", self.text_of(&path.segments.last()));
        }
        self.enter(name, &item.attrs, |finder| visit::visit_item_impl(finder, item));
    }

    fn visit_item_trait(&mut self, item: &'ast syn::ItemTrait) {
        let name = item.ident.to_string();
        self.enter(name, &item.attrs, |finder| visit::visit_item_trait(finder, item));
    }

    fn visit_item_fn(&mut self, item: &'ast syn::ItemFn) {
        self.function(&item.attrs, &item.sig, &item.block);
    }

    fn visit_impl_item_fn(&mut self, item: &'ast syn::ImplItemFn) {
        self.function(&item.attrs, &item.sig, &item.block);
    }

    fn visit_trait_item_fn(&mut self, item: &'ast syn::TraitItemFn) {
        if let Some(body) = &item.default {
            self.function(&item.attrs, &item.sig, body);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> (Source, Vec<String>) {
        let mut source = Source::default();
        let modules = source.add_file("a.rs", text).unwrap();
        (source, modules)
    }

    fn names(source: &Source) -> Vec<&str> {
        source.functions.iter().map(|function| &*function.name).collect()
    }

    #[test]
    fn functions_with_the_same_name_are_told_apart() {
        let text = "fn from() {}
            impl A { fn from() {} }
            impl convert::From<B> for A { fn from() {} }
            impl From<C> for A { fn from() {} }
            trait D { fn from() {} fn required(); }
            mod e { fn from() {} }";
        let expected = [
            "from",
            "A::from",
            "<A as From<B>>::from",
            "<A as From<C>>::from",
            "D::from",
            "e::from",
        ];
        assert_eq!(names(&parse(text).0), expected);
    }

    #[test]
    fn tests_are_left_out() {
        let text = "mod a; mod b { mod c; } #[cfg(test)] mod tests;
            #[cfg(test)] mod helpers { fn f() {} }
            impl A { #[cfg(test)] fn f() {} fn g() {} }";
        let (source, modules) = parse(text);
        assert_eq!(modules, ["a", "b/c"]);
        assert_eq!(names(&source), ["A::g"]);
    }

    #[test]
    fn a_line_belongs_to_the_innermost_function() {
        let (source, _) = parse("struct A;\nfn outer() {\n fn inner() {}\n || 1\n}");
        assert_eq!(names(&source), ["outer", "outer::inner"]);
        let functions = [1, 2, 3, 4].map(|line| source.function_at("a.rs", line));
        assert_eq!(functions, [None, Some(0), Some(1), Some(0)]);
        assert_eq!(source.function_at("b.rs", 2), None);
    }
}
