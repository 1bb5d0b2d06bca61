//! Estimates an expression's cost before it runs, from the sizes that the schema allows.
//!
//! *Source*: `checker/cost.go` of cel-go. These estimates decide whether a CRD is rejected, so they
//! match cel-go's exactly, even where cel-go is imprecise.

mod calls;
mod size;

use crate::check::CheckedTree;
use crate::environment::Environment;
use crate::shape::{Shape, ShapeKind};
use crate::syntax::tree::{CallExpr, Comprehension, Expr, ExprKind, Literal};
use crate::types::Type;

use size::EntrySizes;
pub use size::Range;

/// A step from a value to one of its fields, elements, keys or indexes.
enum Into<'s> {
    Field(&'s str),
    Element,
    Key,
    /// The index of a list element.
    Index,
}

/// The origin of a value, which determines what is known about its size.
#[derive(Clone, Copy, Debug)]
enum ValueOrigin<'s> {
    /// The expression computed the value.
    Made,
    /// The value comes from an input variable. Holds its shape, if the schema has one.
    Given(Option<&'s Shape>),
}

/// A variable of a comprehension.
struct Local<'s> {
    name: &'s str,
    place: ValueOrigin<'s>,
    size: Option<Range>,
    entry: Option<EntrySizes>,
}

struct Estimator<'s> {
    checked: &'s CheckedTree,
    root: Option<&'s Shape>,
    /// The shape of a field, element or key of a value that the expression computed.
    inside_computed: Option<&'s Shape>,
    locals: Vec<Local<'s>>,
    // These three vectors are indexed by node ID.
    places: Vec<ValueOrigin<'s>>,
    sizes: Vec<Option<Range>>,
    entries: Vec<Option<EntrySizes>>,
}

/// Returns the minimum and maximum cost of the expression.
pub(crate) fn estimate(checked: &CheckedTree, environment: &Environment) -> Range {
    let nodes = checked.types.len();
    let mut estimator = Estimator {
        checked,
        root: environment.sizes.as_deref(),
        inside_computed: environment.sizes.as_deref().filter(|_| !environment.sizes_only_paths),
        locals: Vec::new(),
        places: vec![ValueOrigin::Made; nodes],
        sizes: vec![None; nodes],
        entries: vec![None; nodes],
    };
    estimator.cost(&checked.root)
}

impl<'s> Estimator<'s> {
    fn cost(&mut self, expr: &'s Expr) -> Range {
        match &expr.kind {
            ExprKind::Literal(_) => Range::fixed(0),
            ExprKind::Ident(name) => {
                let given = ValueOrigin::Given(self.root);
                self.places[expr.id as usize] = self.local(name).map_or(given, |local| local.place);
                Range::fixed(1)
            }
            ExprKind::Select(select) => {
                let operand = self.cost(&select.operand);
                if select.test_only {
                    return operand;
                }
                let inner = self.within(self.place(&select.operand), &Into::Field(&select.field));
                self.places[expr.id as usize] = inner;
                let charged = match self.checked.type_of(&select.operand) {
                    Type::Map(_) | Type::Object(_) => 1,
                    _ => 0,
                };
                operand + Range::fixed(charged)
            }
            ExprKind::Call(call) => self.call(expr, call),
            ExprKind::List(elements) => {
                let values: Vec<&Expr> = elements.iter().map(|element| &element.value).collect();
                let cost = self.sum(&values);
                let entry =
                    EntrySizes { in_list: true, key: Range::fixed(1), value: self.union(&values) };
                self.entries[expr.id as usize] = Some(entry);
                cost + Range::fixed(10)
            }
            ExprKind::Map(entries) => {
                let keys: Vec<&Expr> = entries.iter().map(|entry| &entry.key).collect();
                let values: Vec<&Expr> = entries.iter().map(|entry| &entry.value).collect();
                let cost = self.sum(&keys) + self.sum(&values);
                let (key, value) = (self.union(&keys), self.union(&values));
                self.entries[expr.id as usize] = Some(EntrySizes { in_list: false, key, value });
                cost + Range::fixed(30)
            }
            ExprKind::Struct(object) => {
                let values: Vec<&Expr> = object.fields.iter().map(|field| &field.value).collect();
                self.sum(&values) + Range::fixed(40)
            }
            ExprKind::Comprehension(fold) if fold.is_binding() => self.binding(expr, fold),
            ExprKind::Comprehension(fold) => self.comprehension(expr, fold),
        }
    }

    fn sum(&mut self, parts: &[&'s Expr]) -> Range {
        parts.iter().fold(Range::fixed(0), |sum, part| sum + self.cost(part))
    }

    /// Returns the range that covers the sizes of all the elements.
    fn union(&mut self, elements: &[&'s Expr]) -> Range {
        let sizes = elements.iter().map(|element| self.size_or_any(element));
        let sizes: Vec<Range> = sizes.collect();
        sizes.into_iter().reduce(Range::union).unwrap_or(Range::fixed(0))
    }

    fn local(&self, name: &str) -> Option<&Local<'s>> {
        self.locals.iter().rev().find(|local| local.name == name)
    }

    fn place(&self, expr: &Expr) -> ValueOrigin<'s> {
        if let ExprKind::Ident(name) = &expr.kind
            && let Some(local) = self.local(name)
        {
            return local.place;
        }
        self.places[expr.id as usize]
    }

    /// Returns the origin of a field, element or key of a value. Anything inside a computed value
    /// gets the root shape, because cel-go treats the first name of any path as the root variable.
    fn within(&self, place: ValueOrigin<'s>, part: &Into<'_>) -> ValueOrigin<'s> {
        let shape = match place {
            ValueOrigin::Made => return ValueOrigin::Given(self.inside_computed),
            ValueOrigin::Given(shape) => shape,
        };
        ValueOrigin::Given(shape.and_then(|shape| match (&shape.kind, part) {
            (ShapeKind::List(inner, _) | ShapeKind::Map(inner), Into::Element) => Some(&**inner),
            (ShapeKind::Map(_), Into::Key) => Some(&size::KEY),
            (ShapeKind::ConstructedMap(key, _), Into::Key) => Some(&**key),
            (ShapeKind::ConstructedMap(_, value), Into::Element) => Some(&**value),
            // Compat: of all map values, only an attribute keeps its size after a dot.
            (ShapeKind::ConstructedMap(_, value), Into::Field(_)) => {
                (value.kind == ShapeKind::Constructed(Type::Any)).then_some(&**value)
            }
            (ShapeKind::Object(object), Into::Field(name)) => {
                object.fields.get(*name).map(|field| &*field.shape)
            }
            _ => None,
        }))
    }

    fn size_or_any(&mut self, expr: &'s Expr) -> Range {
        self.size(expr).unwrap_or(Range::ANY)
    }

    /// Returns the possible size of a value, or `None` if it is unknown.
    fn size(&mut self, expr: &'s Expr) -> Option<Range> {
        let id = expr.id as usize;
        if let Some(size) = self.sizes[id].or_else(|| size::of_literal(expr)) {
            return Some(size);
        }
        if let Some(size) = size_of_place(self.place(expr)) {
            self.sizes[id] = Some(size);
            return Some(size);
        }
        if self.checked.type_of(expr).is_scalar() {
            return Some(Range::fixed(1));
        }
        match &expr.kind {
            ExprKind::Ident(name) => self.local(name).and_then(|local| local.size),
            _ => None,
        }
    }

    fn entry(&self, expr: &Expr) -> Option<EntrySizes> {
        self.entries[expr.id as usize].or_else(|| match &expr.kind {
            ExprKind::Ident(name) => self.local(name).and_then(|local| local.entry),
            _ => None,
        })
    }

    fn bind_local(&mut self, name: &'s str, value: &'s Expr) {
        let (place, entry) = (self.place(value), self.entry(value));
        let size = self.size(value);
        self.locals.push(Local { name, place, size, entry });
    }

    fn binding(&mut self, expr: &'s Expr, fold: &'s Comprehension) -> Range {
        let cost = self.cost(&fold.range) + self.cost(&fold.initial);
        self.bind_local(&fold.accumulator, &fold.initial);
        let cost = cost + self.cost(&fold.result);
        self.locals.pop();
        self.copy_sizes(expr, &fold.result);
        cost
    }

    fn copy_sizes(&mut self, to: &Expr, from: &'s Expr) {
        let (size, entry) = (self.size(from), self.entry(from));
        let id = to.id as usize;
        self.sizes[id] = size.or(self.sizes[id]);
        self.entries[id] = entry.or(self.entries[id]);
    }

    fn comprehension(&mut self, expr: &'s Expr, fold: &'s Comprehension) -> Range {
        let cost = self.cost(&fold.range) + self.cost(&fold.initial);
        let outside = self.locals.len();
        self.bind_local(&fold.accumulator, &fold.initial);
        self.bind_loop_variables(fold);
        let round = self.cost(&fold.condition) + self.cost(&fold.step);
        self.locals.truncate(outside + 1);
        let cost = cost + self.cost(&fold.result);
        self.locals.truncate(outside);
        let rounds = self.size_or_any(&fold.range);
        match &fold.initial.kind {
            ExprKind::Literal(_) => self.sizes[expr.id as usize] = self.size(&fold.initial),
            ExprKind::List(_) | ExprKind::Map(_) => {
                self.sizes[expr.id as usize] = Some(rounds);
                if let Some(entry) = self.entry(&fold.step) {
                    self.entries[expr.id as usize] = Some(entry);
                }
            }
            _ => {}
        }
        cost + rounds * round
    }

    /// Declares the variables of a loop: the element or the key, or both.
    fn bind_loop_variables(&mut self, fold: &'s Comprehension) {
        let (place, entry) = (self.place(&fold.range), self.entry(&fold.range));
        let in_list = match entry {
            Some(entry) => entry.in_list,
            None => matches!(self.checked.type_of(&fold.range), Type::List(_)),
        };
        let key = if in_list { Into::Index } else { Into::Key };
        let key = (self.within(place, &key), entry.map(|entry| entry.key));
        let value = (self.within(place, &Into::Element), entry.map(|entry| entry.value));
        let first = if in_list && fold.second.is_none() { value } else { key };
        let names = [(Some(&fold.variable), first), (fold.second.as_ref(), value)];
        for (name, (place, size)) in names {
            let Some(name) = name else { continue };
            self.locals.push(Local { name, place, size, entry: None });
        }
    }

    fn call(&mut self, expr: &'s Expr, call: &'s CallExpr) -> Range {
        if call.function == "dyn" {
            let cost = self.sum(&call.args.iter().collect::<Vec<_>>());
            self.copy_sizes(expr, &call.args[0]);
            return cost + Range::fixed(1);
        }
        let costs: Vec<Range> = call.args.iter().map(|arg| self.cost(arg)).collect();
        for arg in &call.args {
            self.size(arg);
        }
        let target = call.target.as_ref().map_or(Range::fixed(0), |target| self.cost(target));
        let overloads = self.checked.overloads(expr);
        let mut cost: Option<Range> = None;
        let mut size: Option<Range> = None;
        for overload in overloads {
            let (of_call, result) = self.overload(expr, call, overload.id, &costs);
            cost = Some(cost.map_or(of_call, |cost| cost.union(of_call)));
            size = result.map(|result| size.map_or(result, |size| size.union(result))).or(size);
            if matches!(overload.id, "index_list" | "index_map") {
                size = self.entry(&call.args[0]).map(|entry| entry.value);
                let place = self.within(self.place(&call.args[0]), &Into::Element);
                self.places[expr.id as usize] = place;
            }
            size = size.or_else(|| self.size(expr));
        }
        if size.is_some() {
            self.sizes[expr.id as usize] = size;
        }
        target + cost.unwrap_or(Range::fixed(0))
    }
}

fn size_of_place(place: ValueOrigin<'_>) -> Option<Range> {
    match place {
        ValueOrigin::Given(Some(shape)) => Some(Range { min: 0, max: shape.elements_max }),
        _ => None,
    }
}

/// Returns the value of an argument that is an integer literal.
fn constant_int(expr: &Expr) -> Option<i64> {
    match expr.kind {
        ExprKind::Literal(Literal::Int(value)) => Some(value),
        _ => None,
    }
}
