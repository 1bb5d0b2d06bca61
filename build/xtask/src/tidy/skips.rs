//! Enforces the single way to skip a test: `#[ignore = "needs etcd, root"]`.
//!
//! A test that returns early counts as passed, and libtest hides what a passing test prints.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use syn::spanned::Spanned;
use syn::visit::{self, Visit};

use super::{Findings, Rule};
use crate::machine::FEATURES;

const FETCH: &str = "build/fetch.sh";
const ADVICE: &str = "mark the test `#[ignore = \"needs …\"]`, and let it fail without that";

/// The names that a test may need: the rows of the fetch table and the features of a machine.
pub(super) struct KnownNeeds(BTreeSet<String>);

impl KnownNeeds {
    /// Reads the fetch table of the tree at `root`, if the tree has one.
    pub(super) fn read(root: &Path) -> Result<Self> {
        let mut names: BTreeSet<_> = FEATURES.iter().map(|it| it.name.to_owned()).collect();
        if root.join(FETCH).is_file() {
            let output = Command::new("bash").args([FETCH, "--list"]).current_dir(root).output();
            let output = output.with_context(|| format!("running {FETCH}"))?;
            let errors = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success(), "`{FETCH} --list` failed: {errors}");
            let rows = String::from_utf8_lossy(&output.stdout);
            names.extend(rows.lines().filter_map(|row| Some(row.split_once('\t')?.0.to_owned())));
        }
        Ok(Self(names))
    }

    fn accepts_reason(&self, attribute: &syn::Attribute) -> bool {
        let syn::Meta::NameValue(pair) = &attribute.meta else { return false };
        let syn::Expr::Lit(syn::ExprLit { lit: syn::Lit::Str(reason), .. }) = &pair.value else {
            return false;
        };
        let reason = reason.value();
        let names = reason.strip_prefix("needs ");
        names.is_some_and(|names| names.split(", ").all(|name| self.0.contains(name)))
    }
}

/// Checks the tests of one file. `is_test_file` is true if all of its code belongs to tests.
pub(super) fn check(
    path: &str,
    file: &syn::File,
    is_test_file: bool,
    needs: &KnownNeeds,
    findings: &mut Findings,
) {
    SkipVisitor { path, needs, findings, in_test_code: is_test_file, return_ends_test: false }
        .visit_file(file);
}

struct SkipVisitor<'a> {
    path: &'a str,
    needs: &'a KnownNeeds,
    findings: &'a mut Findings,
    in_test_code: bool,
    /// Whether a `return` here would end a test. False in a closure, an async block or a function
    /// that is not a test.
    return_ends_test: bool,
}

impl SkipVisitor<'_> {
    fn reject(&mut self, node: &impl Spanned, message: String) {
        self.findings.add(Rule::Skip, self.path, node.span().start().line, message);
    }

    fn enter_body(&mut self, is_test: bool, visit: impl FnOnce(&mut Self)) {
        let outside = (self.in_test_code, self.return_ends_test);
        (self.in_test_code, self.return_ends_test) = (outside.0 || is_test, is_test);
        visit(self);
        (self.in_test_code, self.return_ends_test) = outside;
    }
}

fn ends_with(path: &syn::Path, names: &[&str]) -> bool {
    path.segments.last().is_some_and(|last| names.iter().any(|name| last.ident == name))
}

fn is_ok(value: &syn::Expr) -> bool {
    let syn::Expr::Call(call) = value else { return false };
    matches!(&*call.func, syn::Expr::Path(function) if ends_with(&function.path, &["Ok"]))
}

impl<'ast> Visit<'ast> for SkipVisitor<'_> {
    fn visit_item_fn(&mut self, item: &'ast syn::ItemFn) {
        let is_test = item.attrs.iter().any(|attribute| ends_with(attribute.path(), &["test"]));
        self.enter_body(is_test, |visitor| visit::visit_item_fn(visitor, item));
    }

    fn visit_impl_item_fn(&mut self, item: &'ast syn::ImplItemFn) {
        self.enter_body(false, |visitor| visit::visit_impl_item_fn(visitor, item));
    }

    fn visit_expr_closure(&mut self, closure: &'ast syn::ExprClosure) {
        self.enter_body(false, |visitor| visit::visit_expr_closure(visitor, closure));
    }

    fn visit_expr_async(&mut self, block: &'ast syn::ExprAsync) {
        self.enter_body(false, |visitor| visit::visit_expr_async(visitor, block));
    }

    fn visit_expr_return(&mut self, node: &'ast syn::ExprReturn) {
        if self.return_ends_test && node.expr.as_deref().is_none_or(is_ok) {
            self.reject(node, format!("a test that returns early counts as passed: {ADVICE}"));
        }
        visit::visit_expr_return(self, node);
    }

    fn visit_macro(&mut self, call: &'ast syn::Macro) {
        let prints = ends_with(&call.path, &["print", "println", "eprint", "eprintln"]);
        if self.in_test_code && prints && call.tokens.to_string().contains("NOT RUN") {
            self.reject(call, format!("libtest hides the output of a passing test: {ADVICE}"));
        }
    }

    fn visit_attribute(&mut self, attribute: &'ast syn::Attribute) {
        if attribute.path().is_ident("ignore") && !self.needs.accepts_reason(attribute) {
            let names = Vec::from_iter(self.needs.0.iter().map(String::as_str)).join(", ");
            let message = format!("write `#[ignore = \"needs A, B\"]` with names from: {names}");
            self.reject(attribute, message);
        }
    }
}
