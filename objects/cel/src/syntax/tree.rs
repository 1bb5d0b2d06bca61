//! The syntax tree that the parser builds, with macros already expanded into [`Comprehension`]s.
//!
//! Invariant: every node has a unique ID, which indexes its position, type and size. No node is
//! deeper than [`crate::limits::TREE_DEPTH_MAX`], so recursion over a tree is bounded.

/// The ID of a node, unique within its tree.
pub(crate) type Id = u32;

/// The variable in which comprehensions accumulate their result. Source text cannot refer to it.
pub(crate) const ACCUMULATOR: &str = "@result";

/// A node of the syntax tree.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Expr {
    pub(crate) id: Id,
    pub(crate) kind: ExprKind,
}

/// The kind of a syntax node, with its contents.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ExprKind {
    Literal(Literal),
    Ident(String),
    Select(Box<Select>),
    Call(Box<CallExpr>),
    List(Vec<Element>),
    Map(Vec<MapEntry>),
    Struct(Box<Struct>),
    Comprehension(Box<Comprehension>),
}

/// A constant.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Literal {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    String(String),
    Bytes(Vec<u8>),
}

/// A field selection `operand.field`, or the presence test `has(operand.field)` if `test_only` is
/// set.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Select {
    pub(crate) operand: Expr,
    pub(crate) field: String,
    pub(crate) test_only: bool,
}

/// A function or an operator with its arguments; a method has a target.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CallExpr {
    pub(crate) function: String,
    pub(crate) target: Option<Expr>,
    pub(crate) args: Vec<Expr>,
}

/// An element of a list literal. An optional element (`[?x]`) is omitted if it has no value.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Element {
    pub(crate) value: Expr,
    pub(crate) optional: bool,
}

/// An entry of a map.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct MapEntry {
    pub(crate) key: Expr,
    pub(crate) value: Expr,
    pub(crate) optional: bool,
}

/// An object literal: `Name{field: value}`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Struct {
    pub(crate) name: String,
    pub(crate) fields: Vec<StructField>,
}

/// A field of a [`Struct`]. Its ID refers to the position of the field's colon.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StructField {
    pub(crate) id: Id,
    pub(crate) name: String,
    pub(crate) value: Expr,
    pub(crate) optional: bool,
}

/// A loop: for each element of `range`, as long as `condition` holds, `accumulator = step`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Comprehension {
    pub(crate) range: Expr,
    pub(crate) variable: String,
    /// The name of the value variable, in a loop that names both key and value.
    pub(crate) second: Option<String>,
    pub(crate) accumulator: String,
    pub(crate) initial: Expr,
    pub(crate) condition: Expr,
    pub(crate) step: Expr,
    pub(crate) result: Expr,
}

impl Comprehension {
    /// Returns whether the comprehension only binds a name (`cel.bind`, `optMap`) and iterates over
    /// nothing.
    pub(crate) fn is_binding(&self) -> bool {
        matches!(&self.range.kind, ExprKind::List(elements) if elements.is_empty())
            && self.condition.kind == ExprKind::Literal(Literal::Bool(false))
            && self.accumulator != ACCUMULATOR
    }
}

impl Expr {
    /// Returns the node as a dotted name, if it consists only of an identifier and field
    /// selections.
    pub(crate) fn qualified_name(&self) -> Option<String> {
        match &self.kind {
            ExprKind::Ident(name) => Some(name.clone()),
            ExprKind::Select(select) if !select.test_only => {
                let prefix = select.operand.qualified_name()?;
                Some(format!("{prefix}.{}", select.field))
            }
            _ => None,
        }
    }

    /// Returns the direct children of this node.
    pub(crate) fn children(&self) -> Vec<&Expr> {
        match &self.kind {
            ExprKind::Literal(_) | ExprKind::Ident(_) => Vec::new(),
            ExprKind::Select(select) => vec![&select.operand],
            ExprKind::Call(call) => call.target.iter().chain(&call.args).collect(),
            ExprKind::List(elements) => elements.iter().map(|element| &element.value).collect(),
            ExprKind::Map(entries) => {
                entries.iter().flat_map(|entry| [&entry.key, &entry.value]).collect()
            }
            ExprKind::Struct(object) => object.fields.iter().map(|field| &field.value).collect(),
            ExprKind::Comprehension(fold) => {
                vec![&fold.range, &fold.initial, &fold.condition, &fold.step, &fold.result]
            }
        }
    }

    /// Returns mutable references to the direct children of this node.
    pub(crate) fn children_mut(&mut self) -> Vec<&mut Expr> {
        match &mut self.kind {
            ExprKind::Literal(_) | ExprKind::Ident(_) => Vec::new(),
            ExprKind::Select(select) => vec![&mut select.operand],
            ExprKind::Call(call) => call.target.iter_mut().chain(&mut call.args).collect(),
            ExprKind::List(elements) => elements.iter_mut().map(|one| &mut one.value).collect(),
            ExprKind::Map(entries) => {
                entries.iter_mut().flat_map(|entry| [&mut entry.key, &mut entry.value]).collect()
            }
            ExprKind::Struct(object) => {
                object.fields.iter_mut().map(|one| &mut one.value).collect()
            }
            ExprKind::Comprehension(fold) => vec![
                &mut fold.range,
                &mut fold.initial,
                &mut fold.condition,
                &mut fold.step,
                &mut fold.result,
            ],
        }
    }

    /// Returns whether this node or one below it passes a test.
    pub(crate) fn contains(&self, test: impl Fn(&Expr) -> bool) -> bool {
        let mut nodes = vec![self];
        while let Some(node) = nodes.pop() {
            if test(node) {
                return true;
            }
            nodes.extend(node.children());
        }
        false
    }
}
