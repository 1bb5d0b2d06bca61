//! Binary operators: their precedence, and how long chains of them become trees.

use super::token::{SyntaxToken, TokenKind};
use super::tree::{CallExpr, Expr, ExprKind, Id};

/// The highest precedence of the logical operators `||` and `&&`.
pub(super) const LOGIC: u8 = 2;

/// Returns the function name and the precedence of an operator token.
pub(super) fn operator(token: SyntaxToken<'_>) -> Option<(&'static str, u8)> {
    if token.kind != TokenKind::Sign {
        return None;
    }
    Some(match token.text {
        "||" => ("_||_", 1),
        "&&" => ("_&&_", 2),
        "<" => ("_<_", 3),
        "<=" => ("_<=_", 3),
        ">" => ("_>_", 3),
        ">=" => ("_>=_", 3),
        "==" => ("_==_", 3),
        "!=" => ("_!=_", 3),
        "in" => ("@in", 3),
        "+" => ("_+_", 4),
        "-" => ("_-_", 4),
        "*" => ("_*_", 5),
        "/" => ("_/_", 5),
        "%" => ("_%_", 5),
        _ => return None,
    })
}

/// Builds a balanced tree of the terms, whose inner nodes are the operators in source order.
pub(super) fn build_balanced_tree(
    function: &str,
    ids: &[Id],
    terms: &mut impl Iterator<Item = Expr>,
) -> Expr {
    if ids.is_empty() {
        return terms.next().expect("there is one term more than operators");
    }
    let middle = ids.len() / 2;
    let left = build_balanced_tree(function, &ids[..middle], terms);
    let right = build_balanced_tree(function, &ids[middle + 1..], terms);
    let call = CallExpr { function: function.to_owned(), target: None, args: vec![left, right] };
    Expr { id: ids[middle], kind: ExprKind::Call(Box::new(call)) }
}

/// Returns whether a name is a reserved word. Fields may still have such names.
pub(crate) fn is_reserved(name: &str) -> bool {
    matches!(
        name,
        "as" | "break"
            | "const"
            | "continue"
            | "else"
            | "for"
            | "function"
            | "if"
            | "import"
            | "let"
            | "loop"
            | "package"
            | "namespace"
            | "return"
            | "var"
            | "void"
            | "while"
    )
}
