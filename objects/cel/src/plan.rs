//! The evaluation plan: the checked tree with variables resolved to slots, constants folded and
//! regular expressions compiled.
//!
//! *Source*: `interpreter/planner.go` and `decorators.go` of cel-go. As in cel-go, a folded
//! constant costs nothing at run time.

use std::collections::BTreeSet;
use std::sync::Arc;

use values::regex::{Regex, RegexError};

use crate::check::{CheckedTree, Reference};
use crate::library::{self, Function};
use crate::syntax::tree::{ACCUMULATOR, CallExpr, Comprehension, Expr, ExprKind, Id, Literal};
use crate::value::build::{element_value, insert_entry};
use crate::value::{Entries, Key, Map, Value, add_overload_detail};

/// A node of the evaluation plan.
#[derive(Debug)]
pub(crate) enum PlanNode {
    Constant(Value<'static>),
    Attribute(Box<Attribute>),
    And(Box<[PlanNode; 2]>),
    Or(Box<[PlanNode; 2]>),
    /// An equality test: `==` if the flag is true, otherwise `!=`.
    Equals(Box<[PlanNode; 2]>, bool),
    Call(Box<CallNode>),
    /// A membership test against a list of constants, such as `x in [1, 2, 3]`.
    Member(Box<PlanNode>, BTreeSet<Key<'static>>),
    List(Vec<(PlanNode, bool)>),
    Map(Vec<(PlanNode, PlanNode, bool)>),
    Object(Arc<str>, Vec<(String, PlanNode, bool)>),
    Fold(Box<Fold>),
    /// `optional.or(optional)` if the flag is true, otherwise `optional.orValue(value)`. The second
    /// operand is evaluated only if needed.
    OrElse(Box<[PlanNode; 2]>, bool),
    /// A `cel.bind` binding. The bound value is computed when its name is first used.
    Bind(Box<[PlanNode; 2]>),
}

/// A variable or other value, followed by a chain of field and index accesses.
#[derive(Debug)]
pub(crate) struct Attribute {
    pub(crate) root: Root,
    pub(crate) steps: Vec<AccessStep>,
    /// Whether this is a presence test (`has`) of the last step.
    pub(crate) test_only: bool,
}

/// The value at which an attribute's access chain starts.
#[derive(Debug)]
pub(crate) enum Root {
    Global(String),
    /// A comprehension variable, identified by its slot among the locals.
    Local(usize),
    Value(PlanNode),
    /// A conditional expression: `condition ? one : other`.
    Choice(Box<(PlanNode, Attribute, Attribute)>),
}

/// One field selection or index access.
#[derive(Debug)]
pub(crate) struct AccessStep {
    pub(crate) key: StepKey,
    pub(crate) optional: bool,
}

#[derive(Debug)]
pub(crate) enum StepKey {
    Constant(Value<'static>),
    Computed(Attribute),
}

#[derive(Debug)]
pub(crate) struct CallNode {
    pub(crate) function: Function,
    pub(crate) name: &'static str,
    /// The overload ID if the checker found exactly one overload. It determines the cost of the
    /// call.
    pub(crate) overload: &'static str,
    pub(crate) args: Vec<PlanNode>,
    pub(crate) pattern: Option<Regex>,
    /// Whether the first argument is the accumulator, which then grows in place.
    pub(crate) grows: bool,
}

#[derive(Debug)]
pub(crate) struct Fold {
    pub(crate) range: PlanNode,
    pub(crate) two: bool,
    pub(crate) initial: PlanNode,
    pub(crate) condition: PlanNode,
    pub(crate) step: PlanNode,
    pub(crate) result: PlanNode,
}

/// The error for a constant that cannot be computed, such as `int('a')`.
#[derive(Debug)]
pub(crate) struct PlanError {
    pub(crate) message: String,
}

type PlanResult<T> = Result<T, PlanError>;

/// Builds the evaluation plan for a checked tree.
pub(crate) fn plan(checked: &CheckedTree) -> PlanResult<PlanNode> {
    Planner { checked, locals: Vec::new() }.node(&checked.root)
}

struct Planner<'c> {
    checked: &'c CheckedTree,
    locals: Vec<String>,
}

impl Planner<'_> {
    fn node(&mut self, expr: &Expr) -> PlanResult<PlanNode> {
        Ok(match &expr.kind {
            ExprKind::Literal(literal) => PlanNode::Constant(constant(literal)),
            ExprKind::Ident(name) => self.ident(expr.id, name),
            ExprKind::Select(select) => {
                let mut attribute = self.attribute(&select.operand)?;
                let key = StepKey::Constant(Value::text(select.field.as_str()));
                attribute.steps.push(AccessStep { key, optional: false });
                attribute.test_only = select.test_only;
                PlanNode::Attribute(Box::new(attribute))
            }
            ExprKind::Call(call) => return self.call(expr, call),
            ExprKind::List(elements) => {
                let mut nodes = Vec::with_capacity(elements.len());
                for element in elements {
                    nodes.push((self.node(&element.value)?, element.optional));
                }
                fold_constants(PlanNode::List(nodes))
            }
            ExprKind::Map(entries) => {
                let mut nodes = Vec::with_capacity(entries.len());
                for entry in entries {
                    nodes.push((self.node(&entry.key)?, self.node(&entry.value)?, entry.optional));
                }
                fold_constants(PlanNode::Map(nodes))
            }
            ExprKind::Struct(object) => {
                let mut fields = Vec::with_capacity(object.fields.len());
                for field in &object.fields {
                    fields.push((field.name.clone(), self.node(&field.value)?, field.optional));
                }
                PlanNode::Object(object.name.as_str().into(), fields)
            }
            ExprKind::Comprehension(fold) if fold.is_binding() => {
                let value = self.node(&fold.initial)?;
                self.locals.push(fold.accumulator.clone());
                let result = self.node(&fold.result)?;
                self.locals.pop();
                PlanNode::Bind(Box::new([value, result]))
            }
            ExprKind::Comprehension(fold) => self.fold(fold)?,
        })
    }

    fn ident(&self, id: Id, name: &str) -> PlanNode {
        if let Reference::TypeName(named) = &self.checked.references[id as usize] {
            return PlanNode::Constant(Value::Type(named.clone()));
        }
        let root = match self.locals.iter().rposition(|local| local == name) {
            Some(place) => Root::Local(place),
            None => Root::Global(name.trim_start_matches('.').to_owned()),
        };
        PlanNode::Attribute(Box::new(Attribute { root, steps: Vec::new(), test_only: false }))
    }

    /// Plans an expression as an attribute, to which access steps can be appended.
    fn attribute(&mut self, expr: &Expr) -> PlanResult<Attribute> {
        self.node(expr).map(into_attribute)
    }

    fn fold(&mut self, fold: &Comprehension) -> PlanResult<PlanNode> {
        let range = self.node(&fold.range)?;
        let initial = self.node(&fold.initial)?;
        let outside = self.locals.len();
        self.locals.push(fold.accumulator.clone());
        self.locals.push(fold.variable.clone());
        self.locals.extend(fold.second.clone());
        let condition = self.node(&fold.condition)?;
        let step = self.node(&fold.step)?;
        self.locals.truncate(outside + 1);
        let result = self.node(&fold.result)?;
        self.locals.truncate(outside);
        let two = fold.second.is_some();
        Ok(PlanNode::Fold(Box::new(Fold { range, two, initial, condition, step, result })))
    }

    fn call(&mut self, expr: &Expr, call: &CallExpr) -> PlanResult<PlanNode> {
        let mut args = Vec::with_capacity(call.args.len() + 1);
        for arg in call.target.iter().chain(&call.args) {
            args.push(self.node(arg)?);
        }
        let grows = matches!(
            call.args.first(), Some(Expr { kind: ExprKind::Ident(name), .. }) if name == ACCUMULATOR
        );
        match call.function.as_str() {
            "_&&_" => return Ok(PlanNode::And(two(args)?)),
            "_||_" => return Ok(PlanNode::Or(two(args)?)),
            "_==_" => return Ok(PlanNode::Equals(two(args)?, true)),
            "_!=_" => return Ok(PlanNode::Equals(two(args)?, false)),
            "_?_:_" => return choice(args),
            "or" if args.len() == 2 => return Ok(PlanNode::OrElse(two(args)?, true)),
            "orValue" if args.len() == 2 => return Ok(PlanNode::OrElse(two(args)?, false)),
            "_[_]" => return plan_access(args, false),
            "_[?_]" | "_?._" => return plan_access(args, true),
            _ => {}
        }
        let overloads = self.checked.overloads(expr);
        let overload = if let [one] = overloads { one.id } else { "" };
        if overload == "in_list"
            && let Some(member) = member_of_constants(&mut args)
        {
            return Ok(member);
        }
        let Some((name, function)) = library::function(&call.function) else {
            return Err(PlanError { message: format!("no such overload: {}", call.function) });
        };
        let pattern = constant_pattern(name, &args);
        let pattern =
            pattern.transpose().map_err(|error| PlanError { message: error.to_string() })?;
        let is_conversion = library::convert::is_conversion(name);
        let node = CallNode { function, name, overload, args, pattern, grows };
        if is_conversion && let [PlanNode::Constant(value)] = node.args.as_slice() {
            let values = [value.clone()];
            let arguments = library::Arguments::from(values.as_slice());
            return function(&arguments).map(PlanNode::Constant).map_err(|failure| PlanError {
                message: add_overload_detail(failure, name, &values).to_string(),
            });
        }
        Ok(PlanNode::Call(Box::new(node)))
    }
}

fn two(args: Vec<PlanNode>) -> PlanResult<Box<[PlanNode; 2]>> {
    args.try_into().map(Box::new).map_err(|_| PlanError { message: "no such overload".to_owned() })
}

fn into_attribute(node: PlanNode) -> Attribute {
    match node {
        PlanNode::Attribute(attribute) => *attribute,
        other => Attribute { root: Root::Value(other), steps: Vec::new(), test_only: false },
    }
}

fn choice(args: Vec<PlanNode>) -> PlanResult<PlanNode> {
    let args: [PlanNode; 3] =
        args.try_into().map_err(|_| PlanError { message: "no such overload".to_owned() })?;
    let [condition, one, other] = args;
    let root = Root::Choice(Box::new((condition, into_attribute(one), into_attribute(other))));
    Ok(PlanNode::Attribute(Box::new(Attribute { root, steps: Vec::new(), test_only: false })))
}

/// Plans `operand[index]`, `operand[?index]` and `operand.?field`.
fn plan_access(args: Vec<PlanNode>, optional: bool) -> PlanResult<PlanNode> {
    let [operand, index] = *two(args)?;
    let mut attribute = into_attribute(operand);
    let key = match index {
        PlanNode::Constant(value) => StepKey::Constant(value),
        other => StepKey::Computed(into_attribute(other)),
    };
    attribute.steps.push(AccessStep { key, optional });
    Ok(PlanNode::Attribute(Box::new(attribute)))
}

fn constant(literal: &Literal) -> Value<'static> {
    match literal {
        Literal::Null => Value::Null,
        Literal::Bool(value) => Value::Bool(*value),
        Literal::Int(value) => Value::Int(*value),
        Literal::Uint(value) => Value::Uint(*value),
        Literal::Double(value) => Value::Double(*value),
        Literal::String(text) => Value::text(text.as_str()),
        Literal::Bytes(bytes) => Value::Bytes(bytes.as_slice().into()),
    }
}

/// Folds a list or map literal into a constant if all its elements are constants.
fn fold_constants(node: PlanNode) -> PlanNode {
    let is_constant = |node: &PlanNode| matches!(node, PlanNode::Constant(_));
    let constant = match &node {
        PlanNode::List(elements) => elements.iter().all(|(element, _)| is_constant(element)),
        PlanNode::Map(entries) => entries.iter().all(|(k, v, _)| is_constant(k) && is_constant(v)),
        _ => false,
    };
    let value = constant.then(|| constant_value(&node)).flatten();
    value.map_or(node, PlanNode::Constant)
}

/// Plans `x in [...]` as a set lookup, if all list elements are constants that can be map keys.
fn member_of_constants(args: &mut Vec<PlanNode>) -> Option<PlanNode> {
    let [_, PlanNode::Constant(Value::List(list))] = args.as_slice() else { return None };
    let set: Option<BTreeSet<Key<'static>>> =
        list.iter().map(|element| Key::from_value(&element)).collect();
    let set = set?;
    Some(PlanNode::Member(Box::new(args.remove(0)), set))
}

/// Evaluates a list or map literal of constants. Returns `None` if that fails.
fn constant_value(node: &PlanNode) -> Option<Value<'static>> {
    match node {
        PlanNode::List(elements) => {
            let values = elements.iter().map(|(element, optional)| match element {
                PlanNode::Constant(value) => element_value(value.clone(), *optional).ok(),
                _ => None,
            });
            let values: Option<Vec<_>> = values.collect();
            values.map(|values| Value::list(values.into_iter().flatten().collect()))
        }
        PlanNode::Map(entries) => {
            let mut built = Entries::default();
            for (key, value, optional) in entries {
                let (PlanNode::Constant(key), PlanNode::Constant(value)) = (key, value) else {
                    return None;
                };
                insert_entry(&mut built, key.clone(), value.clone(), *optional).ok()?;
            }
            Some(Value::Map(Map::Made(Arc::new(built))))
        }
        _ => None,
    }
}

/// Compiles the pattern of a call if it is a constant, so that it is not compiled for every
/// evaluation.
fn constant_pattern(function: &str, args: &[PlanNode]) -> Option<Result<Regex, RegexError>> {
    match args.get(1) {
        Some(PlanNode::Constant(Value::String(pattern)))
            if matches!(function, "matches" | "find" | "findAll") =>
        {
            Some(Regex::new(pattern))
        }
        _ => None,
    }
}
