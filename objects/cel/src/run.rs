//! Evaluation: walks the plan, counts the cost, and stops when the cost exceeds the limit.
//!
//! *Source*: `interpreter/interpretable.go` and `runtimecost.go` of cel-go.

mod attribute;
mod cost;
mod work;

use std::sync::Arc;

use crate::bindings::Bindings;
use crate::library::Arguments;
use crate::plan::{CallNode, Fold, PlanNode};
use crate::value::build::{element_value, insert_entry, with_entries};
use crate::value::{
    Entries, EvalResult, Failure, Key, Map, Text, Value, add_overload_detail, equal,
};

/// The access to an admission policy's variables.
#[derive(Clone, Copy)]
pub(crate) struct VariableLookup<'a, 'b> {
    /// The number of variables that the expression can use.
    pub(crate) count: usize,
    /// Returns the variables as a map: only the named variable, or all of them. The second argument
    /// is [`Run::suspended_depth`].
    pub(crate) get: &'b dyn Fn(Option<&str>, Option<usize>) -> EvalResult<'a>,
}

/// The state of one evaluation.
pub(crate) struct Run<'a, 'b> {
    bindings: &'b Bindings<'a>,
    lookup: Option<VariableLookup<'a, 'b>>,
    /// The variables of the enclosing comprehensions, indexed by slot.
    locals: Vec<Local<'a>>,
    cost: u64,
    /// The work of the evaluation so far. *Units*: see [`work`].
    work: u64,
    /// The nodes and attributes that are being evaluated.
    depth: usize,
    cost_max: u64,
}

/// The state of a local variable.
enum Local<'a> {
    /// A value, or an error that a loop has hit so far and that a later element may still absorb.
    Known(EvalResult<'a>),
    /// A lazy value that has not been evaluated yet.
    Waiting(&'a PlanNode),
}

/// Evaluates a plan; returns the cost even if it fails.
pub(crate) fn evaluate<'a>(
    plan: &'a PlanNode,
    bindings: &Bindings<'a>,
    lookup: Option<VariableLookup<'a, '_>>,
    cost_max: u64,
) -> (EvalResult<'a>, u64) {
    let mut run =
        Run { bindings, lookup, locals: Vec::new(), cost: 0, work: 0, depth: 0, cost_max };
    let outcome = run.node(plan).and_then(|value| match plan {
        PlanNode::List(_) | PlanNode::Map(_) | PlanNode::Object(..) | PlanNode::Fold(_) => {
            Ok(value)
        }
        // The result can become a variable, and accesses to variables nest values unchecked.
        _ => run.built(value),
    });
    (outcome, run.cost.max(run.cost_of_work()))
}

impl<'a> Run<'a, '_> {
    fn charge(&mut self, cost: u64) -> Result<(), Failure> {
        self.cost = self.cost.saturating_add(cost);
        if self.cost > self.cost_max { Err(Failure::TooExpensive) } else { Ok(()) }
    }

    fn node(&mut self, node: &'a PlanNode) -> EvalResult<'a> {
        self.enter()?;
        let outcome = self.node_by_kind(node);
        self.leave(outcome)
    }

    fn node_by_kind(&mut self, node: &'a PlanNode) -> EvalResult<'a> {
        match node {
            PlanNode::Constant(value) => Ok(value.clone()),
            PlanNode::Attribute(attribute) => self.charged_attribute(attribute),
            PlanNode::And(terms) => self.logic(terms, false),
            PlanNode::Or(terms) => self.logic(terms, true),
            PlanNode::Equals(sides, wanted) => self.equals(sides, *wanted),
            PlanNode::Call(call) => self.call(call),
            PlanNode::Member(value, set) => {
                let value = self.node(value)?;
                Ok(Value::Bool(Key::from_value(&value).is_some_and(|key| set.contains(&key))))
            }
            PlanNode::List(elements) => self.list(elements).and_then(|it| self.built(it)),
            PlanNode::Map(entries) => self.map(entries).and_then(|it| self.built(it)),
            PlanNode::Object(name, fields) => {
                self.object(name, fields).and_then(|it| self.built(it))
            }
            PlanNode::Fold(fold) => self.fold(fold).and_then(|it| self.built(it)),
            PlanNode::OrElse(parts, is_optional) => self.or_else(parts, *is_optional),
            PlanNode::Bind(parts) => {
                self.locals.push(Local::Waiting(&parts[0]));
                let result = self.node(&parts[1]);
                self.locals.pop();
                result
            }
        }
    }

    /// Evaluates `&&` and `||`. If one operand decides the result, an error in the other is
    /// ignored.
    fn logic(&mut self, terms: &'a [PlanNode; 2], decisive: bool) -> EvalResult<'a> {
        let mut failure = None;
        for term in terms {
            match self.node(term) {
                Ok(Value::Bool(value)) if value == decisive => return Ok(Value::Bool(decisive)),
                Ok(Value::Bool(_)) => {}
                Ok(_) => failure = failure.or(Some(Failure::NoOverload)),
                Err(Failure::TooExpensive) => return Err(Failure::TooExpensive),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        failure.map_or(Ok(Value::Bool(!decisive)), Err)
    }

    fn equals(&mut self, sides: &'a [PlanNode; 2], wanted: bool) -> EvalResult<'a> {
        let [one, other] = [self.arg(&sides[0])?, self.arg(&sides[1])?];
        let null = Value::Null;
        let (left, right) = (one.as_ref().unwrap_or(&null), other.as_ref().unwrap_or(&null));
        self.charge_equality(left, right)?;
        self.charge(cost::of_equality(left, right, wanted))?;
        Ok(Value::Bool(equal(&one?, &other?) == wanted))
    }

    fn or_else(&mut self, parts: &'a [PlanNode; 2], is_optional: bool) -> EvalResult<'a> {
        match self.node(&parts[0])? {
            Value::Optional(None) => self.node(&parts[1]),
            value @ Value::Optional(_) if is_optional => Ok(value),
            Value::Optional(Some(inner)) => Ok(Arc::unwrap_or_clone(inner)),
            _ => Err(Failure::NoOverload),
        }
    }

    /// Evaluates an argument. An ordinary error is returned as the inner result, so that the other
    /// arguments are still evaluated; only an exhausted budget aborts the call.
    fn arg(&mut self, node: &'a PlanNode) -> Result<EvalResult<'a>, Failure> {
        match self.node(node) {
            Err(Failure::TooExpensive) => Err(Failure::TooExpensive),
            outcome => Ok(outcome),
        }
    }

    fn call(&mut self, call: &'a CallNode) -> EvalResult<'a> {
        let mut values = Vec::with_capacity(call.args.len());
        let mut failure = None;
        for node in &call.args {
            values.push(self.arg(node)?.unwrap_or_else(|error| {
                failure.get_or_insert(error);
                Value::Null
            }));
            // Compat: calls with more than two arguments stop at an error, and cost nothing then.
            if failure.is_some() && call.args.len() > 2 {
                break;
            }
        }
        let is_whole = values.len() == call.args.len();
        self.charge_arguments(call.name, &values[usize::from(call.grows)..])?;
        let cost = cost::of_call(call, &values);
        self.charge(cost.unwrap_or(0) * u64::from(is_whole))?;
        if call.name == "@not_strictly_false" {
            let continues = failure.is_some() || values[0].as_bool() != Some(false);
            return Ok(Value::Bool(continues));
        }
        if let Some(error) = failure {
            return Err(error);
        }
        let outcome = if call.grows {
            self.grow_accumulator(call, values)
        } else {
            let (pattern, overload) = (call.pattern.as_ref(), call.overload);
            let arguments = Arguments { values: &values, pattern, overload };
            let outcome = (call.function)(&arguments);
            if let Ok(result) = &outcome {
                self.charge_result(result)?;
            }
            outcome.map_err(|error| add_overload_detail(error, call.name, &values))
        };
        if cost.is_none() {
            self.charge(cost::of_result(call, &outcome))?;
        }
        outcome
    }

    /// Evaluates a call on a loop's accumulator. The loop releases its own reference, so that the
    /// accumulator grows in place instead of being copied for each element.
    fn grow_accumulator(&mut self, call: &CallNode, mut values: Vec<Value<'a>>) -> EvalResult<'a> {
        let has_parts =
            |local: &Local<'a>| matches!(local, Local::Known(Ok(Value::List(_) | Value::Map(_))));
        let place = match call.args.first() {
            Some(PlanNode::Attribute(attribute)) => match attribute.root {
                crate::plan::Root::Local(place) => place,
                _ => return Err(Failure::NoOverload),
            },
            _ => return Err(Failure::NoOverload),
        };
        if !self.locals.get(place).is_some_and(has_parts) {
            return (call.function)(&Arguments::from(values.as_slice()));
        }
        self.locals[place] = Local::Known(Ok(Value::Null));
        let first = values.remove(0);
        match (first, values.as_slice()) {
            (Value::List(list), [Value::List(other)]) => Ok(list.concat(other)),
            (Value::Map(map), entries) => with_entries(map, entries),
            _ => Err(Failure::NoOverload),
        }
    }

    fn list(&mut self, elements: &'a [(PlanNode, bool)]) -> EvalResult<'a> {
        self.charge_elements(elements.len())?;
        let mut values = Vec::with_capacity(elements.len());
        let mut failure = None;
        for (element, optional) in elements {
            let value = self.arg(element)?.and_then(|value| element_value(value, *optional));
            match value {
                Ok(value) => values.extend(value),
                Err(error) => {
                    failure = Some(error);
                    break;
                }
            }
        }
        self.charge(cost::LIST)?;
        failure.map_or(Ok(Value::list(values)), Err)
    }

    fn map(&mut self, entries: &'a [(PlanNode, PlanNode, bool)]) -> EvalResult<'a> {
        self.charge_entries(entries.len())?;
        let mut built = Entries::default();
        let outcome = self.entries(&mut built, entries);
        if outcome != Err(Failure::TooExpensive) {
            self.charge(cost::MAP)?;
        }
        outcome.map(|()| Value::Map(Map::Made(Arc::new(built))))
    }

    fn entries(
        &mut self,
        built: &mut Entries<'a>,
        entries: &'a [(PlanNode, PlanNode, bool)],
    ) -> Result<(), Failure> {
        for (key, value, optional) in entries {
            let key = self.node(key)?;
            let value = self.node(value)?;
            insert_entry(built, key, value, *optional)?;
        }
        Ok(())
    }

    fn object(
        &mut self,
        name: &Arc<str>,
        fields: &'a [(String, PlanNode, bool)],
    ) -> EvalResult<'a> {
        self.charge_entries(fields.len())?;
        let mut built = Entries { object_name: Some(name.clone()), ..Entries::default() };
        for (field, node, optional) in fields {
            let value = self.node(node)?;
            let key = Value::String(Text::Borrowed(field));
            insert_entry(&mut built, key, value, *optional)?;
        }
        self.charge(cost::OBJECT)?;
        Ok(Value::Map(Map::Made(Arc::new(built))))
    }

    fn fold(&mut self, fold: &'a Fold) -> EvalResult<'a> {
        let range = self.node(&fold.range)?;
        let place = self.locals.len();
        let initial = self.node(&fold.initial);
        self.locals.push(Local::Known(initial));
        let mut outcome = self.elements(fold, &range, place);
        self.locals.truncate(place + 1);
        if outcome.is_ok() {
            outcome = self.node(&fold.result);
        }
        self.locals.truncate(place);
        outcome
    }

    fn elements(&mut self, fold: &'a Fold, range: &Value<'a>, place: usize) -> EvalResult<'a> {
        match range {
            Value::List(list) => {
                for (index, element) in list.iter().enumerate() {
                    let index = Value::Int(i64::try_from(index).unwrap_or(i64::MAX));
                    let (first, second) =
                        if fold.two { (index, element) } else { (element, index) };
                    if !self.element(fold, place, first, second)? {
                        break;
                    }
                }
            }
            Value::Map(map) => {
                for (key, value) in map.iter() {
                    if !self.element(fold, place, key, value)? {
                        break;
                    }
                }
            }
            other => {
                let name = go_name(other);
                return Err(Failure::error(format!("got '{name}', expected iterable type")));
            }
        }
        Ok(Value::Null)
    }

    /// Runs one iteration of a loop. Returns false if the loop must stop.
    fn element(
        &mut self,
        fold: &'a Fold,
        place: usize,
        first: Value<'a>,
        second: Value<'a>,
    ) -> Result<bool, Failure> {
        self.charge_text(&first)?;
        self.charge_text(&second)?;
        self.locals.truncate(place + 1);
        self.locals.push(Local::Known(Ok(first)));
        if fold.two {
            self.locals.push(Local::Known(Ok(second)));
        }
        match self.node(&fold.condition) {
            Ok(Value::Bool(false)) => return Ok(false),
            Err(Failure::TooExpensive) => return Err(Failure::TooExpensive),
            _ => {}
        }
        let step = self.node(&fold.step);
        if matches!(step, Err(Failure::TooExpensive)) {
            return Err(Failure::TooExpensive);
        }
        self.locals[place] = Local::Known(step);
        Ok(true)
    }
}

/// Returns cel-go's Go type name for a value that cannot be iterated.
fn go_name(value: &Value<'_>) -> &'static str {
    match value {
        Value::Null => "types.Null",
        Value::Bool(_) => "types.Bool",
        Value::Int(_) => "types.Int",
        Value::Uint(_) => "types.Uint",
        Value::Double(_) => "types.Double",
        Value::String(_) => "types.String",
        Value::Bytes(_) => "types.Bytes",
        Value::Duration(_) => "types.Duration",
        Value::Timestamp(_) => "types.Timestamp",
        Value::Optional(_) => "*types.Optional",
        Value::Type(_) => "*types.Type",
        _ => "ref.Val",
    }
}
