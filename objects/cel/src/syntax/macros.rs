//! Macros: calls that the parser turns into loops, bindings and presence tests.
//!
//! *Source*: `parser/macro.go`, `ext/comprehensions.go` and `ext/bindings.go` of cel-go. Costs and
//! error positions depend on the expanded trees, so the trees are identical to cel-go's, except
//! for chains of `optMap`.

use super::parser::Parser;
use super::tree::{
    ACCUMULATOR, CallExpr, Comprehension, Element, Expr, ExprKind, Id, Literal, Select,
};

const OVERWRITES: &str = "iteration variable overwrites accumulator variable";

/// The receiver and arguments of a call that turned out not to be a macro.
type UnexpandedCall = (Option<Expr>, Vec<Expr>);

/// The kind of loop that a macro expands to.
#[derive(Clone, Copy, PartialEq)]
enum Loop {
    All,
    Exists,
    ExistsOne,
    /// Builds a list of transformed elements.
    List,
    /// Builds a list of the elements that match a predicate.
    Filter,
    /// Builds a map with the same keys and transformed values.
    Map,
    /// Builds a map from the entries that the transformation returns.
    Entries,
}

/// Expands the macro of this name into a tree; returns the arguments if there is no such macro.
pub(super) fn expand(
    parser: &mut Parser<'_>,
    id: Id,
    function: &str,
    target: Option<Expr>,
    args: Vec<Expr>,
) -> Result<Expr, UnexpandedCall> {
    let mut builder = Builder { place: parser.places[id as usize], parser };
    let Some(target) = target else {
        return if function == "has" && args.len() == 1 {
            Ok(builder.has(args))
        } else {
            Err((None, args))
        };
    };
    let (kind, variables) = match (function, args.len()) {
        ("all", 2 | 3) => (Loop::All, args.len() - 1),
        ("exists", 2 | 3) => (Loop::Exists, args.len() - 1),
        ("exists_one", 2 | 3) | ("existsOne", 3) => (Loop::ExistsOne, args.len() - 1),
        ("map", 2 | 3) => (Loop::List, 1),
        ("filter", 2) => (Loop::Filter, 1),
        ("transformList", 3 | 4) => (Loop::List, 2),
        ("transformMap", 3 | 4) => (Loop::Map, 2),
        ("transformMapEntry", 3 | 4) => (Loop::Entries, 2),
        ("optMap" | "optFlatMap", 2) => return Ok(builder.optional_map(function, target, args)),
        ("sortBy", 2) => return Ok(builder.sort_by(target, args)),
        ("bind", 3) if builder.parser.binds && target.kind == ExprKind::Ident("cel".to_owned()) => {
            return Ok(builder.bind(args));
        }
        _ => return Err((Some(target), args)),
    };
    Ok(builder.fold(kind, variables, target, args))
}

/// Returns whether a node binds the value of an optional, as the expansion of `optMap` does.
fn is_optional_binding(node: &Expr) -> bool {
    let ExprKind::Comprehension(fold) = &node.kind else { return false };
    matches!(&fold.initial.kind, ExprKind::Call(call) if call.function == "value")
}

struct Builder<'p, 's> {
    parser: &'p mut Parser<'s>,
    /// The source position of the macro call, which all generated nodes share.
    place: u32,
}

impl Builder<'_, '_> {
    fn node(&mut self, kind: ExprKind) -> Expr {
        self.parser.node(self.place, kind)
    }

    fn literal(&mut self, literal: Literal) -> Expr {
        self.node(ExprKind::Literal(literal))
    }

    fn ident(&mut self, name: &str) -> Expr {
        self.node(ExprKind::Ident(name.to_owned()))
    }

    fn accumulator(&mut self) -> Expr {
        self.ident(ACCUMULATOR)
    }

    fn call(&mut self, function: &str, args: Vec<Expr>) -> Expr {
        self.node(ExprKind::Call(Box::new(CallExpr {
            function: function.to_owned(),
            target: None,
            args,
        })))
    }

    fn method(&mut self, function: &str, target: Expr) -> Expr {
        let call =
            CallExpr { function: function.to_owned(), target: Some(target), args: Vec::new() };
        self.node(ExprKind::Call(Box::new(call)))
    }

    fn list(&mut self, elements: Vec<Expr>) -> Expr {
        let elements = elements.into_iter().map(|value| Element { value, optional: false });
        self.node(ExprKind::List(elements.collect()))
    }

    fn report(&mut self, at: &Expr, message: impl Into<String>) -> Expr {
        let place = self.parser.places[at.id as usize];
        self.parser.report(place, message)
    }

    fn has(&mut self, mut args: Vec<Expr>) -> Expr {
        let argument = args.remove(0);
        match argument.kind {
            ExprKind::Select(select) => {
                self.node(ExprKind::Select(Box::new(Select { test_only: true, ..*select })))
            }
            _ => self.report(&argument, "invalid argument to has() macro"),
        }
    }

    fn fold(&mut self, kind: Loop, variables: usize, range: Expr, mut args: Vec<Expr>) -> Expr {
        let body = args.split_off(variables);
        let simple = matches!(kind, Loop::List | Loop::Filter) && variables == 1;
        let wrong =
            if simple { "argument is not an identifier" } else { "argument must be a simple name" };
        let mut names = Vec::new();
        for argument in &args {
            let ExprKind::Ident(name) = &argument.kind else { return self.report(argument, wrong) };
            if names.contains(name) {
                return self.report(argument, format!("duplicate variable name: {name}"));
            }
            if name == "__result__" {
                return self.report(argument, OVERWRITES);
            }
            names.push(name.clone());
        }
        let second = (names.len() == 2).then(|| names.remove(1));
        let variable = names.remove(0);
        let parts = match kind {
            Loop::All | Loop::Exists => self.quantifier(kind, body),
            Loop::ExistsOne => self.exists_one(body),
            _ => self.collecting_loop(kind, args, body),
        };
        let [initial, condition, step, result] = parts;
        let accumulator = ACCUMULATOR.to_owned();
        let fold = Comprehension {
            range,
            variable,
            second,
            accumulator,
            initial,
            condition,
            step,
            result,
        };
        self.node(ExprKind::Comprehension(Box::new(fold)))
    }

    fn quantifier(&mut self, kind: Loop, mut body: Vec<Expr>) -> [Expr; 4] {
        let all = kind == Loop::All;
        let initial = self.literal(Literal::Bool(all));
        let so_far = self.accumulator();
        let goes_on = if all { so_far } else { self.call("!_", vec![so_far]) };
        let condition = self.call("@not_strictly_false", vec![goes_on]);
        let so_far = self.accumulator();
        let step = self.call(if all { "_&&_" } else { "_||_" }, vec![so_far, body.remove(0)]);
        [initial, condition, step, self.accumulator()]
    }

    fn exists_one(&mut self, mut body: Vec<Expr>) -> [Expr; 4] {
        let initial = self.literal(Literal::Int(0));
        let condition = self.literal(Literal::Bool(true));
        let (count, one) = (self.accumulator(), self.literal(Literal::Int(1)));
        let more = self.call("_+_", vec![count, one]);
        let same = self.accumulator();
        let step = self.call("_?_:_", vec![body.remove(0), more, same]);
        let (count, one) = (self.accumulator(), self.literal(Literal::Int(1)));
        [initial, condition, step, self.call("_==_", vec![count, one])]
    }

    /// Builds the parts of a loop that collects a list or map, with an optional filter.
    fn collecting_loop(
        &mut self,
        kind: Loop,
        mut names: Vec<Expr>,
        mut body: Vec<Expr>,
    ) -> [Expr; 4] {
        let transform =
            if kind == Loop::Filter { names.remove(0) } else { body.remove(body.len() - 1) };
        let makes_map = matches!(kind, Loop::Map | Loop::Entries);
        let initial =
            if makes_map { self.node(ExprKind::Map(Vec::new())) } else { self.list(Vec::new()) };
        let condition = self.literal(Literal::Bool(true));
        let so_far = self.accumulator();
        let mut step = match kind {
            Loop::Map => self.call("cel.@mapInsert", vec![so_far, names.remove(0), transform]),
            Loop::Entries => self.call("cel.@mapInsert", vec![so_far, transform]),
            _ => {
                let element = self.list(vec![transform]);
                self.call("_+_", vec![so_far, element])
            }
        };
        if let Some(filter) = body.pop() {
            let same = self.accumulator();
            step = self.call("_?_:_", vec![filter, step, same]);
        }
        [initial, condition, step, self.accumulator()]
    }

    /// Builds a loop over an empty list whose only purpose is to bind a name for the result
    /// expression.
    fn binding(&mut self, name: String, value: Expr, result: Expr) -> Expr {
        let fold = Comprehension {
            range: self.list(Vec::new()),
            variable: "#unused".to_owned(),
            second: None,
            initial: value,
            condition: self.literal(Literal::Bool(false)),
            step: self.ident(&name),
            accumulator: name,
            result,
        };
        self.node(ExprKind::Comprehension(Box::new(fold)))
    }

    fn bind(&mut self, mut args: Vec<Expr>) -> Expr {
        let ExprKind::Ident(name) = args[0].kind.clone() else {
            return self.report(&args[0], "cel.bind() variable names must be simple identifiers");
        };
        let result = args.remove(2);
        self.binding(name, args.remove(1), result)
    }

    /// Expands `sortBy`. The list is bound to a variable so that it is computed only once.
    fn sort_by(&mut self, target: Expr, args: Vec<Expr>) -> Expr {
        const INPUT: &str = "@__sortBy_input__";
        if matches!(target.kind, ExprKind::Literal(_) | ExprKind::Map(_) | ExprKind::Struct(_)) {
            let message = "sortBy can only be applied to a list, identifier, comprehension, call \
                           or select expression";
            return self.report(&target, message);
        }
        let input = self.ident(INPUT);
        let keys = self.fold(Loop::List, 1, input, args);
        let sorted = CallExpr {
            function: "@sortByAssociatedKeys".to_owned(),
            target: Some(self.ident(INPUT)),
            args: vec![keys],
        };
        let sorted = self.node(ExprKind::Call(Box::new(sorted)));
        self.binding(INPUT.to_owned(), target, sorted)
    }

    fn optional_map(&mut self, function: &str, target: Expr, mut args: Vec<Expr>) -> Expr {
        let ExprKind::Ident(name) = args[0].kind.clone() else {
            let message = format!("{function}() variable name must be a simple identifier");
            return self.report(&args[0], message);
        };
        // Unlike in cel-go, no node is copied twice, because each link of a chain would double it.
        if target.contains(is_optional_binding) {
            const INPUT: &str = "@__optMap_input__";
            let input = self.ident(INPUT);
            let mapped = self.optional_map(function, input, args);
            return self.binding(INPUT.to_owned(), target, mapped);
        }
        let copy = self.copy(&target);
        let has_value = self.method("hasValue", target);
        let value = self.method("value", copy);
        let mut mapped = self.binding(name, value, args.remove(1));
        if function == "optMap" {
            mapped = self.call("optional.of", vec![mapped]);
        }
        let none = self.call("optional.none", Vec::new());
        self.call("_?_:_", vec![has_value, mapped, none])
    }

    /// Copies a tree, giving the copy new node IDs at the same source positions.
    fn copy(&mut self, expr: &Expr) -> Expr {
        let mut copy = expr.clone();
        let mut nodes = vec![&mut copy];
        while let Some(node) = nodes.pop() {
            node.id = self.parser.id(self.parser.places[node.id as usize]);
            nodes.extend(node.children_mut());
        }
        copy
    }
}
