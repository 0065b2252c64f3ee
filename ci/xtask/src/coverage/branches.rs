//! Finds the error branches of a source file: the expressions that construct an `Err`.

use anyhow::{Context, Result};
use syn::Expr;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};

/// One error branch.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Branch {
    pub(super) file: String,
    pub(super) line: usize,
    pub(super) function: String,
    /// The path with which the error's expression begins, such as `ReadError::NotFound`.
    pub(super) error: String,
}

impl Branch {
    /// The branches of a file, in their order.
    pub(super) fn all_of(file: &str, source: &str) -> Result<Vec<Self>> {
        let mut finder = Finder {
            file,
            source,
            function: String::new(),
            branches: Vec::new(),
        };
        finder.visit_file(&syn::parse_file(source).with_context(|| format!("cannot parse {file}"))?);
        Ok(finder.branches)
    }
}

struct Finder<'a> {
    file: &'a str,
    source: &'a str,
    function: String,
    branches: Vec<Branch>,
}

impl<'ast> Visit<'ast> for Finder<'_> {
    fn visit_signature(&mut self, signature: &'ast syn::Signature) {
        self.function = signature.ident.to_string();
    }

    fn visit_expr_call(&mut self, call: &'ast syn::ExprCall) {
        if matches!(&*call.func, Expr::Path(callee) if callee.path.is_ident("Err"))
            && let Some(error) = call.args.first()
        {
            let is_in_path = |character: &char| character.is_alphanumeric() || "_:".contains(*character);
            let text = &self.source[error.span().byte_range()];
            let path: String = text.chars().take_while(is_in_path).collect();
            self.branches.push(Branch {
                file: self.file.to_owned(),
                line: call.span().start().line,
                function: self.function.clone(),
                error: if path.is_empty() { "…".into() } else { path },
            });
        }
        visit::visit_expr_call(self, call);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constructed_errors_are_branches_and_patterns_are_not() {
        let source = "fn read() {
            match row {
                Err(Broken) => Ok(()),
                Ok(None) => Err(ReadError::NotFound { name }),
            }
        }";
        let branch = Branch {
            file: "a.rs".into(),
            line: 4,
            function: "read".into(),
            error: "ReadError::NotFound".into(),
        };
        assert_eq!(Branch::all_of("a.rs", source).unwrap(), [branch]);
    }
}
