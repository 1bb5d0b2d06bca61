//! The type checker. It infers the type of each node, resolves the overloads of each call, and
//! resolves names to variables, types or functions.
//!
//! *Source*: `checker/checker.go` of cel-go, including the error messages.

pub(crate) mod functions;
pub(crate) mod literals;
mod unify;

use crate::environment::Environment;
use crate::syntax::ParsedExpression;
use crate::syntax::source::Problem;
use crate::syntax::tree::{
    CallExpr, Comprehension, Element, Expr, ExprKind, Id, Literal, MapEntry, Select, Struct,
};
use crate::types::{Type, format_signature};
use functions::{Function, Overload};
use unify::{Substitutions, most_general};

/// A syntax tree with resolved names, and the type and reference of each node.
#[derive(Clone, Debug)]
pub(crate) struct CheckedTree {
    pub(crate) root: Expr,
    /// The type of each node, indexed by node ID.
    pub(crate) types: Vec<Type>,
    /// The resolved reference of each node, indexed by node ID.
    pub(crate) references: Vec<Reference>,
}

/// The declaration that a name or a call resolves to.
#[derive(Clone, Debug, Default)]
pub(crate) enum Reference {
    /// The node is neither a name nor a call.
    #[default]
    None,
    /// The node refers to the variable whose name it holds.
    Variable,
    /// The node names a type, such as `int` in `type(x) == int`.
    TypeName(Type),
    /// The node is a call. Holds the overloads (at least one) that match the known argument types.
    Overloads(Vec<&'static Overload>),
}

impl CheckedTree {
    pub(crate) fn type_of(&self, expr: &Expr) -> &Type {
        &self.types[expr.id as usize]
    }

    pub(crate) fn overloads(&self, expr: &Expr) -> &[&'static Overload] {
        match &self.references[expr.id as usize] {
            Reference::Overloads(overloads) => overloads,
            _ => &[],
        }
    }
}

/// Type-checks a tree against the declarations. Returns all errors, not only the first.
pub(crate) fn check(
    parsed: &ParsedExpression,
    environment: &Environment,
) -> Result<CheckedTree, Vec<Problem>> {
    let nodes = parsed.places.len();
    let mut checker = Checker {
        parsed,
        environment,
        locals: Vec::new(),
        open: Substitutions::new(nodes),
        types: vec![Type::Dyn; nodes],
        references: vec![Reference::None; nodes],
        problems: Vec::new(),
    };
    let mut root = parsed.root.clone();
    checker.check(&mut root);
    let types = checker.types.iter().map(|known| checker.open.apply(known, true)).collect();
    if checker.open.is_exhausted() {
        return Err(vec![parsed.problem(root.id, "the types in the expression are too large")]);
    }
    let (references, mut problems) = (checker.references, checker.problems);
    let checked = CheckedTree { root, types, references };
    if problems.is_empty() {
        literals::validate(parsed, &checked, &mut problems);
    }
    if problems.is_empty() { Ok(checked) } else { Err(problems) }
}

struct Checker<'e> {
    parsed: &'e ParsedExpression,
    environment: &'e Environment,
    /// The variables of the comprehensions around the node, innermost last.
    locals: Vec<(String, Type)>,
    open: Substitutions,
    types: Vec<Type>,
    references: Vec<Reference>,
    problems: Vec<Problem>,
}

impl Checker<'_> {
    fn check(&mut self, expr: &mut Expr) -> Type {
        let id = expr.id;
        let found = match &mut expr.kind {
            ExprKind::Literal(literal) => type_of_literal(literal),
            ExprKind::Ident(name) => self.ident(id, name),
            ExprKind::Select(_) => self.select(expr),
            ExprKind::Call(call) => self.call(id, call),
            ExprKind::List(elements) => self.list(elements),
            ExprKind::Map(entries) => self.map(entries),
            ExprKind::Struct(object) => self.object(id, object),
            ExprKind::Comprehension(fold) => self.comprehension(fold),
        };
        let found = self.open.bounded(found);
        self.types[id as usize] = found.clone();
        found
    }

    fn report(&mut self, id: Id, message: String) -> Type {
        self.problems.push(self.parsed.problem(id, message));
        Type::Error
    }

    fn undeclared(&mut self, id: Id, name: &str) -> Type {
        self.report(id, format!("undeclared reference to '{name}' (in container '')"))
    }

    fn local(&self, name: &str) -> Option<&Type> {
        self.locals.iter().rev().find(|(local, _)| local == name).map(|(_, of_type)| of_type)
    }

    /// Resolves a name to a variable that the environment declares, or to a type.
    fn global(&self, name: &str) -> Option<(Type, Reference)> {
        let name = name.trim_start_matches('.');
        if let Some(of_type) = self.environment.variables.get(name) {
            return Some((of_type.clone(), Reference::Variable));
        }
        let named = functions::type_named(name)
            .or_else(|| self.environment.has_named_type(name).then(|| Type::object(name)))?;
        Some((Type::Type(Some(named.clone().into())), Reference::TypeName(named)))
    }

    fn function(&self, name: &str) -> Option<&'static Function> {
        functions::find(name).filter(|_| self.environment.patches || name != "jsonpatch.escapeKey")
    }

    fn ident(&mut self, id: Id, name: &str) -> Type {
        if let Some(of_type) = self.local(name) {
            let of_type = of_type.clone();
            self.references[id as usize] = Reference::Variable;
            return of_type;
        }
        match self.global(name) {
            Some((of_type, reference)) => {
                self.references[id as usize] = reference;
                of_type
            }
            None => self.undeclared(id, name),
        }
    }

    fn select(&mut self, expr: &mut Expr) -> Type {
        if let Some((name, of_type, reference)) = self.qualified_ident(expr) {
            self.references[expr.id as usize] = reference;
            expr.kind = ExprKind::Ident(name);
            return of_type;
        }
        let id = expr.id;
        let ExprKind::Select(select) = &mut expr.kind else { return Type::Error };
        let Select { operand, field, test_only } = select.as_mut();
        let found = self.field(id, operand, field, false);
        if *test_only { Type::Bool } else { self.open.apply(&found, false) }
    }

    /// Resolves a dotted name to a global, unless its first part is a local variable.
    fn qualified_ident(&self, expr: &Expr) -> Option<(String, Type, Reference)> {
        let name = expr.qualified_name()?;
        let first = name.split('.').next()?;
        if self.local(first).is_some() {
            return None;
        }
        let (of_type, reference) = self.global(&name)?;
        Some((name, of_type, reference))
    }

    fn field(&mut self, id: Id, operand: &mut Expr, field: &str, optional: bool) -> Type {
        let of = self.check(operand);
        let of = self.open.apply(&of, false);
        let (target, was_optional) = unwrap_optional(&of);
        let found = match &target {
            Type::Map(entry) => entry.1.clone(),
            Type::Object(name) => self.object_field(id, name, field),
            open if open.is_open() => {
                self.open.assign(&Type::Dyn, open);
                Type::Dyn
            }
            Type::Dyn | Type::Any | Type::Error => Type::Dyn,
            other => {
                self.report(id, format!("type '{other}' does not support field selection"));
                Type::Dyn
            }
        };
        if optional || was_optional { Type::optional(found) } else { found }
    }

    fn object_field(&mut self, id: Id, name: &str, field: &str) -> Type {
        let found = self.environment.field_type(name, field);
        found.unwrap_or_else(|| self.report(id, format!("undefined field '{field}'")))
    }

    fn call(&mut self, id: Id, call: &mut CallExpr) -> Type {
        if call.function == "_?._" {
            return self.optional_field(id, call);
        }
        let mut args: Vec<Type> = call.args.iter_mut().map(|arg| self.check(arg)).collect();
        let Some(target) = &mut call.target else {
            call.function = call.function.trim_start_matches('.').to_owned();
            if matches!(call.function.as_str(), "_&&_" | "_||_") {
                return self.logic(id, &call.args, &args);
            }
            return match self.function(&call.function) {
                Some(function) => self.overload(id, function, &args, false),
                None => self.undeclared(id, &call.function),
            };
        };
        // `optional.none()` has no target: the dot is part of the function's name.
        if let Some(prefix) = target.qualified_name() {
            let name = format!("{}.{}", prefix.trim_start_matches('.'), call.function);
            if let Some(function) = self.function(&name) {
                call.function = name;
                call.target = None;
                return self.overload(id, function, &args, false);
            }
        }
        args.insert(0, self.check(target));
        match self.function(&call.function) {
            Some(function) => self.overload(id, function, &args, true),
            None => self.undeclared(id, &call.function),
        }
    }

    /// Checks `&&` and `||`. A type error is reported at the operand, not at the operator.
    fn logic(&mut self, id: Id, terms: &[Expr], types: &[Type]) -> Type {
        let problems = self.problems.len();
        for (term, of_type) in terms.iter().zip(types) {
            if !self.open.assign(of_type, &Type::Bool) {
                self.mismatch(term.id, &Type::Bool, of_type);
            }
        }
        if self.problems.len() > problems {
            return Type::Error;
        }
        self.references[id as usize] = Reference::Overloads(vec![functions::logic()]);
        Type::Bool
    }

    /// Checks an optional field selection, `operand.?field`.
    fn optional_field(&mut self, id: Id, call: &mut CallExpr) -> Type {
        let [operand, field] = call.args.as_mut_slice() else { return Type::Error };
        self.check(field);
        let ExprKind::Literal(Literal::String(field)) = &field.kind else { return Type::Error };
        let field = field.clone();
        let found = self.field(id, operand, &field, true);
        self.references[id as usize] = Reference::Overloads(vec![functions::optional_select()]);
        self.open.apply(&found, false)
    }

    /// Records the overloads that match the arguments, and returns their common result type.
    fn overload(
        &mut self,
        id: Id,
        function: &'static Function,
        args: &[Type],
        method: bool,
    ) -> Type {
        let mut fitting: Vec<&'static Overload> = Vec::new();
        let mut result: Option<Type> = None;
        for overload in function.overloads.iter().filter(|overload| overload.is_method == method) {
            let (wanted, given) = overload.instance(&mut self.open);
            if !self.open.assign_all(args, &wanted) {
                continue;
            }
            fitting.push(overload);
            let given = self.open.apply(&given, false);
            result = Some(match result {
                Some(known) if !known.is_dynamic() && known != given => Type::Dyn,
                Some(known) => known,
                None => given,
            });
        }
        let Some(result) = result else {
            let args: Vec<Type> = args.iter().map(|arg| self.open.apply(arg, true)).collect();
            let signature = format_signature(&args, method);
            let name = function.name;
            let message =
                format!("found no matching overload for '{name}' applied to '{signature}'");
            return self.report(id, message);
        };
        self.references[id as usize] = Reference::Overloads(fitting);
        result
    }

    fn list(&mut self, elements: &mut [Element]) -> Type {
        let mut joined = None;
        for element in elements {
            let of_type = self.value(&mut element.value, element.optional);
            joined = Some(self.join(joined, of_type));
        }
        Type::list(joined.unwrap_or_else(|| self.open.fresh()))
    }

    fn map(&mut self, entries: &mut [MapEntry]) -> Type {
        let mut joined = None;
        for entry in entries {
            let key = self.check(&mut entry.key);
            let (keys, values) = joined.map_or((None, None), |(k, v)| (Some(k), Some(v)));
            let keys = self.join(keys, key);
            let value = self.value(&mut entry.value, entry.optional);
            joined = Some((keys, self.join(values, value)));
        }
        let (keys, values) = joined.unwrap_or_else(|| (self.open.fresh(), self.open.fresh()));
        Type::map(keys, values)
    }

    /// Checks an element of a literal and returns its type. An element marked optional must have an
    /// optional type.
    fn value(&mut self, value: &mut Expr, optional: bool) -> Type {
        let of_type = self.check(value);
        if !optional {
            return of_type;
        }
        let (inner, is_optional) = unwrap_optional(&of_type);
        if !is_optional && !inner.is_dynamic() {
            let wanted = Type::optional(inner.clone());
            self.mismatch(value.id, &wanted, &inner);
        }
        inner
    }

    fn mismatch(&mut self, id: Id, wanted: &Type, given: &Type) -> Type {
        self.report(id, format!("expected type '{wanted}' but found '{given}'"))
    }

    /// Returns the common type of the previous elements and the next element.
    fn join(&mut self, so_far: Option<Type>, next: Type) -> Type {
        match so_far {
            None => next,
            Some(so_far) if self.open.assign(&so_far, &next) => most_general(so_far, next),
            // A list with mixed element types is rejected later, when all types are known.
            Some(_) => Type::Dyn,
        }
    }

    fn object(&mut self, id: Id, object: &mut Struct) -> Type {
        let name = object.name.trim_start_matches('.').to_owned();
        if !self.environment.has_named_type(&name) {
            if functions::type_named(&name).is_some() {
                return self.report(id, format!("'{name}' is not a message type"));
            }
            return self.undeclared(id, &object.name);
        }
        object.name.clone_from(&name);
        for field in &mut object.fields {
            let given = self.value(&mut field.value, field.optional);
            let wanted = self.object_field(field.id, &name, &field.name);
            if !self.open.assign(&wanted, &given) {
                let field_name = &field.name;
                let message = format!(
                    "expected type of field '{field_name}' is '{wanted}' but provided type is '{given}'"
                );
                self.report(field.id, message);
            }
        }
        Type::object(&name)
    }

    fn comprehension(&mut self, fold: &mut Comprehension) -> Type {
        let range = self.check(&mut fold.range);
        let initial = self.check(&mut fold.initial);
        let range = self.open.apply(&range, false);
        let (variable, second) = self.loop_variables(fold, &range);
        let outside = self.locals.len();
        self.locals.push((fold.accumulator.clone(), initial.clone()));
        self.locals.push((fold.variable.clone(), variable));
        if let Some(name) = &fold.second {
            self.locals.push((name.clone(), second));
        }
        let condition = self.check(&mut fold.condition);
        self.must_be(fold.condition.id, &Type::Bool, &condition);
        let step = self.check(&mut fold.step);
        self.must_be(fold.step.id, &initial, &step);
        self.locals.truncate(outside + 1);
        let result = self.check(&mut fold.result);
        self.locals.truncate(outside);
        self.open.apply(&result, false)
    }

    fn must_be(&mut self, id: Id, wanted: &Type, given: &Type) {
        if !self.open.assign(wanted, given) {
            self.mismatch(id, wanted, given);
        }
    }

    /// Returns the types of a loop's variables: element, index and element, key, or key and value.
    fn loop_variables(&mut self, fold: &Comprehension, range: &Type) -> (Type, Type) {
        match range {
            Type::List(element) if fold.second.is_some() => (Type::Int, (**element).clone()),
            Type::List(element) => ((**element).clone(), Type::Error),
            Type::Map(entry) => (entry.0.clone(), entry.1.clone()),
            other if *other == Type::Dyn || *other == Type::Error || other.is_open() => {
                self.open.assign(&Type::Dyn, other);
                (Type::Dyn, Type::Dyn)
            }
            other => {
                let message = format!(
                    "expression of type '{other}' cannot be range of a comprehension \
                     (must be list, map, or dynamic)"
                );
                self.report(fold.range.id, message);
                (Type::Error, Type::Error)
            }
        }
    }
}

fn unwrap_optional(of: &Type) -> (Type, bool) {
    match of {
        Type::Optional(inner) => ((**inner).clone(), true),
        other => (other.clone(), false),
    }
}

fn type_of_literal(literal: &Literal) -> Type {
    match literal {
        Literal::Null => Type::Null,
        Literal::Bool(_) => Type::Bool,
        Literal::Int(_) => Type::Int,
        Literal::Uint(_) => Type::Uint,
        Literal::Double(_) => Type::Double,
        Literal::String(_) => Type::String,
        Literal::Bytes(_) => Type::Bytes,
    }
}
