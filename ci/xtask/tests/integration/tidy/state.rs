//! The state machine owns the state of a replica: nothing else sees its fields, and few places write the index.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use syn::visit::{self, Visit};

use super::layers::is_test_only;
use super::{assert_none, root, rust_files};

const CRATE: &str = "node/raftstore/src";
const STATE_MACHINE: &str = "replication/state_machine/";

/// A plain value that Raft snapshots carry, too. The state hands out only shared references to its own.
const VALUES: &[&str] = &["AppliedPosition"];

/// What may write the index, below `replication/`, and why.
const WRITERS: &[(&str, &str)] = &[
    ("state_machine/changes.rs: commit", "all changes to the rows in use"),
    (
        "state_machine/rows.rs: delete_other_generations",
        "before the state exists",
    ),
    ("state_machine/tier_accounting.rs: load", "before the state exists"),
    ("snapshot/incoming.rs: add_bytes", "a generation that is not in use"),
    ("snapshot/incoming.rs: add_cold", "a generation that is not in use"),
    ("snapshot/incoming.rs: add_found", "a generation that is not in use"),
    ("snapshot/incoming.rs: add_rows", "a generation that is not in use"),
    ("snapshot/incoming.rs: drop", "a generation that is not in use"),
    ("open.rs: recover_logs", "the version of the layout"),
    ("discard.rs: discard_replicas", "the index of a stopped node"),
    ("rebuild/mod.rs: copy", "a new index"),
    ("rebuild/mod.rs: fill", "a new index"),
    ("repair/intact.rs: clear_group", "a new index"),
    ("salvage/mod.rs: forget_position", "an overlay in memory"),
    ("salvage/mod.rs: infer_generation", "an overlay in memory"),
    ("salvage/repair.rs: delete_subscriptions", "an overlay in memory"),
    ("salvage/repair.rs: repair_stream", "an overlay in memory"),
    ("salvage/rewrite.rs: write_to", "a new index"),
    ("monitored_index.rs: write", "passes the call on"),
];

/// What the rules need to know of source files, except for their tests.
#[derive(Default)]
struct Facts {
    file: String,
    function: String,
    /// For each struct of the state machine: the names in the types of its fields, and the fields that others can see.
    structs: BTreeMap<String, (Names, Vec<String>)>,
    /// Functions of the state machine that others can call, and that return a mutable reference.
    lenders: Vec<String>,
    /// Functions that call `write` with a batch, whatever the receiver is named.
    writers: BTreeSet<String>,
}

/// The identifiers in a type, and whether it contains a mutable reference.
#[derive(Default)]
struct Names(Vec<String>, bool);

impl Visit<'_> for Names {
    fn visit_ident(&mut self, name: &syn::Ident) {
        self.0.push(name.to_string());
    }

    fn visit_type_reference(&mut self, reference: &syn::TypeReference) {
        self.1 |= reference.mutability.is_some();
        visit::visit_type_reference(self, reference);
    }
}

impl Facts {
    /// Takes each file by its path below `src`, with its text.
    fn of(files: impl IntoIterator<Item = (String, String)>) -> Self {
        let mut facts = Self::default();
        for (file, source) in files {
            facts.file = file;
            facts.visit_file(&syn::parse_file(&source).expect("valid Rust"));
        }
        facts
    }

    fn of_the_crate() -> Self {
        let folder = root().join(CRATE);
        let files = rust_files(&folder).into_iter().map(|path| {
            let file = path.strip_prefix(&folder).expect("a file of the crate");
            let source = fs::read_to_string(&path).expect("a readable file");
            (file.display().to_string(), source)
        });
        Self::of(files.filter(|(file, _)| !file.contains("tests")))
    }

    /// Whether an item of the present file is in the state machine, and visible outside of it.
    fn is_exposed(&self, visibility: &syn::Visibility) -> bool {
        let Some(file) = self.file.strip_prefix(STATE_MACHINE) else {
            return false;
        };
        match visibility {
            syn::Visibility::Inherited => false,
            syn::Visibility::Restricted(scope) => file == "mod.rs" || !scope.path.is_ident("super"),
            syn::Visibility::Public(_) => true,
        }
    }

    /// The ways to reach into `GroupState`, or into a struct that it contains at any depth.
    fn exposures(mut self) -> Vec<String> {
        assert!(self.structs.contains_key("GroupState"), "GroupState was not found");
        let mut pending = vec!["GroupState".to_owned()];
        let mut found = self.lenders;
        while let Some(name) = pending.pop() {
            if let Some((Names(parts, _), exposed)) = self.structs.remove(&name) {
                pending.extend(parts.into_iter().filter(|part| !VALUES.contains(&part.as_str())));
                found.extend(exposed);
            }
        }
        found
    }

    fn enter(&mut self, visibility: &syn::Visibility, signature: &syn::Signature) {
        let file = self.file.trim_start_matches("replication/");
        self.function = format!("{file}: {}", signature.ident);
        let mut returned = Names::default();
        returned.visit_return_type(&signature.output);
        if returned.1 && self.is_exposed(visibility) {
            self.lenders.push(format!("{} returns `&mut`", self.function));
        }
    }
}

impl Visit<'_> for Facts {
    fn visit_item_mod(&mut self, item: &syn::ItemMod) {
        if !is_test_only(&item.attrs) {
            visit::visit_item_mod(self, item);
        }
    }

    fn visit_item_struct(&mut self, item: &syn::ItemStruct) {
        if !self.file.starts_with(STATE_MACHINE) {
            return;
        }
        let (mut parts, mut exposed) = (Names::default(), Vec::new());
        for (place, field) in item.fields.iter().enumerate() {
            parts.visit_type(&field.ty);
            if self.is_exposed(&field.vis) {
                let name = field.ident.as_ref().map_or(place.to_string(), ToString::to_string);
                exposed.push(format!("{}::{name} is visible outside", item.ident));
            }
        }
        self.structs.insert(item.ident.to_string(), (parts, exposed));
    }

    fn visit_item_fn(&mut self, item: &syn::ItemFn) {
        self.enter(&item.vis, &item.sig);
        visit::visit_item_fn(self, item);
    }

    fn visit_impl_item_fn(&mut self, item: &syn::ImplItemFn) {
        self.enter(&item.vis, &item.sig);
        visit::visit_impl_item_fn(self, item);
    }

    fn visit_expr_method_call(&mut self, call: &syn::ExprMethodCall) {
        // That of a lock has no argument.
        if call.method == "write" && call.args.len() == 1 {
            self.writers.insert(self.function.clone());
        }
        visit::visit_expr_method_call(self, call);
    }
}

#[test]
fn the_state_of_a_replica_is_private_to_the_state_machine() {
    assert_none(
        Facts::of_the_crate().exposures(),
        "add a named operation to replication/state_machine/",
    );
}

#[test]
fn only_the_named_places_write_the_index() {
    let named: BTreeSet<String> = WRITERS.iter().map(|(function, _)| (*function).to_owned()).collect();
    let found = Facts::of_the_crate().writers;
    let unnamed = found.difference(&named).map(|it| format!("{it} writes the index"));
    let obsolete = named.difference(&found).map(|it| format!("{it} is listed in vain"));
    assert_none(
        unnamed.chain(obsolete).collect(),
        "change the rows in use through `Changes::commit`, which does the bookkeeping; list other writers in WRITERS",
    );
}

#[test]
fn exposed_state_and_writers_are_found() {
    let facts = |file: &str, source: &str| {
        let state = "pub(crate) struct GroupState { pub(super) parts: Vec<Part> }";
        let files = [("state.rs", state), (file, source)];
        Facts::of(files.map(|(file, source)| (format!("{STATE_MACHINE}{file}"), source.to_owned())))
    };
    for (file, source, exposures) in [
        ("a.rs", "struct Part { a: u64, pub(super) b: u64 }", 0),
        ("a.rs", "struct Unrelated { pub a: u64 }", 0),
        ("a.rs", "struct Part { pub(crate) a: u64, pub b: u64 }", 2),
        (
            "a.rs",
            "struct Part(Inner); struct Inner(pub(in crate::replication) u64);",
            1,
        ),
        ("mod.rs", "struct Part { pub(super) a: u64 }", 1),
        (
            "a.rs",
            "impl Part { pub(crate) fn a(&mut self) -> Option<&mut u64> {} }",
            1,
        ),
    ] {
        assert_eq!(facts(file, source).exposures().len(), exposures, "{source}");
    }
    let source = "fn a() { lock.write(); } fn b() { spawn(|| rows.write(batch)); }";
    assert_eq!(Vec::from_iter(facts("a.rs", source).writers), ["state_machine/a.rs: b"]);
}
