//! Rejects a type name that many files define, because searching for it would find unrelated types.
//!
//! Structs, enums, traits and aliases count, including in tests. Associated types do not count,
//! because their trait chooses the name.

use std::collections::{BTreeMap, BTreeSet};

use syn::visit::{self, Visit};

use super::{Findings, Rule};

/// How many files may define a type of the same name.
const DEFINING_FILES_MAX: usize = 3;

/// For each type name, the files that define it.
#[derive(Default)]
pub(super) struct TypeNames(BTreeMap<String, BTreeSet<String>>);

impl TypeNames {
    /// Records the types that a file defines.
    pub(super) fn add(&mut self, path: &str, file: &syn::File) {
        DefinitionVisitor { path, names: self }.visit_file(file);
    }

    /// Adds one violation for each name that too many files define.
    pub(super) fn check(self, findings: &mut Findings) {
        for (name, files) in self.0 {
            if files.len() > DEFINING_FILES_MAX {
                let files = Vec::from_iter(files);
                let others = files[1..].join(", ");
                let message = format!("`{name}` is also defined in {others}: use specific names");
                findings.add(Rule::TypeName, &files[0], 0, message);
            }
        }
    }
}

struct DefinitionVisitor<'a> {
    path: &'a str,
    names: &'a mut TypeNames,
}

impl<'ast> Visit<'ast> for DefinitionVisitor<'_> {
    fn visit_item(&mut self, item: &'ast syn::Item) {
        if let syn::Item::Struct(syn::ItemStruct { ident, .. })
        | syn::Item::Enum(syn::ItemEnum { ident, .. })
        | syn::Item::Trait(syn::ItemTrait { ident, .. })
        | syn::Item::Type(syn::ItemType { ident, .. }) = item
        {
            self.names.0.entry(ident.to_string()).or_default().insert(self.path.to_owned());
        }
        visit::visit_item(self, item);
    }
}
