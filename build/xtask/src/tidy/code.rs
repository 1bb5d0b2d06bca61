//! Rules that need the syntax tree: function length, forbidden calls, unwraps, weak tests.
//!
//! Names are resolved with the file's own `use` lines, so `use std::time::Instant; Instant::now()`
//! is seen as `std::time::Instant::now`. Macro bodies are read as tokens, for paths and method
//! calls.

use std::collections::BTreeMap;

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use syn::spanned::Spanned;
use syn::visit::{self, Visit};

use super::bans::BANS;
use super::crates::folder_of;
use super::cycles::ModuleImports;
use super::skips::{self, KnownNeeds};
use super::{Findings, Rule, field_names, kinds};

/// The maximum number of lines in a function, from `fn` to its closing brace.
const FUNCTION_LINES_MAX: usize = 70;

/// Checks the syntax tree of a Rust file.
pub(super) fn check(
    path: &str,
    text: &str,
    needs: &KnownNeeds,
    imports: &mut ModuleImports,
    findings: &mut Findings,
) {
    let file = match syn::parse_file(text) {
        Ok(file) => file,
        Err(error) => {
            let line = error.span().start().line;
            findings.add(Rule::Unreadable, path, line, format!("does not parse: {error}"));
            return;
        }
    };
    let crate_folder = folder_of(path);
    let in_tests = is_test_file(path) || file.attrs.iter().any(is_test_attribute);
    skips::check(path, &file, in_tests, needs, findings);
    let mut visitor = FileVisitor {
        path,
        crate_folder,
        names: BTreeMap::new(),
        in_tests,
        inline_modules: Vec::new(),
        imports,
        findings,
    };
    let mut names = Names::default();
    names.visit_file(&file);
    visitor.names = names.0;
    visitor.visit_file(&file);
}

fn is_test_file(path: &str) -> bool {
    let mut parts = path.split('/').rev();
    let file = parts.next().unwrap_or_default();
    let folders = ["tests", "examples", "benches"];
    file == "tests.rs" || file.ends_with("_tests.rs") || parts.any(|part| folders.contains(&part))
}

/// The names that a file imports with `use`, mapped to their full paths.
#[derive(Default)]
struct Names(BTreeMap<String, Vec<String>>);

impl Visit<'_> for Names {
    fn visit_item_use(&mut self, item: &syn::ItemUse) {
        for_each_import(&item.tree, &mut Vec::new(), &mut |name, path, _| {
            self.0.insert(name.to_owned(), path.to_vec());
        });
    }
}

/// Calls `leaf` with the name, full path and line of each item that a `use` imports.
fn for_each_import(
    tree: &syn::UseTree,
    before: &mut Vec<String>,
    leaf: &mut dyn FnMut(&str, &[String], usize),
) {
    let mut give = |before: &[String], ident: &syn::Ident, name: &syn::Ident| {
        let mut path = before.to_vec();
        if ident != "self" {
            path.push(ident.to_string());
        }
        let name = if name == "self" { path.last().cloned() } else { Some(name.to_string()) };
        leaf(&name.unwrap_or_default(), &path, ident.span().start().line);
    };
    match tree {
        syn::UseTree::Path(part) => {
            before.push(part.ident.to_string());
            for_each_import(&part.tree, before, leaf);
            before.pop();
        }
        syn::UseTree::Name(part) => give(before, &part.ident, &part.ident),
        syn::UseTree::Rename(part) => give(before, &part.ident, &part.rename),
        syn::UseTree::Glob(part) => leaf("*", before, part.span().start().line),
        syn::UseTree::Group(group) => {
            for tree in &group.items {
                for_each_import(tree, before, leaf);
            }
        }
    }
}

/// Finds `Result<_, String>` anywhere in a type.
#[derive(Default)]
struct StringErrorSearch {
    is_found: bool,
}

impl Visit<'_> for StringErrorSearch {
    fn visit_path_segment(&mut self, segment: &syn::PathSegment) {
        if segment.ident == "Result"
            && let syn::PathArguments::AngleBracketed(generics) = &segment.arguments
            && let Some(syn::GenericArgument::Type(syn::Type::Path(error))) = generics.args.get(1)
        {
            self.is_found |= error.path.is_ident("String");
        }
        visit::visit_path_segment(self, segment);
    }
}

struct FileVisitor<'a> {
    path: &'a str,
    crate_folder: &'a str,
    names: BTreeMap<String, Vec<String>>,
    in_tests: bool,
    /// The inline modules around the current item.
    inline_modules: Vec<String>,
    imports: &'a mut ModuleImports,
    findings: &'a mut Findings,
}

impl FileVisitor<'_> {
    fn add(&mut self, rule: Rule, line: usize, message: impl Into<String>) {
        self.findings.add(rule, self.path, line, message);
    }

    /// Runs `visit` with `in_tests` set if the attributes mark test code.
    fn within(&mut self, attributes: &[syn::Attribute], visit: impl FnOnce(&mut Self)) {
        let outside = self.in_tests;
        self.in_tests = outside || attributes.iter().any(is_test_attribute);
        visit(self);
        self.in_tests = outside;
    }

    /// Resolves a path through the file's imports and checks it against the bans.
    fn check_path(&mut self, segments: &[String], line: usize) {
        self.record_import(segments, line);
        let mut full = segments.to_vec();
        if let Some(meant) = segments.first().and_then(|first| self.names.get(first)) {
            full.splice(0..1, meant.iter().cloned());
        }
        self.check_full_path(&full.join("::"), line);
    }

    fn record_import(&mut self, path: &[String], line: usize) {
        if !self.in_tests {
            self.imports.add(self.path, &self.inline_modules, path, line);
        }
    }

    fn check_error_type(&mut self, visibility: &syn::Visibility, signature: &syn::Signature) {
        let mut search = StringErrorSearch::default();
        search.visit_return_type(&signature.output);
        if search.is_found && matches!(visibility, syn::Visibility::Public(_)) && !self.in_tests {
            let message = format!("`{}` is public: return an error type", signature.ident);
            self.add(Rule::StringError, signature.ident.span().start().line, message);
        }
    }

    fn check_full_path(&mut self, full: &str, line: usize) {
        let below = |ban: &str| {
            // A ban that ends in `::` allows variables with the crate's name.
            full.strip_prefix(ban)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with("::") || ban.ends_with(':'))
        };
        let crate_folder = self.crate_folder;
        for ban in BANS.iter().filter(|ban| ban.crates.contains(&crate_folder)) {
            let free = ban.seams.contains(&self.path) || (self.in_tests && ban.allowed_in_tests);
            if !free && ban.paths.iter().any(|path| below(path)) {
                self.add(ban.rule, line, format!("`{full}`: {}", ban.reason));
            }
        }
        if !self.in_tests && kinds::uses_kinds(self.path, full) {
            self.add(Rule::KindName, line, "pass kinds to the registry; do not import them here");
        }
        if below("bincode") && !is_codec(self.path) {
            self.add(Rule::Codec, line, "bincode is named in the crate's `codec` module alone");
        }
    }

    /// Checks that a string literal does not name a Kubernetes kind outside the allowed files.
    fn check_string(&mut self, text: &str, line: usize) {
        if !self.in_tests && kinds::is_foreign(self.path, text) {
            let message =
                format!("{text:?} may appear only in `resources/`: use the kind's contract");
            self.add(Rule::KindName, line, message);
        }
    }

    /// Checks the key of an index expression or of an accessor, if it is a string literal.
    fn check_key(&mut self, key: &syn::Expr) {
        if let syn::Expr::Lit(syn::ExprLit { lit: syn::Lit::Str(key), .. }) = key
            && !self.in_tests
            && let Some(name) =
                field_names::find_unknown(self.crate_folder, self.path, &key.value())
        {
            let message = format!("no Kubernetes type has a field {name:?}");
            self.add(Rule::FieldName, key.span().start().line, message);
        }
    }

    fn unwrap(&mut self, line: usize) {
        if !self.in_tests {
            self.add(Rule::Unwrap, line, "`unwrap()`: use `expect(\"why it cannot fail\")`");
        }
    }

    fn check_function_length(&mut self, signature: &syn::Signature, block: &syn::Block) {
        let first = signature.fn_token.span().start().line;
        let lines = block.brace_token.span.close().end().line + 1 - first;
        if lines > FUNCTION_LINES_MAX {
            let message =
                format!("`{}` has {lines} lines, limit {FUNCTION_LINES_MAX}", signature.ident);
            self.add(Rule::FunctionLength, first, message);
        }
    }

    /// Checks the paths, string literals and `unwrap` calls in a macro's tokens.
    fn check_tokens(&mut self, tokens: TokenStream) {
        let tokens: Vec<TokenTree> = tokens.into_iter().collect();
        let mut at = 0;
        while let Some(token) = tokens.get(at) {
            at += 1;
            match token {
                TokenTree::Group(group) => {
                    if takes_key(&tokens[..at - 1], group.delimiter())
                        && let Ok(key) = syn::parse2(group.stream())
                    {
                        self.check_key(&key);
                    }
                    self.check_tokens(group.stream());
                }
                TokenTree::Ident(first) => {
                    let line = first.span().start().line;
                    let mut segments = vec![first.to_string()];
                    while let Some(next) = segment_after(&tokens, at) {
                        segments.push(next);
                        at += 3;
                    }
                    self.check_path(&segments, line);
                }
                TokenTree::Punct(dot) if dot.as_char() == '.' => {
                    if let Some(TokenTree::Ident(method)) = tokens.get(at) {
                        if method == "unwrap" {
                            self.unwrap(method.span().start().line);
                        }
                        at += 1;
                    }
                }
                TokenTree::Literal(literal) => {
                    let line = literal.span().start().line;
                    if let syn::Lit::Str(text) = syn::Lit::new(literal.clone()) {
                        self.check_string(&text.value(), line);
                    }
                }
                TokenTree::Punct(_) => {}
            }
        }
    }
}

/// Returns whether the brackets after these tokens are an index or the arguments of an accessor.
fn takes_key(before: &[TokenTree], brackets: Delimiter) -> bool {
    match (before.last(), brackets) {
        (Some(TokenTree::Ident(name)), Delimiter::Bracket) => name != "in",
        (Some(TokenTree::Group(_)), Delimiter::Bracket) => true,
        (Some(TokenTree::Ident(method)), Delimiter::Parenthesis) => {
            field_names::is_accessor(method)
        }
        _ => false,
    }
}

/// Returns the identifier after the `::` at position `at`, if there is one.
fn segment_after(tokens: &[TokenTree], at: usize) -> Option<String> {
    match (tokens.get(at)?, tokens.get(at + 1)?, tokens.get(at + 2)?) {
        (TokenTree::Punct(a), TokenTree::Punct(b), TokenTree::Ident(next))
            if a.as_char() == ':' && b.as_char() == ':' =>
        {
            Some(next.to_string())
        }
        _ => None,
    }
}

fn is_codec(path: &str) -> bool {
    path.ends_with("/codec.rs") || path.contains("/codec/")
}

/// Returns whether an attribute marks test code: `#[cfg(test)]`, `#[test]` or `#[tokio::test]`, but
/// not `#[cfg(not(test))]`.
fn is_test_attribute(attribute: &syn::Attribute) -> bool {
    if attribute.path().segments.last().is_some_and(|last| last.ident == "test") {
        return true;
    }
    let syn::Meta::List(list) = &attribute.meta else { return false };
    let text = list.tokens.to_string();
    let names_test = text.split(|c: char| !c.is_alphanumeric() && c != '_').any(|w| w == "test");
    list.path.is_ident("cfg") && names_test && !text.contains("not")
}

impl<'ast> Visit<'ast> for FileVisitor<'_> {
    fn visit_item_mod(&mut self, item: &'ast syn::ItemMod) {
        self.inline_modules.push(item.ident.to_string());
        self.within(&item.attrs, |visitor| visit::visit_item_mod(visitor, item));
        self.inline_modules.pop();
    }

    fn visit_item_fn(&mut self, item: &'ast syn::ItemFn) {
        self.check_function_length(&item.sig, &item.block);
        self.check_error_type(&item.vis, &item.sig);
        self.within(&item.attrs, |visitor| visit::visit_item_fn(visitor, item));
    }

    fn visit_impl_item_fn(&mut self, item: &'ast syn::ImplItemFn) {
        self.check_function_length(&item.sig, &item.block);
        self.check_error_type(&item.vis, &item.sig);
        self.within(&item.attrs, |visitor| visit::visit_impl_item_fn(visitor, item));
    }

    fn visit_item_impl(&mut self, item: &'ast syn::ItemImpl) {
        self.within(&item.attrs, |visitor| visit::visit_item_impl(visitor, item));
    }

    fn visit_item_use(&mut self, item: &'ast syn::ItemUse) {
        self.within(&item.attrs, |visitor| {
            for_each_import(&item.tree, &mut Vec::new(), &mut |name, path, line| {
                if !visitor.in_tests {
                    visitor.imports.add_alias(visitor.path, &visitor.inline_modules, path, name);
                }
                visitor.record_import(path, line);
                visitor.check_full_path(&path.join("::"), line);
            });
        });
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let segments: Vec<String> = path.segments.iter().map(|s| s.ident.to_string()).collect();
        self.check_path(&segments, path.span().start().line);
        visit::visit_path(self, path);
    }

    fn visit_expr_method_call(&mut self, call: &'ast syn::ExprMethodCall) {
        if call.method == "unwrap" && call.args.is_empty() {
            self.unwrap(call.method.span().start().line);
        }
        if field_names::is_accessor(&call.method) {
            call.args.iter().for_each(|key| self.check_key(key));
        }
        visit::visit_expr_method_call(self, call);
    }

    fn visit_expr_index(&mut self, index: &'ast syn::ExprIndex) {
        self.check_key(&index.index);
        visit::visit_expr_index(self, index);
    }

    fn visit_lit_str(&mut self, text: &'ast syn::LitStr) {
        self.check_string(&text.value(), text.span().start().line);
    }

    fn visit_macro(&mut self, body: &'ast syn::Macro) {
        self.check_tokens(body.tokens.clone());
        visit::visit_macro(self, body);
    }

    fn visit_attribute(&mut self, attribute: &'ast syn::Attribute) {
        if matches!(&attribute.meta, syn::Meta::Path(path) if path.is_ident("should_panic")) {
            let message = "`#[should_panic]` accepts any panic: give it the `expected` message";
            self.add(Rule::WeakTest, attribute.span().start().line, message);
        }
        visit::visit_attribute(self, attribute);
    }
}
