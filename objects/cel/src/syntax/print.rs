//! Prints a syntax tree as text that parses to the same tree.
//!
//! Only tests need it, because expressions are stored as they were written.

use std::fmt::Write as _;

use super::tree::{CallExpr, Expr, ExprKind, Literal};

/// Prints an expression. Returns `None` if it contains a comprehension, which only macros can
/// create.
pub(crate) fn print(expr: &Expr) -> Option<String> {
    let mut out = String::new();
    write(expr, &mut out)?;
    Some(out)
}

fn write(expr: &Expr, out: &mut String) -> Option<()> {
    match &expr.kind {
        ExprKind::Literal(literal) => write_literal(literal, out),
        ExprKind::Ident(name) => out.push_str(name),
        ExprKind::Select(select) => {
            out.push_str(if select.test_only { "has(" } else { "" });
            write(&select.operand, out)?;
            out.push('.');
            out.push_str(&select.field);
            out.push_str(if select.test_only { ")" } else { "" });
        }
        ExprKind::Call(call) => write_call(call, out)?,
        ExprKind::List(elements) => {
            out.push('[');
            for (at, element) in elements.iter().enumerate() {
                out.push_str(if at > 0 { ", " } else { "" });
                out.push_str(if element.optional { "?" } else { "" });
                write(&element.value, out)?;
            }
            out.push(']');
        }
        ExprKind::Map(entries) => {
            out.push('{');
            for (at, entry) in entries.iter().enumerate() {
                out.push_str(if at > 0 { ", " } else { "" });
                out.push_str(if entry.optional { "?" } else { "" });
                write(&entry.key, out)?;
                out.push_str(": ");
                write(&entry.value, out)?;
            }
            out.push('}');
        }
        ExprKind::Struct(object) => {
            out.push_str(&object.name);
            out.push('{');
            for (at, field) in object.fields.iter().enumerate() {
                out.push_str(if at > 0 { ", " } else { "" });
                out.push_str(if field.optional { "?" } else { "" });
                out.push_str(&field.name);
                out.push_str(": ");
                write(&field.value, out)?;
            }
            out.push('}');
        }
        ExprKind::Comprehension(_) => return None,
    }
    Some(())
}

fn write_call(call: &CallExpr, out: &mut String) -> Option<()> {
    let operator = call.function.trim_matches('_');
    match (call.function.as_str(), call.args.as_slice()) {
        ("_[_]" | "_[?_]", [target, index]) => {
            write(target, out)?;
            out.push_str(if call.function == "_[_]" { "[" } else { "[?" });
            write(index, out)?;
            out.push(']');
        }
        ("_?._", [target, field]) => {
            let ExprKind::Literal(Literal::String(field)) = &field.kind else { return None };
            write(target, out)?;
            out.push_str(".?");
            out.push_str(field);
        }
        ("_?_:_", [condition, one, other]) => {
            out.push('(');
            for (part, between) in [(condition, " ? "), (one, " : "), (other, ")")] {
                write(part, out)?;
                out.push_str(between);
            }
        }
        ("!_" | "-_", [operand]) => {
            // Parenthesize the operand, because a minus directly before a number would be part of
            // the literal.
            out.push('(');
            out.push_str(operator);
            out.push('(');
            write(operand, out)?;
            out.push_str("))");
        }
        (name, [left, right])
            if name == "@in" || (name.starts_with('_') && name.ends_with('_')) =>
        {
            out.push('(');
            write(left, out)?;
            let _ = write!(out, " {} ", operator.trim_start_matches('@'));
            write(right, out)?;
            out.push(')');
        }
        _ => {
            if let Some(target) = &call.target {
                write(target, out)?;
                out.push('.');
            }
            out.push_str(&call.function);
            out.push('(');
            for (at, arg) in call.args.iter().enumerate() {
                out.push_str(if at > 0 { ", " } else { "" });
                write(arg, out)?;
            }
            out.push(')');
        }
    }
    Some(())
}

fn write_literal(literal: &Literal, out: &mut String) {
    let _ = match literal {
        Literal::Null => write!(out, "null"),
        Literal::Bool(value) => write!(out, "{value}"),
        Literal::Int(value) => write!(out, "{value}"),
        Literal::Uint(value) => write!(out, "{value}u"),
        // The exponent makes the literal a double, even for a whole number.
        Literal::Double(value) => write!(out, "{value:e}"),
        Literal::String(text) => {
            out.push('"');
            for character in text.chars() {
                let _ = write!(out, "\\U{:08x}", u32::from(character));
            }
            write!(out, "\"")
        }
        Literal::Bytes(bytes) => {
            out.push_str("b\"");
            for byte in bytes {
                let _ = write!(out, "\\x{byte:02x}");
            }
            write!(out, "\"")
        }
    };
}
