//! Puts seeded bugs into a copy of the sources, each behind a switch, so that one build has them all.
//!
//! A function that patches change gets one body for each, and runs that of a bug whose name is in the variable `SEEDED_BUGS` (a list
//! with commas). A patch that changes more than bodies is left out: it needs a build of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::path::Path;

use anyhow::{Context, Result};
use syn::visit::Visit;

use crate::bugs::Bug;
use crate::shell::{Shell, root, word};

const SWITCH: &str = r#"
fn is_seeded(bug: &str) -> bool {
    static BUGS: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| std::env::var("SEEDED_BUGS").unwrap_or_default());
    BUGS.split(',').any(|seeded| seeded == bug)
}
"#;

/// The bodies that replace those of one file: by the number of the function, each with the name of its bug.
type Variants<'a> = BTreeMap<usize, Vec<(&'a str, String)>>;

/// A file, the number of a function in it, and its new body.
type Change<'a> = (&'a str, usize, String);

/// The byte ranges of the outermost function bodies in a file, with their braces.
#[derive(Default)]
struct Bodies(Vec<Range<usize>>);

impl Bodies {
    fn of(source: &str) -> Result<Vec<Range<usize>>> {
        let mut bodies = Self::default();
        bodies.visit_file(&syn::parse_file(source)?);
        Ok(bodies.0)
    }

    fn add(&mut self, signature: &syn::Signature, body: &syn::Block) {
        // A constant function cannot test a switch.
        if signature.constness.is_none() {
            self.0.push(body.brace_token.span.join().byte_range());
        }
    }
}

impl Visit<'_> for Bodies {
    fn visit_item_fn(&mut self, function: &syn::ItemFn) {
        self.add(&function.sig, &function.block);
    }

    fn visit_impl_item_fn(&mut self, function: &syn::ImplItemFn) {
        self.add(&function.sig, &function.block);
    }

    fn visit_trait_item_fn(&mut self, function: &syn::TraitItemFn) {
        if let Some(body) = &function.default {
            self.add(&function.sig, body);
        }
    }
}

/// Replaces each body by what `replacement` makes of its number and its text.
fn map_bodies(source: &str, mut replacement: impl FnMut(usize, &str) -> String) -> Result<String> {
    let mut text = String::new();
    let mut end = 0;
    for (number, body) in Bodies::of(source)?.into_iter().enumerate() {
        text += &source[end..body.start];
        end = body.end;
        text += &replacement(number, &source[body]);
    }
    Ok(text + &source[end..])
}

/// The tokens outside of bodies, and the bodies.
fn split(source: &str) -> Result<(String, Vec<String>)> {
    let mut bodies = Vec::new();
    let frame = map_bodies(source, |_, body| {
        bodies.push(body.to_owned());
        "{}".into()
    })?;
    Ok((syn::parse_str::<proc_macro2::TokenStream>(&frame)?.to_string(), bodies))
}

/// The number and new text of each body that differs; `None` if anything else does.
fn changed_bodies(original: &str, patched: &str) -> Result<Option<Vec<(usize, String)>>> {
    let (frame, bodies) = split(original)?;
    let (patched_frame, patched_bodies) = split(patched)?;
    let changed = patched_bodies.into_iter().enumerate();
    Ok((frame == patched_frame).then(|| changed.filter(|(number, body)| *body != bodies[*number]).collect()))
}

fn with_switches(source: &str, variants: &Variants<'_>) -> Result<String> {
    map_bodies(source, |number, body| {
        let Some(bugs) = variants.get(&number) else {
            return body.to_owned();
        };
        let branch = |(bug, body): &(&str, String)| format!("if crate::is_seeded({bug:?}) {body} else ");
        format!("{{ {}{body} }}", bugs.iter().map(branch).collect::<String>())
    })
}

/// The bodies that a bug changes; `None` if it changes anything else.
fn changes_of<'a>(shell: &Shell, bug: &'a Bug) -> Result<Option<Vec<Change<'a>>>> {
    let directory = tempfile::tempdir()?;
    for file in &bug.files {
        let copy = directory.path().join(file);
        fs::create_dir_all(copy.parent().expect("it is in the directory"))?;
        fs::copy(root().join(file), copy)?;
    }
    shell
        .within(directory.path())
        .run(&["git", "apply", word(&bug.patch)?])?;
    let mut changes = Vec::new();
    for file in &bug.files {
        let original = fs::read_to_string(root().join(file))?;
        let patched = fs::read_to_string(directory.path().join(file))?;
        let Some(changed) = changed_bodies(&original, &patched)? else {
            return Ok(None);
        };
        changes.extend(changed.into_iter().map(|(number, body)| (file.as_str(), number, body)));
    }
    Ok(Some(changes))
}

/// Rewrites the files of the copy at `tree`. Returns the names of the bugs that it has.
///
/// # Errors
/// If a patch does not apply, or a file is not valid Rust.
pub fn install(shell: &Shell, tree: &Path, bugs: &[Bug]) -> Result<BTreeSet<String>> {
    let mut files: BTreeMap<&str, Variants<'_>> = BTreeMap::new();
    let mut switched = BTreeSet::new();
    for bug in bugs {
        let changes = changes_of(shell, bug).with_context(|| format!("seeded bug {}", bug.name))?;
        for (file, number, body) in changes.into_iter().flatten() {
            let variants = files.entry(file).or_default();
            variants.entry(number).or_default().push((&bug.name, body));
            switched.insert(bug.name.clone());
        }
    }
    let mut packages = BTreeSet::new();
    for (file, variants) in &files {
        let source = fs::read_to_string(root().join(file))?;
        fs::write(tree.join(file), with_switches(&source, variants)?)?;
        packages.extend(file.split_once("/src/").map(|(package, _)| package));
    }
    for package in packages {
        let library = tree.join(package).join("src/lib.rs");
        let source = fs::read_to_string(&library)?;
        fs::write(library, format!("#![allow(unused)]\n{source}{SWITCH}"))?;
    }
    Ok(switched)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str =
        "// é\nconst N: u8 = 1;\nfn a() -> &'static str { \"\n}\" }\nimpl T { async fn b() { fn inner() {} 2 } }";

    #[test]
    fn a_changed_body_is_put_behind_its_switch() {
        let changed = changed_bodies(SOURCE, &SOURCE.replace('2', "3")).unwrap().unwrap();
        assert_eq!(changed, [(1, "{ fn inner() {} 3 }".to_owned())]);
        let variants = [(1, vec![("three", changed[0].1.clone())])].into();
        let expected = "{ if crate::is_seeded(\"three\") { fn inner() {} 3 } else { fn inner() {} 2 } }";
        let expected = SOURCE.replace("{ fn inner() {} 2 }", expected);
        assert_eq!(with_switches(SOURCE, &variants).unwrap(), expected);
    }

    #[test]
    fn other_changes_need_a_build_of_their_own_but_comments_do_not() {
        assert_eq!(changed_bodies(SOURCE, &SOURCE.replace('1', "0")).unwrap(), None);
        assert_eq!(changed_bodies(SOURCE, &SOURCE.replace("async ", "")).unwrap(), None);
        assert_eq!(changed_bodies(SOURCE, &SOURCE.replace('é', "e")).unwrap(), Some(vec![]));
    }
}
