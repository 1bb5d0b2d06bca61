//! Compile-time checks for constants that would fail in every evaluation, and for list or map
//! literals with mixed element types.
//!
//! *Source*: `cel/validator.go` of cel-go, and the validator of `ext/formatting.go`.

use super::CheckedTree;
use crate::library::{string_format, time};
use crate::syntax::ParsedExpression;
use crate::syntax::source::Problem;
use crate::syntax::tree::{CallExpr, Element, Expr, ExprKind, Literal};
use crate::types::Type;

/// Reports all invalid constants and all literals with mixed element types.
pub(super) fn validate(
    parsed: &ParsedExpression,
    checked: &CheckedTree,
    problems: &mut Vec<Problem>,
) {
    let mut check = Validation { parsed, checked, problems };
    // The flag is set if the node is an argument of `format`, whose list may have mixed types.
    let mut nodes = vec![(&checked.root, false)];
    while let Some((node, mixed)) = nodes.pop() {
        check.node(node, mixed);
        let is_format = matches!(&node.kind, ExprKind::Call(call) if call.function == "format");
        nodes.extend(node.children().into_iter().map(|child| (child, mixed || is_format)));
    }
}

struct Validation<'v> {
    parsed: &'v ParsedExpression,
    checked: &'v CheckedTree,
    problems: &'v mut Vec<Problem>,
}

impl Validation<'_> {
    fn node(&mut self, node: &Expr, mixed: bool) {
        match &node.kind {
            ExprKind::Call(call) => self.call(node, call),
            ExprKind::List(elements) if !mixed => {
                let types = elements.iter().map(|element| {
                    let of_type = self.checked.type_of(&element.value);
                    (element.value.id, inner(of_type, element.optional))
                });
                let types: Vec<_> = types.collect();
                self.require_same_type(&types, 1);
            }
            ExprKind::Map(entries) if !mixed => {
                let keys = entries
                    .iter()
                    .map(|entry| (entry.key.id, self.checked.type_of(&entry.key).clone()));
                let values = entries.iter().map(|entry| {
                    (entry.value.id, inner(self.checked.type_of(&entry.value), entry.optional))
                });
                let (keys, values): (Vec<_>, Vec<_>) = (keys.collect(), values.collect());
                self.require_same_type(&keys, usize::MAX);
                self.require_same_type(&values, usize::MAX);
            }
            _ => {}
        }
    }

    fn report(&mut self, id: u32, message: String) {
        self.problems.push(self.parsed.problem(id, message));
    }

    /// Reports up to `reported_max` elements whose type differs from that of the first element.
    fn require_same_type(&mut self, types: &[(u32, Type)], reported_max: usize) {
        let Some(((_, first), rest)) = types.split_first() else { return };
        let others = rest.iter().filter(|(_, other)| !is_equivalent(first, other));
        for (id, other) in others.take(reported_max) {
            self.report(*id, format!("expected type '{first}' but found '{other}'"));
        }
    }

    fn call(&mut self, node: &Expr, call: &CallExpr) {
        if call.function == "format" {
            self.format(node, call);
        }
        let Some(Expr { id, kind: ExprKind::Literal(literal) }) = call.args.first() else { return };
        let valid = match (call.function.as_str(), literal) {
            ("duration", Literal::String(text)) => values::duration::parse(text).is_ok(),
            ("timestamp", Literal::String(text)) => time::is_timestamp(text),
            ("timestamp", Literal::Int(seconds)) => time::is_timestamp_second(*seconds),
            ("matches", Literal::String(text)) => values::regex::Regex::new(text).is_ok(),
            _ => true,
        };
        if !valid {
            self.report(*id, format!("invalid {} argument", call.function));
        }
    }

    /// Checks a constant format string against its list of arguments.
    fn format(&mut self, node: &Expr, call: &CallExpr) {
        let Some(Expr { kind: ExprKind::Literal(Literal::String(text)), .. }) = &call.target else {
            return;
        };
        let [Expr { kind: ExprKind::List(elements), .. }] = call.args.as_slice() else { return };
        let clauses = match string_format::clauses(text) {
            Ok(clauses) => clauses,
            Err(message) => return self.report(node.id, message),
        };
        let mut next = 0;
        for clause in clauses {
            let string_format::Clause::Argument(letter, _) = clause else { continue };
            let Some(element) = elements.get(next) else {
                return self.report(node.id, format!("index {next} out of range"));
            };
            next += 1;
            if let Some((id, name)) = self.rejected_argument(letter, element) {
                let message = string_format::wrong_type_message(letter, &name);
                return self.report(id, format!("error during formatting: {message}"));
            }
        }
        if elements.len() > next {
            let given = elements.len();
            let message = format!(
                "too many arguments supplied to string.format (expected {next}, got {given})"
            );
            self.report(node.id, message);
        }
    }

    /// Returns the node ID and type name of an argument that the format clause does not accept.
    fn rejected_argument(&self, letter: char, element: &Element) -> Option<(u32, String)> {
        let of_type = self.checked.type_of(&element.value);
        let accepted = match letter {
            _ if *of_type == Type::Dyn => true,
            _ if *of_type == Type::Any => {
                return Some((element.value.id, "google.protobuf.Any".into()));
            }
            's' => !matches!(of_type, Type::Object(_) | Type::Optional(_)),
            'd' | 'o' => matches!(of_type, Type::Int | Type::Uint),
            'f' | 'e' => matches!(of_type, Type::Double | Type::String),
            'b' => matches!(of_type, Type::Int | Type::Uint | Type::Bool),
            _ => matches!(of_type, Type::Int | Type::Uint | Type::String | Type::Bytes),
        };
        (!accepted).then(|| (element.value.id, of_type.runtime_name().to_owned()))
    }
}

fn inner(of: &Type, optional: bool) -> Type {
    match of {
        Type::Optional(inner) if optional => (**inner).clone(),
        other => other.clone(),
    }
}

/// Returns whether two types have the same structure and the same component types.
fn is_equivalent(one: &Type, other: &Type) -> bool {
    let (parts, others) = (one.parts(), other.parts());
    if parts.is_empty() || parts.len() != others.len() {
        return one == other;
    }
    std::mem::discriminant(one) == std::mem::discriminant(other)
        && parts.into_iter().zip(others).all(|(one, other)| is_equivalent(one, other))
}
