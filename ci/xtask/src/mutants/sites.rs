//! Finds the possible mutants of the sources.
//!
//! Tests, constant contexts, formatting, the arguments of macros (which include logging and assertions) and branches that only log are
//! left out.

use std::collections::BTreeMap;
use std::fs;
use std::ops::{Range, RangeInclusive};

use anyhow::{Context, Result, ensure};
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{BinOp, Expr, Lit, Stmt};

use super::operator::Operator;
use crate::layers::LAYERS;
use crate::shell::{Shell, root};

/// The mutated part of `storage`. The simulator replaces the rest.
const JOURNAL: &str = "storage/src/journal";

/// The directories that are mutated: the sources of all layers of the server, and the journal.
fn directories() -> Vec<String> {
    let layers = LAYERS.iter().chain(&["node"]).map(|layer| format!("{layer}/src"));
    layers.chain([JOURNAL.to_owned()]).collect()
}

/// How many characters of the mutated code a key has at most.
const EXCERPT_MAX: usize = 100;

/// One mutation of one piece of code.
#[derive(Clone, Debug)]
pub(super) struct Mutant {
    /// File, function, operator and code. It has no line number, so it survives changes elsewhere in the file.
    pub(super) key: String,
    pub(super) file: String,
    pub(super) line: usize,
    pub(super) last_line: usize,
    pub(super) function_lines: RangeInclusive<usize>,
    pub(super) operator: Operator,
    /// The bytes that the operator's template replaces.
    pub(super) range: Range<usize>,
    /// The parts of `range` that the template keeps.
    pub(super) operands: Vec<Range<usize>>,
    /// The position among the mutants of the file. A mutant precedes those within its operands.
    pub(super) position: usize,
}

impl Mutant {
    /// The root file of its crate.
    pub(super) fn crate_root(&self) -> String {
        let (package, _) = self.file.split_once("/src/").expect("it is in the sources of a crate");
        format!("{package}/src/lib.rs")
    }
}

/// All mutants of the working copy.
///
/// # Errors
/// If a file cannot be read or parsed.
pub(super) fn all(shell: &Shell) -> Result<Vec<Mutant>> {
    let directories = directories();
    let mut words = vec!["git", "ls-files", "-co", "--exclude-standard"];
    words.extend(directories.iter().map(String::as_str));
    let listed = shell.read(&words)?;
    for directory in &directories {
        ensure!(listed.contains(directory), "{directory} has no files");
    }
    let is_test = |file: &str| {
        file.split('/')
            .any(|part| matches!(part, "tests" | "tests.rs" | "testing.rs"))
    };
    let mut mutants = Vec::new();
    for file in listed.lines() {
        if file.ends_with(".rs") && !is_test(file) && root().join(file).is_file() {
            let source = fs::read_to_string(root().join(file))?;
            mutants.extend(of_file(file, &source).with_context(|| format!("cannot parse {file}"))?);
        }
    }
    Ok(mutants)
}

/// The mutants of one file.
///
/// # Errors
/// If it is not valid Rust.
pub(super) fn of_file(file: &str, source: &str) -> syn::Result<Vec<Mutant>> {
    let mut finder = Finder {
        file,
        source,
        function: None,
        keys: BTreeMap::new(),
        mutants: Vec::new(),
    };
    finder.visit_file(&syn::parse_file(source)?);
    Ok(finder.mutants)
}

struct Finder<'a> {
    file: &'a str,
    source: &'a str,
    /// The name and the lines of the function that is being visited.
    function: Option<(String, RangeInclusive<usize>)>,
    /// How often each key has occurred.
    keys: BTreeMap<String, usize>,
    mutants: Vec<Mutant>,
}

impl Finder<'_> {
    /// Adds a mutant that replaces `code`. Its key quotes `quoted`.
    fn add(&mut self, operator: Operator, code: &impl Spanned, operands: Vec<Range<usize>>, quoted: Range<usize>) {
        let Some((function, function_lines)) = &self.function else {
            return;
        };
        let lines = self.source[quoted]
            .lines()
            .filter(|line| !line.trim_start().starts_with("//"));
        let words: Vec<&str> = lines.flat_map(str::split_whitespace).collect();
        let excerpt: String = words.join(" ").replace(" .", ".").chars().take(EXCERPT_MAX).collect();
        let mut key = format!(
            "{} {function}: {}: {excerpt}",
            self.file,
            operator.name_and_template().0
        );
        let occurrences = self.keys.entry(key.clone()).or_default();
        *occurrences += 1;
        if *occurrences > 1 {
            key += &format!(" #{occurrences}");
        }
        let span = code.span();
        self.mutants.push(Mutant {
            key,
            file: self.file.to_owned(),
            line: span.start().line,
            last_line: span.end().line,
            function_lines: function_lines.clone(),
            operator,
            range: span.byte_range(),
            operands,
            position: self.mutants.len(),
        });
    }

    /// Adds a mutant whose only operand is `code` itself.
    fn wrap(&mut self, operator: Operator, code: &impl Spanned) {
        self.add(operator, code, vec![bytes(code)], bytes(code));
    }

    fn binary(&mut self, operator: Operator, code: &Expr, left: &Expr, right: &Expr) {
        self.add(operator, code, vec![bytes(left), bytes(right)], bytes(code));
    }

    /// Mutates a condition; in a chain with `let`, each of the other parts.
    fn condition(&mut self, condition: &Expr, operators: &[Operator]) {
        match condition {
            Expr::Let(_) => {}
            Expr::Binary(chain) if has_let(condition) => {
                self.condition(&chain.left, operators);
                self.condition(&chain.right, operators);
            }
            _ => {
                // Those are negated wherever they occur.
                let is_equality = matches!(condition, Expr::Binary(it) if matches!(it.op, BinOp::Eq(_) | BinOp::Ne(_)));
                for operator in operators {
                    if !(is_equality && *operator == Operator::Negate) {
                        self.wrap(*operator, condition);
                    }
                }
            }
        }
    }

    fn function(&mut self, attributes: &[syn::Attribute], signature: &syn::Signature, body: &syn::Block) {
        if signature.constness.is_some() || signature.ident == "fmt" || is_for_tests(attributes) {
            return;
        }
        let lines = signature.ident.span().start().line..=body.brace_token.span.close().end().line;
        let outer = self.function.replace((signature.ident.to_string(), lines));
        self.visit_block(body);
        self.function = outer;
    }
}

const BRANCH: [Operator; 3] = [Operator::Negate, Operator::ForceTrue, Operator::ForceFalse];

impl<'ast> Visit<'ast> for Finder<'_> {
    fn visit_item(&mut self, item: &'ast syn::Item) {
        match item {
            syn::Item::Fn(it) => self.function(&it.attrs, &it.sig, &it.block),
            syn::Item::Impl(syn::ItemImpl { attrs, .. })
            | syn::Item::Mod(syn::ItemMod { attrs, .. })
            | syn::Item::Trait(syn::ItemTrait { attrs, .. })
                if !is_for_tests(attrs) =>
            {
                visit::visit_item(self, item)
            }
            _ => {}
        }
    }

    fn visit_impl_item(&mut self, item: &'ast syn::ImplItem) {
        if let syn::ImplItem::Fn(it) = item {
            self.function(&it.attrs, &it.sig, &it.block);
        }
    }

    fn visit_trait_item(&mut self, item: &'ast syn::TraitItem) {
        if let syn::TraitItem::Fn(syn::TraitItemFn {
            attrs,
            sig,
            default: Some(body),
            ..
        }) = item
        {
            self.function(attrs, sig, body);
        }
    }

    fn visit_stmt(&mut self, statement: &'ast Stmt) {
        if matches!(statement, Stmt::Expr(expression, Some(_)) if is_effect(expression)) {
            self.wrap(Operator::DropStatement, statement);
        }
        visit::visit_stmt(self, statement);
    }

    fn visit_arm(&mut self, arm: &'ast syn::Arm) {
        if let syn::Pat::Guard(syn::PatGuard { guard, .. }) = &arm.pat
            && !matches!(&*arm.body, Expr::Macro(body) if is_logging(&body.mac))
        {
            self.condition(guard, &BRANCH);
        }
        visit::visit_arm(self, arm);
    }

    fn visit_expr(&mut self, code: &'ast Expr) {
        match code {
            Expr::Const(_) => return,
            Expr::Repeat(array) => return self.visit_expr(&array.expr),
            Expr::If(branch) if branch.else_branch.is_none() && only_logs(&branch.then_branch) => return,
            Expr::If(branch) => self.condition(&branch.cond, &BRANCH),
            // An endless loop would be a kill that says nothing about the checkers.
            Expr::While(repeat) => self.condition(&repeat.cond, &[Operator::ForceFalse]),
            Expr::Lit(syn::ExprLit { lit: Lit::Bool(_), .. }) => self.wrap(Operator::Negate, code),
            Expr::MethodCall(call) if call.args.len() == 1 && (call.method == "min" || call.method == "max") => {
                let operator = if call.method == "min" {
                    Operator::MinToMax
                } else {
                    Operator::MaxToMin
                };
                self.binary(operator, code, &call.receiver, &call.args[0]);
            }
            Expr::Binary(syn::ExprBinary { left, op, right, .. }) => match op {
                BinOp::And(_) if !has_let(code) => self.binary(Operator::AndToOr, code, left, right),
                BinOp::Or(_) => self.binary(Operator::OrToAnd, code, left, right),
                // A clock has nanoseconds, so it is never equal to a limit.
                BinOp::Lt(_) | BinOp::Le(_) | BinOp::Gt(_) | BinOp::Ge(_) if reads_clock(&self.source[bytes(code)]) => {
                }
                BinOp::Lt(_) => self.binary(Operator::LessToLessOrEqual, code, left, right),
                BinOp::Le(_) => self.binary(Operator::LessOrEqualToLess, code, left, right),
                BinOp::Gt(_) => self.binary(Operator::GreaterToGreaterOrEqual, code, left, right),
                BinOp::Ge(_) => self.binary(Operator::GreaterOrEqualToGreater, code, left, right),
                BinOp::Eq(_) | BinOp::Ne(_) => self.wrap(Operator::Negate, code),
                BinOp::Add(_) | BinOp::Sub(_) if &self.source[bytes(right)] == "1" => {
                    self.add(Operator::OneToZero, right, vec![bytes(right)], bytes(code));
                }
                _ => {}
            },
            _ => {}
        }
        visit::visit_expr(self, code);
    }

    // Expressions in these are constants.
    fn visit_attribute(&mut self, _: &'ast syn::Attribute) {}
    fn visit_generic_argument(&mut self, _: &'ast syn::GenericArgument) {}
    fn visit_pat(&mut self, _: &'ast syn::Pat) {}
    fn visit_type(&mut self, _: &'ast syn::Type) {}
}

fn bytes(code: &impl Spanned) -> Range<usize> {
    code.span().byte_range()
}

fn is_for_tests(attributes: &[syn::Attribute]) -> bool {
    let is_test = |list: &syn::MetaList| list.path.is_ident("cfg") && list.tokens.to_string() == "test";
    attributes
        .iter()
        .any(|attribute| attribute.meta.require_list().is_ok_and(is_test))
}

fn reads_clock(code: &str) -> bool {
    code.contains("Instant::now()") || code.contains(".elapsed()")
}

fn has_let(condition: &Expr) -> bool {
    match condition {
        Expr::Let(_) => true,
        Expr::Binary(chain) => matches!(chain.op, BinOp::And(_)) && (has_let(&chain.left) || has_let(&chain.right)),
        _ => false,
    }
}

fn is_logging(call: &syn::Macro) -> bool {
    call.path.segments.first().is_some_and(|first| first.ident == "tracing")
}

fn only_logs(block: &syn::Block) -> bool {
    let logs = |statement: &Stmt| match statement {
        Stmt::Macro(syn::StmtMacro { mac, .. }) | Stmt::Expr(Expr::Macro(syn::ExprMacro { mac, .. }), _) => {
            is_logging(mac)
        }
        _ => false,
    };
    !block.stmts.is_empty() && block.stmts.iter().all(logs)
}

/// Whether an expression is a call or an assignment.
fn is_effect(expression: &Expr) -> bool {
    match expression {
        Expr::Await(inner) => is_effect(&inner.base),
        Expr::Try(inner) => is_effect(&inner.expr),
        // A guard that may not be dropped makes its future lose `Send`.
        Expr::Call(call) => {
            let is_drop = matches!(&*call.func, Expr::Path(function) if function.path.is_ident("drop"));
            !(is_drop && matches!(call.args.first(), Some(Expr::Path(_))))
        }
        // It only names a row of a decision table.
        Expr::MethodCall(call) if call.method == "record" && call.args.is_empty() => false,
        // As a statement, a binary expression is a compound assignment.
        Expr::MethodCall(_) | Expr::Assign(_) | Expr::Binary(_) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(source: &str) -> Vec<String> {
        let mutants = of_file("a.rs", source).unwrap().into_iter();
        mutants.map(|mutant| mutant.key.replace("a.rs f: ", "")).collect()
    }

    #[test]
    fn each_kind_of_code_has_its_mutants() {
        let table: [(&str, &[&str]); 8] = [
            ("if a {}", &["negate: a", "force true: a", "force false: a"]),
            (
                "if a == b {}",
                &["force true: a == b", "force false: a == b", "negate: a == b"],
            ),
            ("while let Some(x) = a && b {}", &["force false: b"]),
            (
                "match a { true if b => {} }",
                &["negate: b", "force true: b", "force false: b"],
            ),
            ("a < b || c", &["|| to &&: a < b || c", "< to <=: a < b"]),
            (
                "a\n    // why\n    .min(b + 1)",
                &["min to max: a.min(b + 1)", "1 to 0: b + 1"],
            ),
            (
                "a.b().await?; drop(c); d = true;",
                &["drop: a.b().await?;", "drop: d = true;", "negate: true"],
            ),
            ("a(); a();", &["drop: a();", "drop: a(); #2"]),
        ];
        for (body, expected) in table {
            assert_eq!(keys(&format!("// é\nfn f() {{ {body} }}")), expected, "{body}");
        }
    }

    #[test]
    fn tests_constants_logging_and_assertions_are_not_mutated() {
        for source in [
            "#[cfg(test)] mod tests { fn f() { a(); } }",
            "impl T { #[cfg(test)] fn f() { a(); } const A: bool = true; fn fmt() { a(); } }",
            "const fn f() -> bool { a < b }",
            "fn f() { const A: u8 = B + 1; let a: [u8; N + 1] = [0; N + 1]; const { a < b } }",
            "fn f() { DecisionRow::A.record(); }",
            "fn f() { match a { A if b => tracing::trace!(\"a\"), _ => {} } }",
            "fn f() -> bool { a.elapsed() >= b }",
            "fn f() { assert!(a < b); if a < b { tracing::warn!(\"a\"); } }",
        ] {
            assert_eq!(keys(source), [""; 0], "{source}");
        }
    }
}
