//! Rejects two top-level modules of a crate that import each other.
//!
//! An import is a path that starts with `crate::` or `super::`, outside of test code.

use std::collections::BTreeMap;

use super::{Findings, Rule};

/// For each crate folder, importing module and imported module: the file and line of one import.
#[derive(Default)]
pub(super) struct ModuleImports(BTreeMap<[String; 3], (String, usize)>);

impl ModuleImports {
    /// Records a path that `file` names inside of `depth` inline modules.
    pub(super) fn add(&mut self, file: &str, depth: usize, path: &[String], line: usize) {
        let Some((folder, inner)) = file.split_once("/src/") else { return };
        let module = inner.trim_end_matches(".rs").trim_end_matches("/mod");
        let supers = path.iter().take_while(|segment| *segment == "super").count();
        let imported = match path {
            [first, imported, ..] if first == "crate" => imported,
            _ if supers == module.split('/').count() + depth && supers < path.len() => {
                &path[supers]
            }
            _ => return,
        };
        let importer = module.split('/').next().unwrap_or(module);
        let key = [folder, importer, imported].map(str::to_owned);
        self.0.entry(key).or_insert_with(|| (file.to_owned(), line));
    }

    /// Reports each pair of modules once.
    pub(super) fn check(&self, findings: &mut Findings) {
        for ([folder, one, other], (file, line)) in self.0.iter().filter(|([_, a, b], _)| a < b) {
            if let Some((back, at)) = self.0.get(&[folder, other, one].map(String::clone)) {
                let message = format!(
                    "`{one}` imports `{other}`, which imports it at {back}:{at}: move what both \
                     need into a module below them"
                );
                findings.add(Rule::ModuleCycle, file, *line, message);
            }
        }
    }
}
