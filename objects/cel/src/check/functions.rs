//! The declarations of all functions, with their argument and result types.
//!
//! Each line of the table `functions.txt` has a function name, an overload ID, the arguments (a
//! leading dot marks a method on the first argument) and the result.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use super::unify::Substitutions;
use crate::types::Type;
use crate::value::extension::is_extended;

const TABLE: &str = include_str!("functions.txt");

/// A function with all its overloads.
#[derive(Debug)]
pub(crate) struct Function {
    pub(crate) name: &'static str,
    pub(crate) overloads: Vec<Overload>,
}

/// One signature of a function.
#[derive(Debug)]
pub(crate) struct Overload {
    pub(crate) id: &'static str,
    pub(crate) is_method: bool,
    args: Vec<Type>,
    result: Type,
    /// The names of the overload's type parameters.
    open: Vec<Arc<str>>,
}

static FUNCTIONS: LazyLock<HashMap<&'static str, Function>> = LazyLock::new(|| {
    let mut functions: HashMap<&'static str, Function> = HashMap::new();
    for line in TABLE.lines() {
        let (name, overload) = overload(line).expect("the table is built in, and a test parses it");
        let function = functions.entry(name);
        function
            .or_insert_with(|| Function { name, overloads: Vec::new() })
            .overloads
            .push(overload);
    }
    functions
});

/// Returns the function with this name.
pub(crate) fn find(name: &str) -> Option<&'static Function> {
    FUNCTIONS.get(name)
}

/// Returns the overload for `operand.?field`.
pub(crate) fn optional_select() -> &'static Overload {
    static SELECT: Overload = special("select_optional_field");
    &SELECT
}

/// Returns the overload for `&&` and `||`, which have the same cost.
pub(crate) fn logic() -> &'static Overload {
    static LOGIC: Overload = special("logical_and");
    &LOGIC
}

/// Creates an overload without a signature, for an operator whose types the checker handles itself.
const fn special(id: &'static str) -> Overload {
    Overload { id, is_method: false, args: Vec::new(), result: Type::Dyn, open: Vec::new() }
}

/// Returns the type that a name denotes when it is used as a value, as in `type(x) == int`.
pub(crate) fn type_named(name: &str) -> Option<Type> {
    Some(match name {
        "bool" => Type::Bool,
        "bytes" => Type::Bytes,
        "double" => Type::Double,
        "int" => Type::Int,
        "list" => Type::list(Type::Dyn),
        "map" => Type::map(Type::Dyn, Type::Dyn),
        "null_type" => Type::Null,
        "string" => Type::String,
        "type" => Type::Type(None),
        "uint" => Type::Uint,
        "optional_type" => Type::optional(Type::Dyn),
        "google.protobuf.Duration" => Type::Duration,
        "google.protobuf.Timestamp" => Type::Timestamp,
        name if is_extended(name) => Type::object(name),
        _ => return None,
    })
}

impl Overload {
    /// Returns the argument and result types, with fresh type variables for this call.
    pub(super) fn instance(&self, open: &mut Substitutions) -> (Vec<Type>, Type) {
        let fresh: Vec<Type> = self.open.iter().map(|_| open.fresh()).collect();
        let args = self.args.iter().map(|arg| self.renamed(arg, &fresh)).collect();
        (args, self.renamed(&self.result, &fresh))
    }

    fn renamed(&self, of: &Type, fresh: &[Type]) -> Type {
        match of {
            Type::Open(name) => {
                let place = self.open.iter().position(|open| open == name);
                place.map_or(Type::Dyn, |place| fresh[place].clone())
            }
            other => other.with_parts(|part| self.renamed(part, fresh)),
        }
    }
}

fn overload(line: &'static str) -> Option<(&'static str, Overload)> {
    let (name, rest) = line.split_once(' ')?;
    let (id, rest) = rest.split_once(' ')?;
    let is_method = rest.starts_with('.');
    let (args, result) = rest.trim_start_matches('.').strip_prefix('(')?.rsplit_once(") ")?;
    let args: Vec<Type> = parts(args).into_iter().map(read).collect();
    let result = read(result);
    let mut open = Vec::new();
    for of in args.iter().chain([&result]) {
        collect_open(of, &mut open);
    }
    Some((name, Overload { id, is_method, args, result, open }))
}

fn collect_open(of: &Type, open: &mut Vec<Arc<str>>) {
    match of {
        Type::Open(name) if !open.contains(name) => open.push(name.clone()),
        other => other.parts().into_iter().for_each(|part| collect_open(part, open)),
    }
}

/// Splits the text at commas outside parentheses.
fn parts(text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let (mut start, mut depth) = (0, 0);
    for (at, character) in text.char_indices() {
        match character {
            '(' => depth += 1,
            ')' => depth -= 1,
            ',' if depth == 0 => {
                parts.push(text[start..at].trim());
                start = at + 1;
            }
            _ => {}
        }
    }
    parts.extend(Some(text[start..].trim()).filter(|last| !last.is_empty()));
    parts
}

/// Parses a type in the form that [`Type`] prints. A single capital letter is a type parameter.
fn read(text: &str) -> Type {
    let (name, inner) = text
        .split_once('(')
        .map_or((text, ""), |(name, inner)| (name, inner.strip_suffix(')').unwrap_or(inner)));
    let inner: Vec<Type> = parts(inner).into_iter().map(read).collect();
    match (name, inner.as_slice()) {
        ("list", [element]) => Type::list(element.clone()),
        ("map", [key, value]) => Type::map(key.clone(), value.clone()),
        ("optional_type", [inner]) => Type::optional(inner.clone()),
        ("type", [inner]) => Type::Type(Some(Arc::new(inner.clone()))),
        ("dyn", _) => Type::Dyn,
        ("null", _) => Type::Null,
        ("duration", _) => Type::Duration,
        ("timestamp", _) => Type::Timestamp,
        (name, _) if name.len() == 1 => Type::Open(name.into()),
        (name, _) => type_named(name).unwrap_or_else(|| Type::object(name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_declared_function_can_be_called() {
        assert!(FUNCTIONS.len() > 100);
        // The evaluator implements these operators directly; they are not library functions.
        let steps = ["_&&_", "_||_", "_==_", "_!=_", "_?_:_", "_[_]", "_[?_]", "_?._"];
        for (name, function) in FUNCTIONS.iter() {
            let known = crate::library::function(name).is_some() || steps.contains(name);
            assert!(known, "{name} has no implementation");
            assert!(!function.overloads.is_empty());
        }
    }
}
