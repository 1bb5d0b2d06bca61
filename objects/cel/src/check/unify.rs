//! Type assignability, and inference of type parameters.
//!
//! *Source*: `checker/types.go` of cel-go. An inference is final only when the whole call matches,
//! so every attempt can be rolled back.

use std::cell::Cell;

use crate::limits::{TYPE_STEPS_MAX, TYPE_STEPS_PER_NODE, TYPE_STEPS_TOTAL_MAX};
use crate::types::Type;

/// The types inferred so far for the type variables of one expression.
#[derive(Default)]
pub(crate) struct Substitutions {
    /// The inferred types, indexed by the number of a [`Type::Variable`].
    known: Vec<Option<Type>>,
    /// The undo log: the previous binding of each changed variable, newest last.
    changes: Vec<(u32, Option<Type>)>,
    /// The parts of types that the current operation has visited.
    steps: Cell<usize>,
    /// The parts that may still be visited. Types share their parts, so a short expression can have
    /// a huge type. Once this is zero, all results are meaningless.
    steps_left: Cell<usize>,
}

impl Substitutions {
    /// Starts the inference for a tree with this number of nodes.
    pub(crate) fn new(nodes: usize) -> Self {
        let steps = TYPE_STEPS_TOTAL_MAX.min(nodes * TYPE_STEPS_PER_NODE);
        Self { steps_left: Cell::new(steps), ..Self::default() }
    }

    /// Returns whether the types were too large, so that the expression must be rejected.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.steps_left.get() == 0
    }

    /// Counts one visited part, and returns whether the operation may go on.
    fn step(&self) -> bool {
        self.steps.update(|steps| steps + 1);
        let is_within = self.steps.get() <= TYPE_STEPS_MAX;
        self.steps_left.update(|left| if is_within { left.saturating_sub(1) } else { 0 });
        !self.is_exhausted()
    }

    /// Returns the type, or the error type if it is too large.
    pub(crate) fn bounded(&self, of: Type) -> Type {
        self.apply(&of, false);
        if self.is_exhausted() { Type::Error } else { of }
    }

    /// Returns a new, unbound type variable.
    pub(crate) fn fresh(&mut self) -> Type {
        self.known.push(None);
        Type::Variable(u32::try_from(self.known.len() - 1).unwrap_or(u32::MAX))
    }

    /// Returns whether each given type is assignable to the wanted type. Inferred parameters are
    /// kept only if all match.
    pub(crate) fn assign_all(&mut self, given: &[Type], wanted: &[Type]) -> bool {
        self.steps.set(0);
        let before = self.changes.len();
        let fits = given.len() == wanted.len()
            && given.iter().zip(wanted).all(|(given, wanted)| self.fits(given, wanted));
        if !fits {
            for (variable, old) in self.changes.split_off(before).into_iter().rev() {
                self.known[variable as usize] = old;
            }
        }
        fits
    }

    /// Runs [`Substitutions::assign_all`] on a single pair of types.
    pub(crate) fn assign(&mut self, given: &Type, wanted: &Type) -> bool {
        self.assign_all(std::slice::from_ref(given), std::slice::from_ref(wanted))
    }

    fn find(&self, of: &Type) -> Option<Type> {
        let Type::Variable(variable) = of else { return None };
        self.known.get(*variable as usize).cloned().flatten()
    }

    fn set(&mut self, of: &Type, to: Type) {
        if let Type::Variable(variable) = of {
            let old = self.known[*variable as usize].replace(to);
            self.changes.push((*variable, old));
        }
    }

    fn fits(&mut self, given: &Type, wanted: &Type) -> bool {
        if !self.step() {
            return true;
        }
        if wanted.is_open() {
            let (valid, has_known) = self.substitutes(given, wanted);
            if valid || has_known {
                return valid;
            }
        }
        if given.is_open() {
            return self.substitutes(wanted, given).0;
        }
        match (given, wanted) {
            (Type::Dyn | Type::Any | Type::Error, _) | (_, Type::Dyn | Type::Any | Type::Error) => {
                true
            }
            (Type::Null, other) | (other, Type::Null) => is_nullable(other),
            (Type::Type(_), Type::Type(_)) => true,
            (Type::List(_), Type::List(_))
            | (Type::Map(_), Type::Map(_))
            | (Type::Optional(_), Type::Optional(_)) => {
                let (given, wanted) = (given.parts(), wanted.parts());
                given.iter().zip(wanted).all(|(given, wanted)| self.fits(given, wanted))
            }
            _ => given == wanted,
        }
    }

    /// Tries to bind the type variable `open` to `other`. Returns whether that is valid, and
    /// whether `open` was already bound.
    fn substitutes(&mut self, other: &Type, open: &Type) -> (bool, bool) {
        if other == open {
            return (true, true);
        }
        if let Some(known) = self.find(open) {
            if *other == known {
                return (true, true);
            }
            if !self.fits(other, &known) {
                return (false, true);
            }
            let general = most_general(other.clone(), known);
            if !self.occurs(open, &general) {
                self.set(open, general);
            }
            return (true, true);
        }
        if self.occurs(open, other) {
            return (false, false);
        }
        self.set(open, other.clone());
        (true, false)
    }

    /// Returns whether the type variable `open` occurs in a type, following the bindings of other
    /// variables.
    fn occurs(&self, open: &Type, within: &Type) -> bool {
        if open == within || !self.step() {
            return true;
        }
        match self.find(within) {
            Some(known) => self.occurs(open, &known),
            None => within.parts().into_iter().any(|part| self.occurs(open, part)),
        }
    }

    /// Substitutes all bound type variables in a type. If `closed` is set, unbound variables become
    /// `dyn`.
    pub(crate) fn apply(&self, to: &Type, closed: bool) -> Type {
        self.steps.set(0);
        self.substitute(to, closed)
    }

    fn substitute(&self, to: &Type, closed: bool) -> Type {
        match self.find(to) {
            _ if !self.step() => Type::Error,
            Some(known) => self.substitute(&known, closed),
            None if closed && to.is_open() => Type::Dyn,
            None => to.with_parts(|part| self.substitute(part, closed)),
        }
    }
}

fn is_nullable(of: &Type) -> bool {
    matches!(
        of,
        Type::Null | Type::Object(_) | Type::Optional(_) | Type::Duration | Type::Timestamp
    )
}

/// Returns the more general of two compatible types.
pub(crate) fn most_general(one: Type, other: Type) -> Type {
    if is_at_least_as_general(&one, &other) { one } else { other }
}

fn is_at_least_as_general(one: &Type, other: &Type) -> bool {
    if one.is_dynamic() || one.is_open() {
        return true;
    }
    match (one, other) {
        (_, Type::Dyn | Type::Any) => false,
        (_, other) if other.is_open() => false,
        (Type::Type(_), Type::Type(_)) => true,
        (Type::List(_), Type::List(_))
        | (Type::Map(_), Type::Map(_))
        | (Type::Optional(_), Type::Optional(_)) => one
            .parts()
            .into_iter()
            .zip(other.parts())
            .all(|(one, other)| is_at_least_as_general(one, other)),
        _ => one == other,
    }
}
