//! Rejects import cycles among the top-level modules of a crate.
//!
//! An import is a path that starts with `crate::` or `super::`, outside of test code.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{Findings, Rule};

/// In these crates the rule holds for sibling modules at every depth, and follows re-exports.
pub(super) const STRICT: &[&str] = &["cluster-tools/cluster", "cluster-tools/node"];
/// The central types of these crates refer to each other, so only cycles of two are rejected.
pub(super) const LENIENT: &[&str] = &["objects/registry", "jepsen-like-tests/sim"];

/// The path of a module or an item. Its first segment is the folder of the crate.
type ItemPath = Vec<String>;
/// For each module and each sibling that it imports: the file and line of one import.
type Graph = BTreeMap<ItemPath, BTreeMap<ItemPath, String>>;

/// The imports of all crates.
#[derive(Default)]
pub(super) struct ModuleImports {
    /// For each importing module and imported item: the file and line of one import.
    imports: BTreeMap<(ItemPath, ItemPath), String>,
    /// The names that `use` defines, and the items that they stand for.
    aliases: BTreeMap<ItemPath, ItemPath>,
}

impl ModuleImports {
    /// Records a path that `file` names inside of the `inline` modules.
    pub(super) fn add(&mut self, file: &str, inline: &[String], path: &[String], line: usize) {
        if path.first().is_some_and(|first| first == "crate" || first == "super")
            && let Some(module) = module_of(file, inline)
        {
            let item = resolve(&module, path);
            self.imports.entry((module, item)).or_insert_with(|| format!("{file}:{line}"));
        }
    }

    /// Records `use path as name`, through which the modules below can import the item.
    pub(super) fn add_alias(&mut self, file: &str, inline: &[String], path: &[String], name: &str) {
        if let Some(module) = module_of(file, inline).filter(|it| is_in(STRICT, it)) {
            self.aliases.insert(resolve(&module, &[name.to_owned()]), resolve(&module, path));
        }
    }

    /// Reports the shortest cycle through each module, unless an earlier report has that module.
    pub(super) fn check(&self, findings: &mut Findings) {
        let graph = self.build_graph();
        let mut reported = BTreeSet::new();
        for module in graph.keys() {
            let Some(cycle) = find_cycle(&graph, module) else { continue };
            if reported.contains(module) || (is_in(LENIENT, module) && cycle.len() > 2) {
                continue;
            }
            let mut message = format!("`{}`", module[1..].join("::"));
            for (imported, place) in cycle {
                message += &format!(" → `{}` ({place})", imported[1..].join("::"));
                reported.insert(imported);
            }
            message += ": move what they share into a module below them";
            findings.add(Rule::ModuleCycle, &module[0], 0, message);
        }
    }

    fn build_graph(&self) -> Graph {
        let mut graph = Graph::new();
        for ((module, item), place) in &self.imports {
            let alias = find_siblings(module, item).and_then(|(_, name)| self.aliases.get(name));
            if let Some((from, to)) = find_siblings(module, alias.unwrap_or(item))
                && (from.len() == 2 || is_in(STRICT, module))
            {
                graph.entry(from.to_vec()).or_default().insert(to.to_vec(), place.clone());
            }
        }
        graph
    }
}

fn is_in(crates: &[&str], path: &[String]) -> bool {
    crates.contains(&path[0].as_str())
}

fn module_of(file: &str, inline: &[String]) -> Option<ItemPath> {
    let (folder, inner) = file.split_once("/src/")?;
    let mut module = vec![folder.to_owned()];
    if !["lib.rs", "main.rs"].contains(&inner) {
        module.extend(
            inner.trim_end_matches(".rs").trim_end_matches("/mod").split('/').map(String::from),
        );
    }
    module.extend_from_slice(inline);
    Some(module)
}

/// Returns the item that `path` means inside of `module`.
fn resolve(module: &[String], path: &[String]) -> ItemPath {
    let mut item = module.to_vec();
    for segment in path {
        match segment.as_str() {
            "crate" => item.truncate(1),
            "super" => item.truncate(item.len().max(2) - 1),
            "self" => {}
            _ => item.push(segment.clone()),
        }
    }
    item
}

/// Cuts two paths after the first segment in which they differ.
fn find_siblings<'a>(
    one: &'a [String],
    other: &'a [String],
) -> Option<(&'a [String], &'a [String])> {
    let at = one.iter().zip(other).position(|(one, other)| one != other)?;
    Some((&one[..=at], &other[..=at]))
}

/// Returns the imports of the shortest cycle that leads from `start` back to it.
fn find_cycle<'a>(
    graph: &'a Graph,
    start: &'a ItemPath,
) -> Option<Vec<(&'a ItemPath, &'a String)>> {
    let mut seen = BTreeSet::new();
    let mut queue = VecDeque::from([(start, Vec::new())]);
    while let Some((module, chain)) = queue.pop_front() {
        for (imported, place) in graph.get(module).into_iter().flatten() {
            let mut chain = chain.clone();
            chain.push((imported, place));
            if imported == start {
                return Some(chain);
            }
            if seen.insert(imported) {
                queue.push_back((imported, chain));
            }
        }
    }
    None
}
